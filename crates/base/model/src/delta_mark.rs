//! Marks the samples that a total of deltas has at other times than the ends of its deltas.
//!
//! A total has no start timestamps, so a mark takes the place of one, and travels wherever chunks do. Its values are from before 1970.
//! The bytes are specified in `docs/formats/chunk.md`.

use crate::{Samples, TimestampMs};

/// Why a sample of a total is not at the end of a delta. A summary of several samples has the greatest of their marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeltaMark {
    /// It repeats the total 1 ms before a delta raises it, so that any range with that delta can count it. Only rates read it.
    PreviousTotal {
        /// The rounded time since the delta before; 0 after a pause. A range with one delta learns from it whether others are missing.
        step_seconds: u16,
    },
    /// It is a baseline, or counts a delta shortly after its end. So the samples are not spaced as extrapolation assumes.
    Uneven,
    /// It counts a delta long after its end.
    Late,
}

impl DeltaMark {
    const STEP_SECONDS_MAX: u16 = 900;

    /// Returns the mark of the previous total for a delta that follows another after some time; 0 stands for a pause.
    pub fn previous_total(step_ms: i64) -> Self {
        let seconds = u16::try_from(step_ms.saturating_add(500) / 1000).ok();
        Self::PreviousTotal {
            step_seconds: seconds.filter(|seconds| *seconds <= Self::STEP_SECONDS_MAX).unwrap_or(0),
        }
    }

    /// Returns the start timestamp that stands for it.
    pub const fn to_start(self) -> TimestampMs {
        match self {
            Self::PreviousTotal { step_seconds } => TimestampMs(-4 - step_seconds as i64),
            Self::Uneven => TimestampMs(-2),
            Self::Late => TimestampMs(-3),
        }
    }

    /// Returns the mark that a start timestamp stands for, if any.
    pub fn from_start(start_ms: TimestampMs) -> Option<Self> {
        match start_ms.0 {
            -2 => Some(Self::Uneven),
            -3 => Some(Self::Late),
            other => {
                let step_seconds = u16::try_from((-4i64).checked_sub(other)?).ok()?;
                (step_seconds <= Self::STEP_SECONDS_MAX).then_some(Self::PreviousTotal { step_seconds })
            }
        }
    }

    /// Returns the greatest mark among some start timestamps.
    pub fn find_greatest(starts: &[TimestampMs]) -> Option<Self> {
        starts.iter().copied().filter_map(Self::from_start).max()
    }
}

impl Samples {
    /// Returns the start timestamp of the sample at a position; 0 if it is unknown or a mark.
    pub fn start_without_mark(&self, position: usize) -> TimestampMs {
        let start_ms = self.start(position);
        if DeltaMark::from_start(start_ms).is_some() { TimestampMs::ZERO } else { start_ms }
    }

    /// Returns whether the sample at a position is a [`DeltaMark::PreviousTotal`].
    pub fn is_previous_total(&self, position: usize) -> bool {
        matches!(DeltaMark::from_start(self.start(position)), Some(DeltaMark::PreviousTotal { .. }))
    }

    /// Removes the samples that are a [`DeltaMark::PreviousTotal`]. If there are any, returns all samples as they were.
    pub fn remove_previous_totals(&mut self) -> Option<Self> {
        if !(0..self.start_timestamps.len()).any(|at| self.is_previous_total(at)) {
            return None;
        }
        let all = std::mem::take(self);
        self.extend_from(&all, (0..all.len()).filter(|at| !all.is_previous_total(*at)));
        Some(all)
    }

    /// Removes the marks, and returns the greatest.
    pub fn take_delta_marks(&mut self) -> Option<DeltaMark> {
        let greatest = DeltaMark::find_greatest(&self.start_timestamps)?;
        let marks =
            self.start_timestamps.iter_mut().filter(|start_ms| DeltaMark::from_start(**start_ms).is_some());
        marks.for_each(|start_ms| *start_ms = TimestampMs::ZERO);
        Some(greatest)
    }

    /// Removes the start timestamps that are not marks.
    pub fn keep_only_delta_marks(&mut self) {
        if DeltaMark::find_greatest(&self.start_timestamps).is_none() {
            self.start_timestamps.clear();
        }
        let others =
            self.start_timestamps.iter_mut().filter(|start_ms| DeltaMark::from_start(**start_ms).is_none());
        others.for_each(|start_ms| *start_ms = TimestampMs::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(starts: &[i64]) -> Samples {
        Samples { start_timestamps: starts.iter().copied().map(TimestampMs).collect(), ..Samples::default() }
    }

    #[test]
    fn marks_and_start_timestamps_are_told_apart() {
        let mut samples = started(&[-1, -3, 5, -2]);
        assert_eq!([1, 2].map(|at| samples.start_without_mark(at).0), [0, 5]);
        assert_eq!(samples.take_delta_marks(), Some(DeltaMark::Late));
        assert_eq!(samples.take_delta_marks(), None);
        assert_eq!(samples, started(&[-1, 0, 5, 0]));
        samples.keep_only_delta_marks();
        assert_eq!(samples, started(&[]));
        let mut samples = started(&[5, -2]);
        samples.keep_only_delta_marks();
        assert_eq!(samples, started(&[0, -2]));
    }
}
