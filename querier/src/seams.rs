//! One series whose samples come from several sources.

use std::sync::Arc;

use model::{Samples, TimeRange};
use selection::chain;
use storage::{MemoryReservation, SampleSource, StorageError};

/// Samples from one source, and the time range in which they are used.
pub(crate) type SamplePart = (TimeRange, Arc<dyn SampleSource>);

/// Returns the samples of all parts; on equal timestamps the first part wins.
pub(crate) fn seamed(mut parts: Vec<SamplePart>) -> Arc<dyn SampleSource> {
    match parts.as_slice() {
        [(TimeRange::ALL, _)] => parts.remove(0).1,
        _ => Arc::new(SeamedSamples(parts)),
    }
}

struct SeamedSamples(Vec<SamplePart>);

impl SampleSource for SeamedSamples {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        let mut all = Samples::default();
        for (times, source) in &self.0 {
            let mut samples = Samples::default();
            source.read(times.intersect(&range), &mut samples)?;
            all = match (all.timestamps.last(), samples.timestamps.first()) {
                (Some(last), Some(first)) if last >= first => chain(all, samples),
                _ => {
                    all.extend_from(&samples, 0..samples.len());
                    all
                }
            };
        }
        out.extend_from(&all, 0..all.len());
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        self.0.iter().map(|(_, source)| source.sample_count_max()).sum()
    }
}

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
