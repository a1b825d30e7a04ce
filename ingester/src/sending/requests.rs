//! Turns the chunks of some series into requests, and repeats each until the receiver gives a final answer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chunk::ChunkError;
use hashbrown::{HashMap, HashSet};
use model::{LabelSet, SampleValue, Samples, TimeRange, TimestampMs};
use remote_write_client::{DeliveryOutcome, DirectClient, RemoteItem, RemoteValue};
use selection::ExternalLabels;
use service::{Backoff, blocking};
use tokio::time::{Instant, sleep};

use super::sender::{SendingError, SkippedSpan};
use super::slice::{RoundSlice, SeriesGroup};
use super::source::SourceSeries;
use crate::shard::unsent::{UnsentSpans, cover};

/// How long a request is repeated. Then its slice starts again, which frees dropped heads and applies retention and the age limit.
const RETRY_MS_MAX: u64 = 300_000;

/// Decodes only as many series as the next request needs.
struct RequestBuilder {
    client: Arc<DirectClient>,
    external: ExternalLabels,
    spans: Arc<UnsentSpans>,
    range: TimeRange,
    series: VecDeque<SourceSeries>,
    /// What earlier sources have of these series.
    earlier: HashMap<LabelSet, Vec<SourceSeries>>,
    decoded: VecDeque<RemoteItem>,
}

impl RequestBuilder {
    /// Returns the samples of the next request; none at the end. CPU-bound.
    fn next_request(&mut self) -> Result<Vec<RemoteItem>, ChunkError> {
        let samples_max = self.client.config().queue.samples_per_send_max;
        let mut buffer = Samples::default();
        while self.decoded.len() < samples_max
            && let Some(series) = self.series.pop_front()
        {
            self.decode(&series, &mut buffer)?;
        }
        Ok(self.decoded.drain(..samples_max.min(self.decoded.len())).collect())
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

    fn decode(&mut self, series: &SourceSeries, samples: &mut Samples) -> Result<(), ChunkError> {
        let Some(labels) = self.client.relabel(&series.labels, &self.external) else { return Ok(()) };
        let spans = self.spans.of_series(series.labels.stable_hash(), self.range);
        let earlier_times = self.read_earlier_times(&series.labels, samples)?;
        samples.clear();
        chunk::read_merged(&series.chunks, self.range.start, self.range.end, samples)?;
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
                self.decoded.push_back(RemoteItem { labels: labels.clone(), what });
            }
        }
        Ok(())
    }
}

impl RoundSlice<'_> {
    /// Sends the samples that some series have in this slice, one request at a time.
    pub(super) async fn send_series(&self, group: SeriesGroup) -> Result<(), SendingError> {
        let _reservation = group.reservation;
        let mut earlier: HashMap<LabelSet, Vec<SourceSeries>> = HashMap::new();
        for series in group.earlier {
            earlier.entry(series.labels.clone()).or_default().push(series);
        }
        let mut builder = RequestBuilder {
            client: Arc::clone(&self.sender.client),
            external: session::external_labels(&self.state),
            spans: Arc::clone(&self.spans),
            range: self.range,
            series: group.series.into(),
            earlier,
            decoded: VecDeque::new(),
        };
        while !builder.series.is_empty() || !builder.decoded.is_empty() {
            let items;
            (items, builder) =
                blocking(move || builder.next_request().map(|items| (items, builder))).await??;
            if !items.is_empty() {
                self.deliver(&items).await?;
            }
        }
        Ok(())
    }

    async fn deliver(&self, items: &[RemoteItem]) -> Result<(), SendingError> {
        let sender = self.sender;
        let queue = sender.client.config().queue;
        let mut backoff = Backoff::new(
            Duration::from_millis(queue.backoff_min_ms),
            Duration::from_millis(queue.backoff_max_ms),
        );
        let deadline =
            Instant::now() + Duration::from_millis(RETRY_MS_MAX.min(sender.age_max_ms().unwrap_or(u64::MAX)));
        let refused = loop {
            match sender.client.send(items).await {
                DeliveryOutcome::Stored => break 0,
                DeliveryOutcome::Refused { samples, reason } => {
                    self.note_refusal(items, reason);
                    break samples;
                }
                DeliveryOutcome::Failed { reason, retry_after } => {
                    sender.note_failure(&reason);
                    sleep(backoff.next_pause().max(retry_after.unwrap_or_default())).await;
                    if Instant::now() >= deadline {
                        return Err(SendingError::Deliver { response: reason });
                    }
                }
            }
        };
        sender.shard.metrics.count_samples(&sender.label, items.len() as u64, refused);
        Ok(())
    }

    fn note_refusal(&self, items: &[RemoteItem], reason: String) {
        let times = items.iter().filter_map(|item| match item.what {
            RemoteValue::Sample { time_ms, .. } => Some(TimeRange::new(time_ms, time_ms)),
            RemoteValue::Exemplar(_) => None,
        });
        let span = times.reduce(cover).map(|times| SkippedSpan { times, reason });
        let mut refused = self.refused.lock();
        *refused = refused.take().into_iter().chain(span).reduce(SkippedSpan::join);
    }
}
