//! Reserves the memory that the writer needs for a push. The pool of requests covers only its body and what was decoded from it.
//!
//! Where pushes are joined, it also decides which of them wait for the write tick, since a waiting push keeps that memory.

use std::sync::Arc;

use async_trait::async_trait;
use model::TimestampMs;
use storage::{AppendOutcome, Appender, RequestMemory, RequestPool, SeriesWrite, StorageError, WriteRequest};
use writer::{HandleSample, ShardWriter};

/// How often the writer copies a push at its peak: into its own form, into batches, and into compressed messages.
const WRITER_COPIES: usize = 3;
/// Pushes wait for a write tick only while the pool of requests is at most this full.
const WAITING_PERCENT_MAX: usize = 33;
/// A push with an older sample is part of a backlog, which waiting would prolong.
const WAITING_AGE_MS_MAX: i64 = 15_000;

/// A writer that refuses a push for which its process has no memory.
pub(super) struct ReservingWriter {
    pub(super) writer: Arc<ShardWriter>,
    pub(super) pool: Arc<RequestPool>,
    /// The pool of the bodies, which stay in it while their pushes wait.
    pub(super) request_pool: Arc<RequestPool>,
    /// See [`super::PushConfig::joins_pushes`].
    pub(super) joins_pushes: bool,
}

impl ReservingWriter {
    fn reserve(&self, request: &WriteRequest) -> Result<RequestMemory, StorageError> {
        let memory = self.pool.request();
        memory.reserve(WRITER_COPIES * request.series.iter().map(size_bytes).sum::<usize>())?;
        Ok(memory)
    }

    /// Returns whether pushes can wait without causing others to be refused.
    fn has_room_to_wait(&self) -> bool {
        let usage = self.request_pool.usage();
        usage.outside_bytes.is_none()
            && usage.pooled_bytes <= self.request_pool.bytes_max() / 100 * WAITING_PERCENT_MAX
    }
}

#[async_trait]
impl Appender for ReservingWriter {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        let _memory = self.reserve(&request)?;
        if self.joins_pushes && is_current(&request, TimestampMs::now()) && self.has_room_to_wait() {
            self.writer.append_on_tick(request).await
        } else {
            self.writer.append(request).await
        }
    }
}

/// Returns whether a request has only samples of the last seconds.
fn is_current(request: &WriteRequest, now_ms: TimestampMs) -> bool {
    let oldest_ms = now_ms.saturating_sub(WAITING_AGE_MS_MAX);
    request.series.iter().all(|series| {
        series.samples.first().is_none_or(|(time_ms, _)| *time_ms >= oldest_ms)
            && series.histograms.first().is_none_or(|(time_ms, _)| *time_ms >= oldest_ms)
    })
}

fn size_bytes(series: &SeriesWrite) -> usize {
    let histogram_bytes: usize = series.histograms.iter().map(|(_, histogram)| histogram.size_bytes()).sum();
    series.labels.size_bytes() + series.samples.len() * size_of::<HandleSample>() + histogram_bytes
}

#[cfg(test)]
mod tests {
    use model::LabelSet;

    use super::*;

    #[test]
    fn one_old_sample_shows_a_backlog() {
        let mut request = WriteRequest::default();
        for (time_ms, expected) in [(100_000, true), (85_000, true), (84_999, false)] {
            let series = SeriesWrite::new(LabelSet::from_pairs([("__name__", "m")]));
            request.series.push(SeriesWrite { samples: vec![(TimestampMs(time_ms), 1.0)], ..series });
            assert_eq!(is_current(&request, TimestampMs(100_000)), expected);
        }
    }
}
