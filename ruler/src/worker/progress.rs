//! Follows how far one group has come under one lease, and finds the evaluations that were missed.
//!
//! A group with recording rules commits its progress after each evaluation, and every group does when it is handed over. Take one that
//! is due at each full minute, and whose progress says 12:00:
//!
//! - If it was handed over, a ruler that takes it at 12:01:02 evaluates 12:01 at once. Nothing is missed.
//! - If its ruler died, that one may have stored a part of 12:01. So the next begins at 12:02, and 12:01 counts as `missed`.
//! - So it does if no ruler ran at 12:01, since everything may have been down at that time.

use std::collections::BTreeSet;

use alerts::{ProgressKind, RecordingProgress};
use model::{TimeRange, TimestampMs};
use tokio::time::Instant;

use crate::catch_up::missed::{CHANGED_REASON, MissedEvaluations, Outage};
use crate::delete_mark::DeleteMark;

/// How far a group may have come beyond a periodic progress, which an alert state stored before 0.7.0 has.
const PERIODIC_COMMIT_MS_MAX: i64 = 75_000;

/// The progress of one group under one lease.
pub(crate) struct GroupProgress {
    pub(crate) missed: MissedEvaluations,
    /// What the former ruler has left. It holds until the first evaluation here begins.
    former: Option<RecordingProgress>,
    phase: EvaluationPhase,
    rules_hash: u64,
    /// The cluster's at the end of the last evaluation.
    delete_mark: DeleteMark,
    /// The last edit of the recording rules.
    since_ms: TimestampMs,
    next_ms: TimestampMs,
    /// Both clocks at one moment. Comparing them later tells an outage from a jump of the wall clock.
    clocks: (TimestampMs, Instant),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EvaluationPhase {
    BeforeFirst,
    Evaluating,
    Between,
}

impl GroupProgress {
    /// Continues from the progress of the `former` ruler. Some ruler has always run from `running_since_ms` on.
    pub(crate) fn new(
        missed: MissedEvaluations,
        former: Option<RecordingProgress>,
        running_since_ms: TimestampMs,
    ) -> Self {
        let now_ms = TimestampMs::now();
        let mut progress = Self {
            former,
            phase: EvaluationPhase::BeforeFirst,
            rules_hash: missed.group.recording_definition(),
            delete_mark: missed.read_delete_mark(),
            since_ms: now_ms,
            next_ms: missed.schedule.next_after(now_ms),
            clocks: (now_ms, Instant::now()),
            missed,
        };
        if let Some(former) = former {
            progress.continue_from(former, running_since_ms);
        }
        progress
    }

    fn continue_from(&mut self, former: RecordingProgress, running_since_ms: TimestampMs) {
        let is_unchanged = former.definition == self.delete_mark.hash_with(self.rules_hash);
        if is_unchanged {
            self.since_ms = self.since_ms.min(former.since_ms);
        }
        let mut left_ms = self.missed.schedule.next_after(former.complete_ms);
        match former.kind {
            ProgressKind::HandedOver if left_ms >= running_since_ms => self.next_ms = left_ms,
            // Otherwise such a state would show holes that do not exist.
            ProgressKind::Periodic => {
                left_ms = self.missed.schedule.next_after(former.complete_ms + PERIODIC_COMMIT_MS_MAX);
            }
            ProgressKind::HandedOver | ProgressKind::Running => {}
        }
        self.skip(left_ms, self.next_ms, (!is_unchanged).then_some(CHANGED_REASON));
    }

    /// Notes that no rule ran from one evaluation until before another, with the reason why that cannot be made up for, if there is one.
    fn skip(&self, from_ms: TimestampMs, before_ms: TimestampMs, objection: Option<&str>) {
        if from_ms < before_ms {
            let times = TimeRange::new(from_ms, before_ms - self.missed.schedule.interval_ms());
            let rules = (0..self.missed.group.rules.len()).collect();
            self.missed.add(Outage { times, rules, delete_mark: self.delete_mark }, objection);
        }
    }

    pub(crate) fn next_ms(&self) -> TimestampMs {
        self.next_ms
    }

    pub(crate) fn since_ms(&self) -> TimestampMs {
        self.since_ms
    }

    /// Notes that an evaluation begins. Returns what must be committed first, so that no later ruler continues from the same hand-over.
    pub(crate) fn begin(&mut self, eval_ms: TimestampMs) -> Option<RecordingProgress> {
        let (then_ms, then) = std::mem::replace(&mut self.clocks, (TimestampMs::now(), Instant::now()));
        let gained_ms = self.clocks.0 - then_ms - then.elapsed().as_millis() as i64;
        let has_jumped = gained_ms > self.missed.schedule.interval_ms();
        self.skip(self.next_ms, eval_ms, has_jumped.then_some("the ruler's clock has jumped ahead"));
        self.missed.note_begin(eval_ms, self.next_ms);
        self.next_ms = eval_ms;
        self.phase = EvaluationPhase::Evaluating;
        let former = self.former.take().filter(|former| former.kind == ProgressKind::HandedOver)?;
        Some(RecordingProgress { kind: ProgressKind::Running, ..former })
    }

    /// Notes the end of that evaluation, at which some recording rules may have got no result. Returns what to commit.
    pub(crate) fn finish(&mut self, rules: BTreeSet<usize>) -> Option<RecordingProgress> {
        if rules.is_empty() {
            self.missed.note_success();
        } else {
            let times = TimeRange::new(self.next_ms, self.next_ms);
            self.missed.add(Outage { times, rules, delete_mark: self.delete_mark }, None);
        }
        self.delete_mark = self.missed.read_delete_mark();
        self.next_ms += self.missed.schedule.interval_ms();
        self.phase = EvaluationPhase::Between;
        self.missed.group.recording_rules().next().map(|_| self.describe())
    }

    /// Returns the progress for the next ruler, or for the next worker after an edit.
    pub(crate) fn hand_over(&self) -> Option<RecordingProgress> {
        match self.phase {
            EvaluationPhase::BeforeFirst => self.former,
            EvaluationPhase::Between if self.missed.oldest().is_none() => Some(RecordingProgress {
                // With the last evaluation's time, an edit to a shorter interval would seem to have missed some.
                complete_ms: TimestampMs::now().min(self.next_ms - 1),
                kind: ProgressKind::HandedOver,
                ..self.describe()
            }),
            // The successor takes what is unfinished for missed.
            EvaluationPhase::Between | EvaluationPhase::Evaluating => Some(self.describe()),
        }
    }

    fn describe(&self) -> RecordingProgress {
        let (left_ms, delete_mark) = match self.missed.oldest() {
            Some(outage) => (outage.times.start, outage.delete_mark),
            None => (self.next_ms, self.delete_mark),
        };
        RecordingProgress {
            complete_ms: left_ms - self.missed.schedule.interval_ms(),
            ..RecordingProgress::begun(delete_mark.hash_with(self.rules_hash), self.since_ms)
        }
    }
}
