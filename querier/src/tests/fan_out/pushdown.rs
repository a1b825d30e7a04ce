//! Which peers evaluate or answer for a query, around the boundary between a shard's blocks and its head.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;
use tonic::Status;

use super::{UP_A, UP_B, two_shards};
use crate::QuerierConfig;
use crate::tests::support::TestCluster;
use crate::tests::support::peer::{PeerPart, TestPeer};

#[tokio::test]
async fn what_peers_evaluate_is_what_their_samples_say() {
    let external = [("cluster", "eu")];
    let (cluster, ingester, gateway) = two_shards(&external, QuerierConfig::default()).await;
    let evaluations = || {
        let count = |peer: &TestPeer| peer.evaluations.swap(0, Ordering::Relaxed);
        (count(&ingester), count(&gateway))
    };
    for query in [
        "sum(up)",
        "sum by (cluster, job) (count_over_time(up[15s]))",
        "avg(rate(up[20s]))",
        "topk(1, up) by (cluster)",
        "absent(up{job=\"b\"})",
        "scalar(up{job=\"a\"}) + sum(up{cluster=\"eu\"})",
        "max_over_time(sum(up)[30s:5s])",
        "quantile(0.5, last_over_time(up[10s] offset 5s))",
        "sum(up @ 95)",
    ] {
        let escapes = [('+', "%2B"), (' ', "%20"), ('"', "%22"), ('{', "%7B"), ('}', "%7D")];
        let query = escapes.iter().fold(query.to_owned(), |query, (c, escaped)| query.replace(*c, escaped));
        // Steps before the first shard's boundary, across it and after it; the second has none.
        for times in ["query_range?start=80&end=120&step=4", "query?time=110", "query?time=90"] {
            let path = format!("{times}&query={query}");
            let pushed = cluster.data(&path).await;
            let (by_ingester, by_gateway) = evaluations();
            assert!(by_ingester > 0, "{path}");
            assert!(by_gateway > 0 || times.ends_with("110") || query.contains("95"), "{path}");
            let central = cluster.data(&format!("{path}&pushdown=false")).await;
            assert_eq!((pushed, evaluations()), (central, (0, 0)), "{path}");
        }
    }
}

#[tokio::test]
async fn heads_that_kept_the_end_of_a_window_evaluate_the_first_steps_after_it() {
    let (cluster, ingester, gateway) = two_shards(&[], QuerierConfig::default()).await;
    // The first shard's head has what its block has.
    ingester.shards.lock().get_mut(&1).expect("it has it").dropped_until_ms = Some(0);
    let recent = "query_range?query=sum(count_over_time(up[15s]))&start=80&end=120&step=4";
    let recent_central = cluster.data(&format!("{recent}&pushdown=false")).await;
    gateway.take_requested();
    assert_eq!(cluster.data(recent).await, recent_central);
    assert_eq!(gateway.take_requested(), [""; 0], "the head has what all steps need");
    let path = "query_range?query=sum(count_over_time(up[15s]))&start=40&end=120&step=4";
    let central = cluster.data(&format!("{path}&pushdown=false")).await;
    gateway.take_requested();
    assert_eq!(cluster.data(path).await, central);
    assert_eq!(
        gateway.take_requested(),
        ["blocks 1"],
        "it evaluates what lies before, and is asked for no samples"
    );
    // A head that has dropped more than it said is not mistaken for a view that is too old.
    ingester.shards.lock().get_mut(&1).expect("it has it").dropped_until_ms = Some(100_000);
    assert_eq!(cluster.data(path).await, central);
    assert_eq!(gateway.take_requested().len(), 2);
}

#[tokio::test]
async fn samples_that_a_head_kept_are_not_read_from_blocks() {
    let (cluster, ingester, gateway) = two_shards(&[], QuerierConfig::default()).await;
    let path = "query?query=up[30s]&time=120";
    let expected = cluster.data(path).await;
    assert_eq!(gateway.take_requested(), ["blocks 1"], "the head has not said what it kept");
    ingester.shards.lock().get_mut(&1).expect("it has it").dropped_until_ms = Some(0);
    assert_eq!(cluster.data(path).await, expected);
    gateway.take_requested();
    assert_eq!(cluster.data(path).await, expected);
    assert_eq!(gateway.take_requested(), [""; 0]);
    assert_eq!(cluster.data("label/__name__/values?start=90&end=120").await, json!(["up"]));
    assert_eq!(gateway.take_requested(), [""; 0]);
    assert_eq!(cluster.data(&format!("{path}&partial_response=true")).await, expected);
    assert_eq!(
        gateway.take_requested(),
        [""; 0],
        "a partial response needs blocks only when the head is away"
    );
    ingester.shards.lock().get_mut(&1).expect("it has it").dropped_until_ms = Some(100_000);
    assert_eq!(cluster.data(path).await, expected);
    assert_eq!(gateway.take_requested(), ["blocks 1"], "the head has dropped more than it said");
}

#[tokio::test]
async fn shards_of_one_leader_are_asked_together() {
    let cluster = TestCluster::found(QuerierConfig::default(), &[]).await;
    let part = |of| PeerPart::from_series(&[(of, &[(1000, 1.0)])]);
    let leader = Arc::new(TestPeer::default().with_shard(1, part(UP_A)).with_shard(2, part(UP_B)));
    let follower = Arc::new(TestPeer::default());
    cluster.serve("ingester-1", &follower);
    cluster.serve("ingester-2", &leader);
    cluster.settle().await;
    // Both are thought to be led by the first; then each is looked for by itself, and found.
    let path = "query?query=count(up)&time=1";
    assert_eq!(cluster.data(path).await["result"][0]["value"], json!([1, "2"]));
    assert_eq!(leader.evaluations.swap(0, Ordering::Relaxed), 2);
    assert_eq!(cluster.data(path).await["result"][0]["value"], json!([1, "2"]));
    assert_eq!(leader.evaluations.swap(0, Ordering::Relaxed), 1);
}

#[tokio::test]
async fn who_does_not_evaluate_is_read_instead() {
    let (cluster, ingester, gateway) = two_shards(&[], QuerierConfig::default()).await;
    gateway.fail_once(Status::unimplemented("no evaluation"));
    let path = "query_range?query=sum(up)&start=80&end=120&step=4";
    let data = cluster.data(path).await;
    assert_eq!(
        gateway.take_requested(),
        ["blocks 1"; 3],
        "asked in vain, then read, as is what lies across the seam"
    );
    assert_eq!(data, cluster.data(&format!("{path}&pushdown=false")).await);
    // A limit is the query's own fault, wherever it shows.
    ingester.fail_once(Status::resource_exhausted("too many"));
    let (status, body) = cluster.fetch("query?query=sum(last_over_time(up[5s]))&time=110").await;
    assert_eq!((status, body["error"].as_str()), (422, Some("too many")), "{body}");
}
