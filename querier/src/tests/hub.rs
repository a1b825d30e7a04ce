//! A hub in front of a cluster, both in this process: what waits behind what, and when the cluster counts as missing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::QueryLimits;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use bytes::{Buf as _, BufMut as _, Bytes};
use cluster::RELEASE;
use config::norn::{ClusterAddress, NornConfig, RemoteCluster};
use futures::StreamExt as _;
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use model::BlockId;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::Routes;

use crate::tests::support::peer::{PeerPart, TestPeer};
use crate::tests::support::{TestCluster, block};
use crate::{GlobalQueries, QuerierConfig, QuerierMode};

const PANEL: &str = "query?query=sum(up)&time=110&partial_response=true";

struct TestFleet {
    hub: Arc<TestCluster>,
    eu: TestCluster,
    ingester: Arc<TestPeer>,
    /// The release that `eu` announces.
    release: watch::Sender<&'static str>,
}

impl TestFleet {
    /// Starts the cluster `eu` and a hub. Each lane of either runs one query.
    async fn start() -> Self {
        let fleet = Self::start_with(RELEASE).await;
        fleet.wait_for(PANEL, is_whole).await;
        fleet
    }

    /// Starts both, and does not wait until the hub reads the cluster.
    async fn start_with(release: &'static str) -> Self {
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
        let (release, releases) = watch::channel(release);
        let routes = eu.querier.cluster_routes().into_axum_router();
        let routes = Routes::from(routes.layer(from_fn_with_state(releases, announce_release)));
        tokio::spawn(proto::connect::serve_public(listener, routes, None, shutdown));
        let global = GlobalQueries { querier_mode: QuerierMode::Tier, timeout: None };
        let hub = TestCluster::found(QuerierConfig { norn: Arc::new(norn), global, ..config }, &[]).await;
        Self { hub: Arc::new(hub), eu, ingester, release }
    }

    /// Asks the hub until its answer is as expected.
    async fn wait_for(&self, path: &str, is_expected: impl Fn(&Value) -> bool) {
        let began = tokio::time::Instant::now();
        loop {
            let (_, body) = self.hub.fetch(path).await;
            if is_expected(&body) {
                return;
            }
            assert!(began.elapsed() < Duration::from_secs(60), "{path}: {body}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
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

/// Puts a release into the announcements of a watch, and ends the watch when that release changes, as a restart would.
async fn announce_release(
    State(mut releases): State<watch::Receiver<&'static str>>,
    request: Request,
    next: Next,
) -> Response {
    if !request.uri().path().ends_with("/Watch") {
        return next.run(request).await;
    }
    let release = *releases.borrow_and_update();
    let rewrite = move |frame: Frame<Bytes>| frame.map_data(|messages| with_release(messages, release));
    next.run(request).await.map(|body| {
        let frames = BodyStream::new(body).map(move |frame| frame.map(rewrite));
        Body::new(StreamBody::new(frames.take_until(async move { releases.changed().await })))
    })
}

/// Appends the field `release` to each gRPC message. In protobuf, the last value of a field counts.
fn with_release(mut messages: Bytes, release: &str) -> Bytes {
    const RELEASE_KEY: u8 = 2 << 3 | 2;
    let field = [&[RELEASE_KEY, release.len() as u8], release.as_bytes()].concat();
    let mut out = Vec::new();
    while messages.has_remaining() {
        out.put_u8(messages.get_u8());
        let length = messages.get_u32();
        out.put_u32(length + field.len() as u32);
        out.put(messages.split_to(length as usize));
        out.put_slice(&field);
    }
    out.into()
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
async fn a_cluster_of_an_old_release_is_missing_until_it_is_upgraded() {
    let refusal = |theirs: &str| {
        format!(
            "it runs {theirs}, and norn {RELEASE} reads only 0.9.0 or newer: upgrade that cluster to 0.9.0"
        )
    };
    let says = |text: &Value, reason: &str| text.as_str().is_some_and(|text| text.ends_with(reason));
    let old = refusal("norn 0.8.0");
    let fleet = TestFleet::start_with("0.8.0").await;
    fleet.wait_for(PANEL, |body| says(&body["warnings"][0], &old)).await;
    let (status, body) = fleet.hub.fetch("query?query=sum(up)&time=110&partial_response=false").await;
    assert!(status == 503 && says(&body["error"], &old), "{body}");
    let stores = fleet.hub.fetch("stores").await.1.to_string();
    assert!(stores.contains(&old) && stores.contains(r#""release":"0.8.0""#), "{stores}");
    let has_gauge = |value: u8| {
        let line = format!("norn_querier_remote_up{{entry=\"eu\"}} {value}");
        fleet.hub.context.metrics().encode().contains(&line)
    };
    fleet.wait_for("stores", |_| has_gauge(0)).await;

    fleet.release.send_replace("0.9.0");
    fleet.wait_for(PANEL, |body| is_whole(body) && has_gauge(1)).await;

    // The cluster goes on answering these reads, which must not keep it in use.
    fleet.release.send_replace("");
    fleet.wait_for(PANEL, |body| says(&body["warnings"][0], &refusal("an unknown release"))).await;
}

#[tokio::test]
async fn a_hub_that_stops_still_reads_its_clusters() {
    let fleet = TestFleet::start().await;
    fleet.hub.context.stop(Duration::from_secs(60)).await;
    let (_, body) = fleet.hub.fetch(PANEL).await;
    assert!(is_whole(&body), "{body}");
}
