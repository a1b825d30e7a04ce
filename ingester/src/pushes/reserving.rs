//! Reserves the memory that the writer needs for a push. The pool of requests covers only its body and what was decoded from it.

use std::sync::Arc;

use async_trait::async_trait;
use storage::{AppendOutcome, Appender, RequestMemory, RequestPool, SeriesWrite, StorageError, WriteRequest};
use writer::{HandleSample, ShardWriter};

/// How often the writer copies a push at its peak: into its own form, into batches, and into compressed messages.
const WRITER_COPIES: usize = 3;
/// Pushes wait for a write tick only while the pool of requests is at most this full.
const WAITING_PERCENT_MAX: usize = 33;

/// A writer that refuses a push for which its process has no memory.
pub(super) struct ReservingWriter {
    pub(super) writer: Arc<ShardWriter>,
    pub(super) pool: Arc<RequestPool>,
    /// The pool of the bodies, which stay in it while their pushes wait.
    pub(super) request_pool: Arc<RequestPool>,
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
        self.writer.append(request).await
    }

    async fn append_on_tick(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        if !self.has_room_to_wait() {
            return self.append(request).await;
        }
        let _memory = self.reserve(&request)?;
        self.writer.append_on_tick(request).await
    }
}

fn size_bytes(series: &SeriesWrite) -> usize {
    let histogram_bytes: usize = series.histograms.iter().map(|(_, histogram)| histogram.size_bytes()).sum();
    series.labels.size_bytes() + series.samples.len() * size_of::<HandleSample>() + histogram_bytes
}
