//! Stores the results that a group's recording rules lack at one earlier slot, and ends the series that vanished there.
//!
//! The shards are asked what they have first, so that a stored value is not sent again and refused. They know only their heads; for
//! older slots all results are sent, and the first value of a timestamp stays.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use config::rules::RecordingRule;
use model::labels::METRIC_NAME;
use model::{LabelSet, Matcher, SampleValue, TimeRange, TimestampMs, stale_nan};
use storage::{AppendOutcome, Appender};

use super::GroupCatchUp;
use super::backlog::NextSlot;
use crate::RulerError;
use crate::query::LiveQueriers;
use crate::recorder::{GroupRecorder, RuleSeries, append};

/// How much later a value is stored if a staleness marker has its time. The marker stays, but hides the series no longer.
const AFTER_MARKER_MS: i64 = 1;

/// Fills slots of one group.
pub(super) struct SlotFiller {
    recorder: GroupRecorder,
    queriers: LiveQueriers,
    appender: Arc<dyn Appender>,
    /// The slot that was filled last, and the series that it has, if the next one is missing too.
    previous: Option<(TimestampMs, HashSet<LabelSet>)>,
    has_added: bool,
}

impl SlotFiller {
    pub(super) fn new(owner: &GroupCatchUp) -> Self {
        let appender = Arc::clone(&owner.ports.appender);
        Self {
            recorder: owner.recorder.clone(),
            queriers: owner.queriers.clone(),
            appender,
            previous: None,
            has_added: false,
        }
    }

    /// Returns whether a result was stored since the last call.
    pub(super) fn take_has_added(&mut self) -> bool {
        std::mem::take(&mut self.has_added)
    }

    /// Evaluates the rules in their order. Repeating a call changes nothing.
    ///
    /// # Errors
    /// A temporary error at once, since later rules may read the result; any other after the remaining rules.
    pub(super) async fn fill(&mut self, slot_ms: TimestampMs, next: NextSlot) -> Result<(), RulerError> {
        let group = Arc::clone(&self.recorder.group);
        let time_ms = slot_ms - group.query_offset_ms;
        let before = match self.previous.take() {
            Some((previous_ms, series)) if previous_ms + group.interval_ms == slot_ms => series,
            _ => self.stored_at(time_ms - group.interval_ms).await?,
        };
        let mut present = self.stored_at(time_ms).await?;
        let mut failed = BTreeSet::new();
        let mut outcome = Ok(());
        let rules: Vec<&RecordingRule> = group.recording_rules().collect();
        for (index, rule) in rules.iter().enumerate() {
            match self.add_results(rule, time_ms, &mut present).await {
                Ok(()) => {}
                Err(error) if error.is_temporary() => return Err(error),
                Err(error) => {
                    failed.insert(rule.record.as_str());
                    outcome = Err(error);
                }
            }
            // A later rule of the same name may still write a series, and the series of a failed rule stay, as at a current slot.
            if rules[index + 1..].iter().all(|later| later.record != rule.record)
                && !failed.contains(rule.record.as_str())
            {
                let vanished =
                    before.difference(&present).filter(|labels| labels.metric_name() == rule.record);
                self.store(markers(vanished), time_ms).await?;
            }
        }
        if next == NextSlot::Stored {
            // The next slot was evaluated without knowing the series of this one.
            let next_ms = time_ms + group.interval_ms;
            let continued = self.stored_at(next_ms).await?;
            self.store(markers(present.difference(&continued)), next_ms).await?;
        } else if next == NextSlot::Missed {
            self.previous = Some((slot_ms, present));
        }
        outcome
    }

    /// Stores the results of a rule that are not `present`, and adds them to it.
    async fn add_results(
        &mut self,
        rule: &RecordingRule,
        time_ms: TimestampMs,
        present: &mut HashSet<LabelSet>,
    ) -> Result<(), RulerError> {
        let result = self.queriers.instant(&rule.expr, time_ms).await?;
        let mut missing = self.recorder.name_results(rule, result).await?;
        missing.retain(|(labels, _)| present.insert(labels.clone()));
        let series = missing.len();
        let outcome = self.store(missing.clone(), time_ms).await?;
        self.has_added |= outcome.accepted > 0;
        if outcome.conflicting > 0 {
            // The gap in the rule's input has ended these series at this very time.
            let stored = self.stored_at(time_ms).await?;
            missing.retain(|(labels, _)| !stored.contains(labels));
            // If the head lacks more than that, the slot is older than it, and nobody knows which series conflict.
            if missing.len() as u64 == outcome.conflicting {
                self.has_added |= self.store(missing, time_ms + AFTER_MARKER_MS).await?.accepted > 0;
            }
        }
        match outcome.refused() - outcome.conflicting {
            0 => Ok(()),
            refused => {
                let reason = outcome
                    .limit_reason()
                    .or(outcome.first_refusal.as_deref())
                    .unwrap_or_default()
                    .to_owned();
                Err(RulerError::SeriesRefused { refused, series, reason })
            }
        }
    }

    /// Returns the series with the names of the group's recording rules that have a value of one slot.
    async fn stored_at(&self, time_ms: TimestampMs) -> Result<HashSet<LabelSet>, RulerError> {
        let GroupRecorder { group, session, .. } = &self.recorder;
        let names: BTreeSet<&str> = group.recording_rules().map(|rule| rule.record.as_str()).collect();
        let selectors: Vec<_> =
            names.into_iter().map(|name| vec![Matcher::equal(METRIC_NAME, name)]).collect();
        let range = TimeRange::new(time_ms, time_ms + AFTER_MARKER_MS);
        let stored = session.written_series(&selectors, range).await.map_err(RulerError::StoredSeries)?;
        let external = session::external_labels(&session.state());
        Ok(stored.iter().map(|labels| external.canonical(labels)).collect())
    }

    async fn store(&self, series: RuleSeries, time_ms: TimestampMs) -> Result<AppendOutcome, RulerError> {
        append(&*self.appender, series, time_ms).await.map_err(RulerError::Append)
    }
}

fn markers<'a>(series: impl Iterator<Item = &'a LabelSet>) -> RuleSeries {
    series.map(|labels| (labels.clone(), SampleValue::Float(stale_nan()))).collect()
}
