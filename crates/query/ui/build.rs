//! Compresses the files of `dist/` and lists them as a table in Rust, so that they are part of the binary. It builds no page: that is done in `ui/`
//! at the top of the tree, with node, and its result is committed.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use flate2::Compression;
use flate2::write::GzEncoder;

fn main() -> io::Result<()> {
    let dist = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it")).join("dist");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    println!("cargo::rerun-if-changed={}", dist.display());
    let mut files = Vec::new();
    collect(&dist, &mut files)?;
    files.sort();
    let mut table = format!("static ASSETS: [Asset; {}] = [\n", files.len());
    for (number, file) in files.iter().enumerate() {
        let name = file.strip_prefix(&dist).expect("it was found below").to_string_lossy().replace('\\', "/");
        let mut encoder =
            GzEncoder::new(fs::File::create(out.join(format!("{number}.gz")))?, Compression::default());
        encoder.write_all(&fs::read(file)?)?;
        encoder.finish()?;
        let bytes = format!("include_bytes!(concat!(env!(\"OUT_DIR\"), \"/{number}.gz\"))");
        let written = writeln!(table, "    Asset::new({name:?}, {bytes}),");
        written.expect("writing to memory cannot fail");
    }
    table.push_str("];\n");
    fs::write(out.join("assets.rs"), table)
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}
