//! The binaries of earlier releases, and the levels of their clusters. `.ci/ignored-tests` names the binaries that each test needs.

use std::fs;
use std::path::{Path, PathBuf};

use cluster::ClusterLevel;

use crate::harness::{ApiClient, BinaryRelease, LocalCluster, free_ports, run_command, until};
use crate::real_programs::required_path;

/// Returns the version of the release before this one.
pub(crate) fn last_release() -> &'static str {
    ClusterLevel::LAST_RELEASE.first_release().expect("it is in the table")
}

/// Returns the binary of a release.
pub(crate) fn released_binary(version: &str) -> PathBuf {
    Path::new(&required_path("NORN_TEST_RELEASED")).join(version)
}

/// Waits until a cluster has a level.
pub(crate) async fn await_level(api: &ApiClient, level: ClusterLevel) {
    until(&format!("level {level}"), async || {
        let found = api.data("/api/v1/status/cluster", &[]).await?["level"].take();
        if found == level.0 { Ok(()) } else { Err(found.to_string()) }
    })
    .await;
}

/// Waits until the status explains with these first words why the level is not higher, and returns the level.
pub(crate) async fn await_next_level(api: &ApiClient, words: &str) -> ClusterLevel {
    until(words, async || {
        // The response has a warning while an ingester waits.
        let (_, text) = api.get("/api/v1/status/cluster").await?;
        let response: serde_json::Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
        let status = &response["data"];
        match status["nextLevel"].as_str() {
            Some(next) if next.starts_with(words) => {
                Ok(serde_json::from_value(status["level"].clone()).expect("a level"))
            }
            other => Err(format!("{other:?} at level {}", status["level"])),
        }
    })
    .await
}

/// Runs `norn admin level` of a release, which must succeed.
pub(crate) async fn admin_level(cluster: &LocalCluster, release: BinaryRelease<'_>, action: &str) {
    let file = format!("--config.file={}", cluster.configuration("ingester-0").display());
    let mut command = release.command();
    command.args(["admin", "level", action, &file]);
    run_command(command).await.expect(action);
}

/// Starts a cluster of the last release that is held at `level`. The first release that reads this level has made it.
pub(crate) async fn start_held_cluster(dir: &Path, level: ClusterLevel) -> LocalCluster {
    fs::write(dir.join("prometheus.yml"), "scrape_configs: []\n").expect("a file");
    let flags = ["--config.file=prometheus.yml".to_owned()];
    let [first, last] =
        [level.first_release().expect("it is in the table"), last_release()].map(released_binary);
    let cluster =
        LocalCluster::start_release(BinaryRelease::Earlier(&first), dir, free_ports(22), &flags).await;
    await_level(&cluster.api(), level).await;
    admin_level(&cluster, BinaryRelease::Earlier(&first), "hold").await;
    if first == last { cluster } else { cluster.restart(BinaryRelease::Earlier(&last), &flags).await }
}
