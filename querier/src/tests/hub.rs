//! A hub in front of a cluster, both in this process: what waits behind what, and when the cluster counts as missing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::QueryLimits;
use config::norn::{ClusterAddress, NornConfig, RemoteCluster};
use model::BlockId;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinHandle;

use crate::tests::support::peer::{PeerPart, TestPeer};
use crate::tests::support::{TestCluster, block};
use crate::{GlobalQueries, QuerierConfig, QuerierMode};

const PANEL: &str = "query?query=sum(up)&time=110&partial_response=true";

struct TestFleet {
    hub: Arc<TestCluster>,
    eu: TestCluster,
    ingester: Arc<TestPeer>,
}

impl TestFleet {
    /// Starts the cluster `eu` and a hub. Each lane of either runs one query.
    async fn start() -> Self {
        let queries = QueryLimits { concurrency_max: 1, ..QueryLimits::default() };
        let config = QuerierConfig { queries, ..QuerierConfig::default() };
        let eu = TestCluster::found(config.clone(), &[("cluster", "eu")]).await;
        let up = PeerPart::from_series(&[(&[("__name__", "up")], &[(110_000, 1.0)])]);
        let ingester = Arc::new(TestPeer::default().with_shard(1, up).with_shard(2, PeerPart::default()));
        eu.serve("ingester-1", &ingester);
        eu.serve("ingester-2", &ingester);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut norn = NornConfig::default();
        norn.global.clusters.push(RemoteCluster {
            name: "eu".into(),
            addresses: vec![ClusterAddress::Fixed(listener.local_addr().unwrap().to_string())],
            tls: None,
            external_labels: [("cluster".into(), "eu".into())].into(),
            since_ms: None,
            mirror_of: None,
        });
        let shutdown = eu.context.shutdown().cancelled_owned();
        tokio::spawn(proto::connect::serve_public(listener, eu.querier.cluster_routes(), None, shutdown));
        let global = GlobalQueries { querier_mode: QuerierMode::Tier, timeout: None };
        let hub = TestCluster::found(QuerierConfig { norn: Arc::new(norn), global, ..config }, &[]).await;
        while !is_whole(&hub.fetch(PANEL).await.1) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Self { hub: Arc::new(hub), eu, ingester }
    }

    /// Sends the hub a panel that never ends, and returns once the ingester works on it. With `is_large`, that calls it large first.
    async fn begin_endless_panel(&self, is_large: bool) -> JoinHandle<(u16, Value)> {
        let (sender, mut events) = unbounded_channel();
        *self.ingester.endless.lock() = Some(sender);
        self.ingester.finds_large.store(is_large, Ordering::Relaxed);
        let hub = Arc::clone(&self.hub);
        let panel = tokio::spawn(async move { hub.fetch(&format!("{PANEL}&nocache=1")).await });
        assert_eq!(events.recv().await, Some("begun"));
        *self.ingester.endless.lock() = None;
        self.ingester.finds_large.store(false, Ordering::Relaxed);
        // The peer reports the end of its work too.
        tokio::spawn(async move { while events.recv().await.is_some() {} });
        panel
    }
}

fn is_whole(answer: &Value) -> bool {
    answer["data"]["result"][0]["value"] == json!([110, "1"]) && answer.get("warnings").is_none()
}

#[tokio::test]
async fn alerts_and_lists_do_not_wait_behind_a_panel() {
    let fleet = TestFleet::start().await;
    let panel = fleet.begin_endless_panel(false).await;
    assert_eq!(fleet.hub.data("label/__name__/values").await, json!(["up"]));
    let (_, alert) = fleet.hub.fetch_with(PANEL, &[("FromAlert", "true")]).await;
    assert!(is_whole(&alert) && !panel.is_finished(), "{alert}");
}

#[tokio::test]
async fn a_small_panel_does_not_wait_behind_a_large_one() {
    let fleet = TestFleet::start().await;
    let large = fleet.begin_endless_panel(true).await;
    for querier in [&*fleet.hub, &fleet.eu] {
        let (_, small) = querier.fetch(PANEL).await;
        assert!(is_whole(&small) && !large.is_finished(), "{small}");
    }
}

#[tokio::test]
async fn a_recent_panel_does_not_wait_behind_one_that_reads_blocks() {
    let fleet = TestFleet::start().await;
    let gateway = Arc::new(TestPeer::default());
    gateway.blocks.lock().insert(BlockId(1).to_string(), PeerPart::default());
    let (sender, mut events) = unbounded_channel();
    *gateway.endless.lock() = Some(sender);
    fleet.eu.add_gateway("gateway-0", &gateway);
    fleet.eu.control.apply(block(1, 1, 0, 100_000));
    fleet.eu.settle().await;
    let hub = Arc::clone(&fleet.hub);
    let past = tokio::spawn(async move { hub.fetch("query?query=sum(up)&time=50").await });
    assert_eq!(events.recv().await, Some("begun"));
    for querier in [&*fleet.hub, &fleet.eu] {
        let (_, recent) = querier.fetch("query?query=sum(last_over_time(up[5s]))&time=110").await;
        assert!(is_whole(&recent) && !past.is_finished(), "{recent}");
    }
}

#[tokio::test]
async fn a_slow_cluster_is_left_out_just_before_the_timeout() {
    let fleet = TestFleet::start().await;
    let (sender, _events) = unbounded_channel();
    *fleet.ingester.endless.lock() = Some(sender);
    let began = tokio::time::Instant::now();
    let (status, body) = fleet.hub.fetch(&format!("{PANEL}&timeout=13s")).await;
    assert_eq!(status, 200, "{body}");
    assert!(body["warnings"][0].as_str().unwrap().ends_with("it is slow"), "{body}");
    assert!(began.elapsed() > Duration::from_millis(10_500), "{body}");
}

#[tokio::test]
async fn a_hub_that_stops_still_reads_its_clusters() {
    let fleet = TestFleet::start().await;
    fleet.hub.context.stop(Duration::from_secs(60)).await;
    let (_, body) = fleet.hub.fetch(PANEL).await;
    assert!(is_whole(&body), "{body}");
}
