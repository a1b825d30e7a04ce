//! Long ranges are read and evaluated in slices of time, oldest first. Each slice is folded into what is needed of it, and freed.
//!
//! - [`windows`]: the samples of a long window become a summary.
//! - [`steps`]: the rows of a long subquery become a summary too, or a list of samples; those of a long graph become its answer.
//!
//! Where neither is possible, as for a quantile, the slices are of [`series`] instead.
//!
//! Nothing says beforehand how much a slice holds. So the first one has a fixed length, each later one is sized by the one before it,
//! and one that meets a limit is tried again in shorter parts. Most ranges are a single slice.

mod ranges;
pub(super) mod series;
pub(super) mod steps;
pub(super) mod windows;

use model::{ErrorKind, TimeRange, TimestampMs};
use storage::MemoryError;

use super::{EngineConfig, on_workers};
use crate::error::QueryError;
use crate::exec::{EvalWorkers, FoldedSeries, QueryBudget};

/// Each slice pays for the labels of its series again, so it may take this much for each, if that is more than
/// [`EngineConfig::slice_bytes`].
const SERIES_BYTES: u64 = 2 << 10;
/// A slice should take no more than one in this many bytes of a query's memory.
const MEMORY_SHARE: u64 = 8;
/// A range is cut into at least so many slices, unless they would be shorter than the first: the next one may have far more samples.
const SLICES_MIN: i64 = 4;
/// How much longer a slice may be than the one before it.
const GROWTH_MAX: f64 = 8.0;
/// The same once a slice has met a limit, which shows that their sizes tell too little.
const CAUTIOUS_GROWTH_MAX: f64 = 1.25;
/// A slice that meets a limit is tried again in so many parts.
const RETRY_PARTS: i64 = 4;

impl EngineConfig {
    /// Returns the length from which a range is read in slices: four hours by default.
    pub(crate) fn long_range_ms(&self) -> i64 {
        self.slice_ms.map_or(i64::MAX, |slice_ms| slice_ms / 6)
    }

    /// Returns the length of the shortest slice: 15 minutes by default.
    fn slice_ms_min(&self) -> i64 {
        self.slice_ms.map_or(i64::MAX, |slice_ms| (slice_ms / 96).max(1))
    }
}

/// Cuts a range into slices.
#[derive(Clone)]
pub(super) struct Slicer {
    /// What is still to be read, closed; `None` at the end.
    rest: Option<TimeRange>,
    length_ms: i64,
    length_ms_min: i64,
    length_ms_max: i64,
    growth_max: f64,
    bytes_wanted: u64,
    bytes_max: u64,
}

impl Slicer {
    fn new(range: TimeRange, config: &EngineConfig) -> Self {
        let length_ms = config.slice_ms.unwrap_or(i64::MAX);
        Self {
            rest: Some(range).filter(|range| range.start <= range.end),
            length_ms,
            length_ms_min: config.slice_ms_min(),
            length_ms_max: length_ms.max(span_ms(range) / SLICES_MIN),
            growth_max: GROWTH_MAX,
            bytes_wanted: config.slice_bytes,
            bytes_max: config.memory_bytes_max / MEMORY_SHARE,
        }
    }

    /// Narrows the lengths of slices. The minimum prevails.
    fn within(self, length_ms_min: i64, length_ms_max: i64) -> Self {
        let length_ms_min = self.length_ms_min.max(length_ms_min);
        let length_ms_max = self.length_ms_max.min(length_ms_max).max(length_ms_min);
        Self {
            length_ms: self.length_ms.clamp(length_ms_min, length_ms_max),
            length_ms_min,
            length_ms_max,
            ..self
        }
    }

    /// Leaves out the times before one within the range.
    pub(super) fn skip_to(&mut self, start: TimestampMs) {
        self.rest = self.rest.map(|rest| TimeRange { start, ..rest });
    }

    /// Returns the slice to read now, closed. It includes a short rest.
    fn current(&self) -> Option<TimeRange> {
        let rest = self.rest?;
        let is_last = span_ms(rest) <= self.length_ms.saturating_add(self.length_ms / 2);
        Some(if is_last {
            rest
        } else {
            TimeRange::new(rest.start, rest.start.saturating_add(self.length_ms - 1))
        })
    }

    /// Returns whether the current slice is all that is left.
    pub(super) fn is_last(&self) -> bool {
        self.current() == self.rest
    }

    /// Moves on after a slice that took some bytes for some series.
    fn advance(&mut self, bytes: u64, series: u64) {
        let Some((done, rest)) = self.current().zip(self.rest) else { return };
        self.rest = (done.end < rest.end).then(|| TimeRange::new(done.end.saturating_add(1), rest.end));
        let wanted_bytes = self.bytes_wanted.max(series.saturating_mul(SERIES_BYTES)).min(self.bytes_max);
        let growth = (wanted_bytes as f64 / bytes.max(1) as f64).min(self.growth_max);
        self.length_ms =
            ((self.length_ms as f64 * growth).ceil() as i64).clamp(self.length_ms_min, self.length_ms_max);
    }

    /// Makes the current slice shorter after it has failed. Returns the error if that cannot help.
    pub(super) fn shorten(&mut self, error: QueryError) -> Result<(), QueryError> {
        let failed_ms = self.current().map_or(0, span_ms).min(self.length_ms);
        if !is_too_large(&error) || failed_ms <= self.length_ms_min {
            return Err(error);
        }
        self.length_ms = (failed_ms / RETRY_PARTS).max(self.length_ms_min);
        self.growth_max = CAUTIOUS_GROWTH_MAX;
        Ok(())
    }
}

/// Returns the length of a closed range.
pub(crate) fn span_ms(range: TimeRange) -> i64 {
    range.end.ms_since(range.start).saturating_add(1)
}

/// Returns whether work has met a limit of this process or of another, which less work at a time may not meet.
pub(crate) fn is_too_large(error: &QueryError) -> bool {
    match error {
        QueryError::Memory(_) | QueryError::TooManySamples { .. } => true,
        QueryError::Storage(error) => error.kind == ErrorKind::LimitExceeded || MemoryError::caused(error),
        _ => false,
    }
}

/// Lends folded series to work on other threads. They come back even if it fails.
pub(super) async fn fold_on_workers<T: Send + 'static>(
    workers: EvalWorkers,
    folded: &mut FoldedSeries,
    budget: &QueryBudget,
    work: impl FnOnce(&mut FoldedSeries) -> Result<T, QueryError> + Send + 'static,
) -> Result<T, QueryError> {
    let none = FoldedSeries::new(folded.node, None, budget);
    let mut lent = std::mem::replace(folded, none);
    let (result, returned) =
        on_workers(budget.work_pool(), workers, move || Ok((work(&mut lent), lent))).await?;
    *folded = returned;
    result
}
