//! Shares the work on a node among the workers, in turns with other queries.

use std::ops::Range;
use std::time::Instant;

use parking_lot::Mutex;

use super::meter::Meter;
use super::workers::EvalWorkers;
use crate::error::QueryError;

/// How many series a worker takes at a time: enough to pay for the hand-over, few enough to stop soon.
pub(super) const SERIES_BLOCK: usize = 256;
/// About how many steps the rows of a block have together, at most. Other queries wait for the end of a block.
const BLOCK_STEPS_MAX: usize = 1 << 16;

/// Returns how many series a worker takes at a time, if each yields a row of this many steps.
pub(super) fn count_block_rows(steps: usize) -> usize {
    (BLOCK_STEPS_MAX / steps.max(1)).clamp(1, SERIES_BLOCK)
}

/// Runs work over `0..len` in blocks, in parallel; returns the results in order. Stops at the first error.
pub(super) fn in_blocks<T: Send>(
    len: usize,
    block: usize,
    meter: &Meter<'_>,
    work: impl Fn(Range<usize>) -> Result<T, QueryError> + Sync,
) -> Result<Vec<T>, QueryError> {
    let results: Vec<Mutex<Option<T>>> = (0..len.div_ceil(block)).map(|_| Mutex::new(None)).collect();
    for_each_block(results.len(), meter, &|index| {
        *results[index].lock() = Some(work(index * block..len.min((index + 1) * block))?);
        Ok(())
    })?;
    Ok(results.into_iter().filter_map(Mutex::into_inner).collect())
}

// Not generic, so that the pool's code is compiled once for all work.
fn for_each_block(
    count: usize,
    meter: &Meter<'_>,
    work: &(dyn Fn(usize) -> Result<(), QueryError> + Sync),
) -> Result<(), QueryError> {
    let run = |index: usize| {
        meter.check()?;
        let began = Instant::now();
        let result = work(index);
        meter.worked(began.elapsed());
        result
    };
    if count <= 1 || meter.workers != EvalWorkers::Pool {
        return (0..count).try_for_each(run);
    }
    meter.work_pool().run_parts(count, &run)
}
