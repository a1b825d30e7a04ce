//! Statistics of one query's calls to an entry, for explaining the query.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

#[derive(Default)]
pub(crate) struct ClusterUsage {
    began: OnceLock<Instant>,
    took_micros: AtomicU64,
    bytes: AtomicU64,
    missing: OnceLock<String>,
}

impl ClusterUsage {
    /// Waits for a response, and records when it arrived.
    pub(crate) async fn timed<T>(&self, response: impl Future<Output = T>) -> T {
        let began = self.began.get_or_init(Instant::now);
        let response = response.await;
        self.took_micros.fetch_max(began.elapsed().as_micros() as u64, Ordering::Relaxed);
        response
    }

    /// Records that a part of a response arrived.
    pub(crate) fn received(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Records why the query's result is incomplete; the first reason is kept.
    pub(crate) fn lacks(&self, reason: &str) {
        let _ = self.missing.set(reason.to_owned());
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the time from the first request to the last response.
    pub(crate) fn took(&self) -> Duration {
        Duration::from_micros(self.took_micros.load(Ordering::Relaxed))
    }

    pub(crate) fn missing(&self) -> Option<String> {
        self.missing.get().cloned()
    }
}
