//! Long ranges are read and evaluated in slices of time, oldest first. Each slice is folded into what is needed of it, and freed.
//!
//! - [`windows`]: the samples of a long window become a summary.
//! - [`steps`]: the rows of a long subquery become a summary too, or a list of samples; those of a long graph become its answer.
//!
//! Where neither is possible, as for a quantile, the slices are of [`series`] instead.
//!
//! Nothing says beforehand how much a slice holds. So the first one is at most a day, each later one is sized by one before it,
//! and one that meets a limit is tried again in shorter parts. Most ranges are a single slice. The [`reader`] reads the next slice
//! while the current one is evaluated.

mod ranges;
mod reader;
pub(super) mod series;
pub(super) mod steps;
pub(super) mod windows;

use model::{ErrorKind, TimeRange, TimestampMs};
use storage::MemoryError;

use super::{EngineConfig, on_workers};
use crate::error::QueryError;
use crate::exec::{EvalWorkers, FoldedSeries, QueryBudget};

/// A slice should take no more than one in this many bytes of a query's memory.
const MEMORY_SHARE: u64 = 8;
/// A range is cut into at least so many slices, unless they would be shorter than the second may be: the next one may have far more
/// samples.
const SLICES_MIN: i64 = 4;
/// How much longer a slice may be than the one before it.
const GROWTH_MAX: i64 = 8;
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
    /// The length of the first slice: a day, unless a test has made it tiny.
    day_ms: i64,
    length_ms: i64,
    length_ms_min: i64,
    length_ms_max: i64,
    /// How short a slice may become after a limit was met, if that is less than `length_ms_min`.
    retry_ms_min: i64,
    /// The length of all slices from the first limit on, if they may then be shorter than `length_ms_min`.
    fallback_ms: Option<i64>,
    bytes_wanted: u64,
    bytes_max: u64,
    has_met_limit: bool,
    /// Whether the next slices are expected to stay within their share of the memory, so that two may be held at once.
    may_read_ahead: bool,
    /// Whether a slice that begins with a day has at least all of it.
    takes_whole_days: bool,
}

/// A slice that was taken from a [`Slicer`].
#[derive(Clone, Copy)]
struct TimeSlice {
    /// Closed.
    range: TimeRange,
    /// The length that it was meant to have, before it was cut at a border or took the rest.
    length_ms: i64,
}

impl Slicer {
    fn new(range: TimeRange, config: &EngineConfig) -> Self {
        let day_ms = config.slice_ms.unwrap_or(i64::MAX).max(1);
        let bytes_max = config.memory_bytes_max / MEMORY_SHARE;
        Self {
            rest: Some(range).filter(|range| !range.is_empty()),
            day_ms,
            length_ms: day_ms,
            length_ms_min: config.slice_ms_min(),
            length_ms_max: day_ms.saturating_mul(GROWTH_MAX).max(span_ms(range) / SLICES_MIN),
            retry_ms_min: i64::MAX,
            fallback_ms: None,
            bytes_wanted: config.slice_bytes.min(bytes_max),
            bytes_max,
            has_met_limit: false,
            may_read_ahead: false,
            takes_whole_days: false,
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

    /// Gives all slices one length from the first limit on, whatever their size. Those that meet a limit again are divided once.
    fn falling_back_to(self, fallback_ms: Option<i64>) -> Self {
        Self { fallback_ms, ..self }
    }

    /// Divides no day, until one has met a limit. Only whole days come as stored summaries, and the size of the samples before a day does
    /// not say whether it has some.
    fn taking_whole_days(self) -> Self {
        Self { takes_whole_days: true, ..self }
    }

    /// Leaves out the times before one within the range.
    pub(super) fn skip_to(&mut self, start: TimestampMs) {
        self.rest = self.rest.map(|rest| TimeRange { start, ..rest });
    }

    /// Returns the slice to read now, closed. It includes a short rest, and else ends with a day if it can. A day is a column of the
    /// blocks, so the next slice need not read the same pages.
    fn current(&self) -> Option<TimeRange> {
        let rest = self.rest?;
        let length_ms = self.current_length_ms();
        if span_ms(rest) <= length_ms.saturating_add(length_ms / 2) {
            return Some(rest);
        }
        let end = rest.start.saturating_add(length_ms);
        let border = Some(end.align_down(self.day_ms));
        let border = border.filter(|border| border.ms_since(rest.start) >= self.length_ms_min);
        Some(TimeRange::new(rest.start, border.unwrap_or(end).saturating_sub(1)))
    }

    /// Returns the length that the current slice is meant to have.
    fn current_length_ms(&self) -> i64 {
        if self.takes_whole_days && self.is_at_day() {
            self.length_ms.max(self.day_ms)
        } else {
            self.length_ms
        }
    }

    fn is_at_day(&self) -> bool {
        self.rest.is_some_and(|rest| rest.start.phase_ms(self.day_ms) == 0)
    }

    /// Returns whether the current slice is all that is left.
    pub(super) fn is_last(&self) -> bool {
        self.current() == self.rest
    }

    /// Returns the current slice, and moves on.
    fn take(&mut self) -> Option<TimeSlice> {
        let (range, rest) = self.current().zip(self.rest)?;
        let length_ms = self.current_length_ms();
        self.rest = (range.end < rest.end).then(|| TimeRange::new(range.end.saturating_add(1), rest.end));
        Some(TimeSlice { range, length_ms })
    }

    /// Makes the last slice that was taken the current one again.
    fn put_back(&mut self, slice: TimeSlice) {
        self.rest = Some(TimeRange::new(slice.range.start, self.rest.unwrap_or(slice.range).end));
        self.length_ms = slice.length_ms;
    }

    /// Sizes the next slices by one that took some bytes.
    fn resize(&mut self, done: TimeSlice, bytes: u64) {
        let bytes_per_ms = bytes.max(1) as f64 / span_ms(done.range) as f64;
        let growth_max = if self.has_met_limit { CAUTIOUS_GROWTH_MAX } else { GROWTH_MAX as f64 };
        let length_ms =
            (self.bytes_wanted as f64 / bytes_per_ms).min((done.length_ms as f64 * growth_max).ceil());
        self.length_ms = (length_ms as i64).clamp(self.length_ms_min, self.length_ms_max);
        self.may_read_ahead =
            !self.has_met_limit && self.current_length_ms() as f64 <= self.bytes_max as f64 / bytes_per_ms;
    }

    /// Makes this slice and all later ones no longer than a first one. Returns `false` if it is not longer.
    fn limit_to_day(&mut self) -> bool {
        self.length_ms_max = self.day_ms.clamp(self.length_ms_min, self.length_ms_max);
        let was_longer = self.length_ms > self.length_ms_max;
        self.length_ms = self.length_ms.min(self.length_ms_max);
        was_longer
    }

    /// Makes the current slice shorter after it has failed. Returns the error if that cannot help.
    pub(super) fn shorten(&mut self, error: QueryError) -> Result<(), QueryError> {
        let failed_ms = self.current().map_or(0, span_ms).min(self.current_length_ms());
        self.takes_whole_days &= !self.is_at_day() || failed_ms > self.day_ms;
        self.has_met_limit = true;
        self.may_read_ahead = false;
        if let Some(length_ms) = self.fallback_ms.take() {
            self.length_ms = length_ms;
            self.length_ms_min = length_ms;
            self.length_ms_max = length_ms;
            self.retry_ms_min = length_ms / RETRY_PARTS;
            if is_too_large(&error) && failed_ms > length_ms {
                return Ok(());
            }
        }
        if self.retry_ms_min < self.length_ms_min {
            self.length_ms_min = self.retry_ms_min;
            self.length_ms_max = self.retry_ms_min;
        }
        if !is_too_large(&error) || failed_ms <= self.length_ms_min {
            return Err(error);
        }
        self.length_ms = (failed_ms / RETRY_PARTS).clamp(self.length_ms_min, self.length_ms_max);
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
