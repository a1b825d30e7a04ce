//! Nodes and links that fail in part. Each fault lasts until the test ends, so whatever is waited for happens despite it.

use model::{ErrorKind, TimestampMs};
use proto::error::kind_of_status;
use proto::store::{Consistency, ShardScope};

use crate::harness::{
    ApiClient, CONTROL, ClusterOptions, FaultSwitch, FaultsCluster, INGESTERS, NetworkLab, PROCESSES,
    ProcessHost, RemoteWriter, SHARDS, now_ms, series, until,
};

const QUERIER: usize = INGESTERS;
const GATEWAY: usize = INGESTERS + 1;
/// Enough to reach every shard.
const SERIES: usize = 60;
/// Longer than any test waits.
const HUNG_MS: i64 = 3_600_000;

/// Writes a sample of each series of a metric, and retries as Prometheus does.
async fn write(address: &str, metric: &str, time_ms: i64) {
    let one = |number: usize| series(metric, &[("number", &number.to_string())], vec![(time_ms, 1.0)]);
    let all: Vec<_> = (0..SERIES).map(one).collect();
    let writer = RemoteWriter::new(address);
    until("an acknowledged write", async || writer.write(&all).await).await;
}

/// Checks that the first response without a warning has all series of a metric.
async fn check_count(api: &ApiClient, metric: &str, time_ms: i64) {
    let query = format!("count({metric})");
    let count = until("an exact answer", async || api.instant(&query, Some(time_ms)).await).await;
    assert_eq!(count[0].1, SERIES as f64);
}

/// Waits until a process has a metric with this value, or with another one.
async fn wait_metric(api: &ApiClient, line: &str, is_wanted: bool) {
    until(line, async || {
        let (_, text) = api.get("/metrics").await?;
        if text.lines().any(|known| known == line) == is_wanted { Ok(()) } else { Err(text) }
    })
    .await;
}

/// Returns the ingester from which the querier has its control state.
fn source_of_querier(cluster: &mut FaultsCluster, hosts: &[ProcessHost]) -> usize {
    let log = cluster.process(QUERIER).log_text();
    let line = log.lines().rfind(|line| line.contains("following the control state")).expect("it is ready");
    hosts.iter().position(|host| line.contains(&host.grpc)).expect("it names an ingester")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_querier_leaves_a_replica_whose_disk_hangs_and_warns_without_a_majority() {
    let dir = tempfile::tempdir().expect("a directory");
    let hosts = ProcessHost::local(PROCESSES);
    let mut cluster = FaultsCluster::start(dir.path(), hosts.clone()).await;
    let api = cluster.api();
    let hung = source_of_querier(&mut cluster, &hosts);
    let other = (hung + 1) % INGESTERS;

    // A replica stands still once it must save a vote, so the control group has to hold an election.
    let leader = cluster.leader(CONTROL).await;
    if leader == hung {
        cluster.process(hung).signal("STOP");
        cluster.switch(hung, FaultSwitch::SyncDelayMs, HUNG_MS);
        cluster.leader(CONTROL).await;
        cluster.process(hung).signal("CONT");
    } else {
        cluster.switch(hung, FaultSwitch::SyncDelayMs, HUNG_MS);
        cluster.kill(leader);
        cluster.begin(leader);
        cluster.ready(leader).await;
    }
    until("another source", async || {
        if source_of_querier(&mut cluster, &hosts) == hung { Err("the same".to_owned()) } else { Ok(()) }
    })
    .await;
    let time_ms = now_ms();
    write(&hosts[QUERIER].http, "after", time_ms).await;
    check_count(&api, "after", time_ms).await;

    // The hung replica never learns of this death, so a command that is given only its address must ask another ingester.
    cluster.kill(GATEWAY);
    let address = format!("--cluster.address={}", hosts[hung].grpc);
    until("a command that knows of the dead gateway", async || {
        let members = cluster.command(&["admin", "members", address.as_str()]).await?;
        let is_known = members.lines().any(|line| line.contains("gateway") && line.contains("dead"));
        if is_known { Ok(()) } else { Err(members) }
    })
    .await;

    cluster.kill(other);
    until("a warning", async || {
        let response = api.json("/api/v1/query?query=count(after)&partial_response=true").await?;
        let warns = response["warnings"].to_string().contains("this querier's catalogue is");
        if warns { Ok(()) } else { Err(response.to_string()) }
    })
    .await;
    assert_eq!(api.get("/-/ready").await.expect("it runs").0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_refuses_a_reader_that_does_not_know_its_split() {
    let dir = tempfile::tempdir().expect("a directory");
    let hosts = ProcessHost::local(PROCESSES);
    let options = ClusterOptions { split_series: 12, ..ClusterOptions::default() };
    let cluster = FaultsCluster::start_as(options, dir.path(), hosts.clone()).await;
    let time_ms = now_ms();
    write(&hosts[0].http, "many", time_ms).await;
    let read = async |newest_shard: u32, end_ms: i64| {
        let consistency = Consistency::Replica.into();
        let scope = ShardScope { shard: 1, newest_shard, consistency, ..ShardScope::default() };
        until("a replica that answers", async || match cluster.list_series(0, scope, end_ms).await {
            Ok(()) => Ok(true),
            Err(status) if kind_of_status(&status) == ErrorKind::Conflict => Ok(false),
            Err(status) => Err(status.to_string()),
        })
        .await
    };
    let end_ms = TimestampMs::MAX.0;
    until(
        "a refusal",
        async || if read(SHARDS, end_ms).await { Err("it answers".to_owned()) } else { Ok(()) },
    )
    .await;
    assert!(read(SHARDS, time_ms).await, "before the border the old map is right");
    assert!(read(u32::MAX, end_ms).await, "this reader knows every shard");
    check_count(&cluster.api(), "many", time_ms).await;
}

#[test]
#[ignore = "needs root, ip and nft"]
fn calls_go_around_broken_links() {
    NetworkLab::run(async |lab| {
        let dir = tempfile::tempdir().expect("a directory");
        let hosts = lab.hosts();
        let options = ClusterOptions { block_duration: "10s", ..ClusterOptions::default() };
        let cluster = FaultsCluster::start_as(options, dir.path(), hosts.clone()).await;
        let api = cluster.api();
        let old_ms = now_ms() - 60_000;
        write(&hosts[0].http, "old", old_ms).await;
        write(&hosts[0].http, "new", now_ms()).await;
        cluster.published(old_ms).await;

        let control_leader = cluster.leader(CONTROL).await;
        let shard_leader = cluster.leader(1).await;
        let follower = (shard_leader + 1) % INGESTERS;
        for (from, to) in [(follower, shard_leader), (QUERIER, control_leader), (QUERIER, GATEWAY)] {
            lab.cut(from, to);
        }
        for (index, host) in hosts[..=QUERIER].iter().enumerate() {
            let metric = format!("pushed_to_{index}");
            let time_ms = now_ms();
            write(&host.http, &metric, time_ms).await;
            check_count(&api, &metric, time_ms).await;
        }
        // Heads keep nothing this old, so the gateway is read.
        let samples = until("an exact answer", async || api.raw("old[1d]", old_ms).await).await;
        assert_eq!(samples.len(), SERIES);
        wait_metric(&api, "norn_member_relayed_peers 0", false).await;

        lab.heal();
        wait_metric(&api, "norn_member_relayed_peers 0", true).await;
    });
}
