//! Evaluates any query at any times over a few series, with the help of a peer, and damages what passes between the two.
//!
//! Random bytes would never match the hash in a fragment, nor the query of a response. So both are real, and an input only
//! says what to replace in them. An input is the query, a zero byte, and the fields of `QueryChoices` in their order.
//! Missing bytes count as zeros, which make an ordinary query without damage.

use std::io::Read as _;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use model::{ErrorKind, LabelSet, TenantScope, TimeRange, TimestampMs};
use promql::notation::{LoadedSeries, MemoryStorage, parse_series};
use promql::{Engine, EngineConfig, ParserOptions, QueryOptions};
use storage::{
    Boundary, FragmentEvaluator, FragmentResult, LabelRequest, LabelResponse, QueryMemory, Queryable,
    SelectRequest, SeriesPartition, SeriesSet, StorageError,
};

static SERIES: LazyLock<Arc<dyn Queryable>> = LazyLock::new(|| {
    let load = |line| LoadedSeries {
        line: parse_series(line).expect("a series").expect("it has values"),
        interval_ms: 20_000,
        starts: vec![None, Some(-30_000), Some(-1), Some(0), Some(1)],
    };
    let mut memory = MemoryStorage::default();
    memory.load(TimestampMs::ZERO, include_str!("series.txt").lines().map(load).collect());
    memory.snapshot()
});

/// The message that is damaged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DamagedMessage {
    /// The part of the query that the peer receives.
    Fragment,
    /// A frame of the peer's response.
    Response,
}

struct QueryChoices {
    flags: u8,
    damage: ByteSplice,
    /// Of a range query, after the first.
    steps: u8,
    start_ms: i64,
    step_ms: i64,
    lookback_ms: i64,
}

/// Replaces some bytes of a message by others.
#[derive(Default)]
struct ByteSplice {
    frame: u8,
    offset: u16,
    removed: u8,
    inserted: Vec<u8>,
}

impl QueryChoices {
    fn read(mut bytes: &[u8]) -> Self {
        let [flags, frame, low, high, removed, inserted] = take(&mut bytes);
        let (inserted, mut bytes) = bytes.split_at(bytes.len().min(usize::from(inserted)));
        let [steps] = take(&mut bytes);
        let mut beside = |usual: i64| usual ^ i64::from_le_bytes(take(&mut bytes));
        Self {
            flags,
            damage: ByteSplice {
                frame,
                offset: u16::from_le_bytes([low, high]),
                removed,
                inserted: inserted.to_vec(),
            },
            steps: steps ^ 3,
            start_ms: beside(100_000),
            step_ms: beside(30_000),
            lookback_ms: beside(300_000) & i64::MAX,
        }
    }

    fn has(&self, bit: u8) -> bool {
        self.flags >> bit & 1 == 1
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let mut taken = [0; N];
    bytes.chain(std::io::repeat(0)).read_exact(&mut taken).expect("the zeros never end");
    taken
}

impl ByteSplice {
    fn is_empty(&self) -> bool {
        self.removed == 0 && self.inserted.is_empty()
    }

    /// The offset counts from the end, so that it stays on a field while the query before it grows.
    fn applied_to(&self, message: &[u8]) -> Bytes {
        let (before, rest) = message.split_at(message.len().saturating_sub(usize::from(self.offset)));
        [before, &self.inserted, rest.get(usize::from(self.removed)..).unwrap_or_default()].concat().into()
    }
}

/// A shard or another cluster that has all series.
struct DamagingPeer {
    engine: Engine,
    data: Arc<dyn Queryable>,
    message: DamagedMessage,
    damage: ByteSplice,
}

#[async_trait]
impl FragmentEvaluator for DamagingPeer {
    fn name(&self) -> String {
        "a peer".to_owned()
    }

    async fn evaluate(
        &self,
        mut fragment: Bytes,
        _: TimeRange,
        _: &QueryMemory,
    ) -> Result<Option<FragmentResult>, StorageError> {
        if self.message == DamagedMessage::Fragment {
            fragment = self.damage.applied_to(&fragment);
        }
        let response = self.engine.evaluate_fragment(Arc::clone(&self.data), &fragment).await;
        let response = response.map_err(|error| StorageError::new(error.kind(), error.to_string()))?;
        let Some(mut frames) = response else { return Ok(None) };
        if self.message == DamagedMessage::Response
            && let Some(frame) = frames.get_mut(usize::from(self.damage.frame))
        {
            *frame = self.damage.applied_to(frame);
        }
        Ok(Some(FragmentResult { frames, memory: None, origin: String::new() }))
    }
}

/// The series as a querier sees them.
struct PeerView {
    peer: Arc<dyn FragmentEvaluator>,
    is_cluster: bool,
    boundary: Option<Boundary>,
    /// With more than one, the same series come twice, so that answers are merged.
    partitions: usize,
}

#[async_trait]
impl Queryable for PeerView {
    fn partitions(&self) -> Vec<SeriesPartition> {
        let partition = |index: usize| SeriesPartition {
            boundaries: self.boundary.into_iter().collect(),
            spans: vec![Arc::clone(&self.peer); 1 + usize::from(self.boundary.is_some())],
            raw: Arc::clone(&SERIES),
            cluster: self.is_cluster.then(|| [("x".to_owned(), [(index + 1).to_string()].into())].into()),
        };
        (0..self.partitions).map(partition).collect()
    }

    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError> {
        SERIES.select(request, memory).await
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        SERIES.label_names(request).await
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        SERIES.label_values(name, request).await
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        SERIES.series(request).await
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        usize::MAX
    }
}

/// Returns a view of shards, or of clusters that pass their work on to shards.
fn view(engine: &Engine, choices: QueryChoices, message: DamagedMessage) -> Arc<dyn Queryable> {
    let partitions = 1 + usize::from(choices.has(6));
    let boundary = choices.has(7).then(|| Boundary::at(TimestampMs(140_000)));
    let peer = |data, damage| Arc::new(DamagingPeer { engine: engine.clone(), data, message, damage });
    let shards = |damage| {
        let peer = peer(Arc::clone(&SERIES), damage);
        Arc::new(PeerView { peer, is_cluster: false, boundary, partitions })
    };
    if !choices.has(5) {
        return shards(choices.damage);
    }
    let peer = peer(shards(ByteSplice::default()), choices.damage);
    Arc::new(PeerView { peer, is_cluster: true, boundary: None, partitions })
}

/// Runs the query of an input, and returns once all of its work has ended.
///
/// # Panics
/// When an undamaged query fails by a fault of the engine.
pub fn evaluate(input: &[u8], message: DamagedMessage) {
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let Ok(query) = std::str::from_utf8(parts.next().unwrap_or_default()) else { return };
    let choices = QueryChoices::read(parts.next().unwrap_or_default());
    let engine = Engine::new(EngineConfig {
        samples_max: 50_000,
        memory_bytes_max: 16 << 20,
        timeout: Duration::from_millis(200),
        parser: ParserOptions::everything(),
        delayed_name_removal: choices.has(0),
        use_start_timestamps: choices.has(1),
        ..EngineConfig::default()
    });
    let options = QueryOptions {
        lookback_ms: Some(choices.lookback_ms),
        pushdown: Some(!choices.has(2)),
        explain: choices.has(3),
        count_steps: choices.has(3),
        ..QueryOptions::default()
    };
    let is_instant = choices.has(4);
    let is_damaged = !choices.damage.is_empty();
    let QueryChoices { steps, start_ms, step_ms, .. } = choices;
    let data = view(&engine, choices, message);
    // Dropping it waits for its threads, so work that ignores its deadline shows as a hang.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let start_ms = TimestampMs(start_ms);
    let result = if is_instant {
        runtime.block_on(engine.instant(data, query, start_ms, &options))
    } else {
        let end_ms = start_ms.saturating_add(step_ms.saturating_mul(steps.into()));
        runtime.block_on(engine.range(data, query, start_ms, end_ms, step_ms, &options))
    };
    if let Err(error) = result {
        assert!(is_damaged || error.kind() != ErrorKind::Internal, "{query:?}: {error}");
    }
}
