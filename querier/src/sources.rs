//! What a query reads from: the own cluster (`own`), other clusters of Norn (`cluster`), stores of Thanos (`thanos`) and servers
//! of `remote_read` (`remote_read`).
//!
//! For another cluster, `watch` follows its entry in the configuration, `known` keeps what it announces, `routes` chooses
//! the entry that reads it, and `remote` sends it requests, within `timeouts`. `same_labels` chooses among clusters that hold the same data.
//! `thanos_stores` does all that for Thanos. Both resolve their addresses in `names`, and call through `connections`, which retries
//! and hedges.
//!
//! A [`Source`] answers for itself alone. All that concerns several of them is in `fan_out`: which ones are asked, what happens when
//! one is away, limits on the total, and merging. The trait has no default methods, so that a new feature cannot be lost in one kind
//! of source without a word. `tests/end_to_end/sources.rs` holds all kinds to one contract.

pub(crate) mod asked;
mod callers;
mod cluster;
mod connections;
pub(crate) mod decoded;
pub(crate) mod known;
mod mixed_addresses;
mod names;
mod own;
mod release;
pub(crate) mod remote;
mod remote_read;
pub(crate) mod routes;
pub(crate) mod same_labels;
mod thanos;
pub(crate) mod thanos_stores;
pub(crate) mod timeouts;
mod usage;
pub(crate) mod watch;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::{Completeness, QueryAdmission};
use async_trait::async_trait;
use model::{
    ErrorKind, LabelSet, Matcher, MetricMetadata, SeriesCardinality, SeriesExemplars, TimeRange, TimestampMs,
};
use selection::PartSeries;
use storage::{
    ClusterRead, DataMark, DownsampledSpan, FragmentEvaluator, LabelRequest, LabelResponse, MemoryError,
    MemoryReservation, QueryMemory, QuerySeries, SelectRequest, SeriesPartition, ShardRead, StorageError,
};

pub(crate) use self::cluster::{mark_from_wire, mark_to_wire};
pub(crate) use self::known::{HeldCluster, KnownCluster};
pub(crate) use self::own::OwnSource;
pub(crate) use self::remote::RemoteQuerier;
pub(crate) use self::remote_read::RemoteReadSource;
use self::timeouts::ClusterTimeout;
use self::usage::ClusterUsage;

/// What the warning about a missing source, shard or block says, in every release.
pub(crate) const PARTIAL_RESULT: &str = "partial result";

/// One source, as one query reads it. All series and lists have their external labels.
///
/// Methods fail as those of [`storage::Queryable`] do. Cancel-safe.
#[async_trait]
pub(crate) trait Source: Send + Sync {
    /// Returns what warnings call it.
    fn title(&self) -> &str;

    /// Returns whether this is the querier's own cluster.
    fn is_own(&self) -> bool;

    /// Returns the clusters of Norn that it answers for. They are all read in the same time range.
    fn clusters(&self) -> &[KnownCluster];

    /// Returns whether it has series for a selector, as far as that is known without a request.
    fn prospect(&self, wanted: &Selection) -> Prospect;

    /// Returns the error with which all its requests fail without being sent, if it is known to be away as a whole.
    fn known_absence(&self) -> Option<StorageError>;

    /// Returns whether a response may lack this source as a whole. `Exact` for one that turns its own missing parts into warnings.
    fn completeness(&self) -> Completeness;

    async fn select(
        &self,
        request: &SelectRequest,
        memory: &QueryMemory,
    ) -> Result<SourceSeries, StorageError>;

    /// Returns label names. Like the other lists, they may be in any order, and more than the limit.
    async fn label_names(&self, request: &LabelRequest) -> Listed<String>;

    async fn label_values(&self, name: &str, request: &LabelRequest) -> Listed<String>;

    async fn series(&self, request: &LabelRequest) -> Listed<LabelSet>;

    async fn metadata(&self, family: Option<&str>) -> Listed<MetricMetadata>;

    async fn exemplars(&self, request: &LabelRequest) -> Listed<SeriesExemplars>;

    async fn cardinality(&self, entries_max: usize) -> Result<SeriesCardinality, StorageError>;

    /// Returns what has changed since the marks in [`DataMark::clusters`]; `None` if it cannot say. Later reads show at least these
    /// changes.
    async fn changes(&self, since: &DataMark, selects: &[SelectRequest]) -> Option<SourceChanges>;

    /// Returns its part in pushdown; `None` if it shares series with another source, so that no part can be evaluated alone.
    fn partition(self: Arc<Self>, selects: &[SelectRequest]) -> Option<SourcePartition>;

    /// Returns the partitions of its shards, for a query that reads nothing else; none if this process cannot reach them.
    fn shard_partitions(&self, selects: &[SelectRequest]) -> Vec<SeriesPartition>;

    /// Returns how its shards were read so far. A remote source reports that in warnings instead.
    fn shard_reads(&self) -> Vec<ShardRead>;

    /// Returns the warnings that hold whether it is read or not: about a view of the own cluster, or about an entry's addresses.
    fn view_warnings(&self) -> Vec<String>;

    /// Returns its part in a query, for `explain`.
    fn report(&self, selects: &[SelectRequest]) -> Vec<ClusterRead>;
}

/// A list of one source.
pub(crate) type Listed<T> = Result<LabelResponse<T>, StorageError>;

/// What all sources of one query are asked under.
#[derive(Clone)]
pub(crate) struct SourceOptions {
    pub(crate) admission: QueryAdmission,
    pub(crate) completeness: Completeness,
    /// The maximum number of series of a selector, in all sources together.
    pub(crate) series_max: usize,
    /// By uuid: the version of a cluster's control state that answers must show at least.
    pub(crate) versions: HashMap<String, u64>,
    /// The queriers that the request has passed, including this one.
    pub(crate) path: Vec<String>,
    /// How long a request that allows partial results waits for a cluster.
    pub(crate) timeout: ClusterTimeout,
}

/// A selector and the times that are read of it. Without matchers it stands for all series.
#[derive(Clone, Debug)]
pub(crate) struct Selection {
    pub(crate) matchers: Vec<Matcher>,
    pub(crate) range: TimeRange,
}

impl Selection {
    pub(crate) fn from_selects(selects: &[SelectRequest]) -> Vec<Self> {
        selects.iter().map(|select| Self { matchers: select.matchers.clone(), range: select.range }).collect()
    }

    pub(crate) fn from_list(request: &LabelRequest) -> Vec<Self> {
        let everything = request.selectors.is_empty().then(Vec::new);
        let selectors = request.selectors.iter().cloned().chain(everything);
        selectors.map(|matchers| Self { matchers, range: request.range }).collect()
    }
}

/// Whether a source has series for a selector, the least likely first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Prospect {
    /// None of its samples would be used.
    Excluded,
    /// None by its last announcement, which may be out of date.
    Unlikely,
    /// It has never announced its labels.
    Unknown,
    Likely,
}

/// The response of one source to a select.
pub(crate) struct SourceSeries {
    pub(crate) lists: Vec<(SeriesOrigin, SeriesList)>,
    pub(crate) warnings: Vec<String>,
    pub(crate) memory: MemoryReservation,
    pub(crate) coarse: Option<DownsampledSpan>,
}

/// Series sorted by labels, each label set once.
pub(crate) enum SeriesList {
    /// In Norn's own chunks, which can be passed on to another querier as they are.
    Encoded(Vec<PartSeries>),
    Readable(Vec<QuerySeries>),
}

/// The cluster that series come from. Equal labels mean one series only within one origin.
#[derive(Clone, Debug)]
pub(crate) struct SeriesOrigin {
    /// Equal for all that hold samples of the same cluster.
    pub(crate) name: String,
    /// The time range in which the samples are used.
    pub(crate) times: TimeRange,
    pub(crate) role: OriginRole,
}

/// How a list relates to other lists of its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OriginRole {
    /// From a cluster of Norn. Two of these with the same times are replicas.
    Cluster,
    /// More samples of a cluster of Norn, which another system keeps.
    Supplement,
    /// From clusters that only Thanos holds. Their series always carry the external labels.
    Foreign,
}

impl SeriesOrigin {
    /// Returns the origin of the cluster with these external labels.
    pub(crate) fn new(external: &BTreeMap<String, String>, times: TimeRange, role: OriginRole) -> Self {
        let name = match external.get("cluster") {
            Some(value) if external.len() == 1 => value.clone(),
            _ => external.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(","),
        };
        Self { name, times, role }
    }
}

/// A source's part in pushdown.
pub(crate) struct SourcePartition {
    /// The external labels of its series.
    pub(crate) label_sets: Vec<LabelSet>,
    /// `None` for a source that only sends samples.
    pub(crate) evaluator: Option<Arc<dyn FragmentEvaluator>>,
}

/// What has changed in some clusters.
pub(crate) struct SourceChanges {
    pub(crate) now: Vec<ClusterMark>,
    /// As [`storage::DataChanges::unchanged_until_ms`].
    pub(crate) unchanged_until_ms: TimestampMs,
}

/// A moment in the history of one cluster's samples.
pub(crate) struct ClusterMark {
    pub(crate) uuid: String,
    pub(crate) mark: DataMark,
    /// The version of the control state that the mark is from.
    pub(crate) version: u64,
}

/// Returns a span that covers the slots of both.
pub(crate) fn coarsest(a: Option<DownsampledSpan>, b: Option<DownsampledSpan>) -> Option<DownsampledSpan> {
    let (Some(one), Some(other)) = (a, b) else { return a.or(b) };
    Some(one.hull(other))
}

/// Returns whether an error means that a source did not answer.
pub(crate) fn is_missing(error: &StorageError) -> bool {
    matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Cancelled)
        && !MemoryError::caused(error)
}

/// Returns the warning that stands for a missing source.
pub(crate) fn partial_warning(error: &StorageError) -> String {
    format!("{PARTIAL_RESULT}: {error}")
}

fn no_cardinality() -> StorageError {
    StorageError::new(ErrorKind::NotFound, "only clusters of Norn keep these statistics")
}
