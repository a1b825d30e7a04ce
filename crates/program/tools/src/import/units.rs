//! Cuts foreign blocks into the units of an import: a pure function of their metadata.
//!
//! 1. Blocks whose series get the same labels are one *stream*: a cluster, with all its replicas.
//! 2. Overlapping blocks of a stream are read together. Most units are one block, or one of each replica.
//! 3. Units end with the fortnights that compactors merge, so nothing merges them again; and where shards were split.
//! 4. A query reads one resolution at each time, for all series of a shard. So where some blocks are downsampled, finer
//!    ones of other streams are imported at that resolution too: they would hide them otherwise.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::ImportUnit;
use model::{BlockRange, LabelSet, TimeRanges, TimestampMs};
use selection::ExternalLabels;
use storage::DownsampledSpan;
use tsdb::TsdbMeta;

use super::plan::AddedLabels;

/// The longest block that compactors make by default, and Thanos too.
pub(super) const FORTNIGHT_MS: i64 = 14 * 86_400_000;

/// What decides the units besides the blocks.
pub(super) struct UnitRules {
    /// Labels from the command line; an empty value drops an external label.
    pub(super) given: BTreeMap<String, String>,
    /// The cluster's external labels.
    pub(super) external: ExternalLabels,
    /// Labels that tell replicas apart.
    pub(super) replica_labels: Vec<String>,
    /// The times to import; widened to whole intervals where those are imported.
    pub(super) wanted: BlockRange,
    /// When shards were split.
    pub(super) splits_ms: BTreeSet<TimestampMs>,
}

/// The labels that the series of a stream get.
#[derive(Debug)]
pub(super) struct StreamLabels {
    added: AddedLabels,
    replica_labels: Vec<String>,
}

impl StreamLabels {
    pub(super) fn new(meta: &TsdbMeta, rules: &UnitRules) -> Self {
        let mut given = rules.given.clone();
        given.extend(rules.replica_labels.iter().map(|name| (name.clone(), String::new())));
        Self {
            added: AddedLabels::new(meta, &given, rules.external.clone()),
            replica_labels: rules.replica_labels.clone(),
        }
    }

    /// Returns the labels of a series in the cluster.
    pub(super) fn for_series(&self, stored: &LabelSet) -> LabelSet {
        if self.replica_labels.is_empty() {
            return self.added.to(stored);
        }
        self.added.to(&stored.filtered(|name| !self.is_replica_label(name)))
    }

    /// Returns the replica labels that a series has itself, as it does after remote write.
    pub(super) fn replica_of(&self, stored: &LabelSet) -> LabelSet {
        stored.filtered(|name| self.is_replica_label(name))
    }

    /// Returns the labels that are added to every series.
    pub(super) fn added(&self) -> LabelSet {
        self.added.to(&LabelSet::empty())
    }

    fn is_replica_label(&self, name: &str) -> bool {
        self.replica_labels.iter().any(|label| label == name)
    }
}

/// What is imported completely or not at all.
#[derive(Clone, Debug)]
pub(super) struct PlannedUnit {
    pub(super) unit: ImportUnit,
    /// Of the blocks that are made; 0 for raw samples.
    pub(super) resolution_ms: i64,
    pub(super) labels: Arc<StreamLabels>,
    /// Positions of the foreign blocks.
    pub(super) blocks: Vec<usize>,
    /// About how many samples, or intervals, are read.
    pub(super) samples: u64,
}

/// Returns the units of blocks, oldest first.
pub(super) fn cut(metas: &[&TsdbMeta], rules: &UnitRules) -> Vec<PlannedUnit> {
    let resolutions = resolutions(metas);
    let mut streams: BTreeMap<LabelSet, (Arc<StreamLabels>, Vec<usize>)> = BTreeMap::new();
    for (at, meta) in metas.iter().enumerate() {
        let labels = StreamLabels::new(meta, rules);
        streams.entry(labels.added()).or_insert_with(|| (Arc::new(labels), Vec::new())).1.push(at);
    }
    let mut units = Vec::new();
    for (labels, blocks) in streams.into_values() {
        for (range, blocks) in overlapping(metas, blocks) {
            let mut start = range.start.max(rules.wanted.start);
            while start < range.end.min(rules.wanted.end) {
                let resolution_ms =
                    resolutions.range(..=start).next_back().map_or(0, |(_, interval_ms)| *interval_ms);
                let change = resolutions.range(start + 1..).next().map(|(time_ms, _)| *time_ms);
                let split = rules.splits_ms.range(start + 1..).next().copied();
                let latest =
                    BlockRange::window_of(start, FORTNIGHT_MS).end.min(range.end).min(rules.wanted.end);
                let end = change.into_iter().chain(split).fold(latest, TimestampMs::min);
                let piece = in_whole_intervals(BlockRange { start, end }, resolution_ms);
                units.extend(unit_of(metas, &blocks, &labels, piece, resolution_ms));
                start = piece.end;
            }
        }
    }
    units.sort_by_key(|planned| planned.unit.range);
    units
}

/// Returns the unit of those blocks that have samples in a range.
fn unit_of(
    metas: &[&TsdbMeta],
    blocks: &[usize],
    labels: &Arc<StreamLabels>,
    range: BlockRange,
    resolution_ms: i64,
) -> Option<PlannedUnit> {
    let blocks: Vec<usize> =
        blocks.iter().copied().filter(|at| range_of(metas[*at]).overlaps(&range.closed())).collect();
    let ulids: BTreeSet<&str> = blocks.iter().map(|at| metas[*at].ulid.as_str()).collect();
    let ulids: Vec<&str> = ulids.into_iter().collect();
    // With other labels it is another import.
    let name = LabelSet::from_pairs([("blocks", ulids.join(" ")), ("labels", labels.added().to_string())]);
    let unit = ImportUnit { source: format!("{:016x}", name.stable_hash()), range };
    let share = |meta: &TsdbMeta| {
        let within_ms = meta.max_time.min(range.end).ms_since(meta.min_time.max(range.start));
        meta.stats.num_samples as f64 * within_ms as f64 / meta.max_time.ms_since(meta.min_time) as f64
    };
    let samples = blocks.iter().map(|at| share(metas[*at])).sum::<f64>().round() as u64;
    (!blocks.is_empty()).then(|| PlannedUnit {
        unit,
        resolution_ms,
        labels: Arc::clone(labels),
        blocks,
        samples,
    })
}

fn range_of(meta: &TsdbMeta) -> BlockRange {
    BlockRange::new(meta.min_time, meta.max_time)
}

fn in_whole_intervals(range: BlockRange, interval_ms: i64) -> BlockRange {
    let interval_ms = interval_ms.max(1);
    BlockRange::new(
        range.start.align_down(interval_ms),
        range.end.saturating_add(interval_ms - 1).align_down(interval_ms),
    )
}

/// Groups blocks that overlap. A block begins at its first sample; here it begins with that hour, or queries would look
/// for the moments before it in downsampled blocks.
fn overlapping(metas: &[&TsdbMeta], mut blocks: Vec<usize>) -> Vec<(BlockRange, Vec<usize>)> {
    blocks.sort_by_key(|at| metas[*at].min_time);
    let mut groups: Vec<(BlockRange, Vec<usize>)> = Vec::new();
    for at in blocks {
        let range =
            BlockRange::new(metas[at].min_time.align_down(DownsampledSpan::COARSE_MS), metas[at].max_time);
        match groups.last_mut().filter(|(all, _)| range.start < all.end) {
            Some((all, group)) => {
                all.end = all.end.max(range.end);
                group.push(at);
            }
            None => groups.push((range, vec![at])),
        }
    }
    groups
}

/// Returns the coarsest resolution of any block, by the times at which it changes.
fn resolutions(metas: &[&TsdbMeta]) -> BTreeMap<TimestampMs, i64> {
    let times = [DownsampledSpan::COARSE_MS, DownsampledSpan::FINE_MS].map(|interval_ms| {
        let blocks = metas.iter().filter(|meta| meta.resolution_ms() == interval_ms);
        let whole = |meta: &&TsdbMeta| {
            let start = meta.min_time.align_down(DownsampledSpan::COARSE_MS);
            in_whole_intervals(BlockRange::new(start, meta.max_time), interval_ms).closed()
        };
        (interval_ms, blocks.map(whole).collect::<TimeRanges>())
    });
    let ranges = times.iter().flat_map(|(_, times)| times.as_slice());
    let borders: BTreeSet<TimestampMs> =
        ranges.flat_map(|range| [range.start, range.end.saturating_add(1)]).collect();
    let at = |time_ms| {
        times.iter().find(|(_, times)| times.contains(time_ms)).map_or(0, |(interval_ms, _)| *interval_ms)
    };
    let mut changes: Vec<(TimestampMs, i64)> =
        borders.into_iter().map(|time_ms| (time_ms, at(time_ms))).collect();
    changes.dedup_by_key(|(_, interval_ms)| *interval_ms);
    changes.into_iter().collect()
}

#[cfg(test)]
mod tests;
