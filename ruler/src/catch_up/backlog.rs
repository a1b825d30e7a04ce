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
    /// The first and the latest current slot.
    current: Option<TimeRange>,
    /// Whether the latest one had no hole and followed the one before. Otherwise there is no capacity to spare.
    is_keeping_up: bool,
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

impl SlotBacklog {
    pub(super) fn new(schedule: GroupSchedule, metrics: CatchUpMetrics) -> Self {
        let slots = TimeRanges::default();
        Self { schedule, metrics, counted: slots.clone(), slots, current: None, is_keeping_up: false }
    }

    /// Notes a current slot. Those since the one before are missed, and so is this one if it has a hole.
    pub(super) fn note_current(&mut self, slot_ms: TimestampMs, end: EvaluationEnd) {
        let start_ms = self.current.map_or(slot_ms, |current| (current.end + 1).min(slot_ms));
        let end_ms = if end == EvaluationEnd::WithHole { slot_ms } else { slot_ms - 1 };
        let missed = TimeRange::new(start_ms, end_ms);
        let count = self.schedule.count(missed);
        self.metrics.missed.inc_by(count);
        self.slots.insert(self.stored_form(missed));
        self.counted.insert(self.stored_form(missed));
        self.is_keeping_up = count == 0;
        self.current = Some(TimeRange::new(self.first_ms().unwrap_or(slot_ms), slot_ms));
    }

    /// Adds the slots in a range, up to the latest current one, which may or may not lack results.
    pub(super) fn add_unsure(&mut self, range: TimeRange) {
        let Some(current) = self.current else { return };
        self.slots.insert(self.stored_form(TimeRange::new(range.start, range.end.min(current.end))));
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

    /// Returns the oldest slot, if it may be evaluated now. A current slot must follow it, which says where its series end.
    pub(super) fn next(&self) -> Option<TimestampMs> {
        let latest_ms = self.current.filter(|_| self.is_keeping_up)?.end;
        self.oldest_ms().filter(|slot_ms| *slot_ms < latest_ms)
    }

    /// Holds all slots back until the next current one has succeeded.
    pub(super) fn pause(&mut self) {
        self.is_keeping_up = false;
    }

    /// Removes the oldest slot, unless it has been given up meanwhile.
    pub(super) fn finish(&mut self, slot_ms: TimestampMs, outcome: SlotOutcome) {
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
        self.slots.forget_before(next_ms);
        self.counted.forget_before(next_ms);
    }

    pub(super) fn first_ms(&self) -> Option<TimestampMs> {
        self.current.map(|current| current.start)
    }

    /// Returns the slot up to which none is left.
    pub(super) fn complete_ms(&self) -> TimestampMs {
        let latest_ms = self.current.map_or(TimestampMs::ZERO, |current| current.end);
        self.oldest_ms().map_or(latest_ms, |oldest_ms| oldest_ms - self.schedule.interval_ms())
    }

    pub(super) fn contains(&self, slot_ms: TimestampMs) -> bool {
        self.slots.contains(slot_ms)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    fn oldest_ms(&self) -> Option<TimestampMs> {
        self.slots.as_slice().first().map(|range| range.start)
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
        let mut backlog = SlotBacklog::new(schedule, metrics.clone());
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
            backlog.finish(slot(number), outcome);
        }
        assert_eq!(backlog.next(), None, "no current slot follows yet");
        backlog.note_current(slot(6), EvaluationEnd::Whole);
        backlog.finish(slot(5), SlotOutcome::Filled);
        assert_eq!(backlog.complete_ms(), slot(6));
        assert_eq!([metrics.missed.get(), metrics.filled.get(), metrics.abandoned.get()], [4, 3, 1]);
    }
}
