//! Which replica of a shard answers when the leader does not, and what the response says of it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::{ControlCommand, DeleteId, DeleteOrder, MatcherText, ShardDelete};
use http_body_util::StreamBody;
use model::{ShardId, TimestampMs};
use proto::connect::Channel;
use proto::query::InstantRequest;
use proto::query::query_client::QueryClient;
use proto::store::served::How;
use serde_json::{Value, json};
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt as _;

use crate::QuerierConfig;
use crate::tests::support::peer::{PeerPart, ReplicaStatus, TestPeer};
use crate::tests::support::{TestCluster, block};

/// A query that others evaluate, and one that is read and evaluated here.
const QUERIES: [&str; 2] =
    ["query?query=sum(up)&time=1&stats=true", "query?query=up&time=1&stats=true&pushdown=false"];

/// Two shards with a leader that is down and a follower in the given state; the first has a series.
async fn without_leader(
    status: ReplicaStatus,
    config: QuerierConfig,
) -> (TestCluster, Arc<TestPeer>, Arc<TestPeer>) {
    let cluster = TestCluster::found(config, &[("cluster", "eu")]).await;
    let up = PeerPart::from_series(&[(&[("__name__", "up")], &[(1000, 3.0)])]);
    let peer = || TestPeer::default().with_shard(1, up.clone()).with_shard(2, PeerPart::default());
    let leader = Arc::new(peer());
    let follower = Arc::new(peer());
    *leader.status.lock() = ReplicaStatus { node: 1, applied_index: 10, ..ReplicaStatus::default() };
    *leader.down.lock() = Some(Status::unavailable("killed"));
    *follower.status.lock() = ReplicaStatus { node: 2, applied_index: 10, ..status };
    cluster.serve("ingester-1", &leader);
    cluster.serve("ingester-2", &follower);
    cluster.settle().await;
    (cluster, leader, follower)
}

fn stale(age_ms: u64) -> ReplicaStatus {
    ReplicaStatus { how: How::Stale, age_ms, ..ReplicaStatus::default() }
}

/// Waits for no election.
fn impatient() -> QuerierConfig {
    QuerierConfig { leader_timeout: Duration::ZERO, ..QuerierConfig::default() }
}

/// Returns how shards were read by the statistics: replica, what it was, and how many seconds may be missing.
fn read_by(body: &Value) -> Vec<(&str, &str, f64)> {
    let shards = body["data"]["stats"]["shards"].as_array().expect("statistics name the shards");
    shards.iter().map(row).collect()
}

fn row(shard: &Value) -> (&str, &str, f64) {
    let text = |name| shard[name].as_str().expect("a text");
    (text("replica"), text("readBy"), shard["ageSeconds"].as_f64().expect("a number"))
}

#[tokio::test]
async fn a_follower_that_makes_sure_answers_exactly() {
    let replica_status = ReplicaStatus { how: How::Follower, ..ReplicaStatus::default() };
    let (cluster, leader, _) = without_leader(replica_status, QuerierConfig::default()).await;
    for query in QUERIES {
        let (status, body) = cluster.fetch(query).await;
        assert_eq!((status, &body["data"]["result"][0]["value"]), (200, &json!([1, "3"])), "{body}");
        assert_eq!(read_by(&body), [("ingester-2", "follower", 0.0); 2]);
        assert!(body.get("warnings").is_none(), "{body}");
    }
    *leader.down.lock() = None;
    let (_, body) = cluster.fetch(QUERIES[0]).await;
    assert_eq!(read_by(&body), [("ingester-1", "leader", 0.0); 2]);
}

#[tokio::test]
async fn without_a_leader_recent_data_comes_with_a_warning() {
    let (cluster, ..) = without_leader(stale(1200), impatient()).await;
    for query in QUERIES {
        let (status, body) = cluster.fetch(query).await;
        assert_eq!((status, &body["data"]["result"][0]["value"]), (200, &json!([1, "3"])), "{body}");
        assert_eq!(read_by(&body), [("ingester-2", "stale", 1.2); 2]);
        let warning = |shard| {
            format!(
                "shard {shard} has no leader at the moment: ingester-2 answered, and samples of the last 1.2s may be missing"
            )
        };
        assert_eq!(body["warnings"], json!([warning(1), warning(2)]));
    }
    for list in ["labels", "metadata"] {
        let (status, body) = cluster.fetch(list).await;
        assert_eq!((status, body["warnings"].as_array().map(Vec::len)), (200, Some(2)), "{body}");
    }
    // Responses that cannot carry a warning are exact or refused; so are queries of rules.
    assert_eq!(cluster.fetch("status/tsdb").await.0, 503);
    cluster.connector.serve_in_process("querier-0", cluster.querier.grpc_routes().expect("a service"));
    let mut client = QueryClient::new(cluster.connector.channel("querier-0").expect("it is served"));
    let rule = client
        .instant(InstantRequest { query: "up".to_owned(), time_ms: 1000, ..InstantRequest::default() })
        .await;
    let text = rule.expect_err("a rule does not record what may lack something").message().to_owned();
    assert!(text.contains("has no leader that answers"), "{text}");
}

#[tokio::test]
async fn beyond_the_bound_the_shard_is_missing() {
    let (cluster, ..) = without_leader(stale(5001), impatient()).await;
    let never = QuerierConfig { staleness_max: Duration::ZERO, ..impatient() };
    let (never, ..) = without_leader(stale(1), never).await;
    for cluster in [cluster, never] {
        for query in QUERIES {
            let (status, body) = cluster.fetch(query).await;
            let text = body["error"].as_str().expect("an error");
            assert!(
                status == 503 && text.starts_with("shard ") && text.contains("no leader that answers"),
                "{body}"
            );
        }
    }
}

#[tokio::test]
async fn a_query_waits_for_an_election_before_it_takes_stale_data() {
    let (cluster, _, follower) = without_leader(stale(100), QuerierConfig::default()).await;
    let elected = Arc::clone(&follower);
    // By the third request it has been elected.
    follower.faults.lock().extend([
        Box::new(|| None) as Box<_>,
        Box::new(|| None) as Box<_>,
        Box::new(move || {
            elected.status.lock().how = How::Leader;
            None
        }) as Box<_>,
    ]);
    let (_, body) = cluster.fetch(QUERIES[1]).await;
    assert_eq!(read_by(&body), [("ingester-2", "leader", 0.0); 2], "{body}");
}

#[tokio::test]
async fn no_read_falls_behind_an_earlier_one_or_a_delete() {
    // The first of this request's questions goes to both shards in one call, then the leader dies.
    let path = "label/cluster/values";
    for (applied_index, status) in [(9, 503), (10, 200)] {
        let (cluster, leader, follower) = without_leader(stale(1), impatient()).await;
        follower.status.lock().applied_index = applied_index;
        *leader.down.lock() = None;
        let killed = || Some(Status::unavailable("killed"));
        leader.faults.lock().push_back(Box::new(|| None));
        leader.faults.lock().extend((0..20).map(|_| Box::new(killed) as Box<_>));
        let (actual, body) = cluster.fetch(path).await;
        assert_eq!(actual, status, "{body}");
    }

    let (cluster, _, follower) = without_leader(stale(1), impatient()).await;
    assert_eq!(cluster.fetch(QUERIES[0]).await.0, 200);
    let matcher = MatcherText { name: "__name__".into(), op: "=".into(), value: "up".into() };
    let order = DeleteOrder {
        id: DeleteId(1),
        labels: None,
        selectors: vec![vec![matcher]],
        start_ms: TimestampMs(0),
        end_ms: TimestampMs(1),
    };
    let taken = |shard| ShardDelete {
        shard: ShardId(shard),
        index: 11,
        frozen_until_ms: None,
        published_until_ms: None,
    };
    cluster.control.apply(ControlCommand::RequestDelete {
        order,
        shards: vec![taken(1), taken(2)],
        at_ms: TimestampMs(0),
    });
    cluster.settle().await;
    assert_eq!(cluster.fetch(QUERIES[0]).await.0, 503, "its head may still show what was deleted");
    follower.status.lock().applied_index = 11;
    assert_eq!(cluster.fetch(QUERIES[0]).await.0, 200);
}

#[tokio::test]
async fn a_silent_leader_is_not_waited_for_alone() {
    let status = ReplicaStatus { how: How::Follower, ..ReplicaStatus::default() };
    let (cluster, leader, follower) = without_leader(status, QuerierConfig::default()).await;
    *leader.down.lock() = None;
    leader.mute.store(true, Ordering::Relaxed);
    for query in QUERIES {
        let (_, body) = cluster.fetch(query).await;
        assert_eq!(read_by(&body), [("ingester-2", "follower", 0.0); 2], "{body}");
    }
    assert!(!follower.take_requested().is_empty());
}

#[tokio::test]
async fn one_call_reads_all_shards_of_a_leader() {
    let (cluster, leader, _) = without_leader(ReplicaStatus::default(), QuerierConfig::default()).await;
    *leader.down.lock() = None;
    for path in QUERIES.into_iter().chain(["series?match[]=up", "label/__name__/values", "metadata"]) {
        leader.calls.store(0, Ordering::Relaxed);
        cluster.data(path).await;
        assert_eq!(leader.calls.load(Ordering::Relaxed), 1, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_is_asked_beside_a_slow_leader_but_not_for_every_call() {
    let status = ReplicaStatus { how: How::Follower, ..ReplicaStatus::default() };
    let (cluster, leader, follower) = without_leader(status, QuerierConfig::default()).await;
    *leader.down.lock() = None;
    for _ in 0..20 {
        cluster.data(QUERIES[1]).await;
    }
    leader.mute.store(true, Ordering::Relaxed);
    for is_hedged in [true, false] {
        let (_, body) = cluster.fetch(QUERIES[1]).await;
        assert_eq!(read_by(&body), [("ingester-2", "follower", 0.0); 2]);
        // Once the leader is given up, each shard is asked by itself.
        let calls = follower.calls.swap(0, Ordering::Relaxed);
        assert_eq!(calls == 1, is_hedged, "{calls} calls: {:?}", follower.take_requested());
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_gateway_is_asked_beside_a_silent_one() {
    let up = PeerPart::from_series(&[(&[("__name__", "up")], &[(1000, 3.0)])]);
    for (query, silent) in QUERIES.into_iter().flat_map(|query| [(query, 0), (query, 1)]) {
        let (cluster, leader, _) = without_leader(ReplicaStatus::default(), QuerierConfig::default()).await;
        *leader.down.lock() = None;
        let gateways = ["gateway-0", "gateway-1"].map(|name| {
            let gateway = Arc::new(TestPeer::default().with_block(7, up.clone()));
            cluster.add_gateway(name, &gateway);
            gateway
        });
        cluster.control.apply(block(7, 1, 0, 100_000));
        cluster.settle().await;
        // These calls earn a hedge for each gateway that is asked.
        for _ in 0..40 {
            cluster.data(query).await;
        }
        gateways[silent].mute.store(true, Ordering::Relaxed);
        let began = tokio::time::Instant::now();
        for _ in 0..4 {
            assert_eq!(cluster.data(query).await["result"][0]["value"][1], "3");
        }
        assert!(
            began.elapsed() < Duration::from_secs(2),
            "virtual time: one hedge, and then the other gateway comes first"
        );
    }
}

/// Delays each response of an ingester far beyond the wait for an election, but not until the request times out.
fn delay_responses(cluster: &TestCluster, name: &str) {
    let channel = cluster.connector.channel(name).expect("it is served");
    let delayed = channel.map_future(|response| async move {
        tokio::time::sleep(Duration::from_secs(20)).await;
        response.await
    });
    cluster.connector.redirect(name, Channel::new(delayed));
}

/// Queries a leader and a follower whose state has the given age, after delaying some of them.
async fn query_with_delays(age_ms: u64, delayed: &[&str]) -> (u16, Value) {
    let (cluster, leader, _) = without_leader(stale(age_ms), QuerierConfig::default()).await;
    *leader.down.lock() = None;
    for name in delayed {
        delay_responses(&cluster, name);
    }
    cluster.fetch(QUERIES[1]).await
}

#[tokio::test(start_paused = true)]
async fn a_hung_leader_does_not_prevent_a_stale_read() {
    let (_, body) = query_with_delays(1200, &["ingester-1"]).await;
    assert_eq!(read_by(&body), [("ingester-2", "stale", 1.2); 2], "{body}");
}

#[tokio::test(start_paused = true)]
async fn a_hung_leader_is_given_up_when_the_others_keep_refusing() {
    let (status, body) = query_with_delays(5001, &["ingester-1"]).await;
    assert_eq!(status, 503, "{body}");
    assert!(body["error"].as_str().expect("an error").contains("has no leader that answers"), "{body}");
}

#[tokio::test(start_paused = true)]
async fn a_query_waits_when_all_replicas_are_slow() {
    let (_, body) = query_with_delays(5001, &["ingester-1", "ingester-2"]).await;
    assert_eq!(read_by(&body), [("ingester-1", "leader", 0.0); 2], "{body}");
}

/// Keeps the headers of a response, and fails its body as a connection does whose ping is not answered.
fn break_body(response: http::Response<Body>) -> http::Response<Body> {
    let frame: std::io::Result<http_body::Frame<bytes::Bytes>> = Err(std::io::ErrorKind::TimedOut.into());
    response.map(|_| Body::new(StreamBody::new(futures::stream::iter([frame]))))
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_connection_fails_within_a_response_is_not_asked_again() {
    let status = ReplicaStatus { how: How::Follower, ..ReplicaStatus::default() };
    let (cluster, leader, _) = without_leader(status, QuerierConfig::default()).await;
    *leader.down.lock() = None;
    let channel = cluster.connector.channel("ingester-1").expect("it is served");
    cluster.connector.redirect("ingester-1", Channel::new(channel.map_response(break_body)));
    let (_, body) = cluster.fetch(QUERIES[1]).await;
    assert_eq!(read_by(&body), [("ingester-2", "follower", 0.0); 2], "{body}");
    assert_eq!(leader.calls.load(Ordering::Relaxed), 1);
}
