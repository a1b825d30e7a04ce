//! Merges the series of many answers into those of one selector.

use std::sync::Arc;

use chunk::EncodedChunk;
use model::{ErrorKind, LabelSet, Matcher};
use storage::{QuerySeries, StorageError, WorkPool};

use crate::external::ExternalLabels;
use crate::source::ChunkSource;

/// Answers with more series than this are merged off the async threads.
const INLINE_SERIES_MAX: usize = 1000;

/// One series of one response.
#[derive(Clone, Debug, PartialEq)]
pub struct PartSeries {
    /// Its labels; external labels are attached when answers are merged, at the latest.
    pub labels: LabelSet,
    /// Its encoded samples.
    pub chunks: Vec<EncodedChunk>,
}

impl PartSeries {
    /// The memory of a selected series besides its labels and chunks.
    pub const OVERHEAD_BYTES: usize = size_of::<ChunkSource>() + size_of::<QuerySeries>();

    /// Returns the memory of the series once it is selected.
    pub fn size_bytes(&self) -> u64 {
        let chunks: usize =
            self.chunks.iter().map(|chunk| chunk.data.len() + size_of::<EncodedChunk>()).sum();
        (self.labels.as_bytes().len() + chunks + Self::OVERHEAD_BYTES) as u64
    }
}

/// Merges responses, each sorted by labels, into the series of one selector: sorted, each label set once, external
/// labels attached, and only those that the selector matches. Chunks of one series keep the order of the responses.
///
/// # Errors
/// `Internal` when the merge ended in a panic.
pub async fn merge_series(
    parts: Vec<Vec<PartSeries>>,
    external: &ExternalLabels,
    matchers: &[Matcher],
    pool: WorkPool,
) -> Result<Vec<QuerySeries>, StorageError> {
    merge(parts, external.clone(), external.unchecked(matchers), pool, readable).await
}

/// Like [`merge_series`], for answers whose series have their external labels already.
///
/// # Errors
/// Fails like [`merge_series`].
pub async fn merge_attached(
    parts: Vec<Vec<PartSeries>>,
    external: &ExternalLabels,
    matchers: &[Matcher],
    pool: WorkPool,
) -> Result<Vec<QuerySeries>, StorageError> {
    merge(parts, ExternalLabels::default(), external.unchecked(matchers), pool, readable).await
}

/// Like [`merge_series`], for callers that pass encoded series on.
///
/// # Errors
/// Fails like [`merge_series`].
pub async fn merge_parts(
    parts: Vec<Vec<PartSeries>>,
    external: &ExternalLabels,
    matchers: &[Matcher],
    pool: WorkPool,
) -> Result<Vec<PartSeries>, StorageError> {
    merge(parts, external.clone(), external.unchecked(matchers), pool, |parts| parts).await
}

async fn merge<T: Send + 'static>(
    parts: Vec<Vec<PartSeries>>,
    attached: ExternalLabels,
    unchecked: Vec<Matcher>,
    pool: WorkPool,
    finish: fn(Vec<PartSeries>) -> Vec<T>,
) -> Result<Vec<T>, StorageError> {
    let is_small = parts.iter().map(Vec::len).sum::<usize>() <= INLINE_SERIES_MAX;
    let merge = move || finish(merged(parts, &attached, &unchecked));
    if is_small {
        return Ok(merge());
    }
    pool.run(merge).await.map_err(|error| {
        StorageError::with_source(ErrorKind::Internal, format!("merging answers failed: {error}"), error)
    })
}

fn readable(series: Vec<PartSeries>) -> Vec<QuerySeries> {
    let readable = |PartSeries { labels, chunks }| QuerySeries {
        labels: labels.clone(),
        samples: Arc::new(ChunkSource { labels, chunks }),
    };
    series.into_iter().map(readable).collect()
}

fn merged(parts: Vec<Vec<PartSeries>>, attached: &ExternalLabels, unchecked: &[Matcher]) -> Vec<PartSeries> {
    let mut parts = parts.into_iter();
    let mut all = parts.next().unwrap_or_default();
    all.reserve_exact(parts.as_slice().iter().map(Vec::len).sum());
    parts.for_each(|part| all.extend(part));
    if !attached.is_empty() {
        all.iter_mut().for_each(|series| series.labels = attached.attach(&series.labels));
    }
    if !unchecked.is_empty() {
        all.retain(|series| ExternalLabels::accepts(unchecked, &series.labels));
    }
    if all.is_sorted_by(|a, b| a.labels < b.labels) {
        return all;
    }
    // Each response is a sorted run, which the standard sort exploits.
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    all.dedup_by(|next, last| {
        let is_same = next.labels == last.labels;
        if is_same {
            last.chunks.append(&mut next.chunks);
        }
        is_same
    });
    all
}

#[cfg(test)]
mod tests {
    use model::{TimeRange, TimestampMs};
    use storage::Samples;

    use super::*;

    fn part(labels: &[(&str, &str)], times: &[i64]) -> PartSeries {
        let values: Vec<f64> = times.iter().map(|t| *t as f64).collect();
        PartSeries {
            labels: LabelSet::from_pairs(labels.iter().copied()),
            chunks: vec![chunk::encode(&times.iter().copied().map(TimestampMs).collect::<Vec<_>>(), &values)],
        }
    }

    fn displayed(series: &[PartSeries]) -> Vec<(String, Vec<i64>)> {
        let read = |series: &PartSeries| {
            let series = readable(vec![series.clone()]).remove(0);
            let mut samples = Samples::default();
            series.samples.read(TimeRange::ALL, &mut samples).unwrap();
            (series.labels.to_string(), samples.timestamps.iter().map(|time| time.0).collect())
        };
        series.iter().map(read).collect()
    }

    #[test]
    fn a_series_of_head_and_block_is_one() {
        let block = vec![part(&[("a", "1")], &[1, 2]), part(&[("a", "2")], &[1])];
        let head = vec![part(&[("a", "1")], &[3]), part(&[("a", "1"), ("b", "1")], &[3])];
        let series = merged(vec![block, head], &ExternalLabels::default(), &[]);
        let expected =
            [(r#"{a="1"}"#, vec![1, 2, 3]), (r#"{a="1", b="1"}"#, vec![3]), (r#"{a="2"}"#, vec![1])];
        assert_eq!(displayed(&series), expected.map(|(labels, times)| (labels.to_owned(), times)));
    }

    #[test]
    fn external_labels_may_change_the_order_and_are_matched() {
        let external = ExternalLabels::new(&[("c".to_owned(), "x".to_owned())].into());
        let response = vec![
            part(&[("a", "1")], &[1]),
            part(&[("a", "1"), ("b", "1")], &[1]),
            part(&[("a", "1"), ("c", "own")], &[1]),
        ];
        let series = merged(vec![response.clone()], &external, &[]);
        let labels: Vec<_> = series.iter().map(|series| series.labels.to_string()).collect();
        assert_eq!(labels, [r#"{a="1", b="1", c="x"}"#, r#"{a="1", c="own"}"#, r#"{a="1", c="x"}"#]);
        let series = merged(vec![response], &external, &external.unchecked(&[Matcher::equal("c", "own")]));
        assert_eq!(displayed(&series), [(r#"{a="1", c="own"}"#.to_owned(), vec![1])]);
    }
}
