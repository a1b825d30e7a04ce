//! Decodes the chunks of some series into batches: as many requests as may be in flight together. CPU-bound.
//!
//! A batch depends only on its series, the slice and the configuration. So a new leader that begins at the same series makes the same
//! requests, and can prove that by their fingerprint.

use std::collections::VecDeque;
use std::sync::Arc;

use chunk::ChunkError;
use hashbrown::{HashMap, HashSet};
use model::{LabelSet, SampleValue, Samples, TimeRange, TimestampMs};
use remote_write_client::{ReceiverClient, RemoteItem, RemoteValue};
use selection::ExternalLabels;
use xxhash_rust::xxh3::Xxh3;

use super::exemplars::RoundExemplars;
use super::source::{SeriesLocation, SourceSeries};
use crate::shard::unsent::UnsentSpans;

/// Whole series that are sent one request after another, so that each arrives in order. Most lanes are one request.
#[derive(Default)]
pub(super) struct RequestLane {
    /// The samples that came out of order. They are sent first and apart, since some receivers refuse all of them.
    pub(super) late: Vec<RemoteItem>,
    /// The other samples, and exemplars.
    pub(super) in_order: Vec<RemoteItem>,
    samples: usize,
}

/// Lanes that are sent side by side.
#[derive(Default)]
pub(super) struct RequestBatch {
    pub(super) lanes: Vec<RequestLane>,
    /// The numbers of its first and last series in their source.
    pub(super) numbers: Option<(u64, u64)>,
    /// Whether a series has several samples. Otherwise no receiver minds a repeat.
    pub(super) has_runs: bool,
}

/// The series that are left of a group.
pub(super) struct BatchBuilder {
    pub(super) client: Arc<ReceiverClient>,
    pub(super) external: ExternalLabels,
    pub(super) spans: Arc<UnsentSpans>,
    pub(super) exemplars: Arc<RoundExemplars>,
    pub(super) range: TimeRange,
    pub(super) lanes_max: usize,
    /// In the order of `locations`, which also has those without a chunk in the range.
    pub(super) series: VecDeque<SourceSeries>,
    pub(super) locations: VecDeque<SeriesLocation>,
    /// What earlier sources have of these series.
    pub(super) earlier: HashMap<LabelSet, Vec<SourceSeries>>,
}

impl RequestBatch {
    /// Returns a hash of the series and times in each request. The log stores it, but another hash would only cost more requests.
    pub(super) fn compute_fingerprint(&self) -> u64 {
        let mut hasher = Xxh3::new();
        for lane in &self.lanes {
            hasher.update(&lane.samples.to_le_bytes());
            for series in lane.in_order.chunk_by(|one, next| one.labels == next.labels) {
                hasher.update(series[0].labels.as_bytes());
                for time_ms in series.iter().filter_map(RemoteItem::sample_time_ms) {
                    hasher.update(&time_ms.0.to_le_bytes());
                }
            }
        }
        hasher.digest()
    }

    /// Moves the samples of one series into the batch. Returns `false` if it is full.
    fn add(&mut self, series: &mut RequestLane, samples_max: usize, lanes_max: usize) -> bool {
        if series.samples == 0 {
            return true;
        }
        if self.lanes.last().is_none_or(|lane| lane.samples + series.samples > samples_max) {
            if self.lanes.len() == lanes_max {
                return false;
            }
            self.lanes.push(RequestLane::default());
        }
        let lane = self.lanes.last_mut().expect("there is one now");
        lane.late.append(&mut series.late);
        lane.in_order.append(&mut series.in_order);
        lane.samples += series.samples;
        self.has_runs |= series.samples > 1;
        true
    }
}

impl BatchBuilder {
    pub(super) fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Returns the next batch, which has no lanes if none of the remaining series has a sample to send.
    pub(super) fn next_batch(&mut self) -> Result<RequestBatch, ChunkError> {
        let samples_max = self.client.config().queue.samples_per_send_max;
        let mut batch = RequestBatch::default();
        let mut buffer = Samples::default();
        let mut decoded = RequestLane::default();
        while let Some(series) = self.series.front() {
            let hash = series.labels.stable_hash();
            while self.locations.pop_front_if(|(other, _)| *other != hash).is_some() {}
            let (_, number) = *self.locations.front().expect("each series was read from its location");
            self.decode(series, hash, &mut buffer, &mut decoded)?;
            if !batch.add(&mut decoded, samples_max, self.lanes_max) {
                break;
            }
            batch.numbers = Some((batch.numbers.map_or(number, |(first, _)| first), number));
            self.series.pop_front();
            self.locations.pop_front();
        }
        Ok(batch)
    }

    /// Returns the times at which earlier sources have samples of a series.
    fn read_earlier_times(
        &self,
        labels: &LabelSet,
        samples: &mut Samples,
    ) -> Result<HashSet<TimestampMs>, ChunkError> {
        let mut times = HashSet::new();
        for series in self.earlier.get(labels).into_iter().flatten() {
            samples.clear();
            chunk::read_merged(&series.chunks, self.range.start, self.range.end, samples)?;
            times.extend(
                samples.timestamps.iter().copied().filter(|time_ms| !series.deleted.contains(*time_ms)),
            );
        }
        Ok(times)
    }

    /// Puts what the receiver lacks of one series into an empty lane.
    fn decode(
        &self,
        series: &SourceSeries,
        hash: u64,
        samples: &mut Samples,
        decoded: &mut RequestLane,
    ) -> Result<(), ChunkError> {
        decoded.samples = 0;
        let Some(labels) = self.client.relabel(&series.labels, &self.external) else { return Ok(()) };
        let spans = self.spans.of_series(hash, self.range);
        let earlier_times = self.read_earlier_times(&series.labels, samples)?;
        samples.clear();
        chunk::read_merged(&series.chunks, self.range.start, self.range.end, samples)?;
        samples.remove_previous_totals();
        for (position, time_ms) in samples.timestamps.iter().copied().enumerate() {
            if !spans.clone().any(|span| span.contains(time_ms))
                || series.deleted.contains(time_ms)
                || earlier_times.contains(&time_ms)
            {
                continue;
            }
            let value = samples.value(position);
            if matches!(value, SampleValue::Float(_)) || self.client.config().sends_histograms {
                let what =
                    RemoteValue::Sample { time_ms, start_ms: samples.start_without_mark(position), value };
                let is_late = self.spans.is_late(hash, time_ms);
                let items = if is_late { &mut decoded.late } else { &mut decoded.in_order };
                items.push(RemoteItem { labels: labels.clone(), what });
                decoded.samples += 1;
            } else {
                static WARNING: std::sync::Once = std::sync::Once::new();
                WARNING.call_once(|| {
                    tracing::warn!(
                        remote = self.client.config().name,
                        "native histograms are sent only to receivers with send_native_histograms: true"
                    );
                });
            }
        }
        if self.client.config().sends_exemplars
            && !decoded.in_order.is_empty()
            && self.spans.in_order(hash).is_some_and(|span| self.range.contains(span.end))
        {
            decoded.in_order.extend(self.exemplars.list_items(&series.labels, &labels));
        }
        Ok(())
    }
}
