//! Refuses a read that was admitted as small once it turns out to be large, so that its querier admits it again.
//!
//! The querier says how many series a small read may match. The index shows that before any samples are read.

use model::ErrorKind;
use proto::error::{kind_of_status, large_read};
use proto::store::Scope;
use proto::store::scope::Of;
use tonic::Status;

/// The limits of one request for the series of a selector.
#[derive(Clone, Copy)]
pub(super) struct SeriesLimit {
    series_max: usize,
    /// `None` if the request may be large.
    small_series_max: Option<usize>,
}

impl SeriesLimit {
    pub(super) fn new(scope: Option<&Scope>, series_max: usize) -> Self {
        let small_series_max = match scope.and_then(|scope| scope.of.as_ref()) {
            Some(Of::Blocks(blocks)) if blocks.small_series_max > 0 => Some(blocks.small_series_max as usize),
            _ => None,
        };
        Self { series_max, small_series_max }
    }

    pub(super) fn is_small(self) -> bool {
        self.small_series_max.is_some()
    }

    /// Returns the number of series at which the read stops.
    pub(super) fn lowest(self) -> usize {
        self.small_series_max.unwrap_or(usize::MAX).min(self.series_max)
    }

    /// Returns the response to a read that has failed within [`Self::lowest`].
    pub(super) fn refuse(self, failure: Status) -> Status {
        let is_large =
            self.lowest() < self.series_max && kind_of_status(&failure) == ErrorKind::TooManySeries;
        if is_large { large_read() } else { failure }
    }
}
