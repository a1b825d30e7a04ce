//! Recovery from the bucket, and the switch by which a test's cluster has been through one before the test begins:
//!
//!     NORN_TEST_RECOVERED=1 cargo test -p norn --test end_to_end
//!
//! The cluster is first started with the test's own flags, and then loses all disks. That adds about five seconds.

use std::fs;
use std::path::Path;

use crate::harness::{BinaryRelease, NornProcess, norn_command, run_command, until};

const SWITCH: &str = "NORN_TEST_RECOVERED";
/// Also shortens the wait for a missing heartbeat to three seconds.
pub const SHIP_EACH_SECOND: &str = "--storage.log-shipping-interval=1s";

/// Runs `norn recover bucket` in `dir`; returns its standard output, or its standard error if it fails.
pub async fn recover_bucket(dir: &Path, flags: &[&str]) -> Result<String, String> {
    let mut command = norn_command();
    command.args(["recover", "bucket"]).args(flags).current_dir(dir);
    run_command(command).await
}

/// Leaves a lost cluster in the bucket and approves its recovery, if the switch is on and `<dir>/data` is new.
///
/// `arguments` start `norn standalone` or `norn cluster`. A bucket that only a configuration file names is not found, and its
/// cluster is merely restarted.
pub(super) async fn lose_first_cluster(
    release: BinaryRelease<'_>,
    dir: &Path,
    address: &str,
    arguments: &[String],
) {
    let is_on = std::env::var_os(SWITCH).is_some_and(|value| !value.is_empty());
    let has = |flag: &str| arguments.iter().find(|argument| argument.starts_with(flag));
    // Tests with these flags are about recovery themselves.
    let is_exempt = has("--storage.log-shipping-interval").or(has("--storage.read-only-bucket")).is_some();
    if !is_on || is_exempt || matches!(release, BinaryRelease::Earlier(_)) || dir.join("data").exists() {
        return;
    }
    let mut lost =
        NornProcess::start(dir, "lost", address, &[arguments, &[SHIP_EACH_SECOND.to_owned()]].concat());
    lost.ready().await;
    let root = dir.join(if arguments[0] == "cluster" { "data/cluster" } else { "data" });
    let directory = root.join("objects");
    let in_directory = directory.exists().then(|| format!("--objstore.dir={}", directory.display()));
    let Some(bucket) = has("--objstore.config-file=").cloned().or(in_directory) else { return };
    until("the first logs in the bucket", async || {
        let table = recover_bucket(dir, &[&bucket]).await?;
        let has_shards = table.lines().any(|row| row.trim_start().starts_with("1 "));
        let is_whole = has_shards && !table.contains("everything") && table.contains("last shipped");
        if is_whole { Ok(()) } else { Err(table) }
    })
    .await;
    lost.kill();
    recover_bucket(dir, &[&bucket, "--yes"]).await.expect("the cluster is dead");
    for entry in fs::read_dir(root).expect("it was written") {
        let path = entry.expect("an entry").path();
        if path.is_dir() && path != directory {
            fs::remove_dir_all(path).expect("nothing runs there");
        }
    }
}
