//! Where pushes are joined, those that come at the same time share batches, and each sender still gets its own outcome.

use futures::future::join_all;

use crate::harness::{
    ApiClient, LocalCluster, NO_SCRAPES, NornProcess, RemoteWriter, exact_now_ms, free_ports, series, until,
};

const SENDERS: u64 = 12;
const BAD_SENDER: u64 = 7;
const SHARDS: u64 = 3;
/// With so many series, a push has a part for every shard.
const SERIES_PER_PUSH: u64 = 32;
const JOIN: &str = "--enable-feature=join-pushes";
const BATCHES: &str = "norn_ingester_batches_total";
const OUTCOMES: [&str; 3] = [
    r#"norn_ingester_samples_total{result="duplicate"}"#,
    r#"norn_ingester_samples_total{result="too_new"}"#,
    "norn_writer_samples_refused_total",
];

/// Sends new series for each sender at once, and returns their responses. One of them may add a sample that is too new.
async fn push_together(
    remote: &RemoteWriter,
    round: u64,
    bad_sender: Option<u64>,
) -> Vec<Result<(), String>> {
    let pushes = (0..SENDERS).map(|sender| async move {
        let mut push = Vec::new();
        for number in 0..SERIES_PER_PUSH {
            push.push(series(
                "joined",
                &[
                    ("number", &number.to_string()),
                    ("round", &round.to_string()),
                    ("sender", &sender.to_string()),
                ],
                vec![(exact_now_ms(), 1.0)],
            ));
        }
        if bad_sender == Some(sender) {
            push[0].samples.push((exact_now_ms() + 86_400_000, 1.0));
        }
        remote.write(&push).await
    });
    join_all(pushes).await
}

async fn assert_stored(api: &ApiClient, round: u64) {
    let query = format!("count(joined{{round='{round}'}})");
    let count = api.instant(&query, None).await.expect("it answers");
    assert_eq!(count[0].1, (SENDERS * SERIES_PER_PUSH) as f64);
}

/// Sums counters over all ingesters. One that has counted nothing may be absent.
async fn sum_counters<const N: usize>(cluster: &LocalCluster, names: [&str; N]) -> [u64; N] {
    let mut metrics = String::new();
    for node in cluster.nodes.iter().filter(|node| node.role == "ingester") {
        let (_, text) = ApiClient::new(&node.http).get("/metrics").await.expect("it answers");
        metrics.push_str(&text);
    }
    names.map(|name| {
        let values = metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        values.map(|value| value.parse::<u64>().expect("a number")).sum::<u64>()
    })
}

#[tokio::test]
async fn pushes_share_batches_and_a_bad_sample_fails_only_its_own_push() {
    let dir = tempfile::tempdir().expect("a directory");
    let config = format!("{NO_SCRAPES}norn: {{cluster: {{shards: {SHARDS}}}}}\n");
    std::fs::write(dir.path().join("norn.yml"), config).expect("a file");
    let cluster =
        LocalCluster::start(dir.path(), &["--config.file=norn.yml".to_owned(), JOIN.to_owned()]).await;
    let querier = cluster.api().retrying_elections();
    let remote = RemoteWriter::new(querier.address());
    let mut round = 0;
    until("pushes that share a batch", async || {
        let [before] = sum_counters(&cluster, [BATCHES]).await;
        round += 1;
        let responses = push_together(&remote, round, None).await;
        assert!(responses.iter().all(Result::is_ok), "{responses:?}");
        assert_stored(&querier, round).await;
        let [after] = sum_counters(&cluster, [BATCHES]).await;
        let batches = after - before;
        if (SHARDS..SENDERS * SHARDS).contains(&batches) { Ok(()) } else { Err(format!("{batches} batches")) }
    })
    .await;

    until("a bad sample in a shared batch that is counted once", async || {
        let before = sum_counters(&cluster, OUTCOMES).await;
        round += 1;
        let responses = push_together(&remote, round, Some(BAD_SENDER)).await;
        for (sender, response) in (0..SENDERS).zip(responses) {
            assert_eq!(response.is_err(), sender == BAD_SENDER, "sender {sender}: {response:?}");
            if let Err(text) = response {
                assert!(
                    text.starts_with("400 ") && text.contains(&format!(r#"sender="{sender}""#)),
                    "{text}"
                );
            }
        }
        assert_stored(&querier, round).await;
        let after = sum_counters(&cluster, OUTCOMES).await;
        // Duplicates show that the batch was shared. On a slow machine a retry may count the refusal again, so that round is repeated.
        match [after[0] - before[0], after[1] - before[1], after[2] - before[2]] {
            [duplicates, 1, 1] if duplicates > 0 => Ok(()),
            increases => Err(format!("{OUTCOMES:?} rose by {increases:?}")),
        }
    })
    .await;
}

#[tokio::test]
async fn by_default_no_push_waits() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &["--storage.block-duration=2h"]).await;
    let remote = RemoteWriter::new(&norn.address);
    for round in 0..5 {
        let responses = push_together(&remote, round, None).await;
        assert!(responses.iter().all(Result::is_ok), "{responses:?}");
    }
    assert_eq!(norn.api().own_metric("norn_writer_pushes_on_tick_total").await, 0);
}

#[tokio::test]
async fn a_backlog_never_waits() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn =
        NornProcess::standalone(dir.path(), free_ports(1), &["--storage.block-duration=2h", JOIN]).await;
    let remote = RemoteWriter::new(&norn.address);
    let backlog = [series("backlog", &[], vec![(exact_now_ms() - 60_000, 1.0)])];
    for response in join_all((0..100).map(|_| remote.write(&backlog))).await {
        response.expect("it is stored");
    }
    assert_eq!(norn.api().own_metric("norn_writer_pushes_on_tick_total").await, 0);
}
