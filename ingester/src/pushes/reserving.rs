//! Reserves the memory that the writer needs for a push. The pool of requests covers only its body and what was decoded from it.

use std::sync::Arc;

use async_trait::async_trait;
use storage::{AppendOutcome, Appender, RequestPool, SeriesWrite, StorageError, WriteRequest};
use writer::{HandleSample, ShardWriter};

/// How often the writer copies a push at its peak: into its own form, into batches, and into compressed messages.
const WRITER_COPIES: usize = 3;

/// A writer that refuses a push for which its process has no memory.
pub(super) struct ReservingWriter {
    pub(super) writer: Arc<ShardWriter>,
    pub(super) pool: Arc<RequestPool>,
}

#[async_trait]
impl Appender for ReservingWriter {
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        let memory = self.pool.request();
        memory.reserve(WRITER_COPIES * request.series.iter().map(size_bytes).sum::<usize>())?;
        Appender::append(&*self.writer, request).await
    }
}

fn size_bytes(series: &SeriesWrite) -> usize {
    let histogram_bytes: usize = series.histograms.iter().map(|(_, histogram)| histogram.size_bytes()).sum();
    series.labels.size_bytes() + series.samples.len() * size_of::<HandleSample>() + histogram_bytes
}
