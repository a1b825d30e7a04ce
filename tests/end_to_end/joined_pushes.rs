//! Pushes that come at the same time share batches, and each sender still gets its own outcome.

use futures::future::join_all;

use crate::harness::{ApiClient, NornProcess, RemoteWriter, exact_now_ms, free_ports, series, until};

const SENDERS: u64 = 12;
const BATCHES: &str = "norn_ingester_batches_total";
/// With a duration, the harness keeps the process from scraping itself, which would add batches.
const FLAGS: [&str; 1] = ["--storage.block-duration=2h"];

/// Sends a new series for each sender at once, and returns their responses. One of them may add a sample that is too new.
async fn push_together(
    remote: &RemoteWriter,
    round: u64,
    bad_sender: Option<u64>,
) -> Vec<Result<(), String>> {
    let pushes = (0..SENDERS).map(|sender| async move {
        let mut samples = vec![(exact_now_ms(), 1.0)];
        if bad_sender == Some(sender) {
            samples.push((exact_now_ms() + 86_400_000, 1.0));
        }
        remote
            .write(&[series(
                "joined",
                &[("round", &round.to_string()), ("sender", &sender.to_string())],
                samples,
            )])
            .await
    });
    join_all(pushes).await
}

async fn assert_stored(api: &ApiClient, rounds: u64) {
    let count = api.instant("count(joined)", None).await.expect("it answers");
    assert_eq!(count[0].1, (rounds * SENDERS) as f64);
}

#[tokio::test]
async fn pushes_share_batches_and_a_bad_sample_fails_only_its_own_push() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &FLAGS).await;
    let api = norn.api();
    let remote = RemoteWriter::new(&norn.address);
    let mut rounds = 0;
    until("pushes that share a batch", async || {
        let before = api.own_metric(BATCHES).await;
        rounds += 1;
        let responses = push_together(&remote, rounds, None).await;
        assert!(responses.iter().all(Result::is_ok), "{responses:?}");
        assert_stored(&api, rounds).await;
        let batches = api.own_metric(BATCHES).await - before;
        if batches < SENDERS { Ok(()) } else { Err(format!("{batches} batches")) }
    })
    .await;

    let mut bad_samples = 0;
    until("a bad sample in a shared batch", async || {
        rounds += 1;
        bad_samples += 1;
        for (sender, response) in push_together(&remote, rounds, Some(7)).await.iter().enumerate() {
            match response {
                Ok(()) => assert_ne!(sender, 7),
                Err(text) => assert!(
                    sender == 7 && text.starts_with("400 ") && text.contains(r#"sender="7""#),
                    "{text}"
                ),
            }
        }
        assert_stored(&api, rounds).await;
        // Only the pushes of a shared batch with a refusal are sent twice.
        let (_, metrics) = api.get("/metrics").await?;
        let was_sent_twice = metrics.contains(r#"norn_ingester_samples_total{result="duplicate"}"#);
        if was_sent_twice { Ok(()) } else { Err("no duplicates".to_owned()) }
    })
    .await;
    assert_eq!(api.own_metric(r#"norn_ingester_samples_total{result="too_new"}"#).await, bad_samples);
    assert_eq!(api.own_metric("norn_writer_samples_refused_total").await, bad_samples);
}

#[tokio::test]
async fn a_backlog_never_waits() {
    let dir = tempfile::tempdir().expect("a directory");
    let norn = NornProcess::standalone(dir.path(), free_ports(1), &FLAGS).await;
    let remote = RemoteWriter::new(&norn.address);
    let backlog = [series("backlog", &[], vec![(exact_now_ms() - 60_000, 1.0)])];
    for response in join_all((0..100).map(|_| remote.write(&backlog))).await {
        response.expect("it is stored");
    }
    assert_eq!(norn.api().own_metric("norn_writer_pushes_on_tick_total").await, 0);
}
