//! Samples of a series that are held decoded.

use std::sync::Arc;

use model::{Samples, TimeRange};
use storage::{MemoryReservation, SampleSource, StorageError};

/// The size of a decoded sample.
pub(crate) const SAMPLE_BYTES: u64 = 16;

/// Samples that are decoded already.
pub(crate) struct DecodedSamples {
    pub(crate) samples: Samples,
    /// Their memory reservation, unless it is held elsewhere.
    pub(crate) _memory: Option<Arc<MemoryReservation>>,
}

impl SampleSource for DecodedSamples {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        let times = &self.samples.timestamps;
        let start = times.partition_point(|time_ms| *time_ms < range.start);
        let end = times.partition_point(|time_ms| *time_ms <= range.end);
        out.extend_from(&self.samples, start..end.max(start));
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        self.samples.len()
    }
}
