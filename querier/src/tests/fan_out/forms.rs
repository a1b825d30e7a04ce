//! Pushdown over series that were stored with a label before it became the cluster's.

use std::sync::Arc;

use cluster::{ControlCommand, MemberRole, WantedSettings};
use model::TimestampMs;
use serde_json::Value;
use tonic::Status;

use super::{UP_A, UP_B};
use crate::QuerierConfig;
use crate::tests::support::TestCluster;
use crate::tests::support::peer::{PeerPart, TestPeer};

type LabelPairs = &'static [(&'static str, &'static str)];
type Samples = &'static [(i64, f64)];

const UP_A_EU: LabelPairs = &[("__name__", "up"), ("cluster", "eu"), ("job", "a")];
const UP_B_EU: LabelPairs = &[("__name__", "up"), ("cluster", "eu"), ("job", "b")];
const DOWN: LabelPairs = &[("__name__", "down"), ("job", "b")];
const EARLY: Samples = &[(10_000, 1.0), (20_000, 2.0), (30_000, 3.0), (40_000, 4.0)];
const LATE: Samples = &[(50_000, 5.0), (60_000, 6.0), (70_000, 7.0), (80_000, 8.0)];

const QUERIES: [&str; 5] = [
    "sum(up)",
    "count(up)%2Bcount(down)",
    "sum(count_over_time(up[25s]))",
    "max(increase(up[25s]))",
    "count(last_over_time(%7Bjob=~%22a|b%22%7D[25s]))",
];

/// Gives each of the two shards its series and a leader of its own.
async fn serve(cluster: &TestCluster, shards: [&[(LabelPairs, Samples)]; 2]) -> [Arc<TestPeer>; 2] {
    let peers = [1, 2].map(|shard| {
        let part = PeerPart::from_series(shards[shard as usize - 1]);
        let peer = Arc::new(TestPeer::default().with_shard(shard, part));
        cluster.serve(&format!("ingester-{shard}"), &peer);
        peer
    });
    cluster.settle().await;
    // The querier learns where the leaders are.
    cluster.data("query?query=up&time=0&pushdown=false").await;
    peers
}

/// Checks that pushdown does not change the result of a query; returns whether the results of ingesters were used.
async fn is_pushed(cluster: &TestCluster, query: &str) -> bool {
    let path = format!("query_range?query={query}&start=10&end=80&step=5&lookback_delta=15s");
    let pushed = cluster.data(&format!("{path}&explain=true")).await;
    let central = cluster.data(&format!("{path}&pushdown=false")).await;
    assert_eq!(pushed["result"], central["result"], "{query}");
    let runs = pushed["explain"]["pushed"].as_array().cloned().unwrap_or_default();
    runs.iter().any(|run: &Value| run["owner"].as_str().is_some_and(|owner| owner.starts_with("ingester")))
}

async fn in_eu() -> TestCluster {
    TestCluster::found(QuerierConfig::default(), &[("cluster", "eu")]).await
}

#[tokio::test]
async fn metrics_that_are_stored_in_one_form_are_pushed_down() {
    let cluster = in_eu().await;
    serve(&cluster, [&[(UP_A_EU, EARLY)], &[(UP_B_EU, EARLY), (DOWN, EARLY)]]).await;
    for query in QUERIES {
        // The last selector has no metric name, and finds both forms.
        assert_eq!(is_pushed(&cluster, query).await, query != QUERIES[4], "{query}");
    }
}

#[tokio::test]
async fn two_forms_of_a_series_are_counted_once() {
    let cluster = in_eu().await;
    let [first, second] = serve(&cluster, [&[(UP_A_EU, EARLY)], &[(UP_A, LATE), (UP_B, LATE)]]).await;
    for query in QUERIES {
        assert!(!is_pushed(&cluster, query).await, "{query}");
        // The querier reads the samples of one shard, and compares them with what the other has evaluated.
        for peer in [&first, &second] {
            peer.fail_once(Status::unimplemented("no evaluation"));
            assert!(!is_pushed(&cluster, query).await, "{query}");
        }
    }
}

#[tokio::test]
async fn only_steps_across_the_border_of_a_label_are_evaluated_by_the_querier() {
    let cluster = TestCluster::found(QuerierConfig::default(), &[]).await;
    let external_labels = [("cluster".to_owned(), "eu".to_owned())].into();
    let wanted = WantedSettings { external_labels, ..WantedSettings::default() };
    for member in cluster.control.state().live(MemberRole::Ingester) {
        // The border follows a quarter of a window later, at 45 s.
        let at_ms = Some(TimestampMs(20_000));
        let wanted = wanted.clone();
        cluster.control.apply(ControlCommand::WantSettings {
            node: member.node,
            epoch: member.epoch,
            wanted,
            at_ms,
        });
    }
    serve(&cluster, [&[(UP_A_EU, EARLY), (UP_B, LATE)], &[(UP_A, LATE), (UP_B_EU, EARLY)]]).await;
    for query in QUERIES {
        assert!(is_pushed(&cluster, query).await, "{query}");
    }
}
