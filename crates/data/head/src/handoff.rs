//! Passes samples from before the last cut on to another head, the shard's late head.
//!
//! 1. [`Head::set_late_window`] says how old they may be;
//! 2. [`Head::apply`] declares their series here, under this head's limits, and sets the samples aside;
//! 3. [`Head::hand_off`] moves them, before anything else is applied or frozen.

use std::collections::BTreeSet;

use batch::BatchOutcome;
use model::{BlockRange, Samples, SeriesRef, TimestampMs};

use crate::head::APPLY_SLICE_SAMPLES;
use crate::state::AnySample;
use crate::{ChunkSchedule, Head, HeadConfig, HeadError, StoredSample};

/// A sample that waits for [`Head::hand_off`].
#[derive(Debug)]
pub(crate) struct HandoffSample {
    /// Its position in its batch.
    pub(crate) position: u32,
    /// Its series in the head that set it aside.
    pub(crate) series: SeriesRef,
    pub(crate) time_ms: TimestampMs,
    pub(crate) sample: AnySample,
}

impl HeadConfig {
    /// The rules of a late head: it takes whatever the main head has admitted.
    pub const LATE: Self = Self {
        out_of_order_window_ms: i64::MAX,
        future_ms_max: i64::MAX,
        series_max: u64::MAX,
        exemplars_max: 0,
    };
}

impl Head {
    /// Replaces the configured out-of-order window by one that also reaches back before the last cut. It counts from the newest
    /// sample, or from the leader's clock if that is earlier. Not part of a snapshot: set it again after restoring one.
    pub fn set_late_window(&self, window_ms: i64) {
        self.state.write().late_window_ms = Some(window_ms);
    }

    /// Returns whether the last batch had samples for [`Head::hand_off`].
    pub fn has_handoff(&self) -> bool {
        !self.state.read().handoff.is_empty()
    }

    /// Moves the samples that the last batch had before the last cut into `late`, a head with [`HeadConfig::LATE`], and adds
    /// them to that batch's outcome. Deterministic.
    pub fn hand_off(&self, late: &Self, outcome: &mut BatchOutcome) {
        let mut samples = std::mem::take(&mut self.state.write().handoff).into_iter();
        if self.state.read().journal.is_some() {
            late.begin_journal();
        }
        while samples.len() > 0 {
            // No reader holds both locks, so their order does not matter.
            let main = self.state.read();
            let mut late = late.state.write();
            late.schedule = ChunkSchedule::Short;
            for sample in samples.by_ref().take(APPLY_SLICE_SAMPLES) {
                late.take_over(&main, sample, outcome);
            }
        }
        let stored = late.end_journal();
        if let Some(journal) = &mut self.state.write().journal {
            journal.extend(stored.into_iter().map(|sample| StoredSample { is_out_of_order: true, ..sample }));
        }
    }

    /// Returns the aligned windows in which [`Head::window`] finds samples, ascending. Decodes all samples.
    ///
    /// # Errors
    /// [`HeadError::DamagedChunk`].
    pub fn windows(&self, duration_ms: i64) -> Result<Vec<BlockRange>, HeadError> {
        let mut windows = BTreeSet::new();
        let mut samples = Samples::default();
        for series in self.window(BlockRange::new(TimestampMs::MIN, TimestampMs::MAX)) {
            samples.clear();
            chunk::read_merged(&series.chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples)
                .map_err(|source| HeadError::DamagedChunk { labels: series.labels.clone(), source })?;
            let mut times = samples.timestamps.as_slice();
            while let Some((first_ms, rest)) = times.split_first() {
                let window = BlockRange::window_of(*first_ms, duration_ms);
                times = &rest[rest.partition_point(|time_ms| *time_ms < window.end)..];
                windows.insert(window);
            }
        }
        Ok(windows.into_iter().collect())
    }
}
