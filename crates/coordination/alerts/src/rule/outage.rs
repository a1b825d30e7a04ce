//! What a gap in the data means for a rule's alerts.
//!
//! An alert that fired before a gap is *held*: until the results have settled, it does not resolve when its series is absent. All other
//! alerts follow the results as usual, or spikes would add up to a rule's `for`.
//!
//! The time of a gap does not count towards `for`. A target may fail just before a stop of a minute, and recover at once: the first
//! evaluation afterwards still sees its old sample, and must not take that for a minute of failure.

use model::{TimeRange, TimestampMs};

use super::{AlertTimes, RuleAlerts, RuleOptions};
use crate::alert::AlertState;
use crate::gap::settling_ms;

impl RuleAlerts {
    /// Notes a time in which the cluster may have stored no samples; it counts once, at the first result after it.
    pub fn note_gap(&mut self, gap: TimeRange) {
        let Some(evaluated_ms) = self.evaluated_ms.filter(|evaluated_ms| *evaluated_ms < gap.end) else {
            return;
        };
        self.gap_ms = self.gap_ms.max(gap.end - gap.start);
        // A rule that is evaluated during a gap does watch it: `absent(up)` must fire while all scrapers are gone.
        if evaluated_ms <= gap.start {
            self.unwatched_ms = self.unwatched_ms.max(gap.end - gap.start);
        }
    }

    /// Notes that nobody may have had the rule since its last result.
    pub fn note_takeover(&mut self) {
        self.is_taken_over = true;
    }

    /// Notes that the data was unavailable at an evaluation: what cannot be read may not have been written either.
    pub fn note_unavailable(&mut self, eval_ms: TimestampMs) {
        self.unavailable_ms.get_or_insert(eval_ms);
    }

    /// Begins to hold the firing alerts if there was a gap since the last result, and discounts it from `for`.
    pub(super) fn mind_outage(&mut self, eval_ms: TimestampMs, options: &RuleOptions, times: &AlertTimes) {
        let unavailable_ms = self.unavailable_ms.take().map_or(0, |since_ms| eval_ms - since_ms);
        let gap_ms = std::mem::take(&mut self.gap_ms).max(unavailable_ms);
        let mut unwatched_ms = std::mem::take(&mut self.unwatched_ms);
        let is_taken_over = std::mem::take(&mut self.is_taken_over);
        let Some(evaluated_ms) = self.evaluated_ms.filter(|_| !self.alerts.is_empty()) else { return };
        let missed_ms = eval_ms - evaluated_ms - options.interval_ms;
        let is_long = missed_ms >= times.lookback_ms;
        let gap_ms = if is_long { gap_ms.max(missed_ms) } else { gap_ms };
        // What a slow group skips is no gap, or an overload would multiply every `for`.
        if gap_ms > 0 || is_taken_over {
            unwatched_ms = unwatched_ms.max(missed_ms).min(eval_ms - evaluated_ms).max(0);
        }
        // After so long, what was known before says nothing: only this result decides.
        if unwatched_ms > times.outage_tolerance_ms {
            self.settled_ms = self.settled_ms.min(eval_ms);
            self.alerts.retain(|_, alert| alert.stage.state() != AlertState::Pending);
            // Nor may `keep_firing_for` begin only now, or an alert that ended hours ago would page again.
            for alert in self.alerts.values_mut() {
                if options.keep_firing_for_ms > 0 && alert.stage.state() == AlertState::Firing {
                    alert.stage.kept_since_ms.get_or_insert(evaluated_ms);
                }
            }
            return;
        }
        let settling_ms = settling_ms(gap_ms, &options.ranges_ms, times.lookback_ms);
        if settling_ms > 0 {
            self.settled_ms = self.settled_ms.max(eval_ms.saturating_add(settling_ms));
            self.before_gap_ms = evaluated_ms;
            self.has_uncommitted_gap = true;
        }
        for alert in self.alerts.values_mut().filter(|alert| alert.stage.state() == AlertState::Pending) {
            let active_at_ms = &mut alert.stage.active_at_ms;
            *active_at_ms += unwatched_ms;
            if is_long && options.for_ms >= times.grace_ms {
                *active_at_ms = (*active_at_ms).max(eval_ms + times.grace_ms - options.for_ms);
            }
        }
    }

    /// Returns the last evaluation at which an alert must have begun to fire in order to be held at `eval_ms`; `None` if none is held.
    pub(super) fn held_if_fired_by(&self, eval_ms: TimestampMs) -> Option<TimestampMs> {
        (eval_ms < self.settled_ms).then_some(self.before_gap_ms)
    }
}
