//! A cluster of the release before becomes one of today's, process by process, and can go back until its level is raised.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::{ClusterLevel, ControlState};
use model::ErrorKind;
use proto::control::{HeartbeatRequest, JoinRequest};
use serde_json::Value;
use tokio::task::JoinHandle;

use crate::harness::{BinaryRelease, LocalCluster, SteadyLoad, free_ports, norn_command, until};
use crate::real_programs::required_path;

/// In this order the runbook upgrades them; each role has other processes that go on meanwhile, or nobody waits for it.
const NODES: [&str; 9] = [
    "ingester-0",
    "ingester-1",
    "ingester-2",
    "gateway",
    "querier",
    "ruler",
    "scraper-0",
    "scraper-1",
    "compactor",
];
const KEY_FILE: &str = "    key_file: ../key\n";
/// Counts the 100 series of the load.
const ALL_SERIES: &str = "count(last_over_time(load[1h]))";
/// The pause between two queries.
const QUERY_PAUSE: Duration = Duration::from_millis(50);

/// A release that a cluster is upgraded from.
struct Release {
    version: &'static str,
    binary: PathBuf,
    /// Whether it accepts `norn.cluster.key_file`.
    knows_key: bool,
    /// What its ingester logs on a disk of today's level.
    refusal: String,
}

impl Release {
    /// Describes a release from 0.2.0 on, which knows cluster levels and the key.
    fn with_levels(version: &'static str) -> Self {
        Self { version, binary: Self::binary(version), knows_key: true, refusal: name_required_release() }
    }

    fn binary(version: &str) -> PathBuf {
        Path::new(&required_path("NORN_TEST_RELEASED")).join(version)
    }

    /// Stops a node and starts it with this release, without waiting for it.
    async fn roll_back(&self, cluster: &mut LocalCluster, name: &str) {
        cluster.stop(name).await;
        if !self.knows_key {
            edit_configuration(cluster, name, |text| text.replace(KEY_FILE, ""));
        }
        cluster.begin_release(name, BinaryRelease::Earlier(&self.binary));
    }
}

/// Returns how a refusal names the releases that read today's level.
fn name_required_release() -> String {
    format!("norn {} or newer", ClusterLevel::NEWEST.first_release().expect("it is in the table"))
}

/// Queries that go on beside an upgrade.
struct SteadyQueries {
    stop: Arc<AtomicBool>,
    asking: JoinHandle<Vec<String>>,
}

impl SteadyQueries {
    fn start(queriers: &[String; 2]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        Self { asking: tokio::spawn(ask(queriers.clone(), Arc::clone(&stop))), stop }
    }

    /// Stops, and makes sure that every response was complete or is excused.
    async fn check(self, is_excused: impl Fn(&str) -> bool) {
        self.stop.store(true, Ordering::Relaxed);
        let mut failures = self.asking.await.expect("it does not panic");
        failures.retain(|response| !is_excused(response));
        assert!(failures.is_empty(), "{} queries failed, first {}", failures.len(), failures[0]);
    }
}

/// Asks until it is stopped, and another querier only when one refuses or resets the connection.
///
/// Only queriers of the release before are stopped here, and they reset connections that they have not read from yet.
async fn ask(queriers: [String; 2], stop: Arc<AtomicBool>) -> Vec<String> {
    // A kept connection could be closed by a querier that stops just when the next request is sent.
    let client = reqwest::Client::builder().pool_max_idle_per_host(0).build().expect("a client");
    let mut failures = Vec::new();
    let mut first = 0;
    while !stop.load(Ordering::Relaxed) {
        let url = |querier: usize| format!("http://{}/api/v1/query?query={ALL_SERIES}", queriers[querier]);
        let mut response = client.get(url(first)).send().await;
        if response.as_ref().is_err_and(reqwest::Error::is_request) {
            first = 1 - first;
            response = client.get(url(first)).send().await;
        }
        match response {
            Ok(response) if response.status() == 200 => {
                let text = response.text().await.unwrap_or_default();
                let body: Value = serde_json::from_str(&text).unwrap_or_default();
                let is_whole = body["warnings"].is_null() && body["data"]["result"][0]["value"][1] == "100";
                failures.extend((!is_whole).then_some(text));
            }
            Ok(response) => failures.push(format!("{}: {:?}", response.status(), response.text().await)),
            Err(error) => failures.push(format!("{error:?}")),
        }
        tokio::time::sleep(QUERY_PAUSE).await;
    }
    failures
}

async fn upgrade(cluster: &mut LocalCluster, load: &SteadyLoad, name: &str) {
    cluster.stop(name).await;
    start_with_key(cluster, name).await;
    load.more().await;
}

/// Upgrades the first ingester, and waits until each ingester leads its shard again.
///
/// Until then leaders of the release before move shards, also to a node that is stopping or starting: queries may warn of an election.
async fn change_first_ingester(cluster: &mut LocalCluster, load: &SteadyLoad, queriers: &[String; 2]) {
    let queries = SteadyQueries::start(queriers);
    upgrade(cluster, load, NODES[0]).await;
    preferred_leaders(cluster).await;
    queries
        .check(|response| response.contains(r#""100"]"#) && response.contains("has no leader at the moment"))
        .await;
}

/// Waits until each ingester leads its shard.
async fn preferred_leaders(cluster: &LocalCluster) {
    until("each shard's preferred leader", async || {
        let groups = cluster.status(NODES[1]).await?.groups;
        let mut shards = groups.iter().filter(|group| group.group > 0);
        let is_settled = groups.len() > 1 && shards.all(|group| group.leader == u64::from(group.group));
        if is_settled { Ok(()) } else { Err(format!("{groups:?}")) }
    })
    .await;
}

/// Starts a stopped node with today's release and the cluster key.
async fn start_with_key(cluster: &mut LocalCluster, name: &str) {
    edit_configuration(cluster, name, |text| match text.contains("key_file:") {
        true => text,
        false => text.replace("  cluster:\n", &format!("  cluster:\n{KEY_FILE}")),
    });
    cluster.begin_again(name);
    cluster.wait_again(name).await;
}

fn edit_configuration(cluster: &LocalCluster, name: &str, edit: impl FnOnce(String) -> String) {
    let file = cluster.configuration(name);
    fs::write(&file, edit(fs::read_to_string(&file).expect("its configuration"))).expect("a file");
}

async fn status(cluster: &LocalCluster) -> Result<Value, String> {
    cluster.api().data("/api/v1/status/cluster", &[]).await
}

/// Runs `norn admin level`, which must succeed.
fn admin_level(cluster: &LocalCluster, action: &str) {
    let file = format!("--config.file={}", cluster.configuration("ingester-0").display());
    let output = norn_command().args(["admin", "level", action, &file]).output();
    let output = output.expect("the binary starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_of_0_1_is_upgraded_process_by_process_and_back() {
    let version = "0.1.0";
    let refusal = "it has format 3, and this version writes 2".to_owned();
    upgrade_from(&Release { version, binary: Release::binary(version), knows_key: false, refusal }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_of_0_2_is_upgraded_process_by_process_and_back() {
    upgrade_from(&Release::with_levels("0.2.0")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_of_0_3_is_upgraded_process_by_process_and_back() {
    upgrade_from(&Release::with_levels("0.3.0")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_of_0_4_is_upgraded_process_by_process_and_back() {
    upgrade_from(&Release::with_levels("0.4.0")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_of_0_5_is_upgraded_process_by_process_and_back() {
    upgrade_from(&Release::with_levels("0.5.0")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_of_0_6_is_upgraded_process_by_process_and_back() {
    upgrade_from(&Release::with_levels("0.6.0")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_of_0_7_is_upgraded_process_by_process_and_back() {
    upgrade_from(&Release::with_levels("0.7.0")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn a_cluster_of_0_8_is_upgraded_process_by_process_and_back() {
    upgrade_from(&Release::with_levels("0.8.0")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn leadership_is_transferred_from_0_3_and_to_it() {
    let binary = Release::binary("0.3.0");
    let earlier = BinaryRelease::Earlier(&binary);
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("prometheus.yml"), "scrape_configs: []\n").expect("a file");
    let flags = ["--config.file=prometheus.yml".to_owned()];
    let mut cluster = LocalCluster::start_release(earlier, dir.path(), free_ports(22), &flags).await;
    // Each ingester hands its shard on when it stops, and gets it back. The first one has only voters of 0.3.0 then, the last none.
    for (name, release) in
        [(NODES[0], BinaryRelease::Today), (NODES[1], BinaryRelease::Today), (NODES[2], earlier)]
    {
        preferred_leaders(&cluster).await;
        cluster.stop(name).await;
        cluster.begin_release(name, release);
        cluster.wait_again(name).await;
        preferred_leaders(&cluster).await;
        let logs: String = NODES[..3].iter().map(|name| cluster.log_text(name)).collect();
        assert!(
            logs.contains("transferring leadership") && !logs.contains("leadership transfer failed"),
            "{logs}"
        );
    }
}

async fn upgrade_from(released: &Release) {
    let earlier = BinaryRelease::Earlier(&released.binary);
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("prometheus.yml"), "scrape_configs: []\n").expect("a file");
    let flags = ["--config.file=prometheus.yml".to_owned()];
    let mut cluster = LocalCluster::start_release(earlier, dir.path(), free_ports(22), &flags).await;
    if !released.knows_key {
        fs::write(dir.path().join("data/cluster/key"), "0123456789abcdef").expect("a file");
    }
    let second = cluster.add("querier-1", "querier", earlier).await;
    let load = SteadyLoad::on(&cluster, &NODES[..3]);
    let writing = tokio::spawn(load.clone().run());
    load.more().await;
    let queriers = [cluster.node("querier").http.clone(), second];
    change_first_ingester(&mut cluster, &load, &queriers).await;
    let queries = SteadyQueries::start(&queriers);

    for name in &NODES[1..] {
        upgrade(&mut cluster, &load, name).await;
    }
    // The other querier is of the release before: the level waits for it, and everybody can go back.
    until("what the level waits for", async || match status(&cluster).await?["nextLevel"].as_str() {
        Some(next) if next == format!("waits for querier-1 (norn {})", released.version) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    for name in ["ingester-1", "scraper-0"] {
        released.roll_back(&mut cluster, name).await;
        cluster.wait_again(name).await;
        load.more().await;
        upgrade(&mut cluster, &load, name).await;
    }
    cluster.again("querier-1").signal("TERM");
    cluster.again("querier-1").ended().await;
    queries.check(|_| false).await;

    admin_level(&cluster, "raise");
    until("the newest level", async || match status(&cluster).await?["level"].as_u64() {
        Some(level) if level == u64::from(ClusterLevel::NEWEST.0) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    load.more().await;
    refuses_earlier_releases(&mut cluster, released).await;
    load.more().await;
    load.stop();
    writing.await.expect("the writers do not fail");
    load.check(&cluster.api()).await;
}

/// Makes sure that no process of the release before comes back to a cluster with a higher level, and that each says why.
async fn refuses_earlier_releases(cluster: &mut LocalCluster, released: &Release) {
    let level = ClusterLevel::NEWEST;
    let required = name_required_release();
    let too_new =
        format!("has level {level}, which norn {} does not read: start {required}", released.version);
    // A member joins and asks for the state at the same time, and stops at the first refusal.
    let unreadable = format!("needs cluster level {level}, and norn {} reads up to", released.version);
    for (name, reasons) in [
        ("ingester-1", vec![released.refusal.as_str()]),
        ("scraper-0", vec![too_new.as_str(), unreadable.as_str()]),
    ] {
        released.roll_back(cluster, name).await;
        let refused = cluster.again(name);
        until("a refusal", async || {
            let text = refused.log_text();
            if reasons.iter().any(|reason| text.contains(reason)) { Ok(()) } else { Err(text) }
        })
        .await;
        refused.kill();
        start_with_key(cluster, name).await;
    }
}

/// Such a member remains if the leader died after its join, before it could end the membership.
#[tokio::test]
async fn a_member_that_does_not_read_the_level_cannot_renew_its_membership() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = LocalCluster::start(dir.path(), &[]).await;
    let level = ClusterLevel::NEWEST.0;
    until("the newest level", async || match cluster.status("ingester-0").await?.level {
        reached if reached == level => Ok(()),
        other => Err(other.to_string()),
    })
    .await;
    let control = cluster.control();
    let join = JoinRequest {
        cluster: "local".to_owned(),
        name: "late".to_owned(),
        role: "compactor".to_owned(),
        level,
        ..JoinRequest::default()
    };
    let joined = control.join(join).await.expect("it reads the level");
    let renew = async |level| {
        let beat = HeartbeatRequest { node: joined.node, epoch: joined.epoch, level, ..Default::default() };
        control.heartbeat(&ControlState::default(), beat).await.map(drop).map_err(|error| error.kind())
    };
    assert_eq!(renew(level - 1).await, Err(ErrorKind::NotFound));
    assert_eq!(renew(level).await, Ok(()), "the membership itself had not ended");
}
