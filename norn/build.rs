//! Gives a release build those flags of the linker that make the program smaller, where they work.
//!
//! Not every linker knows them, and not every C library can start the result. So an empty program is linked and run with each.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs, io};

/// Keep equal functions once; store relocations as bitmaps.
const FLAGS: [&str; 2] = ["-Wl,--icf=all", "-Wl,-z,pack-relative-relocs"];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    if variable("PROFILE") != "release" || variable("TARGET") != variable("HOST") {
        return Ok(());
    }
    for flag in FLAGS {
        if works(flag)? {
            println!("cargo::rustc-link-arg-bins={flag}");
        }
    }
    Ok(())
}

fn variable(name: &str) -> String {
    env::var(name).expect("cargo sets it")
}

fn works(flag: &str) -> io::Result<bool> {
    let program = PathBuf::from(variable("OUT_DIR")).join("empty");
    let source = program.with_extension("rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.arg(format!("-Clink-arg={flag}")).arg(&source).arg("-o").arg(&program);
    let succeeds = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
    Ok(succeeds(&mut rustc) && succeeds(&mut Command::new(&program)))
}
