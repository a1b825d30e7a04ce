//! The encoded samples of selected series.

use std::sync::Arc;

use model::{Samples, TimeRange};

use crate::StorageError;

/// The encoded samples of one series; decoded on each read.
pub trait SampleSource: Send + Sync {
    /// Appends the samples within `range` (closed) to `out`, in time order, each timestamp once. Does not clear `out`.
    ///
    /// CPU-bound: call it from a worker, not from an async task.
    ///
    /// # Errors
    /// Kind `Corrupt` with the location when bytes are damaged.
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError>;

    /// Like [`SampleSource::read`], but may leave out the samples of any time range (closed) that is not needed.
    ///
    /// # Errors
    /// Fails like [`SampleSource::read`].
    fn read_needed(
        &self,
        range: TimeRange,
        _is_needed: &dyn Fn(TimeRange) -> bool,
        out: &mut Samples,
    ) -> Result<(), StorageError> {
        self.read(range, out)
    }

    /// Returns an upper bound of how many samples [`SampleSource::read`] can yield, for limits checked before decoding.
    fn sample_count_max(&self) -> usize;
}

/// The samples of one series, which may share their allocation with those of others. Cheap to clone.
#[derive(Clone)]
pub struct SeriesSamples {
    sources: Arc<dyn SourceList>,
    index: usize,
}

trait SourceList: Send + Sync {
    fn source(&self, index: usize) -> &(dyn SampleSource + 'static);
}

impl<T: SampleSource + 'static> SourceList for Vec<T> {
    fn source(&self, index: usize) -> &(dyn SampleSource + 'static) {
        &self[index]
    }
}

impl<T: SampleSource + 'static> SourceList for [T; 1] {
    fn source(&self, index: usize) -> &(dyn SampleSource + 'static) {
        &self[index]
    }
}

impl SeriesSamples {
    /// Wraps the samples of one series.
    pub fn new(source: impl SampleSource + 'static) -> Self {
        Self { sources: Arc::new([source]), index: 0 }
    }

    /// Refers to one entry of a list, which keeps all of it alive.
    pub fn in_list(sources: &Arc<Vec<impl SampleSource + 'static>>, index: usize) -> Self {
        Self { sources: Arc::clone(sources) as _, index }
    }
}

impl std::ops::Deref for SeriesSamples {
    type Target = dyn SampleSource;

    #[inline]
    fn deref(&self) -> &Self::Target {
        self.sources.source(self.index)
    }
}
