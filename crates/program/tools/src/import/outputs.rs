//! Divides the series of a unit among the blocks that are made: one per shard, or several if it has too many. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use block::{BlockSpec, SplitLimits};
use cluster::{ClusterSettings, ShardMap};
use model::{BlockId, BlockRange, LabelSet, ShardId, SortKey, SortRange, TimestampMs};

/// The longest block of each level below the last, in block durations.
const LEVEL_DURATIONS: [i64; 3] = [1, 4, 12];

/// A series in one input: a foreign block, or the results of a backfill.
pub(super) struct SeriesLocation {
    metric: Arc<str>,
    /// Of its labels in the cluster.
    hash: u64,
    /// The position of the input in the unit, and the reference in its index.
    pub(super) position: (u32, u32),
    /// The first location of the same series in any input.
    first_position: (u32, u32),
}

/// The series of one block that is made.
pub(super) struct OutputPart {
    pub(super) shard: ShardId,
    pub(super) sort_range: SortRange,
    /// In the order of the foreign indexes, which are read through a window; the locations of a series together.
    locations: Vec<SeriesLocation>,
}

impl OutputPart {
    /// Returns how many series of foreign blocks it reads.
    pub(super) fn series_count(&self) -> usize {
        self.locations.len()
    }

    pub(super) fn by_series(&self) -> impl Iterator<Item = &[SeriesLocation]> {
        self.locations.chunk_by(|a, b| a.first_position == b.first_position)
    }

    /// Describes its block.
    pub(super) fn spec(
        &self,
        id: BlockId,
        range: BlockRange,
        resolution_ms: i64,
        settings: &ClusterSettings,
    ) -> BlockSpec {
        let is_exceeded = |durations: &&i64| {
            range.end.ms_since(range.start) > settings.block_duration_ms.saturating_mul(**durations)
        };
        BlockSpec {
            id,
            shard: self.shard,
            range,
            level: LEVEL_DURATIONS.iter().filter(is_exceeded).count() as u8,
            // No head cut it.
            cut_index: 0,
            parents: Vec::new(),
            resolution_ms,
            sort_range: self.sort_range.clone(),
            external_labels: settings.bootstrap_labels().clone(),
            // Neither blocks of Prometheus nor rules say what their metrics are.
            metadata: Vec::new(),
        }
    }
}

/// Collects the series of a unit by the shards that owned them at its start.
pub(super) struct OutputDivider<'a> {
    shards: &'a ShardMap,
    start_ms: TimestampMs,
    by_shard: BTreeMap<ShardId, Vec<SeriesLocation>>,
    /// The name of the last series, which the next one usually shares.
    metric: Arc<str>,
}

impl<'a> OutputDivider<'a> {
    pub(super) fn new(shards: &'a ShardMap, start_ms: TimestampMs) -> Self {
        Self { shards, start_ms, by_shard: BTreeMap::new(), metric: Arc::from("") }
    }

    /// Adds a series by its labels in the cluster, and returns its shard; `None` if there are no shards.
    pub(super) fn add(&mut self, labels: &LabelSet, position: (u32, u32)) -> Option<ShardId> {
        let shard = self.shards.owner_at(self.shards.shard_of(labels)?, self.start_ms);
        if *self.metric != *labels.metric_name() {
            self.metric = labels.metric_name().into();
        }
        let metric = Arc::clone(&self.metric);
        let series =
            SeriesLocation { metric, hash: labels.stable_hash(), position, first_position: position };
        self.by_shard.entry(shard).or_default().push(series);
        Some(shard)
    }

    /// Returns the parts, given about how many bytes all samples take.
    pub(super) fn finish(self, bytes: u64, limits: SplitLimits) -> Vec<OutputPart> {
        let shard_bytes = bytes / self.by_shard.len().max(1) as u64;
        let shards = self.by_shard.into_iter();
        shards.flat_map(|(shard, locations)| parts_of(shard, locations, shard_bytes, limits)).collect()
    }
}

/// Cuts the series of a shard into parts that are not too large for a block.
fn parts_of(
    shard: ShardId,
    mut locations: Vec<SeriesLocation>,
    bytes: u64,
    limits: SplitLimits,
) -> Vec<OutputPart> {
    locations.sort_by(|a, b| (&a.metric, a.hash, a.position).cmp(&(&b.metric, b.hash, b.position)));
    let mut series = 0;
    for same in locations.chunk_by_mut(|a, b| a.hash == b.hash && a.metric == b.metric) {
        let first_position = same[0].position;
        same.iter_mut().for_each(|location| location.first_position = first_position);
        series += 1;
    }
    let series_per_part = u64::div_ceil(series, limits.parts_of(series, bytes) as u64);
    let mut parts = vec![OutputPart { shard, sort_range: SortRange::ALL, locations: Vec::new() }];
    let mut taken = 0;
    for location in locations {
        let begins_series = location.position == location.first_position;
        if begins_series && taken == series_per_part {
            let key = Some(SortKey { metric: location.metric.to_string(), hash: location.hash });
            parts.last_mut().expect("there is one at least").sort_range.end.clone_from(&key);
            parts.push(OutputPart {
                shard,
                sort_range: SortRange { start: key, end: None },
                locations: Vec::new(),
            });
            taken = 0;
        }
        taken += u64::from(begins_series);
        parts.last_mut().expect("there is one at least").locations.push(location);
    }
    parts
        .iter_mut()
        .for_each(|part| part.locations.sort_by_key(|location| (location.first_position, location.position)));
    parts
}
