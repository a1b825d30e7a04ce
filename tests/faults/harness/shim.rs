//! Faults within a process, of its disk and its clock. See `shim.c`.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// Number of switches, of 8 bytes each.
const SWITCHES: usize = 5;

/// The faults, in the order of `shim.c`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FaultSwitch {
    /// Additional duration of each sync in milliseconds.
    SyncDelayMs,
    /// Error number with which each sync fails.
    SyncError,
    /// The next write of the log is only half done, and the process exits.
    TornWrite,
    /// Error of the wall clock in milliseconds.
    ClockAheadMs,
    /// Files of the log cannot grow: the disk is full.
    DiskFull,
}

/// The switches of one process; they stay the same after a restart.
pub(crate) struct FaultSwitches {
    file: File,
    /// Environment variables that enable the switches in a process.
    pub(crate) environment: [(String, String); 2],
}

impl FaultSwitches {
    /// Makes switches for processes called `name`, all off.
    pub(crate) fn new(dir: &Path, name: &str) -> Self {
        let path = dir.join(format!("{name}.switches"));
        fs::write(&path, [0; 8 * SWITCHES]).expect("a file");
        let file = File::options().write(true).open(&path).expect("it was written just now");
        let display = |path: &Path| path.display().to_string();
        let environment = [("LD_PRELOAD", library(dir)), ("NORN_TEST_SWITCHES", display(&path))];
        Self { file, environment: environment.map(|(name, value)| (name.to_owned(), value)) }
    }

    /// Sets a switch immediately; 0 disables it.
    pub(crate) fn set(&self, switch: FaultSwitch, value: i64) {
        self.file.write_all_at(&value.to_le_bytes(), 8 * switch as u64).expect("a file in place");
    }
}

/// Returns the path of the library, compiled if it is not there.
fn library(dir: &Path) -> String {
    let path = dir.join("shim.so");
    if !path.exists() {
        let mut compiler = Command::new("cc")
            .args(["-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-x", "c", "-", "-o"])
            .arg(&path)
            .stdin(Stdio::piped())
            .spawn()
            .expect("cc is there: Rust links with it");
        let mut input = compiler.stdin.take().expect("piped");
        input.write_all(include_bytes!("shim.c")).expect("cc reads");
        drop(input);
        assert!(compiler.wait().expect("cc ends").success(), "shim.c compiles");
    }
    path.display().to_string()
}
