//! One process of the binary under test.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Instant;

use crate::harness::wait::{HUNG, PAUSE};
use crate::harness::{ApiClient, BinaryRelease, norn_command, recovered, until};

/// How much of a log is printed when a test fails.
const LOG_LINES: usize = 60;
/// Tests have so little data that their graphs would bypass the result cache. [`NornProcess::start`] therefore gives queriers this flag.
pub const CACHE_ALL_GRAPHS: &str = "--query.result-cache-min-samples=0";

/// A running process; killed when dropped.
pub struct NornProcess {
    child: Child,
    log: PathBuf,
    /// Where its HTTP server is.
    pub address: String,
}

/// How a process that refused to run ended.
pub struct RefusedStart {
    /// Its exit status.
    pub code: Option<i32>,
    /// Everything it wrote to standard error.
    pub text: String,
}

impl NornProcess {
    /// Starts the binary with its standard output and error in `<dir>/<name>.log`, appended.
    pub fn start(dir: &Path, name: &str, address: &str, arguments: &[String]) -> Self {
        Self::start_release(BinaryRelease::Today, dir, name, address, arguments)
    }

    /// As [`NornProcess::start`], with the binary of a release.
    pub fn start_release(
        release: BinaryRelease<'_>,
        dir: &Path,
        name: &str,
        address: &str,
        arguments: &[String],
    ) -> Self {
        let mut command = release.command();
        // A command that the launcher printed has the flag already, and earlier releases do not know it.
        command.args(arguments.iter().filter(|argument| *argument != CACHE_ALL_GRAPHS));
        let has_querier =
            matches!(arguments.first().map(String::as_str), Some("standalone" | "cluster" | "querier"));
        if has_querier && matches!(release, BinaryRelease::Today) {
            command.arg(CACHE_ALL_GRAPHS);
        }
        Self::spawn(dir, name, address, command)
    }

    /// Starts a command that is the binary, or becomes it.
    pub fn spawn(dir: &Path, name: &str, address: &str, mut command: Command) -> Self {
        let log = dir.join(format!("{name}.log"));
        let file = File::options().create(true).append(true).open(&log).expect("a log file");
        let child = command
            .current_dir(dir)
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a second handle"))
            .stderr(file)
            .spawn()
            .expect("the binary starts");
        Self { child, log, address: address.to_owned() }
    }

    /// Starts `norn standalone` on `port` with its data in `<dir>/data`, and waits until it is ready.
    ///
    /// Where windows are short, it does not scrape itself: samples of now would have those cut that a test has not written yet.
    pub async fn standalone(dir: &Path, port: u16, more: &[&str]) -> Self {
        Self::standalone_release(BinaryRelease::Today, dir, port, more).await
    }

    /// As [`NornProcess::standalone`], with the binary of a release.
    pub async fn standalone_release(
        release: BinaryRelease<'_>,
        dir: &Path,
        port: u16,
        more: &[&str],
    ) -> Self {
        let address = format!("127.0.0.1:{port}");
        let mut arguments = vec!["standalone".to_owned(), format!("--web.listen-address={address}")];
        arguments.push(format!("--data.dir={}", dir.join("data").display()));
        arguments.extend(more.iter().map(|argument| (*argument).to_owned()));
        let has = |flag: &str| more.iter().any(|argument| argument.starts_with(flag));
        if has("--storage.block-duration=") && !has("--config.file=") {
            fs::write(dir.join("still.yml"), "scrape_configs: []\n").expect("a file");
            arguments.push(format!("--config.file={}", dir.join("still.yml").display()));
        }
        recovered::lose_first_cluster(release, dir, &address, &arguments).await;
        let mut norn = Self::start_release(release, dir, "standalone", &address, &arguments);
        norn.ready().await;
        norn
    }

    /// Waits until `/-/ready` says yes; fails when the process ends before.
    pub async fn ready(&mut self) {
        let api = self.api();
        until("readiness", async || {
            let ended = self.child.try_wait().expect("the child can be asked");
            assert!(ended.is_none(), "the process ended before it was ready: {ended:?}");
            api.ready().await
        })
        .await;
    }

    /// Returns a client of its HTTP API.
    pub fn api(&self) -> ApiClient {
        ApiClient::new(&self.address)
    }

    /// Returns its pid.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills it as `kill -9` does, and waits until it is gone.
    pub fn kill(&mut self) {
        self.child.kill().expect("the child can be killed");
        self.child.wait().expect("the child can be reaped");
    }

    /// Stops it as an operator does, and waits until it is gone.
    pub async fn stop(&mut self) -> ExitStatus {
        self.signal("TERM");
        self.ended().await
    }

    /// Sends a signal by name.
    pub fn signal(&self, signal: &str) {
        send_signal(self.child.id(), signal);
    }

    /// Waits until it ends by itself.
    pub async fn ended(&mut self) -> ExitStatus {
        until("the end of a process", async || {
            let ended = self.child.try_wait().expect("the child can be asked");
            ended.ok_or_else(|| format!("it still runs; its log: {}", self.log_text()))
        })
        .await
    }

    /// Returns whether it has not ended.
    pub fn runs(&mut self) -> bool {
        self.child.try_wait().expect("the child can be asked").is_none()
    }

    /// Returns what it wrote.
    pub fn log_text(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Runs the binary with arguments that it must refuse, and returns how it did.
    pub fn refuses(dir: &Path, arguments: &[&str]) -> RefusedStart {
        let mut command = norn_command();
        command
            .args(arguments)
            .current_dir(dir)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary starts");
        let began = Instant::now();
        while child.try_wait().expect("the child can be asked").is_none() {
            if began.elapsed() > HUNG {
                // It may have ended just now.
                let _ = child.kill();
                panic!("{arguments:?} were to be refused, and it runs");
            }
            std::thread::sleep(PAUSE);
        }
        let output = child.wait_with_output().expect("it has ended");
        assert_eq!(output.status.signal(), None, "it must refuse by itself");
        RefusedStart {
            code: output.status.code(),
            text: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

impl Drop for NornProcess {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            print_end(&self.log);
        }
    }
}

/// Sends a signal to a process that this run started.
pub fn send_signal(pid: u32, signal: &str) {
    // Every shell has `kill` built in, while small systems lack the program.
    let status = Command::new("sh").args(["-c", &format!("kill -{signal} {pid}")]).status();
    assert!(status.is_ok_and(|status| status.success()), "kill -{signal} {pid}");
}

/// Prints the end of a log, for whoever reads why a test failed.
pub(super) fn print_end(log: &Path) {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let end = &lines[lines.len().saturating_sub(LOG_LINES)..];
    eprintln!("---- end of {} ----\n{}", log.display(), end.join("\n"));
}
