//! The limits of the log engine.

use crate::{ExecutionMode, WalError};

/// The smallest segment that makes sense: some batches and the state of all groups must fit.
const SEGMENT_BYTES_MIN: u64 = 4 * 1024;

/// An upper bound for the headers and padding of an entry.
const ENTRY_OVERHEAD_BYTES: u64 = 256;

/// The configuration of the log engine.
#[derive(Clone, Copy, Debug)]
pub struct WalConfig {
    /// The size of a segment file in bytes. An entry may take a quarter of it.
    pub segment_bytes: u64,
    /// How many bytes of appends may wait to be written; further appends return [`WalError::QueueFull`].
    pub queue_bytes_max: u64,
    /// How many bytes one sync may cover before the next begins.
    pub batch_bytes_max: u64,
    /// How many bytes of entries stay in memory after they are durable, so that apply and replication need no disk.
    pub cache_bytes_max: u64,
    /// With more segments than this, the few live entries of the oldest are written again at the head, to free it.
    pub segments_before_rewrite: usize,
    /// Where the writer runs.
    pub execution: ExecutionMode,
}

impl Default for WalConfig {
    /// 64 MiB segments: long enough that creating one is rare, short enough that truncation frees space soon.
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            queue_bytes_max: 32 << 20,
            batch_bytes_max: 16 << 20,
            cache_bytes_max: 8 << 20,
            segments_before_rewrite: 4,
            execution: ExecutionMode::Threads,
        }
    }
}

impl WalConfig {
    /// Returns how many empty segments are kept ready, so that everything the queue accepted fits without creating one.
    ///
    /// A segment wastes at most a quarter, since no record is larger; one more is the reserve for votes.
    pub(crate) fn spares_min(&self) -> usize {
        let usable = self.segment_bytes - self.segment_bytes / 4;
        usize::try_from(self.queue_bytes_max.div_ceil(usable)).unwrap_or(usize::MAX).saturating_add(1)
    }

    /// Returns the largest payload of an entry: with its headers it takes a quarter of a segment.
    pub(crate) fn entry_bytes_max(&self) -> u64 {
        self.segment_bytes / 4 - ENTRY_OVERHEAD_BYTES
    }

    pub(crate) fn validate(&self) -> Result<(), WalError> {
        let to_error = |reason| Err(WalError::Config { reason });
        if self.segment_bytes < SEGMENT_BYTES_MIN || self.segment_bytes > u64::from(u32::MAX) {
            return to_error("segment_bytes must be between 4 KiB and 4 GiB");
        }
        if !self.segment_bytes.is_multiple_of(SEGMENT_BYTES_MIN) {
            return to_error("segment_bytes must be a multiple of 4 KiB");
        }
        if self.queue_bytes_max == 0 || self.batch_bytes_max == 0 {
            return to_error("queue_bytes_max and batch_bytes_max must be above 0");
        }
        if self.segments_before_rewrite == 0 {
            return to_error("segments_before_rewrite must be above 0");
        }
        Ok(())
    }
}
