//! The memory budget for the series that a scraper caches, shared by all of its targets. When it is full, new series are left
//! out and known ones continue, so a target whose labels explode does not affect the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tracing::warn;

/// The memory budget of all targets.
#[derive(Debug)]
pub(crate) struct SeriesRoom {
    bytes_max: usize,
    used_bytes: AtomicUsize,
    /// Whether the budget was full at the last check.
    was_full: AtomicBool,
}

impl SeriesRoom {
    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, used_bytes: AtomicUsize::new(0), was_full: AtomicBool::new(false) })
    }

    /// Returns the size of the budget in bytes.
    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns whether there is no room for new series.
    pub(crate) fn is_full(&self) -> bool {
        let is_full = self.used_bytes.load(Ordering::Relaxed) >= self.bytes_max;
        if is_full != self.was_full.load(Ordering::Relaxed) && !self.was_full.swap(is_full, Ordering::Relaxed)
        {
            warn!(bytes_max = self.bytes_max, "series cache memory limit reached; dropping new series");
        }
        is_full
    }
}

/// One target's share of the budget, released on drop.
#[derive(Debug)]
pub(crate) struct SeriesShare {
    room: Arc<SeriesRoom>,
    used_bytes: usize,
}

impl SeriesShare {
    pub(crate) fn new(room: Arc<SeriesRoom>) -> Self {
        Self { room, used_bytes: 0 }
    }

    pub(crate) fn room(&self) -> &SeriesRoom {
        &self.room
    }

    pub(crate) fn take(&mut self, bytes: usize) {
        self.used_bytes += bytes;
        self.room.used_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn give_back(&mut self, bytes: usize) {
        self.used_bytes -= bytes;
        self.room.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for SeriesShare {
    fn drop(&mut self) {
        self.room.used_bytes.fetch_sub(self.used_bytes, Ordering::Relaxed);
    }
}
