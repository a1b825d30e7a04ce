//! A cluster of the release before becomes one of today's, process by process, and can go back until its level is raised.
//!
//! `NORN_TEST_RELEASED` names the binary of release 0.1.0; without it the test says that it was skipped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::{ClusterLevel, ControlState};
use model::ErrorKind;
use proto::control::{HeartbeatRequest, JoinRequest};
use serde_json::Value;
use tokio::task::JoinHandle;

use crate::harness::{BinaryRelease, LocalCluster, SteadyLoad, free_ports, until};

/// Why the path is in a variable: the binary is no part of the source.
const RELEASED: &str = "NORN_TEST_RELEASED";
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
/// Counts the 100 series of the load.
const ALL_SERIES: &str = "count(last_over_time(load[1h]))";
/// The pause between two queries.
const QUERY_PAUSE: Duration = Duration::from_millis(50);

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

    /// Stops, and makes sure that every answer was complete or is excused.
    async fn check(self, is_excused: impl Fn(&str) -> bool) {
        self.stop.store(true, Ordering::Relaxed);
        let mut failures = self.asking.await.expect("it does not panic");
        failures.retain(|answer| !is_excused(answer));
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
        let mut answer = client.get(url(first)).send().await;
        if answer.as_ref().is_err_and(reqwest::Error::is_request) {
            first = 1 - first;
            answer = client.get(url(first)).send().await;
        }
        match answer {
            Ok(answer) if answer.status() == 200 => {
                let text = answer.text().await.unwrap_or_default();
                let body: Value = serde_json::from_str(&text).unwrap_or_default();
                let is_whole = body["warnings"].is_null() && body["data"]["result"][0]["value"][1] == "100";
                failures.extend((!is_whole).then_some(text));
            }
            Ok(answer) => failures.push(format!("{}: {:?}", answer.status(), answer.text().await)),
            Err(error) => failures.push(format!("{error:?}")),
        }
        tokio::time::sleep(QUERY_PAUSE).await;
    }
    failures
}

/// Has a node run another release, under load.
async fn change(cluster: &mut LocalCluster, load: &SteadyLoad, name: &str, release: BinaryRelease<'_>) {
    cluster.stop(name).await;
    give_key(cluster, name, release);
    cluster.begin_release(name, release);
    cluster.wait_again(name).await;
    load.more().await;
}

/// Upgrades the first ingester, and waits until each ingester leads its shard again.
///
/// Until then leaders of the release before move shards, also to a node that is stopping or starting: queries may warn of an election.
async fn change_first_ingester(cluster: &mut LocalCluster, load: &SteadyLoad, queriers: &[String; 2]) {
    let queries = SteadyQueries::start(queriers);
    change(cluster, load, NODES[0], BinaryRelease::Today).await;
    until("each shard's preferred leader", async || {
        let groups = cluster.status(NODES[1]).await?.groups;
        let mut shards = groups.iter().filter(|group| group.group > 0);
        let is_settled = shards.all(|group| group.leader == u64::from(group.group));
        if is_settled { Ok(()) } else { Err(format!("{groups:?}")) }
    })
    .await;
    queries
        .check(|answer| answer.contains(r#""100"]"#) && answer.contains("has no leader at the moment"))
        .await;
}

/// Has the configuration of a node name the cluster key, which the release before does not know.
fn give_key(cluster: &LocalCluster, name: &str, release: BinaryRelease<'_>) {
    let file = cluster.configuration(name);
    let text = fs::read_to_string(&file).expect("its configuration");
    let before = "  cluster:\n";
    let key = "  cluster:\n    key_file: ../key\n";
    let text = text.replace(key, before);
    let text = if matches!(release, BinaryRelease::Today) { text.replace(before, key) } else { text };
    fs::write(&file, text).expect("a file");
}

async fn status(cluster: &LocalCluster) -> Result<Value, String> {
    cluster.api().data("/api/v1/status/cluster", &[]).await
}

/// Runs `norn admin level`, which must succeed.
fn admin_level(cluster: &LocalCluster, action: &str) {
    let address = format!("--cluster.address={}", cluster.node("ingester-0").grpc);
    let output = Command::new(env!("CARGO_BIN_EXE_norn")).args(["admin", "level", action, &address]).output();
    let output = output.expect("the binary starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded_process_by_process_and_back() {
    let Some(released) = std::env::var_os(RELEASED).map(PathBuf::from) else {
        eprintln!("SKIPPED: {RELEASED} does not name the binary of release 0.1.0");
        return;
    };
    let earlier = BinaryRelease::Earlier(&released);
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("prometheus.yml"), "scrape_configs: []\n").expect("a file");
    let flags = ["--config.file=prometheus.yml".to_owned()];
    let mut cluster = LocalCluster::start_release(earlier, dir.path(), free_ports(22), &flags).await;
    fs::write(dir.path().join("data/cluster/key"), "0123456789abcdef").expect("a file");
    let second = cluster.add("querier-1", "querier", earlier).await;
    let load = SteadyLoad::on(&cluster, &NODES[..3]);
    let writing = tokio::spawn(load.clone().run());
    load.more().await;
    let queriers = [cluster.node("querier").http.clone(), second];
    change_first_ingester(&mut cluster, &load, &queriers).await;
    let queries = SteadyQueries::start(&queriers);

    for name in &NODES[1..] {
        change(&mut cluster, &load, name, BinaryRelease::Today).await;
    }
    // The other querier is of the release before: the level waits for it, and everybody can go back.
    until("what the level waits for", async || match status(&cluster).await?["nextLevel"].as_str() {
        Some("waits for querier-1 (norn 0.1.0)") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    for name in ["ingester-1", "scraper-0"] {
        change(&mut cluster, &load, name, earlier).await;
        change(&mut cluster, &load, name, BinaryRelease::Today).await;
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
    refuses_earlier_releases(&mut cluster, &released).await;
    load.more().await;
    load.stop();
    writing.await.expect("the writers do not fail");
    load.check(&cluster.api()).await;
}

/// Makes sure that no process of the release before comes back to a cluster with a higher level, and that each says why.
async fn refuses_earlier_releases(cluster: &mut LocalCluster, released: &Path) {
    for (name, reason) in [
        ("ingester-1", "it has format 3, and this version writes 2"),
        ("scraper-0", "has level 4, which norn 0.1.0 does not read: start norn 0.3.0 or newer"),
    ] {
        cluster.stop(name).await;
        give_key(cluster, name, BinaryRelease::Earlier(released));
        cluster.begin_release(name, BinaryRelease::Earlier(released));
        let refused = cluster.again(name);
        until("a refusal", async || {
            let text = refused.log_text();
            if text.contains(reason) { Ok(()) } else { Err(text) }
        })
        .await;
        refused.kill();
        give_key(cluster, name, BinaryRelease::Today);
        cluster.begin_again(name);
        cluster.wait_again(name).await;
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
