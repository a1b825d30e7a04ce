//! Which graphs ask the leaders what has changed, and what each leader is sent.

use std::sync::Arc;

use model::LabelSet;
use promql::{Engine, EngineConfig};

use crate::QuerierConfig;
use crate::tests::support::peer::{PeerPart, TestPeer};
use crate::tests::support::{TestCluster, block};

/// It reads 60 samples of each series.
const GRAPH: &str = "query_range?query=sum_over_time(m[20s])&start=20&end=60&step=20";

/// A cluster with the default threshold, in which each of the two shards has its own leader.
struct TwoLeaders {
    cluster: TestCluster,
    leaders: [Arc<TestPeer>; 2],
}

impl TwoLeaders {
    async fn start(series: usize) -> Self {
        let engine = Engine::new(EngineConfig { result_cache_bytes_max: 1 << 24, ..EngineConfig::default() });
        let cluster = TestCluster::found(QuerierConfig { engine, ..QuerierConfig::default() }, &[]).await;
        let leaders = [Arc::new(TestPeer::default()), Arc::new(TestPeer::default())];
        cluster.serve("ingester-1", &leaders[0]);
        cluster.serve("ingester-2", &leaders[1]);
        cluster.settle().await;
        leaders[1].shards.lock().insert(2, PeerPart::default());
        let started = Self { cluster, leaders };
        started.set_series(series);
        started
    }

    fn set_series(&self, count: usize) {
        let mut part = PeerPart::default();
        for number in 0..count {
            let labels = LabelSet::from_pairs([("__name__", "m"), ("i", &format!("{number:03}"))]);
            part.series.push((labels, (1..=60).map(|second| (second * 1000, 1.0)).collect()));
        }
        self.leaders[0].shards.lock().insert(1, part);
    }

    /// Checks the graph's result, and returns the shards of the marks in each request for changes.
    async fn refresh(&self) -> Vec<Vec<u32>> {
        let expected = self.cluster.data(&format!("{GRAPH}&nocache=1")).await;
        self.leaders.iter().for_each(|leader| leader.received_marks.lock().clear());
        assert_eq!(self.cluster.data(GRAPH).await, expected);
        self.leaders.iter().flat_map(|leader| leader.received_marks.lock().clone()).collect()
    }
}

#[tokio::test]
async fn a_leader_gets_only_its_own_marks() {
    let world = TwoLeaders::start(500).await;
    world.refresh().await;
    assert_eq!(world.refresh().await, [[1], [2]]);
}

#[tokio::test]
async fn a_cheap_graph_asks_for_no_changes_until_it_has_grown() {
    let world = TwoLeaders::start(5).await;
    assert_eq!(world.refresh().await.len(), 2, "its cost is not known yet");
    assert!(world.refresh().await.is_empty());
    world.set_series(500);
    assert!(world.refresh().await.is_empty(), "this evaluation finds that it has grown");
    assert_eq!(world.refresh().await.len(), 2);
    assert_eq!(world.refresh().await, [[1], [2]], "its result was kept");
}

#[tokio::test]
async fn a_cheap_graph_is_cached_once_it_reads_a_block() {
    let world = TwoLeaders::start(5).await;
    world.refresh().await;
    assert!(world.refresh().await.is_empty());
    let gateway = Arc::new(TestPeer::default());
    gateway.blocks.lock().insert(model::BlockId(1).to_string(), PeerPart::default());
    world.cluster.add_gateway("gateway-0", &gateway);
    world.cluster.control.apply(block(1, 2, 0, 100_000));
    world.cluster.settle().await;
    world.refresh().await;
    assert_eq!(world.refresh().await, [[1], [2]]);
}

#[tokio::test]
async fn a_slow_answer_about_changes_is_awaited() {
    let world = TwoLeaders::start(500).await;
    let expected = world.cluster.data(GRAPH).await;
    for leader in &world.leaders {
        *leader.changes_delay.lock() = Some(std::time::Duration::from_millis(1200));
    }
    assert_eq!(world.cluster.data(GRAPH).await, expected);
    assert!(world.cluster.context.metrics().encode().contains("norn_query_result_cache_hits_total 1\n"));
}
