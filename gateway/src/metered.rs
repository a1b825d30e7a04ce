//! Measures reads from the object store, and limits how many run concurrently.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use block::{BlockError, RangeReader};
use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::metrics::{ResultLabel, StoreMetrics};
use crate::store_health::StoreHealth;

/// Maximum number of concurrent reads of all queries; others wait. Almost all are at most 8 MiB.
const READS_IN_FLIGHT_MAX: usize = 128;

/// A reader with metrics and a limit.
pub(crate) struct MeteredReader<R> {
    inner: R,
    metrics: StoreMetrics,
    permits: Semaphore,
    health: Arc<StoreHealth>,
}

impl<R> MeteredReader<R> {
    pub(crate) fn new(inner: R, metrics: StoreMetrics, health: Arc<StoreHealth>) -> Self {
        Self { inner, metrics, permits: Semaphore::new(READS_IN_FLIGHT_MAX), health }
    }
}

#[async_trait]
impl<R: RangeReader> RangeReader for MeteredReader<R> {
    #[tracing::instrument(target = "spans", name = "read object", skip(self))]
    async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, BlockError> {
        let _permit = self.permits.acquire().await.expect("the semaphore is never closed");
        let started = Instant::now();
        let read = self.health.guard(key, self.inner.read(key, range)).await;
        self.metrics.seconds.observe(started.elapsed().as_secs_f64());
        let result = if read.is_ok() { "ok" } else { "failed" };
        self.metrics.reads.get_or_create(&ResultLabel { result }).inc();
        self.metrics.bytes.inc_by(read.as_ref().map_or(0, |bytes| bytes.len() as u64));
        read
    }
}
