//! An appender that also forwards the samples that it has stored.

use std::sync::Arc;

use async_trait::async_trait;
use model::{SampleValue, TimestampMs};
use storage::{AppendOutcome, Appender, SeriesWrite, StorageError, WriteRequest};

use crate::{RemoteItem, RemoteReceivers, RemoteValue};

/// Appends through another port, and forwards stored samples to all receivers.
pub struct ForwardingAppender {
    appender: Arc<dyn Appender>,
    remotes: Arc<RemoteReceivers>,
}

impl ForwardingAppender {
    /// Wraps an appender so that it forwards to the receivers.
    pub fn new(appender: Arc<dyn Appender>, remotes: Arc<RemoteReceivers>) -> Self {
        Self { appender, remotes }
    }
}

#[async_trait]
impl Appender for ForwardingAppender {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        if self.remotes.is_empty() {
            return self.appender.append(request).await;
        }
        let sent = request.clone();
        let outcome = self.appender.append(request).await?;
        self.remotes.push(|| sent.series.iter().flat_map(items), &sent.metadata);
        Ok(outcome)
    }
}

/// Returns a series' samples one by one. A series with unreadable labels was refused, and yields none.
fn items(series: &SeriesWrite) -> impl Iterator<Item = RemoteItem> {
    let floats = series.samples.iter().map(|(time_ms, value)| (*time_ms, SampleValue::Float(*value)));
    let histograms = series.histograms.iter();
    let histograms = histograms.map(|(time_ms, value)| (*time_ms, SampleValue::Histogram(Arc::clone(value))));
    let start_of = |time_ms: TimestampMs| {
        let start = series.starts.iter().find(|(of_ms, _)| *of_ms == time_ms);
        start.map_or(TimestampMs::ZERO, |(_, start_ms)| *start_ms)
    };
    let samples = floats.chain(histograms).map(move |(time_ms, value)| RemoteValue::Sample {
        time_ms,
        start_ms: start_of(time_ms),
        value,
    });
    let exemplars = series.exemplars.iter().cloned().map(RemoteValue::Exemplar);
    let labels = series.labels.decode().ok();
    samples.chain(exemplars).filter_map(move |what| Some(RemoteItem { labels: labels.clone()?, what }))
}
