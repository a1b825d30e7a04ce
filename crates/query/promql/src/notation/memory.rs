//! Series in memory, behind the reading port.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use model::{FloatHistogram, LabelSet, Matcher, SampleValue, TenantScope, TimeRange, TimestampMs};
use storage::{
    LabelRequest, LabelResponse, QueryMemory, QuerySeries, Queryable, SampleSource, Samples, SelectRequest,
    SeriesSamples, SeriesSet, StorageError,
};

use super::hints::hinted;
use super::{SequenceValue, SeriesLine};

/// A series with the times of its points.
#[derive(Clone, Debug)]
pub struct LoadedSeries {
    /// The series with its values, as written.
    pub line: SeriesLine,
    /// How far apart its points are.
    pub interval_ms: i64,
    /// Start timestamps relative to the points' own times; fewer than points when the rest is unknown.
    pub starts: Vec<Option<i64>>,
}

/// There is another sample of the series at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("duplicate sample for timestamp")]
pub struct DuplicateSample;

/// Series by labels. Cheap to clone; a clone keeps what it has.
#[derive(Clone, Default)]
pub struct MemoryStorage {
    series: Arc<BTreeMap<LabelSet, Arc<StoredSeries>>>,
}

/// The samples of a series, by their times.
#[derive(Clone, Default)]
struct StoredSeries {
    samples: BTreeMap<TimestampMs, SampleValue>,
    /// The histograms among them, as they read.
    histograms: BTreeMap<TimestampMs, Arc<FloatHistogram>>,
    starts: BTreeMap<TimestampMs, TimestampMs>,
}

impl MemoryStorage {
    /// Adds series whose first point is at a time, ms; a point replaces one at the same time.
    pub fn load(&mut self, first_ms: TimestampMs, loaded: Vec<LoadedSeries>) {
        let series = Arc::make_mut(&mut self.series);
        for one in loaded {
            let stored = Arc::make_mut(series.entry(one.line.labels).or_default());
            for (index, point) in one.line.points.into_iter().enumerate() {
                let time_ms = first_ms + index as i64 * one.interval_ms;
                let value = match point {
                    SequenceValue::Absent => continue,
                    SequenceValue::Float(value) => SampleValue::Float(value),
                    SequenceValue::Histogram(literal) => {
                        SampleValue::Histogram(Arc::new(literal.histogram.clone()))
                    }
                };
                stored.samples.insert(time_ms, value);
                match one.starts.get(index) {
                    Some(Some(start)) => stored.starts.insert(time_ms, time_ms + *start),
                    _ => stored.starts.remove(&time_ms),
                };
            }
            stored.hint();
        }
    }

    /// Adds one sample.
    ///
    /// # Errors
    /// [`DuplicateSample`] when there is another one at its time, which stays.
    pub fn append(
        &mut self,
        labels: LabelSet,
        time_ms: TimestampMs,
        value: SampleValue,
    ) -> Result<(), DuplicateSample> {
        let stored = Arc::make_mut(Arc::make_mut(&mut self.series).entry(labels).or_default());
        if let Some(known) = stored.samples.get(&time_ms) {
            return if known.is_same(&value) { Ok(()) } else { Err(DuplicateSample) };
        }
        let is_histogram = matches!(value, SampleValue::Histogram(_));
        stored.samples.insert(time_ms, value);
        if is_histogram {
            stored.hint();
        }
        Ok(())
    }

    /// Returns the current content for queries.
    pub fn snapshot(&self) -> Arc<dyn Queryable> {
        self.snapshot_until(TimestampMs::MAX)
    }

    /// Returns the current content without samples later than a time, ms.
    pub fn snapshot_until(&self, last_ms: TimestampMs) -> Arc<dyn Queryable> {
        Arc::new(MemoryView { series: Arc::clone(&self.series), last_ms })
    }
}

impl StoredSeries {
    fn hint(&mut self) {
        self.histograms.clear();
        let mut previous = None;
        for (time_ms, value) in &self.samples {
            let SampleValue::Histogram(histogram) = value else {
                previous = None;
                continue;
            };
            self.histograms.insert(*time_ms, hinted(previous, histogram));
            previous = Some(&**histogram);
        }
    }
}

/// A snapshot of the series for one query.
struct MemoryView {
    series: Arc<BTreeMap<LabelSet, Arc<StoredSeries>>>,
    last_ms: TimestampMs,
}

struct StoredSource {
    stored: Arc<StoredSeries>,
    last_ms: TimestampMs,
}

impl SampleSource for StoredSource {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), StorageError> {
        let stored = &self.stored;
        let last_ms = range.end.min(self.last_ms);
        if range.start > last_ms {
            return Ok(());
        }
        for (time_ms, value) in stored.samples.range(range.start..=last_ms) {
            match value {
                SampleValue::Float(value) => out.push(*time_ms, *value),
                SampleValue::Histogram(_) => {
                    out.push_histogram(*time_ms, Arc::clone(&stored.histograms[time_ms]));
                }
            }
            if let Some(start_ms) = stored.starts.get(time_ms) {
                out.start_last(*start_ms);
            }
        }
        Ok(())
    }

    fn sample_count_max(&self) -> usize {
        self.stored.samples.len()
    }
}

fn has_labels(labels: &LabelSet, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name)))
}

impl MemoryView {
    fn matching(&self, request: &LabelRequest) -> impl Iterator<Item = &LabelSet> {
        let selectors = &request.selectors;
        let is_meant = |labels: &&LabelSet| {
            selectors.is_empty() || selectors.iter().any(|matchers| has_labels(labels, matchers))
        };
        self.series.keys().filter(is_meant)
    }
}

fn labelled<T: Ord>(values: BTreeSet<T>, request: &LabelRequest) -> LabelResponse<T> {
    let values = values.into_iter().take(request.limit.unwrap_or(usize::MAX)).collect();
    LabelResponse { values, warnings: Vec::new() }
}

#[async_trait]
impl Queryable for MemoryView {
    async fn select(&self, request: &SelectRequest, _: &QueryMemory) -> Result<SeriesSet, StorageError> {
        let found = self.series.iter().filter(|(labels, _)| has_labels(labels, &request.matchers));
        let series = found.map(|(labels, stored)| QuerySeries {
            labels: labels.clone(),
            samples: SeriesSamples::new(StoredSource { stored: Arc::clone(stored), last_ms: self.last_ms }),
        });
        Ok(SeriesSet { series: series.collect(), ..SeriesSet::default() })
    }

    async fn label_names(&self, request: &LabelRequest) -> Result<LabelResponse<String>, StorageError> {
        let names = self.matching(request).flat_map(|labels| labels.iter().map(|(name, _)| name.to_owned()));
        Ok(labelled(names.collect(), request))
    }

    async fn label_values(
        &self,
        name: &str,
        request: &LabelRequest,
    ) -> Result<LabelResponse<String>, StorageError> {
        let values = self.matching(request).map(|labels| labels.get(name)).filter(|value| !value.is_empty());
        Ok(labelled(values.map(str::to_owned).collect(), request))
    }

    async fn series(&self, request: &LabelRequest) -> Result<LabelResponse<LabelSet>, StorageError> {
        Ok(labelled(self.matching(request).cloned().collect(), request))
    }

    fn scope(&self) -> TenantScope {
        TenantScope::All
    }

    fn series_max(&self) -> usize {
        usize::MAX
    }
}
