//! Shards that grow too large while their leaders die.

use serde_json::Value;

use crate::harness::{
    ClusterLoad, ClusterOptions, FaultsCluster, PROCESSES, ProcessHost, SHARDS, tell, until,
};

/// The 64 series of the load are about 21 per shard: each shard is split once.
const SHAPE: ClusterOptions =
    ClusterOptions { block_duration: "10s", split_series: 12, ..ClusterOptions::USUAL };

/// Waits until this many shards own slots, and returns the total number of shards.
async fn owners(cluster: &FaultsCluster, count: u32) -> usize {
    let api = cluster.api();
    until("shards that were split", async || {
        let status = api.data("/api/v1/status/cluster", &[]).await?;
        let shards = status["shards"].as_array().ok_or("no shards")?;
        let owners = shards.iter().filter(|shard| shard["slots"].as_u64() > Some(0)).count();
        if owners >= count as usize { Ok(shards.len()) } else { Err(Value::from(shards.clone()).to_string()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn splits_go_on_whoever_dies() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = FaultsCluster::start_as(SHAPE, dir.path(), ProcessHost::local(PROCESSES)).await;
    let load = ClusterLoad::start(&cluster);
    for shard in 1..=SHARDS {
        let leader = cluster.leader(shard).await;
        let killed = load.now();
        cluster.kill(leader);
        let gap = load.writable_since(killed).await;
        tell(format_args!("faults: the leader of a shard that is split killed: writable after {gap:.2?}"));
        cluster.begin(leader);
        cluster.ready(leader).await;
        owners(&cluster, SHARDS + shard).await;
    }
    let shards = owners(&cluster, 2 * SHARDS).await;
    load.writable_since(load.now()).await;
    tell(format_args!("faults: splits: {shards} shards now, {}", load.finish(&cluster).await));
}
