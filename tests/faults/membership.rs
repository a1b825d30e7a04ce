//! Ingesters that join and leave as planned: no client may notice.

use crate::harness::{ClusterLoad, FaultsCluster, INGESTERS, PROCESSES, ProcessHost, tell, until};

/// Number of ingesters that join, and that leave.
const COMING: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn three_become_six_and_three_again_under_load() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut hosts = ProcessHost::local(PROCESSES + COMING as u16);
    let spares = hosts.split_off(usize::from(PROCESSES));
    let mut cluster = FaultsCluster::start(dir.path(), hosts).await;
    let load = ClusterLoad::start(&cluster);
    load.writable_since(load.now()).await;
    let mut new = Vec::new();
    for (number, host) in spares.into_iter().enumerate() {
        new.push(cluster.add_ingester(&format!("ingester-{}", INGESTERS + number), host).await);
    }
    for old in 0..INGESTERS {
        let name = format!("ingester-{old}");
        let drained = cluster.operate(&["drain", &name]).await.expect("others take over");
        assert!(drained.contains(&format!("{name} is drained")), "{drained}");
    }
    for index in &new {
        cluster.caught_up(*index).await;
    }
    let drained = cluster.process(0).api();
    until("no gauge of a replica that has left", async || {
        let (_, metrics) = drained.get("/metrics").await?;
        let left =
            metrics.lines().find(|line| line.starts_with("norn_ingester_shard_") && line.contains("{shard="));
        left.map_or(Ok(()), |line| Err(line.to_owned()))
    })
    .await;
    let summary = load.finish(&cluster).await;
    tell(format_args!("faults: three ingesters joined, the first three drained: {summary}"));
    assert_eq!((summary.refusals.0.len(), summary.reads_failed), (0, 0), "nobody may notice: {summary}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_is_not_noticed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = FaultsCluster::start(dir.path(), ProcessHost::local(PROCESSES)).await;
    let load = ClusterLoad::start(&cluster);
    load.writable_since(load.now()).await;
    for index in 0..INGESTERS {
        cluster.process(index).signal("TERM");
        let log = cluster.ended(index).await;
        assert!(log.contains("msg=stopped") && !log.contains("did not stop in time"), "{log}");
        cluster.begin(index);
        cluster.ready(index).await;
        cluster.caught_up(index).await;
    }
    let summary = load.finish(&cluster).await;
    tell(format_args!("faults: rolling restart: {summary}"));
    assert_eq!(summary.reads_failed, 0, "no reader may notice: {summary}");
}
