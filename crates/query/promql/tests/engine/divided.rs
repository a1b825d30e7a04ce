//! Data that is divided: by series and, within a partition, by time. Each part has an evaluator that sees nothing of the others.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use model::{ErrorKind, LabelSet, TenantScope, TimeRange, TimestampMs};
use promql::Engine;
use storage::{
    Boundary, DataChanges, DataMark, FragmentEvaluator, FragmentResult, LabelRequest, LabelResponse,
    QueryMemory, QuerySeries, Queryable, SampleSource, Samples, SelectRequest, SeriesPartition,
    SeriesSamples, SeriesSet, StorageError,
};

/// A slice of the data: some series over some time.
struct DataSlice {
    data: Arc<dyn Queryable>,
    parts: u64,
    part: u64,
    held: TimeRange,
}

struct CutSource {
    samples: SeriesSamples,
    held: TimeRange,
}

impl SampleSource for CutSource {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        self.samples.read(range.intersect(&self.held), out)
    }
    fn sample_count_max(&self) -> usize {
        self.samples.sample_count_max()
    }
}

#[async_trait]
impl Queryable for DataSlice {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let mut set = self.data.select(request, memory).await?;
        set.series.retain(|series| series.labels.stable_hash() % self.parts == self.part);
        let cut = |QuerySeries { labels, samples }| QuerySeries {
            labels,
            samples: SeriesSamples::new(CutSource { samples, held: self.held }),
        };
        set.series = set.series.into_iter().map(cut).collect();
        Ok(set)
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

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        usize::MAX
    }
}

/// How an evaluator behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerBehaviour {
    Responds,
    /// Does not know this version's fragments.
    Declines,
    IsAway,
    /// Sends something else.
    Babbles,
}

struct TestPeer {
    manner: PeerBehaviour,
    engine: Engine,
    data: Arc<DataSlice>,
}

#[async_trait]
impl FragmentEvaluator for TestPeer {
    fn name(&self) -> String {
        format!("peer {}", self.data.part)
    }

    async fn evaluate(
        &self,
        fragment: Bytes,
        needed: TimeRange,
        _: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        let held = self.data.held;
        assert!(held.start <= needed.start && needed.end <= held.end, "{needed:?} is not all in {held:?}");
        let frames = match self.manner {
            PeerBehaviour::Responds => {
                let data = Arc::clone(&self.data) as Arc<dyn Queryable>;
                let frames = self.engine.evaluate_fragment(data, &fragment).await;
                frames.map_err(|error| StorageError::new(error.kind(), error.to_string()))?
            }
            PeerBehaviour::Declines => None,
            PeerBehaviour::IsAway => return Err(StorageError::new(ErrorKind::Unavailable, "gone")),
            PeerBehaviour::Babbles => Some(vec![Bytes::from_static(b"\x01\x00\x07babble")]),
        };
        Ok(frames.map(|frames| FragmentResult { frames, memory: None, origin: String::new() }))
    }
}

/// The behaviour of the evaluator before all boundaries of a partition, then each boundary with the behaviour of the evaluator
/// after it.
pub(crate) type Manners = (PeerBehaviour, Vec<(i64, PeerBehaviour)>);

/// Data with partitions.
pub(crate) struct DividedData {
    pub(crate) data: Arc<dyn Queryable>,
    pub(crate) engine: Engine,
    pub(crate) partitions: Vec<Manners>,
}

impl DividedData {
    fn cut(&self, part: usize, held: TimeRange) -> Arc<DataSlice> {
        let data = Arc::clone(&self.data);
        let parts = self.partitions.len() as u64;
        Arc::new(DataSlice { data, parts, part: part as u64, held })
    }
}

#[async_trait]
impl Queryable for DividedData {
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        self.data.select(request, memory).await
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        self.data.label_names(request).await
    }

    async fn label_values(
        &self,
        name: &str,
        of: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        self.data.label_values(name, of).await
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        self.data.series(request).await
    }

    async fn changes(&self, since: &DataMark, _: &[SelectRequest]) -> Option<DataChanges> {
        Some(DataChanges {
            now: since.clone(),
            unchanged_until_ms: TimestampMs::MAX,
            absence_warnings: Vec::new(),
        })
    }

    fn partitions(&self) -> Vec<SeriesPartition> {
        let partition = |(part, (first, others)): (usize, &Manners)| {
            let peer = |manner, start, end| -> Arc<dyn FragmentEvaluator> {
                let data = self.cut(part, TimeRange::from_ms(start, end));
                Arc::new(TestPeer { manner, engine: self.engine.clone(), data })
            };
            // Every second part has two minutes on both sides of its boundaries.
            let kept_ms = if part % 2 == 0 { 0 } else { 120_000 };
            let boundaries = others.iter().map(|(end_ms, _)| Boundary {
                end_ms: TimestampMs(*end_ms),
                begin_ms: TimestampMs(end_ms.saturating_sub(kept_ms)),
            });
            let boundaries: Vec<Boundary> = boundaries.collect();
            let ends =
                boundaries.iter().map(|boundary| boundary.end_ms.saturating_sub(1)).chain([TimestampMs::MAX]);
            let begins = boundaries.iter().map(|boundary| boundary.begin_ms);
            let manners = std::iter::once(*first).chain(others.iter().map(|(_, manner)| *manner));
            let spans = std::iter::once(TimestampMs::MIN).chain(begins).zip(manners).zip(ends);
            SeriesPartition {
                spans: spans.map(|((start, manner), end)| peer(manner, start.0, end.0)).collect(),
                boundaries,
                raw: self.cut(part, TimeRange::ALL),
                cluster: None,
            }
        };
        self.partitions.iter().enumerate().map(partition).collect()
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        usize::MAX
    }
}

/// Divides the data of a script, with boundaries among its usual times.
pub(crate) fn divided(data: Arc<dyn Queryable>, engine: &Engine) -> Arc<dyn Queryable> {
    let responding = |boundary_ms| (boundary_ms, PeerBehaviour::Responds);
    let boundaries = [vec![i64::MIN], vec![330_000], vec![330_000, 390_000, 1_200_000]];
    let partition =
        |boundaries: Vec<i64>| (PeerBehaviour::Responds, boundaries.into_iter().map(responding).collect());
    Arc::new(DividedData { data, engine: engine.clone(), partitions: boundaries.map(partition).into() })
}

/// Returns two shards, one of which has a boundary.
pub(crate) fn boundaries() -> Vec<Manners> {
    vec![
        (PeerBehaviour::Responds, Vec::new()),
        (PeerBehaviour::Responds, vec![(90_000, PeerBehaviour::Responds)]),
    ]
}

/// Sends all evaluation to one peer.
pub(crate) fn elsewhere(data: Arc<dyn Queryable>, engine: &Engine) -> Arc<dyn Queryable> {
    let partitions = vec![(PeerBehaviour::Responds, Vec::new())];
    Arc::new(DividedData { data, engine: engine.clone(), partitions })
}
