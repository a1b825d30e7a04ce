//! Queries over clusters that differ in a label return the same results as over all samples in one place.
//!
//! The label is `x`, which the random queries group by, match on, overwrite and drop. Each cluster has an
//! engine of its own, and may hold its series in shards, to which it forwards its requests.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use model::{ErrorKind, LabelSet, TenantScope, TimeRange};
use promql::Engine;
use proptest::prelude::*;
use storage::{
    FragmentEvaluator, FragmentResult, LabelRequest, LabelResponse, QueryMemory, Queryable, SelectRequest,
    SeriesPartition, SeriesSet, StorageError,
};

use crate::data::responding;
use crate::difference::difference;
use crate::divided::{DividedData, PeerBehaviour, boundaries};
use crate::pushed::{config, evaluate, manner, memory_of, query, runtime, times};
use crate::random;

/// How the clusters of a test are made.
#[derive(Clone, Debug)]
pub(crate) struct ClusterShape {
    pub(crate) manners: [PeerBehaviour; 2],
    /// Whether a cluster holds its series in shards.
    pub(crate) has_shards: bool,
    /// Whether each series is stored in the cluster that its label names.
    pub(crate) is_labelled: bool,
}

pub(crate) struct TestClusters {
    pub(crate) all: Arc<dyn Queryable>,
    pub(crate) engine: Engine,
    pub(crate) shape: ClusterShape,
}

/// The querier of a cluster.
struct TestQuerier {
    manner: PeerBehaviour,
    engine: Engine,
    data: Arc<dyn Queryable>,
}

#[async_trait]
impl FragmentEvaluator for TestQuerier {
    fn name(&self) -> String {
        "cluster".to_owned()
    }

    async fn evaluate(
        &self,
        fragment: Bytes,
        _: TimeRange,
        _: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        let frames = match self.manner {
            PeerBehaviour::Responds => {
                let frames = self.engine.evaluate_fragment(Arc::clone(&self.data), &fragment).await;
                frames.map_err(|error| StorageError::new(error.kind(), error.to_string()))?
            }
            PeerBehaviour::Declines => None,
            PeerBehaviour::IsAway => return Err(StorageError::new(ErrorKind::Unavailable, "gone")),
            PeerBehaviour::Babbles => Some(vec![Bytes::from_static(b"\x01\x00\x07babble")]),
        };
        Ok(frames.map(|frames| FragmentResult { frames, memory: None, origin: String::new() }))
    }
}

impl TestClusters {
    /// Returns the series of a cluster.
    fn cluster(&self, index: usize) -> Arc<dyn Queryable> {
        let all = Arc::clone(&self.all);
        let is_labelled = self.shape.is_labelled;
        let value = (index + 1).to_string();
        let is_here = move |labels: &LabelSet| {
            if is_labelled { labels.get("x") == value } else { labels.stable_hash() % 2 == index as u64 }
        };
        let is_here = Arc::new(is_here);
        responding(move |request: &SelectRequest| {
            let all = Arc::clone(&all);
            let request = request.clone();
            let is_here = Arc::clone(&is_here);
            async move {
                let mut set = all.select(&request, &QueryMemory::unlimited()).await?;
                set.series.retain(|series| is_here(&series.labels));
                Ok(set)
            }
        })
    }
}

#[async_trait]
impl Queryable for TestClusters {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        self.all.select(request, memory).await
    }

    async fn label_names(&self, _: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        Ok(LabelResponse::default())
    }

    async fn label_values(&self, _: &str, _: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        Ok(LabelResponse::default())
    }

    async fn series(&self, _: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        Ok(LabelResponse::default())
    }

    fn partitions(&self) -> Vec<SeriesPartition> {
        let partition = |(index, manner): (usize, &PeerBehaviour)| {
            let engine = self.engine.clone();
            let raw = self.cluster(index);
            let data = if self.shape.has_shards {
                Arc::new(DividedData {
                    data: Arc::clone(&raw),
                    engine: engine.clone(),
                    partitions: boundaries(),
                })
            } else {
                Arc::clone(&raw)
            };
            let value = (index + 1).to_string();
            SeriesPartition {
                boundaries: Vec::new(),
                spans: vec![Arc::new(TestQuerier { manner: *manner, engine, data })],
                raw,
                cluster: Some([("x".to_owned(), [value].into())].into()),
            }
        };
        self.shape.manners.iter().enumerate().map(partition).collect()
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        usize::MAX
    }
}

pub(crate) fn shape() -> impl Strategy<Value = ClusterShape> {
    let is_labelled = prop::sample::select(vec![true, true, true, false]);
    ([manner(), manner()], any::<bool>(), is_labelled)
        .prop_map(|(manners, has_shards, is_labelled)| ClusterShape { manners, has_shards, is_labelled })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(500) })]

    #[test]
    fn clusters_say_what_all_samples_say(
        query in query(),
        series in prop::collection::vec((random::points(), random::starts()), 5),
        shape in shape(),
        times in times(),
        delayed in any::<bool>(),
    ) {
        let engine = Engine::new(config(delayed));
        let all = random::load(series).snapshot();
        let clusters = Arc::new(TestClusters { all, engine: engine.clone(), shape });
        let result = |pushdown| runtime().block_on(evaluate(&engine, clusters.clone(), &query, times, pushdown));
        let central = result(false);
        let pushed = result(true);
        // An operator with an empty side looks for no duplicates, and a side may be empty in only one cluster.
        let has_duplicates = central.as_ref().is_err_and(|error| error.to_string().contains("found duplicate series for the match group"));
        let problem = difference(&query, &central, &pushed).filter(|_| !(has_duplicates && pushed.is_ok()));
        prop_assert!(problem.is_none(), "{} at {:?}: {}", query, times, problem.unwrap_or_default());
    }
}

/// Returns what was evaluated elsewhere: the text of each node that was asked of both clusters.
async fn requested(query: &str) -> Vec<String> {
    let engine = Engine::new(config(false));
    let shape = ClusterShape { manners: [PeerBehaviour::Responds; 2], has_shards: true, is_labelled: true };
    let clusters = Arc::new(TestClusters { all: memory_of(), engine: engine.clone(), shape });
    let times = crate::pushed::QueryTimes { start_ms: 60_000, step_ms: 10_000, steps: 13 };
    let central = evaluate(&engine, clusters.clone(), query, times, false).await;
    let pushed = evaluate(&engine, clusters, query, times, true).await;
    assert_eq!(difference(query, &central, &pushed), None, "{query}");
    let runs = pushed.expect("it has a result").pushdown.runs;
    assert!(runs.iter().all(|run| run.owner == "cluster"), "{query}: {runs:?}");
    let parsed = promql::parse_with(query, config(false).parser).expect("parses");
    let nodes: std::collections::BTreeSet<usize> =
        runs.iter().flat_map(|run| run.nodes.iter().map(|(node, _, _)| *node)).collect();
    let span = |index| parsed.nodes().nth(index).expect("a node").1.span;
    nodes
        .into_iter()
        .map(|node| query[span(node).start as usize..span(node).end as usize].to_owned())
        .collect()
}

#[tokio::test]
async fn what_keeps_the_label_is_evaluated_by_each_cluster() {
    for (query, expected) in [
        ("sum by (x) (rate(m[1m]))", vec!["sum by (x) (rate(m[1m]))"]),
        ("sum(rate(m[1m]))", vec!["sum(rate(m[1m]))"]),
        ("sum(m * on (x) group_left () n)", vec!["sum(m * on (x) group_left () n)"]),
        ("quantile(0.5, rate(m[1m]))", vec!["rate(m[1m])"]),
        ("m * on (y) group_left () max by (y) (n)", vec!["m", "max by (y) (n)"]),
        ("max by (x) (m) or vector(0)", vec!["max by (x) (m)"]),
        ("absent(m) or absent(m{x=\"7\"})", vec!["absent(m)", "absent(m{x=\"7\"})"]),
    ] {
        assert_eq!(requested(query).await, expected, "{query}");
    }
}
