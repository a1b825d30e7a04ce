//! A series' samples as received: one float, or chunks that are decoded when they are evaluated.

use std::sync::Arc;

use chunk::{EncodedChunk, SelectedSamples};
use model::{ErrorKind, LabelSet, TimeRange, TimestampMs};
use storage::{QuerySeries, SampleSource, Samples, StorageError};

/// Returns a series as the engine reads it.
pub(crate) fn to_query_series(labels: LabelSet, samples: SelectedSamples) -> QuerySeries {
    let samples: Arc<dyn SampleSource> = match samples {
        SelectedSamples::Float(time_ms, value) => Arc::new(FloatSource { time_ms, value }),
        SelectedSamples::Chunks(chunks) => Arc::new(ChunkSource { labels: labels.clone(), chunks }),
    };
    QuerySeries { labels, samples }
}

struct FloatSource {
    time_ms: TimestampMs,
    value: f64,
}

impl SampleSource for FloatSource {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        if range.contains(self.time_ms) {
            out.push(self.time_ms, self.value);
        }
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        1
    }
}

/// All chunks of one series, from blocks and from its head.
pub(crate) struct ChunkSource {
    /// The labels, which errors name.
    pub(crate) labels: LabelSet,
    pub(crate) chunks: Vec<EncodedChunk>,
}

impl ChunkSource {
    fn decode(
        &self,
        chunks: &[EncodedChunk],
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<(), StorageError> {
        chunk::read_merged(chunks, range.start, range.end, out).map_err(|error| {
            let text = format!("a chunk of series {} is damaged: {error}", self.labels);
            StorageError::with_source(ErrorKind::Corrupt, text, error)
        })
    }
}

impl SampleSource for ChunkSource {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        self.decode(&self.chunks, range, out)
    }

    fn read_needed(
        &self,
        range: TimeRange,
        is_needed: &dyn Fn(TimeRange) -> bool,
        out: &mut Samples,
    ) -> Result<(), StorageError> {
        let needed =
            self.chunks.iter().filter(|chunk| is_needed(TimeRange::new(chunk.start_ms, chunk.end_ms)));
        self.decode(&needed.cloned().collect::<Vec<_>>(), range, out)
    }

    fn sample_count_max(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.samples as usize).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_across_chunks_and_names_the_series_of_a_damaged_one() {
        let chunks = vec![
            chunk::encode(&[TimestampMs(30), TimestampMs(40)], &[3.0, 4.0]),
            chunk::encode(&[TimestampMs(10), TimestampMs(20)], &[1.0, 2.0]),
        ];
        let mut source = ChunkSource { labels: LabelSet::from_pairs([("__name__", "up")]), chunks };
        assert_eq!(source.sample_count_max(), 4);
        let mut samples = Samples::default();
        source.read(TimeRange::from_ms(20, 30), &mut samples).unwrap();
        assert_eq!(
            (samples.timestamps, samples.floats),
            ([20, 30].map(TimestampMs).to_vec(), vec![2.0, 3.0])
        );
        source.chunks[0].data = source.chunks[0].data.slice(..3);
        let mut needed = Samples::default();
        source.read_needed(TimeRange::ALL, &|times| times.start < TimestampMs(25), &mut needed).unwrap();
        assert_eq!(needed.floats, [1.0, 2.0], "a chunk that is not needed is not decoded");
        let error = source.read(TimeRange::ALL, &mut Samples::default()).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Corrupt);
        assert!(error.message.starts_with("a chunk of series up is damaged: "), "{}", error.message);
    }
}
