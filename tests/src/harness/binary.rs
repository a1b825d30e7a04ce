//! Finds the binary under test, and runs its commands.

use std::env;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

/// Cargo sets it for the tests of the package `norn`. This library is compiled without it, so it is read at run time.
const VARIABLE: &str = "CARGO_BIN_EXE_norn";

static BINARY: LazyLock<String> = LazyLock::new(|| {
    let path = match env::var_os(VARIABLE) {
        Some(path) => path.into(),
        // A test program that is started by hand lies in `deps`, below the binary.
        None => env::current_exe().expect("this program has a path").with_file_name("../norn"),
    };
    match Path::canonicalize(&path) {
        Ok(path) => path.display().to_string(),
        Err(error) => panic!("{}: {error}: set {VARIABLE} to the binary under test", path.display()),
    }
});

/// Which binary a process runs.
#[derive(Clone, Copy, Debug)]
pub enum BinaryRelease<'a> {
    /// The one under test.
    Today,
    /// An earlier one.
    Earlier(&'a Path),
}

impl BinaryRelease<'_> {
    /// Returns a command of this binary, without arguments.
    pub fn command(self) -> Command {
        match self {
            Self::Today => norn_command(),
            Self::Earlier(binary) => Command::new(binary),
        }
    }
}

/// Returns the absolute path of the binary under test.
pub fn norn_binary() -> &'static str {
    &BINARY
}

/// Returns a command of the binary under test, without arguments.
pub fn norn_command() -> Command {
    Command::new(norn_binary())
}

/// Runs a command to its end while the test's own servers go on. Returns its standard output, or its standard error if it fails.
pub async fn run_command(mut command: Command) -> Result<String, String> {
    let output = tokio::task::spawn_blocking(move || command.output()).await;
    let output = output.expect("it does not panic").expect("the binary starts");
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}
