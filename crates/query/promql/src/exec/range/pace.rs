//! One series can keep a worker busy for long when its windows are long, so the worker checks from time to time whether
//! the query was stopped.

use crate::error::QueryError;
use crate::exec::meter::Meter;

/// Number of samples between two checks: a few milliseconds of work.
const CHECK_SAMPLES: usize = 1 << 18;
/// A histogram counts as this many floats.
const FLOATS_PER_HISTOGRAM: usize = 64;

/// Checks whether the query was stopped while a series is evaluated.
pub(super) struct BudgetCheck<'a> {
    meter: &'a Meter<'a>,
    samples_since_check: usize,
    stopped: Result<(), QueryError>,
}

impl<'a> BudgetCheck<'a> {
    pub(super) fn new(meter: &'a Meter<'a>) -> Self {
        Self { meter, samples_since_check: 0, stopped: Ok(()) }
    }

    /// Counts the samples of the next window; returns `false` once the query is stopped.
    #[inline(always)]
    pub(super) fn goes_on(&mut self, floats: usize, histograms: usize) -> bool {
        self.samples_since_check += floats + histograms * FLOATS_PER_HISTOGRAM;
        if self.samples_since_check >= CHECK_SAMPLES {
            self.samples_since_check = 0;
            self.stopped = self.meter.check();
        }
        self.stopped.is_ok()
    }

    /// Ends a series.
    pub(super) fn end(self) -> Result<(), QueryError> {
        self.stopped
    }
}
