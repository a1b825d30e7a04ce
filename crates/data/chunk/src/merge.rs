//! Reading several chunks of one series as one run of samples.

use model::{Samples, TimeRange, TimestampMs};

use crate::container::{ChunkExtent, decode_needed};
use crate::sealed::find_positions;
use crate::{ChunkError, EncodedChunk};

/// Appends the samples within the closed range `[start_ms, end_ms]` in time order, each timestamp once. Ignores
/// the samples that `out` already holds.
///
/// Chunks may overlap in time and come in any order; on equal timestamps the chunk listed first wins. Chunks outside
/// the range are not decoded. On an error `out` is as before.
///
/// # Errors
/// [`ChunkError`] when a chunk is damaged or does not hold what its description says.
pub fn read_merged(
    chunks: &[EncodedChunk],
    start_ms: TimestampMs,
    end_ms: TimestampMs,
    out: &mut Samples,
) -> Result<(), ChunkError> {
    let range = TimeRange::new(start_ms, end_ms);
    let wanted = || chunks.iter().filter(|chunk| chunk.start_ms <= end_ms && chunk.end_ms >= start_ms);
    let is_ordered = wanted().zip(wanted().skip(1)).all(|(chunk, next)| chunk.end_ms < next.start_ms);
    let before = out.len();
    let result = if is_ordered {
        wanted().try_for_each(|chunk| read_checked(chunk, range, out))
    } else {
        read_unordered(&wanted().collect::<Vec<_>>(), out)
    };
    if result.is_err() {
        out.truncate(before);
        return result;
    }
    let within = find_positions(&out.timestamps[before..], range);
    out.truncate(before + within.end);
    out.remove(before..before + within.start);
    Ok(())
}

/// Decodes at least a range of a chunk, without its hidden samples. Checks it against its description, on which the order of the
/// result depends.
fn read_checked(chunk: &EncodedChunk, range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
    let start = out.len();
    let ChunkExtent { samples, times } = decode_needed(&chunk.data, range, out)?;
    if times.start > chunk.start_ms || times.end != chunk.end_ms || samples != chunk.samples as usize {
        return Err(ChunkError::Mismatch { samples, start_ms: times.start, end_ms: times.end });
    }
    if times.start < chunk.start_ms {
        let hidden = out.timestamps[start..].partition_point(|time_ms| *time_ms < chunk.start_ms);
        out.remove(start..start + hidden);
    }
    Ok(())
}

/// Reads chunks that overlap or come in any order.
fn read_unordered(chunks: &[&EncodedChunk], out: &mut Samples) -> Result<(), ChunkError> {
    let mut all = Samples::default();
    let mut positions: Vec<(TimestampMs, usize, usize)> = Vec::new();
    for (index, chunk) in chunks.iter().enumerate() {
        let before = all.len();
        read_checked(chunk, TimeRange::ALL, &mut all)?;
        positions.extend((before..all.len()).map(|at| (all.timestamps[at], index, at)));
    }
    positions.sort_unstable();
    positions.dedup_by_key(|(time_ms, _, _)| *time_ms);
    out.extend_from(&all, positions.iter().map(|(_, _, at)| *at));
    Ok(())
}
