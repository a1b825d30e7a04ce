//! Decides which input of a merge gives an interval that several have for one series.
//!
//! Intervals cannot be added up, since both may hold the same samples. The one with more samples wins, with all its columns: after late
//! samples that is the one that was made again, and where the finer data was gone it loses least.

use std::collections::BTreeMap;

use chunk::ChunkError;
use model::{BlockRange, Samples, TimeRanges, TimestampMs};

use super::RowChunks;
use crate::layout::ColumnContent;

/// Returns whether two inputs may have the same interval. Decodes nothing.
pub(super) fn has_shared_intervals(parts: &RowChunks, interval_ms: i64) -> bool {
    let mut spans: Vec<(TimestampMs, TimestampMs)> = Vec::with_capacity(parts.len());
    for (_, columns) in parts {
        let chunks = || columns.iter().flat_map(|(_, chunks)| chunks);
        let first_ms = chunks().map(|chunk| chunk.start_ms.align_down(interval_ms)).min();
        spans.extend(first_ms.zip(chunks().map(|chunk| chunk.end_ms).max()));
    }
    spans.sort_unstable();
    spans.windows(2).any(|pair| pair[1].0 <= pair[0].1)
}

/// Leaves each interval to the input that has most samples in it; to the first of equal ones.
pub(super) fn fullest_intervals(parts: &RowChunks, interval_ms: i64) -> Result<RowChunks, ChunkError> {
    let mut fullest: BTreeMap<BlockRange, (usize, f64)> = BTreeMap::new();
    for (input, (_, columns)) in parts.iter().enumerate() {
        let mut counts = Samples::default();
        let counted = columns.iter().filter(|(content, _)| *content == ColumnContent::Count);
        let chunks: Vec<_> = counted.flat_map(|(_, chunks)| chunks.iter().cloned()).collect();
        chunk::read_merged(&chunks, TimestampMs::MIN, TimestampMs::MAX, &mut counts)?;
        // A sample on a border has a count of its own.
        let mut by_interval: BTreeMap<BlockRange, f64> = BTreeMap::new();
        for (time_ms, count) in counts.timestamps.iter().zip(&counts.floats) {
            *by_interval.entry(BlockRange::window_of(*time_ms, interval_ms)).or_default() += count;
        }
        for (interval, count) in by_interval {
            let best = fullest.entry(interval).or_insert((input, count));
            if count > best.1 {
                *best = (input, count);
            }
        }
    }
    let mut left = parts.clone();
    for (input, (_, columns)) in left.iter_mut().enumerate() {
        let lost = fullest.iter().filter(|(_, (winner, _))| *winner != input);
        let lost: TimeRanges = lost.map(|(interval, _)| interval.closed()).collect();
        for (_, chunks) in columns.iter_mut() {
            *chunks = chunk::without(std::mem::take(chunks), &lost)?;
        }
    }
    Ok(left)
}
