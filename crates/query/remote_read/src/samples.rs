//! Samples from other servers.

use std::sync::Arc;

use model::{ErrorKind, LabelSet, Samples, TimeRange};
use selection::chain;
use storage::{MemoryReservation, SampleSource, StorageError};
use tsdb::ChunkEncoding;

/// A chunk in Prometheus's encoding.
pub(crate) struct ReadChunk {
    pub(crate) encoding: ChunkEncoding,
    /// First and last time, both inclusive.
    pub(crate) range: TimeRange,
    pub(crate) data: Vec<u8>,
}

/// The samples of one series.
pub(crate) enum ReadSamples {
    Decoded(Samples),
    Chunks(Vec<ReadChunk>),
}

/// The samples of a series from another server, for a query.
pub(crate) struct OtherSamples {
    /// Labels of the series, for error messages.
    pub(crate) labels: LabelSet,
    pub(crate) samples: ReadSamples,
    /// The memory of the whole response, held while any of its series exists.
    pub(crate) _memory: Arc<MemoryReservation>,
}

impl SampleSource for OtherSamples {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        let found = match &self.samples {
            ReadSamples::Decoded(samples) => within(samples, range),
            ReadSamples::Chunks(chunks) => {
                let mut runs = Vec::new();
                for chunk in chunks.iter().filter(|chunk| overlap(chunk.range, range)) {
                    let mut decoded = Samples::default();
                    tsdb::decode(chunk.encoding, &chunk.data, &mut decoded).map_err(|error| {
                        let text =
                            format!("a chunk that was read of series {} is damaged: {error}", self.labels);
                        StorageError::with_source(ErrorKind::Corrupt, text, error)
                    })?;
                    push_run(&mut runs, within(&decoded, range));
                }
                runs.into_iter().reduce(chain).unwrap_or_default()
            }
        };
        out.extend_from(&found, 0..found.len());
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        match &self.samples {
            ReadSamples::Decoded(samples) => samples.len(),
            // Each encoding begins with the count.
            ReadSamples::Chunks(chunks) => {
                let count = |chunk: &ReadChunk| match chunk.data[..] {
                    [high, low, ..] => usize::from(u16::from_be_bytes([high, low])),
                    _ => 0,
                };
                chunks.iter().map(count).sum()
            }
        }
    }
}

fn overlap(a: TimeRange, b: TimeRange) -> bool {
    a.start <= b.end && b.start <= a.end
}

/// Returns the samples within a range.
fn within(samples: &Samples, range: TimeRange) -> Samples {
    let start = samples.timestamps.partition_point(|time_ms| *time_ms < range.start);
    let end = samples.timestamps.partition_point(|time_ms| *time_ms <= range.end);
    let mut found = Samples::default();
    found.extend_from(samples, start..end.max(start));
    found
}

/// Adds samples to runs that are still to be merged. Samples that overlap a much longer run wait beside it, so each run
/// is less than half as long as the one before, and chunks in any order take O(n log n).
fn push_run(runs: &mut Vec<Samples>, mut run: Samples) {
    while let Some(before) = runs.pop_if(|before| precedes(before, &run) || before.len() <= 2 * run.len()) {
        run = chain(before, run);
    }
    runs.push(run);
}

fn precedes(first: &Samples, second: &Samples) -> bool {
    first.timestamps.last().zip(second.timestamps.first()).is_none_or(|(last, next)| last < next)
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    fn samples(pairs: &[(i64, f64)]) -> Samples {
        let mut samples = Samples::default();
        pairs.iter().for_each(|(time_ms, value)| samples.push(TimestampMs(*time_ms), *value));
        samples
    }

    #[test]
    fn samples_of_one_time_are_one() {
        for (first, second, expected) in [
            (&[(1, 1.0)][..], &[(2, 2.0)][..], &[(1, 1.0), (2, 2.0)][..]),
            (&[(2, 2.0)], &[(1, 1.0)], &[(1, 1.0), (2, 2.0)]),
            (
                &[(1, 1.0), (3, 3.0)],
                &[(1, 9.0), (2, 2.0), (3, 9.0), (4, 4.0)],
                &[(1, 1.0), (2, 2.0), (3, 3.0), (4, 4.0)],
            ),
            (&[], &[(1, 1.0)], &[(1, 1.0)]),
            (&[(1, 1.0)], &[], &[(1, 1.0)]),
        ] {
            assert_eq!(chain(samples(first), samples(second)), samples(expected), "{first:?} {second:?}");
        }
    }

    #[test]
    fn only_what_is_asked_for_is_read() {
        let samples = samples(&[(1, 1.0), (2, 2.0), (3, 3.0)]);
        assert_eq!(within(&samples, TimeRange::from_ms(2, 3)).timestamps, [2, 3].map(TimestampMs));
        assert!(within(&samples, TimeRange::from_ms(4, 9)).is_empty());
    }

    #[test]
    fn many_chunks_may_descend_and_overlap() {
        let chunk = |time_ms: i64| ReadChunk {
            encoding: ChunkEncoding::Xor,
            range: TimeRange::from_ms(time_ms, time_ms + 1),
            data: tsdb::encode(&samples(&[(time_ms, 1.0), (time_ms + 1, 2.0)]), 0..2).data,
        };
        let source = OtherSamples {
            labels: LabelSet::empty(),
            samples: ReadSamples::Chunks((0..10_000).rev().map(chunk).collect()),
            _memory: Arc::new(storage::QueryMemory::unlimited().empty()),
        };
        let mut found = Samples::default();
        source.read(TimeRange::ALL, &mut found).expect("sound chunks");
        let expected: Vec<(i64, f64)> =
            (0..10_000).map(|time_ms| (time_ms, 1.0)).chain([(10_000, 2.0)]).collect();
        assert_eq!(found, samples(&expected));
    }
}
