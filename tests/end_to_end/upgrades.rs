//! A cluster of the last release becomes one of today's, process by process, and can go back until its level is raised.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::{ClusterLevel, ControlState};
use model::ErrorKind;
use proto::control::{HeartbeatRequest, JoinRequest};
use serde_json::Value;
use tokio::task::JoinHandle;

use crate::harness::{BinaryRelease, LocalCluster, SteadyLoad, until};
use crate::releases::{
    admin_level, await_level, await_next_level, last_release, released_binary, start_held_cluster,
};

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
const INGESTERS: &[&str] = NODES.split_at(3).0;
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

    /// Stops, and makes sure that every response was complete.
    async fn check(self) {
        self.stop.store(true, Ordering::Relaxed);
        let failures = self.asking.await.expect("it does not panic");
        assert!(failures.is_empty(), "{} queries failed, first {}", failures.len(), failures[0]);
    }
}

/// Asks until it is stopped, and another querier only when one refuses or resets the connection.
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

/// Waits until each of these shards is led by the ingester that it prefers, whose node id is the shard's number.
pub(crate) async fn await_preferred_leaders(cluster: &LocalCluster, shards: &[u32]) {
    until("the preferred leaders", async || {
        let groups = cluster.status(INGESTERS[0]).await?.groups;
        let is_settled = |shard: &u32| {
            groups.iter().any(|group| group.group == *shard && group.leader == u64::from(*shard))
        };
        if shards.iter().all(is_settled) { Ok(()) } else { Err(format!("{groups:?}")) }
    })
    .await;
}

/// From the next start of the ingesters on, only a hold keeps the level from rising within a second.
fn shorten_rollback_period(cluster: &LocalCluster) {
    for name in INGESTERS {
        let file = cluster.configuration(name);
        let text = fs::read_to_string(&file).expect("its configuration");
        let (before, after) = text.split_once("  cluster:\n").expect("it has this section");
        fs::write(file, format!("{before}  cluster:\n    raise_level_after: 1s\n{after}")).expect("a file");
    }
}

/// Restarts one process after the other with a release.
async fn roll_out(cluster: &mut LocalCluster, load: &SteadyLoad, release: BinaryRelease<'_>) {
    for name in NODES {
        cluster.stop(name).await;
        cluster.begin_release(name, release);
        cluster.wait_again(name).await;
        if INGESTERS.contains(&name) {
            load.more().await;
            // The steady queries have moved on to the other querier, which always runs the last release.
            let found = cluster.api().instant(ALL_SERIES, None).await.expect("an answer");
            assert_eq!(found[0].1, 100.0, "after {name} got {release:?}");
        }
    }
    load.more().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn the_last_release_is_upgraded_process_by_process_and_back() {
    upgrade_at(ClusterLevel::LAST_RELEASE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn so_it_is_while_it_has_the_lowest_level() {
    upgrade_at(ClusterLevel::MINIMUM).await;
}

/// Upgrades a cluster that is held at a level, rolls it back, upgrades it again and raises the level, all under load.
async fn upgrade_at(level: ClusterLevel) {
    let binary = released_binary(last_release());
    let last = BinaryRelease::Earlier(&binary);
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = start_held_cluster(dir.path(), level).await;
    let api = cluster.api();
    shorten_rollback_period(&cluster);
    let second = cluster.add("querier-1", "querier", last).await;
    let load = SteadyLoad::on(&cluster, INGESTERS);
    let writing = tokio::spawn(load.clone().run());
    load.more().await;
    await_preferred_leaders(&cluster, &[1, 2, 3]).await;
    let queries = SteadyQueries::start(&[cluster.node("querier").http.clone(), second]);

    for release in [BinaryRelease::Today, last, BinaryRelease::Today] {
        roll_out(&mut cluster, &load, release).await;
    }
    // The other querier keeps the newest level out of reach.
    let obstacle = if level == ClusterLevel::LAST_RELEASE {
        format!("waits for querier-1 (norn {})", last_release())
    } else {
        format!("held: norn admin level raise makes it {}", ClusterLevel::LAST_RELEASE)
    };
    assert_eq!(await_next_level(&api, &obstacle).await, level);
    cluster.stop("querier-1").await;
    let held = format!("held: norn admin level raise makes it {}", ClusterLevel::NEWEST);
    await_next_level(&api, &held).await;
    // These steps take longer than the rollback period.
    load.more().await;
    assert_eq!(await_next_level(&api, &held).await, level);

    admin_level(&cluster, BinaryRelease::Today, "raise").await;
    await_level(&api, ClusterLevel::NEWEST).await;
    load.more().await;
    queries.check().await;
    check_refusals(&mut cluster, last).await;
    load.more().await;
    load.stop();
    writing.await.expect("the writers do not fail");
    load.check(&api).await;
}

/// Makes sure that no process of the last release comes back to a cluster of the newest level, and that each says why.
async fn check_refusals(cluster: &mut LocalCluster, last: BinaryRelease<'_>) {
    let level = ClusterLevel::NEWEST;
    let version = last_release();
    let required = format!("norn {} or newer", level.first_release().expect("it is in the table"));
    let too_new = format!("has level {level}, which norn {version} does not read: start {required}");
    // A member joins and asks for the state at the same time, and stops at the first refusal.
    let unreadable = format!("needs cluster level {level}, and norn {version} reads up to");
    for (name, reasons) in [("ingester-1", vec![required]), ("scraper-0", vec![too_new, unreadable])] {
        cluster.stop(name).await;
        cluster.begin_release(name, last);
        let refused = cluster.again(name);
        until("a refusal", async || {
            let text = refused.log_text();
            if reasons.iter().any(|reason| text.contains(reason)) { Ok(()) } else { Err(text) }
        })
        .await;
        refused.kill();
        cluster.start_again(name).await;
    }
}

/// Such a member remains if the leader died after its join, before it could end the membership.
#[tokio::test]
async fn a_member_that_does_not_read_the_level_cannot_renew_its_membership() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = LocalCluster::start(dir.path(), &[]).await;
    let level = ClusterLevel::NEWEST.0;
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
        control.heartbeat(&ControlState::newest(), beat).await.map(drop).map_err(|error| error.kind())
    };
    assert_eq!(renew(level - 1).await, Err(ErrorKind::NotFound));
    assert_eq!(renew(level).await, Ok(()), "the membership itself had not ended");
}
