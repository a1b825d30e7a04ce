//! The slots of one group that are left to evaluate, and their counters. Pure.
//!
//! A slot is stored as the time until the next one, so that consecutive slots make one range. The age of slots bounds their number.

use model::{TimeRange, TimeRanges, TimestampMs};

use crate::group::EvaluationEnd;
use crate::metrics::CatchUpMetrics;
use crate::schedule::GroupSchedule;

/// The slots that are left to evaluate under one lease.
pub(crate) struct SlotBacklog {
    schedule: GroupSchedule,
    metrics: CatchUpMetrics,
    slots: TimeRanges,
    /// Those of them that this ruler saw being missed. The others count as missed only if they turn out to lack results.
    counted: TimeRanges,
    /// The first current slot, which may not be due yet.
    first_ms: TimestampMs,
    /// The latest current slot, or the one before the first.
    latest_ms: TimestampMs,
    /// Whether that one was filled. It stays in `slots`, since only the next current one says where its series end.
    is_latest_filled: bool,
    pace: CatchUpPace,
}

/// Whether missed slots may be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CatchUpPace {
    /// The latest current slot had no hole and followed the one before, so there is capacity to spare.
    Running,
    /// The next current slot is far off, so a missed one has to show whether the outage is over.
    Probing,
    /// There may be an outage, and a probe may follow.
    Paused,
    /// Nothing is tried before the next current slot.
    Stopped,
}

/// What became of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlotOutcome {
    /// Results were added.
    Filled,
    /// It was evaluated, and nothing was missing.
    Unchanged,
    Abandoned,
}

/// The slot after a missed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextSlot {
    Missed,
    Stored,
    /// It has not been evaluated yet.
    Future,
}

impl SlotBacklog {
    pub(super) fn new(schedule: GroupSchedule, metrics: CatchUpMetrics, first_ms: TimestampMs) -> Self {
        Self {
            schedule,
            metrics,
            slots: TimeRanges::default(),
            counted: TimeRanges::default(),
            first_ms,
            latest_ms: first_ms - schedule.interval_ms(),
            is_latest_filled: false,
            pace: CatchUpPace::Paused,
        }
    }

    /// Notes a current slot. Those since the one before are missed, and so is this one if it has a hole.
    pub(super) fn note_current(&mut self, slot_ms: TimestampMs, end: EvaluationEnd) {
        let start_ms = (self.latest_ms + 1).min(slot_ms);
        let end_ms = if end == EvaluationEnd::WithHole { slot_ms } else { slot_ms - 1 };
        let missed = TimeRange::new(start_ms, end_ms);
        let count = self.schedule.count(missed);
        self.metrics.missed.inc_by(count);
        self.slots.insert(self.stored_form(missed));
        self.counted.insert(self.stored_form(missed));
        self.pace = if count == 0 { CatchUpPace::Running } else { CatchUpPace::Paused };
        self.latest_ms = slot_ms;
        self.is_latest_filled = false;
    }

    /// Adds the slots in a range, up to the latest current one, which may or may not lack results.
    pub(super) fn add_unsure(&mut self, range: TimeRange) {
        self.is_latest_filled &= range.start > self.latest_ms || range.end < self.latest_ms;
        self.slots.insert(self.stored_form(TimeRange::new(range.start, range.end.min(self.latest_ms))));
    }

    /// Gives up the slots before a time; returns how many of them were missed.
    pub(super) fn abandon_before(&mut self, time_ms: TimestampMs) -> u64 {
        let kept_ms = self.schedule.next_after(time_ms - 1);
        let old = self
            .counted
            .as_slice()
            .iter()
            .map(|range| TimeRange::new(range.start, range.end.min(kept_ms - 1)));
        let abandoned = old.map(|range| self.schedule.count(range)).sum();
        self.metrics.abandoned.inc_by(abandoned);
        self.slots.forget_before(kept_ms);
        self.counted.forget_before(kept_ms);
        abandoned
    }

    /// Returns the oldest slot, if it may be evaluated now.
    pub(super) fn next(&self) -> Option<TimestampMs> {
        let may_run = matches!(self.pace, CatchUpPace::Running | CatchUpPace::Probing);
        self.oldest_ms().filter(|slot_ms| may_run && *slot_ms <= self.latest_ms)
    }

    /// Returns what follows a slot.
    pub(super) fn successor(&self, slot_ms: TimestampMs) -> NextSlot {
        if slot_ms >= self.latest_ms {
            NextSlot::Future
        } else if self.slots.contains(slot_ms + self.schedule.interval_ms()) {
            NextSlot::Missed
        } else {
            NextSlot::Stored
        }
    }

    pub(super) fn pace(&self) -> CatchUpPace {
        self.pace
    }

    pub(super) fn set_pace(&mut self, pace: CatchUpPace) {
        self.pace = pace;
    }

    /// Ends a pause, unless a current slot is due by `time_ms`. Returns whether it did.
    pub(super) fn probe_if_idle_until(&mut self, time_ms: TimestampMs) -> bool {
        let is_idle = time_ms < self.latest_ms + self.schedule.interval_ms();
        let probes = is_idle && self.pace == CatchUpPace::Paused && !self.is_empty();
        if probes {
            self.pace = CatchUpPace::Probing;
        }
        probes
    }

    /// Finishes the oldest slot, unless it has been given up meanwhile. `next` is what followed it when its evaluation began.
    pub(super) fn finish(&mut self, slot_ms: TimestampMs, outcome: SlotOutcome, next: NextSlot) {
        if self.oldest_ms() != Some(slot_ms) {
            return;
        }
        let is_counted = self.counted.contains(slot_ms);
        if is_counted || outcome != SlotOutcome::Unchanged {
            self.metrics.missed.inc_by(u64::from(!is_counted));
            let counter = if outcome == SlotOutcome::Abandoned {
                &self.metrics.abandoned
            } else {
                &self.metrics.filled
            };
            counter.inc();
        }
        let next_ms = slot_ms + self.schedule.interval_ms();
        self.counted.forget_before(next_ms);
        if next == NextSlot::Future && outcome != SlotOutcome::Abandoned {
            self.is_latest_filled = slot_ms == self.latest_ms;
        } else {
            self.slots.forget_before(next_ms);
        }
    }

    pub(crate) fn first_ms(&self) -> TimestampMs {
        self.first_ms
    }

    /// Returns the slot up to which none is left.
    pub(super) fn complete_ms(&self) -> TimestampMs {
        self.oldest_ms().map_or(self.latest_ms, |oldest_ms| oldest_ms - self.schedule.interval_ms())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.oldest_ms().is_none()
    }

    fn oldest_ms(&self) -> Option<TimestampMs> {
        let oldest_ms = self.slots.as_slice().first()?.start;
        (oldest_ms != self.latest_ms || !self.is_latest_filled).then_some(oldest_ms)
    }

    fn stored_form(&self, range: TimeRange) -> TimeRange {
        TimeRange::new(self.schedule.next_after(range.start - 1), self.schedule.next_after(range.end) - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_slots_wait_for_a_current_one_and_are_counted_once() {
        let schedule = GroupSchedule::new("r.yml", "g", 100);
        let slot = |number: i64| schedule.next_after(TimestampMs(1000)) + number * 100;
        let metrics = CatchUpMetrics::default();
        let mut backlog = SlotBacklog::new(schedule, metrics.clone(), slot(0));
        backlog.note_current(slot(0), EvaluationEnd::Whole);
        backlog.note_current(slot(1), EvaluationEnd::WithHole);
        backlog.note_current(slot(4), EvaluationEnd::Whole);
        assert_eq!((backlog.next(), backlog.complete_ms()), (None, slot(0)), "the group is behind");
        backlog.note_current(slot(5), EvaluationEnd::Whole);
        assert_eq!(backlog.abandon_before(slot(1) + 1), 1);
        backlog.add_unsure(TimeRange::new(slot(3), slot(9)));
        for (number, outcome) in
            [(2, SlotOutcome::Filled), (3, SlotOutcome::Unchanged), (4, SlotOutcome::Unchanged)]
        {
            assert_eq!(backlog.next(), Some(slot(number)));
            backlog.finish(slot(number), outcome, NextSlot::Missed);
        }
        backlog.finish(slot(5), SlotOutcome::Filled, backlog.successor(slot(5)));
        assert_eq!((backlog.next(), backlog.complete_ms()), (None, slot(5)));
        backlog.note_current(slot(6), EvaluationEnd::Whole);
        assert_eq!(backlog.next(), Some(slot(5)), "its series may end at the new slot");
        backlog.finish(slot(5), SlotOutcome::Unchanged, backlog.successor(slot(5)));
        assert_eq!(backlog.complete_ms(), slot(6));
        assert_eq!([metrics.missed.get(), metrics.filled.get(), metrics.abandoned.get()], [4, 3, 1]);
    }

    #[test]
    fn missed_slots_do_not_wait_for_a_current_one_that_is_far_off() {
        let schedule = GroupSchedule::new("r.yml", "g", 100);
        let first_ms = schedule.next_after(TimestampMs(1000));
        let mut backlog = SlotBacklog::new(schedule, CatchUpMetrics::default(), first_ms);
        backlog.add_unsure(TimeRange::new(first_ms - 200, first_ms - 1));
        backlog.probe_if_idle_until(first_ms);
        assert_eq!(backlog.next(), None);
        backlog.probe_if_idle_until(first_ms - 1);
        assert_eq!(backlog.next(), Some(first_ms - 200));
        backlog.set_pace(CatchUpPace::Stopped);
        backlog.probe_if_idle_until(first_ms - 1);
        assert_eq!(backlog.next(), None);
    }
}
