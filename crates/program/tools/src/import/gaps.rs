//! Finds the times after a source's blocks of which the cluster has no samples either.
//!
//! The usual one lies between the last block of a running Prometheus and the first sample that Norn took. Only times without any
//! series count, since single series come and go.

use cluster::ControlState;
use model::time::format_duration_ms;
use model::{TimeRange, TimeRanges, TimestampMs};

use super::coverage::STEP_MS_MAX;
use super::stored::{StoredError, StoredSamples};
use crate::tools::table::time;

/// How many holes of a source are examined, from the newest back. Each costs a read of the cluster.
const HOLES_MAX: usize = 20;
/// How far into a block one search for the first sample reads.
const SEARCH_MS: i64 = 600_000;

/// Prints each gap that an import of these times leaves.
pub(super) async fn report(
    source: &TimeRanges,
    state: &ControlState,
    stored: &StoredSamples,
) -> Result<(), StoredError> {
    let ranges = source.as_slice();
    let Some(last) = ranges.last() else { return Ok(()) };
    let between = ranges.windows(2).map(|pair| TimeRange::new(pair[0].end + 1, pair[1].start - 1));
    let holes: Vec<TimeRange> = between.filter(|hole| hole.end.ms_since(hole.start) > STEP_MS_MAX).collect();
    let (unexamined, examined) = holes.split_at(holes.len().saturating_sub(HOLES_MAX));
    if !unexamined.is_empty() {
        eprintln!("warning: the source has {} earlier holes, which were not examined", unexamined.len());
    }
    for hole in examined {
        let end_ms = first_sample_ms(*hole, state, stored).await?.unwrap_or(hole.end + 1);
        warn_of_gap(hole.start, end_ms, "the source has no blocks of that time");
    }
    let start_ms = last.end.saturating_add(1);
    match first_sample_ms(TimeRange::new(start_ms, TimestampMs::now()), state, stored).await? {
        Some(end_ms) => warn_of_gap(
            start_ms,
            end_ms,
            "import again when the source has blocks of that time, which takes Prometheus up to three hours, or import a snapshot",
        ),
        None => println!("the source ends at {}, and the cluster has no later samples", time(start_ms)),
    }
    Ok(())
}

fn warn_of_gap(start_ms: TimestampMs, end_ms: TimestampMs, remedy: &str) {
    let length_ms = end_ms.ms_since(start_ms);
    if length_ms > STEP_MS_MAX {
        let length = format_duration_ms(length_ms as u64 / 1000 * 1000);
        eprintln!(
            "warning: a gap of {length} remains, from {} to {}: {remedy}",
            time(start_ms),
            time(end_ms)
        );
    }
}

/// Returns the time of the cluster's first sample in a range. A block's own range does not tell: it begins with its window.
async fn first_sample_ms(
    mut range: TimeRange,
    state: &ControlState,
    stored: &StoredSamples,
) -> Result<Option<TimestampMs>, StoredError> {
    let mut search_ms = SEARCH_MS;
    while !range.is_empty() {
        let next_block_ms = state.catalogue.active_in(range).map(|meta| meta.range.start).min();
        let begin_ms = next_block_ms.map_or(range.end, |start_ms| start_ms.max(range.start));
        let searched = TimeRange::new(range.start, begin_ms.saturating_add(search_ms).min(range.end));
        if let Some(first_ms) = stored.coverage(searched).await?.first_ms() {
            return Ok(Some(first_ms));
        }
        range.start = searched.end + 1;
        search_ms = search_ms.saturating_mul(2);
    }
    Ok(None)
}
