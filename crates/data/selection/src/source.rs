//! A series' samples as received: its newest one, or chunks that are decoded when they are evaluated.

use std::sync::Arc;

use chunk::{EncodedChunk, SelectedSamples};
use model::{ErrorKind, LabelSet, SampleValue, SummaryKind, TimeRange};
use storage::{QuerySeries, SampleSource, Samples, SeriesSamples, StorageError};

/// Returns series as the engine reads them. Their samples stay in one list.
pub(crate) fn to_query_series(series: Vec<(LabelSet, SelectedSamples)>) -> Vec<QuerySeries> {
    to_summarized_series(series, None)
}

/// Like [`to_query_series`]. With a kind, chunks may be stored summaries, and are read as that kind.
pub(crate) fn to_summarized_series(
    series: Vec<(LabelSet, SelectedSamples)>,
    summary_kind: Option<SummaryKind>,
) -> Vec<QuerySeries> {
    let sources =
        series.into_iter().map(|(labels, samples)| SelectedSource { labels, samples, summary_kind });
    let sources = Arc::new(sources.collect::<Vec<_>>());
    let series = sources.iter().enumerate().map(|(index, source)| QuerySeries {
        labels: source.labels.clone(),
        samples: SeriesSamples::in_list(&sources, index),
    });
    series.collect()
}

/// All samples of one series, from blocks and from its head.
pub(crate) struct SelectedSource {
    /// The labels, which errors name.
    labels: LabelSet,
    samples: SelectedSamples,
    summary_kind: Option<SummaryKind>,
}

impl SelectedSource {
    fn decode(
        &self,
        chunks: &[EncodedChunk],
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<(), StorageError> {
        let read = match self.summary_kind {
            Some(kind) => chunk::read_summarized(chunks, kind, range, out),
            None => chunk::read_merged(chunks, range.start, range.end, out),
        };
        read.map_err(|error| {
            let text = format!("a chunk of series {} is damaged: {error}", self.labels);
            StorageError::with_source(ErrorKind::Corrupt, text, error)
        })
    }
}

impl SampleSource for SelectedSource {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        match self.samples {
            SelectedSamples::Chunks(ref chunks) => self.decode(chunks, range, out)?,
            SelectedSamples::Float(time_ms, value) if range.contains(time_ms) => out.push(time_ms, value),
            SelectedSamples::Wide { time_ms, start_ms, ref value } if range.contains(time_ms) => {
                match value {
                    SampleValue::Float(value) => out.push(time_ms, *value),
                    SampleValue::Histogram(histogram) => out.push_histogram(time_ms, Arc::clone(histogram)),
                }
                out.start_last(start_ms);
            }
            SelectedSamples::Float(..) | SelectedSamples::Wide { .. } => {}
        }
        Ok(())
    }

    fn read_needed(
        &self,
        range: TimeRange,
        is_needed: &dyn Fn(TimeRange) -> bool,
        out: &mut Samples,
    ) -> Result<(), StorageError> {
        let SelectedSamples::Chunks(chunks) = &self.samples else { return self.read(range, out) };
        let needed = chunks.iter().filter(|chunk| is_needed(TimeRange::new(chunk.start_ms, chunk.end_ms)));
        self.decode(&needed.cloned().collect::<Vec<_>>(), range, out)
    }

    fn sample_count_max(&self) -> usize {
        match &self.samples {
            SelectedSamples::Float(..) | SelectedSamples::Wide { .. } => 1,
            SelectedSamples::Chunks(chunks) if self.summary_kind.is_some() => chunk::count_summarized(chunks),
            SelectedSamples::Chunks(chunks) => chunks.iter().map(|chunk| chunk.samples as usize).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;

    #[test]
    fn reads_across_chunks_and_names_the_series_of_a_damaged_one() {
        let mut chunks = vec![
            chunk::encode(&[TimestampMs(30), TimestampMs(40)], &[3.0, 4.0]),
            chunk::encode(&[TimestampMs(10), TimestampMs(20)], &[1.0, 2.0]),
        ];
        let mut source = SelectedSource {
            labels: LabelSet::from_pairs([("__name__", "up")]),
            samples: SelectedSamples::Chunks(chunks.clone()),
            summary_kind: None,
        };
        assert_eq!(source.sample_count_max(), 4);
        let mut samples = Samples::default();
        source.read(TimeRange::from_ms(20, 30), &mut samples).unwrap();
        assert_eq!(
            (samples.timestamps, samples.floats),
            ([20, 30].map(TimestampMs).to_vec(), vec![2.0, 3.0])
        );
        chunks[0].data.truncate(3);
        source.samples = SelectedSamples::Chunks(chunks);
        let mut needed = Samples::default();
        source.read_needed(TimeRange::ALL, &|times| times.start < TimestampMs(25), &mut needed).unwrap();
        assert_eq!(needed.floats, [1.0, 2.0], "a chunk that is not needed is not decoded");
        let error = source.read(TimeRange::ALL, &mut Samples::default()).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Corrupt);
        assert!(error.message.starts_with("a chunk of series up is damaged: "), "{}", error.message);
    }
}
