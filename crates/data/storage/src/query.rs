//! The port for reads: requests, results and the queryable trait.

use std::sync::Arc;

use async_trait::async_trait;
use model::{
    IntervalAggregate, LabelSet, Matcher, MetricMetadata, SeriesCardinality, SeriesExemplars, SummaryRequest,
    TenantScope, TimeRange, TimestampMs,
};

use crate::{
    ClusterRead, DataChanges, DataMark, MemoryReservation, QueryMemory, SeriesPartition, SeriesSamples,
    ShardRead, StorageError,
};

/// A series as a query sees it.
#[derive(Clone)]
pub struct QuerySeries {
    /// Its full labels, external labels included.
    pub labels: LabelSet,
    /// Its samples, still encoded.
    pub samples: SeriesSamples,
}

/// The series that a selector matched: sorted by labels, each label set once.
#[derive(Clone, Default)]
pub struct SeriesSet {
    /// The series that matched.
    pub series: Vec<QuerySeries>,
    /// Warnings that name the missing parts, when partial results were allowed.
    pub warnings: Vec<String>,
    /// The memory that labels and encoded samples take, where the port counts it.
    pub memory: Option<Arc<MemoryReservation>>,
    /// Which samples are values of downsampled intervals, if any.
    pub coarse: Option<DownsampledSpan>,
}

/// The part of a selection that comes from downsampled blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownsampledSpan {
    /// The length of the longest interval, ms.
    pub resolution_ms: i64,
    /// All intervals end before it, ms.
    pub until_ms: TimestampMs,
    /// The longest intervals end before it, ms.
    pub longest_until_ms: TimestampMs,
}

impl DownsampledSpan {
    /// The length of the finer intervals: five minutes, in ms.
    pub const FINE_MS: i64 = 300_000;
    /// The length of the coarser intervals: an hour, in ms.
    pub const COARSE_MS: i64 = 3_600_000;

    /// Returns a span of intervals of one length.
    pub fn new(resolution_ms: i64, until_ms: TimestampMs) -> Self {
        Self { resolution_ms, until_ms, longest_until_ms: until_ms }
    }

    /// Returns the span that covers the intervals of both.
    pub fn hull(self, other: Self) -> Self {
        let (resolution_ms, longest_until_ms) =
            (self.resolution_ms, self.longest_until_ms).max((other.resolution_ms, other.longest_until_ms));
        Self { resolution_ms, until_ms: self.until_ms.max(other.until_ms), longest_until_ms }
    }
}

/// How coarse samples may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ResolutionRange {
    /// The coarsest resolution that is as good as raw samples, ms; 0 for raw ones. Finer data is used where there is
    /// none this coarse.
    pub preferred_ms: i64,
    /// The coarsest resolution that may be used where there is nothing finer, ms.
    pub coarsest_ms: i64,
}

impl Default for ResolutionRange {
    /// Returns raw samples, or the finest there are.
    fn default() -> Self {
        Self { preferred_ms: 0, coarsest_ms: i64::MAX }
    }
}

/// Which samples of its range a selector looks at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum WantedSamples {
    /// All samples in the range.
    #[default]
    All,
    /// The newest one of each series, as at one step of an instant selector. More may be returned.
    Newest,
}

/// The request of one selector.
#[derive(Clone, Debug)]
pub struct SelectRequest {
    /// All must match. At least one must not match the empty string; the parser checks that.
    pub matchers: Vec<Matcher>,
    /// Samples needed, closed; series without a sample in it may be left out.
    pub range: TimeRange,
    /// Which samples of the range are needed.
    pub wanted: WantedSamples,
    /// At how many times the caller evaluates each series. It changes no result, but tells how large the query is.
    pub steps: usize,
    /// Which value of an interval is needed, where data is downsampled.
    pub aggregate: IntervalAggregate,
    /// How coarse the samples may be.
    pub resolution: ResolutionRange,
    /// Stop with kind `TooManySeries` beyond this many series; `None` for the port's own limit.
    pub series_limit: Option<usize>,
    /// Where a series may have summaries in place of its samples. A port that has none ignores this.
    pub summaries: Option<SummaryRequest>,
}

/// The request of a metadata query.
#[derive(Clone, Debug)]
pub struct LabelRequest {
    /// Union of selectors; empty means everything.
    pub selectors: Vec<Vec<Matcher>>,
    /// Only series with a sample in it count, as far as the index knows; closed.
    pub range: TimeRange,
    /// Return at most this many results, the first in order; `None` for all.
    pub limit: Option<usize>,
}

/// A result with its warnings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LabelResponse<T> {
    /// Sorted, each once.
    pub values: Vec<T>,
    /// Warnings that name the missing parts, and a notice when `limit` cut the result.
    pub warnings: Vec<String>,
}

impl<T> LabelResponse<T> {
    /// Returns a result without warnings.
    pub fn whole(values: Vec<T>) -> Self {
        Self { values, warnings: Vec::new() }
    }
}

/// A consistent view of all data that one query reads from. All its responses belong to one catalogue version.
///
/// Every method fails with kind `Conflict` when the view became too old to be served exactly: take a new one and start
/// the query again; with kind `Unavailable` naming the shard, gateway or cluster that did not answer. Cancel-safe.
///
/// Methods that restrict access or set a limit have no default, so that a view cannot lose either by omission.
#[async_trait]
pub trait Queryable: Send + Sync {
    /// Returns the series that match, with their samples. Received data is reserved from `memory` as it arrives.
    async fn select(&self, request: &SelectRequest, memory: &QueryMemory) -> Result<SeriesSet, StorageError>;

    /// Returns label names.
    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError>;

    /// Returns the values of one label.
    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError>;

    /// Returns label sets.
    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError>;

    /// Returns metadata, of one family or of all; a family may have several entries when targets disagree.
    /// None where none is kept.
    async fn metadata(&self, _family: Option<&str>) -> Result<LabelResponse<MetricMetadata>, StorageError> {
        Ok(LabelResponse::whole(Vec::new()))
    }

    /// Returns how the series of the recent, mutable part are spread over names and values, at most
    /// `entries_max` metrics and pairs; empty if there is no such part.
    async fn cardinality(&self, _entries_max: usize) -> Result<SeriesCardinality, StorageError> {
        Ok(SeriesCardinality::default())
    }

    /// Returns the exemplars within the request's range of series that match one of its selectors, sorted by labels; none
    /// where none are kept. The request's limit does not count.
    async fn exemplars(
        &self,
        _request: &LabelRequest,
    ) -> Result<LabelResponse<SeriesExemplars>, StorageError> {
        Ok(LabelResponse::whole(Vec::new()))
    }

    /// Returns the series that the view is restricted to. Its methods see to that, but its partitions do not: whoever uses those
    /// adds the scope to each select and fragment.
    fn scope(&self) -> TenantScope;

    /// Checks the selects of a whole query before anything is read. The engine may then read them in slices or from caches, so a
    /// limit on their range cannot wait for [`Queryable::select`].
    ///
    /// # Errors
    /// Kind `LimitExceeded` if the caller may not read that much.
    fn check_selects(&self, _selects: &[SelectRequest]) -> Result<(), StorageError> {
        Ok(())
    }

    /// Returns how many series a select may match at most; more are [`StorageError::too_many_series`].
    fn series_max(&self) -> usize;

    /// Returns the partitions whose evaluators can evaluate parts of a query, always in the same order; none when there
    /// are no evaluators.
    fn partitions(&self) -> Vec<SeriesPartition> {
        Vec::new()
    }

    /// Returns the partitions that may hold series that a query selects; all of them if that is unknown.
    fn partitions_of(&self, _selects: &[SelectRequest]) -> Vec<SeriesPartition> {
        self.partitions()
    }

    /// Returns how the recent parts of shards were read through this view so far, in the order of shards; nothing where there
    /// are no replicas to choose from.
    fn reads(&self) -> Vec<ShardRead> {
        Vec::new()
    }

    /// Returns the warnings about what was read through this view so far, beside those of single responses.
    fn warnings(&self) -> Vec<String> {
        self.reads().iter().filter_map(ShardRead::warning).collect()
    }

    /// Returns the changes since a mark that affect these selectors; call it before the query reads anything.
    /// Returns `None` if changes are not tracked, or if a step's result may depend on which other steps are
    /// evaluated with it, as over downsampled data.
    async fn changes(&self, _since: &DataMark, _selects: &[SelectRequest]) -> Option<DataChanges> {
        None
    }

    /// Returns how many leaders of shards answer these selectors, without asking any. Returns `None` if the selectors may read more
    /// than the heads of the local cluster.
    fn count_leaders(&self, _selects: &[SelectRequest]) -> Option<usize> {
        None
    }

    /// Returns each cluster's part in a query with these selectors; empty if there is only one cluster.
    fn cluster_reads(&self, _selects: &[SelectRequest]) -> Vec<ClusterRead> {
        Vec::new()
    }
}
