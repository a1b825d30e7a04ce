//! Converts intervals for queries: into chunks like those of raw samples, built from one, two or three columns.

use chunk::{ChunkError, EncodedChunk};
use model::{IntervalAggregate, Samples, TimestampMs};
use storage::DownsampledSpan;

use super::{IntervalColumns, interval_end};
use crate::chunks::seal_chunks;
use crate::layout::ColumnContent;

/// Returns the columns that must be read of a downsampled block.
pub(crate) fn contents_of(aggregate: IntervalAggregate) -> &'static [ColumnContent] {
    match aggregate {
        IntervalAggregate::Last => &[ColumnContent::Last],
        IntervalAggregate::Counter | IntervalAggregate::LastValue => {
            &[ColumnContent::Last, ColumnContent::Counter]
        }
        IntervalAggregate::Resets => &[ColumnContent::Last, ColumnContent::Counter, ColumnContent::Resets],
        IntervalAggregate::Count => &[ColumnContent::Count],
        IntervalAggregate::Sum => &[ColumnContent::Sum],
        IntervalAggregate::Average => &[ColumnContent::Sum, ColumnContent::Count],
        IntervalAggregate::Min => &[ColumnContent::Min],
        IntervalAggregate::Max => &[ColumnContent::Max],
    }
}

/// Builds an aggregate from the chunks of the columns that it needs. The chunks of a single column are passed
/// on unchanged, and so are both columns of a counter: their points are at different times.
///
/// # Errors
/// [`ChunkError`] when a chunk that must be decoded is damaged.
pub(crate) fn view(
    aggregate: IntervalAggregate,
    columns: Vec<(ColumnContent, Vec<EncodedChunk>)>,
) -> Result<Vec<EncodedChunk>, ChunkError> {
    use IntervalAggregate as A;
    if !matches!(aggregate, A::Resets | A::Count | A::Average | A::LastValue) {
        let mut chunks: Vec<EncodedChunk> = columns.into_iter().flat_map(|(_, chunks)| chunks).collect();
        chunks.sort_by_key(|chunk| chunk.start_ms);
        return Ok(chunks);
    }
    let mut intervals = IntervalColumns::default();
    for (content, chunks) in columns {
        chunk::read_merged(&chunks, TimestampMs::MIN, TimestampMs::MAX, intervals.column_mut(content))?;
    }
    let samples = match aggregate {
        A::Resets => thinned(&intervals),
        A::LastValue => last_values(&intervals),
        A::Count => with_hidden(intervals.count.clone(), &intervals.count, 1),
        _ => with_hidden(intervals.sum, &intervals.count, 1),
    };
    Ok(seal_chunks(&samples))
}

/// Returns the last value of each interval. Where a staleness marker ends one, that is its last point in the column `counter`.
fn last_values(IntervalColumns { last, counter, .. }: &IntervalColumns) -> Samples {
    let mut values = Samples::default();
    let mut previous_ms = TimestampMs::MIN;
    for (at, end_ms) in last.timestamps.iter().copied().enumerate() {
        let value = last.value(at);
        if value.is_stale() {
            let point = counter.timestamps.partition_point(|time_ms| *time_ms <= end_ms).checked_sub(1);
            if let Some(point) = point.filter(|point| counter.timestamps[*point] > previous_ms) {
                // The time that the sample would have without the marker.
                let time_ms = interval_end(counter.timestamps[point], DownsampledSpan::FINE_MS).min(end_ms);
                values.push_value(time_ms, TimestampMs::ZERO, counter.value(point));
            }
        } else {
            values.push_value(end_ms, TimestampMs::ZERO, value);
        }
        previous_ms = end_ms;
    }
    values
}

/// Returns the samples that a counter is thinned to, with the resets that they do not show.
pub(super) fn thinned(intervals: &IntervalColumns) -> Samples {
    let IntervalColumns { last, counter, resets, .. } = intervals;
    let mut positions: Vec<(TimestampMs, &Samples, usize)> = Vec::with_capacity(last.len() + counter.len());
    for column in [last, counter] {
        positions.extend(column.timestamps.iter().enumerate().map(|(at, time_ms)| (*time_ms, column, at)));
    }
    positions.sort_by_key(|(time_ms, _, _)| *time_ms);
    let mut samples = Samples::default();
    for (time_ms, column, at) in positions {
        samples.push_value(time_ms, TimestampMs::ZERO, column.value(at));
    }
    with_hidden(samples, resets, 0)
}

/// Sets each sample's hidden count to the column's count at the same time, minus `visible`.
fn with_hidden(mut samples: Samples, counts: &Samples, visible: u32) -> Samples {
    samples.hidden = vec![0; samples.len()];
    for (time_ms, count) in counts.timestamps.iter().zip(&counts.floats) {
        if let Ok(at) = samples.timestamps.binary_search(time_ms) {
            samples.hidden[at] = (*count as u32).saturating_sub(visible);
        }
    }
    samples
}
