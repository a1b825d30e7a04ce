//! Disasters: most disks are lost, or all of them, and an operator recovers the cluster.

use std::fs;

use proto::ingest::AppendRequest;

use crate::harness::{
    CONTROL, ClusterOptions, FaultsCluster, INGESTERS, PROCESSES, ProcessHost, RemoteWriter, SHARDS, now_ms,
    series, tell, until,
};

/// Short windows that soon become blocks.
const SHAPE: ClusterOptions = ClusterOptions { block_duration: "5s", ..ClusterOptions::USUAL };
/// Enough series to reach every shard.
const SERIES: usize = 48;
/// The ingester whose disk is left.
const SURVIVOR: usize = INGESTERS - 1;

/// Writes a sample of each series, through any ingester.
async fn write(cluster: &FaultsCluster, time_ms: i64) {
    let of = |number: usize| series("kept", &[("i", &number.to_string())], vec![(time_ms, number as f64)]);
    let samples: Vec<_> = (0..SERIES).map(of).collect();
    let addresses = cluster.write_addresses();
    until("an acknowledged write", async || RemoteWriter::new(&addresses[0]).write(&samples).await).await;
}

/// Waits until the querier, which kept running, finds every sample of these times.
async fn find(cluster: &FaultsCluster, times_ms: &[i64]) {
    let api = cluster.api();
    let newest = times_ms.last().copied().expect("some were written");
    until("the samples", async || {
        let found = api.raw("kept[1h]", newest).await?;
        let is_whole =
            |samples: &Vec<(i64, f64)>| samples.iter().map(|sample| sample.0).eq(times_ms.iter().copied());
        let whole = found.iter().filter(|(_, samples)| is_whole(samples)).count();
        if whole == SERIES { Ok(()) } else { Err(format!("{whole} of {SERIES} series")) }
    })
    .await;
}

/// Loses all disks but that of the stopped survivor, and starts the ingesters again from it. Returns what the command said about it.
async fn recover_from_one_disk(cluster: &mut FaultsCluster) -> String {
    (0..SURVIVOR).for_each(|index| cluster.kill(index));
    (0..SURVIVOR).for_each(|index| fs::remove_dir_all(cluster.data(index)).expect("it lies there"));

    let disk = format!("--data.dir={}", cluster.data(SURVIVOR).display());
    let said = cluster.command(&["recover", "disk", &disk]).await.expect("it reads the disk");
    assert!(said.contains("LOST AFTER"), "{said}");
    let groups: Vec<String> = (CONTROL + 1..=SHARDS).map(|shard| format!("--group={shard}")).collect();
    let mut words = vec!["recover", "disk", &disk, "--yes", "--group=control"];
    words.extend(groups.iter().map(String::as_str));
    cluster.command(&words).await.expect("it goes on from there");
    for index in [SURVIVOR, 0, 1] {
        cluster.begin(index);
    }
    for index in 0..INGESTERS {
        cluster.ready(index).await;
    }
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn one_disk_of_three_is_enough_to_go_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = FaultsCluster::start(dir.path(), ProcessHost::local(PROCESSES)).await;
    let mut times_ms = vec![now_ms()];
    write(&cluster, times_ms[0]).await;
    cluster.caught_up(SURVIVOR).await;
    cluster.kill(SURVIVOR);
    let said = recover_from_one_disk(&mut cluster).await;
    find(&cluster, &times_ms).await;
    times_ms.push(now_ms());
    write(&cluster, times_ms[1]).await;
    find(&cluster, &times_ms).await;
    cluster.agree().await;
    tell(format_args!("faults: two of three disks lost:\n{said}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_window_forgets_the_samples_that_a_recovery_has_lost() {
    let dir = tempfile::tempdir().expect("a directory");
    // A shipped log would bring back the samples that are to be lost.
    let options = ClusterOptions { ships_logs: false, ..ClusterOptions::default() };
    let mut cluster = FaultsCluster::start_as(options, dir.path(), ProcessHost::local(PROCESSES)).await;
    let api = cluster.api();
    let asked_ms = now_ms();
    // A summary ends five minutes before its window.
    let minutes_ago = |minutes: i64| asked_ms - minutes * 60_000;
    // Returns once an answer has come from a summary. Every answer until then must be right too.
    let assert_summarized = async |scrapes: usize| {
        let hits = async || api.own_metric("norn_query_summary_cache_hits_total").await;
        let before = hits().await;
        until("an answer from a summary", async || {
            let found = api.instant("sum(count_over_time(kept[6h]))", Some(asked_ms)).await?;
            assert_eq!(found[0].1, (scrapes * SERIES) as f64);
            if hits().await > before { Ok(()) } else { Err("the window was read whole".to_owned()) }
        })
        .await;
    };
    write(&cluster, minutes_ago(9)).await;
    cluster.caught_up(SURVIVOR).await;
    cluster.kill(SURVIVOR);
    write(&cluster, minutes_ago(8)).await;
    assert_summarized(2).await;

    recover_from_one_disk(&mut cluster).await;
    assert_summarized(1).await;
    write(&cluster, minutes_ago(7)).await;
    assert_summarized(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bucket_alone_is_enough_to_go_on() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = FaultsCluster::start_as(SHAPE, dir.path(), ProcessHost::local(PROCESSES)).await;
    let mut times_ms = vec![now_ms()];
    write(&cluster, times_ms[0]).await;
    let bucket = format!("--objstore.dir={}", dir.path().join("objects").display());
    // The bucket's manifest is written a moment after a block is published.
    until("all samples in the bucket", async || {
        let table = cluster.command(&["recover", "bucket", &bucket]).await?;
        let samples = table.lines().filter_map(|row| row.split_whitespace().nth(2)?.parse::<usize>().ok());
        if samples.sum::<usize>() == SERIES { Ok(()) } else { Err(table) }
    })
    .await;
    (0..INGESTERS).for_each(|index| cluster.kill(index));
    (0..INGESTERS).for_each(|index| fs::remove_dir_all(cluster.data(index)).expect("it lies there"));

    let said = cluster.command(&["recover", "bucket", &bucket, "--yes"]).await.expect("it reads the bucket");
    for index in 0..INGESTERS {
        cluster.begin(index);
    }
    for index in 0..INGESTERS {
        cluster.ready(index).await;
    }
    // A writer that has not heard of the recovery would send references of the lost heads.
    let stale = AppendRequest { shard: 1, recoveries: Some(0), ..AppendRequest::default() };
    let response = format!("{:?}", cluster.append(0, stale).await);
    assert!(response.contains("before the cluster was restored"), "{response}");
    // Querier and gateway were not restarted, and still know the lost cluster.
    find(&cluster, &times_ms).await;
    times_ms.push(now_ms());
    write(&cluster, times_ms[1]).await;
    find(&cluster, &times_ms).await;
    tell(format_args!("faults: all disks lost:\n{said}"));
}
