//! One series whose samples come from several sources.

use model::{Samples, TimeRange};
use storage::{SampleSource, SeriesSamples, StorageError};

use crate::chain;

/// Samples from one source, and the time range in which they are used.
pub type SamplePart = (TimeRange, SeriesSamples);

/// Returns the samples of all parts; on equal timestamps the first part wins.
pub fn seamed(mut parts: Vec<SamplePart>) -> SeriesSamples {
    match parts.as_slice() {
        [(TimeRange::ALL, _)] => parts.remove(0).1,
        _ => SeriesSamples::new(SeamedSamples(parts)),
    }
}

struct SeamedSamples(Vec<SamplePart>);

impl SampleSource for SeamedSamples {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        let mut all = Samples::default();
        for (times, source) in &self.0 {
            let mut samples = Samples::default();
            source.read(times.intersect(&range), &mut samples)?;
            all = chain(all, samples);
        }
        out.extend_from(&all, 0..all.len());
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        self.0.iter().map(|(_, source)| source.sample_count_max()).sum()
    }
}
