//! Passes samples from before the last cut on to another head, the shard's late head.
//!
//! 1. [`Head::set_late_window`] says how old they may be;
//! 2. [`Head::apply`] sets the samples aside. With [`crate::HeadLimits::exempts_late`], it adds no series that has no others;
//! 3. [`Head::hand_off`] moves them, before anything else is applied or frozen.

use std::collections::BTreeSet;

use batch::{AppendBatch, BatchOutcome, SeriesSlot};
use model::{BlockRange, LabelSet, Samples, SeriesRef, TimestampMs};

use crate::head::APPLY_SLICE_SAMPLES;
use crate::state::{AnySample, HeadState};
use crate::{ChunkSchedule, Head, HeadConfig, HeadError, StoredSample};

/// A sample that waits for [`Head::hand_off`].
#[derive(Debug)]
pub(crate) struct HandoffSample {
    /// Its position in its batch.
    pub(crate) position: u32,
    pub(crate) series: HandoffSeries,
    pub(crate) time_ms: TimestampMs,
    pub(crate) sample: AnySample,
}

/// The series of a [`HandoffSample`].
#[derive(Debug)]
pub(crate) enum HandoffSeries {
    /// Its ref in the head that set the sample aside.
    Known(SeriesRef),
    /// The hash and labels of one that this head lacks.
    OnlyLate(u64, LabelSet),
}

impl HeadState {
    /// Does what [`Head::find_only_late`] describes.
    pub(crate) fn find_only_late(&self, batch: &AppendBatch) -> Vec<bool> {
        let mut only_late = vec![false; batch.declared().len()];
        if only_late.is_empty() || !self.limits.exempts_late || self.limits.is_full {
            return only_late;
        }
        let mut has_others = only_late.clone();
        for sample in batch.samples() {
            if let SeriesSlot::Declared(index) = sample.series {
                let index = index as usize;
                has_others[index] |= sample.time_ms >= self.sealed_until_ms;
                only_late[index] = !has_others[index];
            }
        }
        // A delta is added to a total, which only the main head has.
        for delta in batch.wide().iter().filter(|wide| wide.is_delta) {
            if let SeriesSlot::Declared(index) = batch.samples()[delta.position as usize].series {
                only_late[index as usize] = false;
            }
        }
        only_late
    }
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

    /// Returns for each series that a batch declares whether it needs no place in this head, since all its samples are late.
    pub fn find_only_late(&self, batch: &AppendBatch) -> Vec<bool> {
        self.state.read().find_only_late(batch)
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
