//! Caches results of range queries within a budget of bytes. Evicts the least recently used first.

use std::sync::Arc;

use model::lru::LruMap;
use model::{TenantScope, TimeRange, TimestampMs};
use parking_lot::Mutex;
use storage::{DataMark, MemoryCache};

use super::notices::StepNotices;
use super::subquery::SubquerySteps;
use crate::ast::NodeId;
use crate::engine::SourceResolution;
use crate::plan::{QueryPlan, StepGrid};
use crate::value::MatrixSeries;

/// One result takes at most one in this many bytes of the budget.
const RESULT_SHARE: u64 = 8;
/// About what an entry takes without its query and its series. It limits the number of entries that have no series.
const ENTRY_BYTES: u64 = 512;

/// Everything that the steps of a result depend on, besides the samples.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ResultKey {
    query: Arc<str>,
    scope: TenantScope,
    step_ms: i64,
    /// How long after a multiple of `step_ms` each step is.
    phase_ms: i64,
    lookback_ms: i64,
    resolution: SourceResolution,
    use_start_timestamps: bool,
    implied_labels: model::LabelSet,
    /// About how many steps there are, in eighths of a doubling: a query of an hour does not cut the results of a day short.
    length: u32,
    /// For the steps of a subquery: its expression, and the step of the whole query, to which that may refer.
    subquery: Option<(NodeId, i64)>,
}

impl ResultKey {
    pub(super) fn new(query: &str, plan: &QueryPlan, config: &crate::EngineConfig) -> Self {
        Self::for_grid(query, plan.query, plan, config)
    }

    pub(super) fn for_subquery(
        query: &str,
        node: NodeId,
        plan: &QueryPlan,
        config: &crate::EngineConfig,
    ) -> Self {
        Self {
            subquery: Some((node, plan.query.step_ms)),
            ..Self::for_grid(query, plan[node].grid, plan, config)
        }
    }

    fn for_grid(query: &str, grid: StepGrid, plan: &QueryPlan, config: &crate::EngineConfig) -> Self {
        Self {
            query: query.into(),
            scope: plan.scope.clone(),
            step_ms: grid.step_ms,
            phase_ms: grid.start_ms.phase_ms(grid.step_ms),
            lookback_ms: plan.lookback_ms,
            resolution: plan.resolution,
            use_start_timestamps: config.use_start_timestamps,
            implied_labels: config.implied_labels.clone(),
            length: ((grid.steps as f64).log2() * 8.0) as u32,
            subquery: None,
        }
    }
}

/// What is known from the last run of a query.
#[derive(Clone, Debug)]
pub(super) enum CacheEntry {
    /// It took so few samples that its result was not worth keeping.
    Cheap {
        samples: u64,
    },
    Result(Arc<CachedResult>),
    /// `None` after the first run, which has only shown that the steps would fit.
    Subquery(Option<Arc<SubquerySteps>>),
}

/// The results at all steps from the first to the last one.
#[derive(Debug)]
pub(super) struct CachedResult {
    /// All changes up to here show in the result.
    pub(super) mark: DataMark,
    pub(super) first_ms: TimestampMs,
    pub(super) last_ms: TimestampMs,
    /// Sorted by labels.
    pub(super) series: Vec<MatrixSeries>,
    /// The first step that the last query asked for.
    pub(super) asked_from_ms: TimestampMs,
    pub(super) notices: StepNotices,
}

/// Cache of range query results. Shared by all queries of an engine.
#[derive(Debug)]
pub(crate) struct ResultCache {
    bytes_max: u64,
    kept: Mutex<LruMap<ResultKey, CacheEntry>>,
}

impl MemoryCache for ResultCache {
    fn size_bytes(&self) -> u64 {
        self.bytes()
    }

    fn evict(&self, bytes: u64) {
        let evicted = self.kept.lock().evict(bytes);
        drop(evicted);
    }
}

impl ResultCache {
    /// Creates a cache of this many bytes; 0 keeps nothing.
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, kept: Mutex::new(LruMap::new(bytes_max)) }
    }

    pub(super) fn is_on(&self) -> bool {
        self.bytes_max > 0
    }

    /// Returns how many bytes the results take.
    pub(crate) fn bytes(&self) -> u64 {
        self.kept.lock().weight()
    }

    /// Returns whether a result of this size may be kept.
    pub(super) fn takes(&self, bytes: u64) -> bool {
        bytes <= self.bytes_max / RESULT_SHARE
    }

    pub(super) fn get(&self, key: &ResultKey) -> Option<CacheEntry> {
        self.kept.lock().get(key).cloned()
    }

    pub(super) fn remove(&self, key: &ResultKey) {
        self.kept.lock().remove(key);
    }

    /// Keeps an entry in place of an earlier one, unless it is too large.
    pub(super) fn put(&self, key: &ResultKey, entry: CacheEntry) {
        let series_bytes = match &entry {
            CacheEntry::Cheap { .. } | CacheEntry::Subquery(None) => 0,
            CacheEntry::Subquery(Some(steps)) => steps.bytes,
            CacheEntry::Result(result) => size_bytes(&result.series) + result.notices.size_bytes(),
        };
        let bytes = ENTRY_BYTES + key.query.len() as u64 + series_bytes;
        let mut kept = self.kept.lock();
        kept.remove(key);
        if self.takes(bytes) {
            kept.insert(key.clone(), entry, bytes);
        }
    }
}

/// Returns the size of series in bytes, including shared labels and histograms.
pub(super) fn size_bytes(series: &[MatrixSeries]) -> u64 {
    series.iter().map(MatrixSeries::kept_bytes).sum()
}

/// Returns the samples that `early` has within a time range, followed by those of `late`. Both are sorted by labels, as the result is.
pub(super) fn joined(early: &[MatrixSeries], range: TimeRange, late: &[MatrixSeries]) -> Vec<MatrixSeries> {
    let mut late = late.iter().peekable();
    let mut all = Vec::with_capacity(early.len().max(late.len()));
    for one in early {
        while let Some(new) = late.next_if(|new| new.labels < one.labels) {
            all.push(new.clone());
        }
        let new = late.next_if(|new| new.labels == one.labels);
        let points = chained(&one.points, range, new.map_or(&[], |new| &new.points));
        let histograms = chained(&one.histograms, range, new.map_or(&[], |new| &new.histograms));
        if !points.is_empty() || !histograms.is_empty() {
            all.push(MatrixSeries { labels: one.labels.clone(), points, histograms });
        }
    }
    all.extend(late.cloned());
    all
}

fn chained<T: Clone>(
    early: &[(TimestampMs, T)],
    range: TimeRange,
    late: &[(TimestampMs, T)],
) -> Vec<(TimestampMs, T)> {
    let start = early.partition_point(|(time_ms, _)| *time_ms < range.start);
    let end = early.partition_point(|(time_ms, _)| *time_ms <= range.end).max(start);
    [&early[start..end], late].concat()
}

#[cfg(test)]
mod tests {
    use model::LabelSet;

    use super::*;

    fn series(name: &str, times: &[i64]) -> MatrixSeries {
        let labels = LabelSet::from_pairs([("__name__", name)]);
        let points = times.iter().map(|time_ms| (TimestampMs(*time_ms), *time_ms as f64)).collect();
        MatrixSeries { labels, points, histograms: Vec::new() }
    }

    #[test]
    fn later_samples_follow_earlier_ones_of_the_same_series() {
        let early = [series("b", &[1, 2, 3]), series("c", &[1]), series("d", &[2, 3])];
        let late = [series("a", &[4]), series("b", &[5]), series("e", &[4])];
        let expected = [series("a", &[4]), series("b", &[2, 5]), series("d", &[2]), series("e", &[4])];
        assert_eq!(joined(&early, TimeRange::from_ms(2, 2), &late), expected);
    }

    #[test]
    fn results_that_were_not_used_for_longest_go_first() {
        let result = |size: usize| CachedResult {
            mark: DataMark::default(),
            first_ms: TimestampMs(0),
            last_ms: TimestampMs(0),
            series: vec![series("a", &vec![0; size])],
            asked_from_ms: TimestampMs(0),
            notices: StepNotices::default(),
        };
        let one = ENTRY_BYTES + 1 + size_bytes(&result(100).series);
        let entry = |size| CacheEntry::Result(Arc::new(result(size)));
        let cache = ResultCache::new(one * RESULT_SHARE);
        let key = |name: &str| ResultKey {
            query: name.into(),
            scope: model::TenantScope::All,
            step_ms: 1,
            phase_ms: 0,
            lookback_ms: 0,
            resolution: SourceResolution::Finest,
            use_start_timestamps: false,
            implied_labels: model::LabelSet::default(),
            length: 0,
            subquery: None,
        };
        let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
        names.iter().for_each(|name| cache.put(&key(name), entry(100)));
        assert!(names.iter().all(|name| cache.get(&key(name)).is_some()), "there is room for all");
        assert!(cache.get(&key("a")).is_some());
        cache.put(&key("i"), entry(100));
        let left: Vec<&str> = names.iter().copied().filter(|name| cache.get(&key(name)).is_some()).collect();
        assert_eq!(left, ["a", "c", "d", "e", "f", "g", "h"]);
        cache.put(&key("c"), entry(101));
        assert!(cache.get(&key("c")).is_none(), "it is too large");
        assert_eq!(cache.bytes(), 7 * one);
        cache.put(&key("a"), CacheEntry::Cheap { samples: 0 });
        assert_eq!(cache.bytes(), 6 * one + ENTRY_BYTES + 1);
    }
}
