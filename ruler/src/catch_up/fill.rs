//! Stores the results that a group's recording rules lack at one earlier slot, and ends the series that vanished there.
//!
//! The shards are asked what they have first, so that a stored value is not sent again and refused. They know only their heads; for
//! older slots all results are sent, and the first value of a timestamp stays.
//!
//! A commit often takes longer than a query, so the results of rules that do not depend on each other are stored at the same time.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use config::rules::{RecordingRule, RuleConfig};
use futures::future::join_all;
use model::labels::METRIC_NAME;
use model::{LabelSet, Matcher, SampleValue, TimeRange, TimestampMs, stale_nan};
use storage::{AppendOutcome, Appender};
use tokio::sync::Semaphore;

use super::GroupCatchUp;
use super::backlog::NextSlot;
use crate::RulerError;
use crate::query::LiveQueriers;
use crate::recorder::{GroupRecorder, RuleSeries, WAITING_SERIES_MAX, append};

/// How much later a value is stored if a staleness marker has its time. The marker stays, but hides the series no longer.
const AFTER_MARKER_MS: i64 = 1;

/// Fills slots of one group.
pub(super) struct SlotFiller {
    recorder: GroupRecorder,
    queriers: LiveQueriers,
    query_permits: Arc<Semaphore>,
    appender: Arc<dyn Appender>,
    /// The slot that was filled last, and the series that it has, if the next one is missing too.
    previous: Option<(TimestampMs, HashSet<LabelSet>)>,
    has_added: AtomicBool,
}

impl SlotFiller {
    pub(super) fn new(owner: &GroupCatchUp) -> Self {
        let appender = Arc::clone(&owner.ports.appender);
        Self {
            recorder: owner.recorder.clone(),
            queriers: owner.queriers.clone(),
            query_permits: Arc::clone(&owner.ports.query_permits),
            appender,
            previous: None,
            has_added: AtomicBool::new(false),
        }
    }

    /// Returns whether a result was stored since the last call.
    pub(super) fn take_has_added(&mut self) -> bool {
        std::mem::take(self.has_added.get_mut())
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
        for run in &group.inputs.independent {
            for (index, error) in self.add_results(run.clone(), time_ms, &mut present).await {
                if error.is_temporary() {
                    return Err(error);
                }
                failed.insert(group.rules[index].name());
                outcome = Err(error);
            }
            // A later rule of the same name may still write a series, and the series of a failed rule stay, as at a current slot.
            let later = recorded_names(&group.rules[run.end..]);
            let mut complete = recorded_names(&group.rules[run.clone()]);
            complete.retain(|name| !later.contains(name) && !failed.contains(name));
            let ended =
                markers(before.difference(&present).filter(|labels| complete.contains(labels.metric_name())));
            self.store(ended, time_ms).await?;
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

    /// Stores the results of a run of independent rules that are not `present`, and adds them to it. Returns the errors, each with the
    /// index of its rule. No query follows a temporary one.
    async fn add_results(
        &self,
        run: Range<usize>,
        time_ms: TimestampMs,
        present: &mut HashSet<LabelSet>,
    ) -> Vec<(usize, RulerError)> {
        let mut errors: Vec<(usize, RulerError)> = Vec::new();
        let mut writes = Vec::new();
        let mut waiting_series = 0;
        for index in run {
            let RuleConfig::Recording(rule) = &self.recorder.group.rules[index] else { continue };
            match self.evaluate(rule, time_ms).await {
                Ok(mut missing) => {
                    missing.retain(|(labels, _)| present.insert(labels.clone()));
                    waiting_series += missing.len();
                    writes.push((index, missing));
                }
                Err(error) => errors.push((index, error)),
            }
            if waiting_series >= WAITING_SERIES_MAX {
                errors.extend(self.store_together(std::mem::take(&mut writes), time_ms).await);
                waiting_series = 0;
            }
            if errors.iter().any(|(_, error)| error.is_temporary()) {
                break;
            }
        }
        errors.extend(self.store_together(writes, time_ms).await);
        errors
    }

    async fn evaluate(&self, rule: &RecordingRule, time_ms: TimestampMs) -> Result<RuleSeries, RulerError> {
        let _permit = self.query_permits.acquire().await.expect("nothing closes the semaphore");
        let result = self.queriers.instant(&rule.expr, time_ms).await?;
        self.recorder.name_results(rule, result).await
    }

    /// Stores the results of some rules at the same time. Results and errors come with the index of their rule.
    async fn store_together(
        &self,
        writes: Vec<(usize, RuleSeries)>,
        time_ms: TimestampMs,
    ) -> Vec<(usize, RulerError)> {
        let stores = writes.into_iter().map(|(index, missing)| async move {
            self.store_results(missing, time_ms).await.err().map(|error| (index, error))
        });
        join_all(stores).await.into_iter().flatten().collect()
    }

    /// Stores the results of one rule, also where a staleness marker has their time.
    async fn store_results(&self, mut missing: RuleSeries, time_ms: TimestampMs) -> Result<(), RulerError> {
        let series = missing.len();
        let outcome = self.store(missing.clone(), time_ms).await?;
        self.has_added.fetch_or(outcome.accepted > 0, Ordering::Relaxed);
        if outcome.conflicting > 0 {
            // The gap in the rule's input has ended these series at this very time.
            let stored = self.stored_at(time_ms).await?;
            missing.retain(|(labels, _)| !stored.contains(labels));
            // If the head lacks more than that, the slot is older than it, and nobody knows which series conflict.
            if missing.len() as u64 == outcome.conflicting {
                let shifted = self.store(missing, time_ms + AFTER_MARKER_MS).await?;
                self.has_added.fetch_or(shifted.accepted > 0, Ordering::Relaxed);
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
        let names = recorded_names(&group.rules);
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

fn recorded_names(rules: &[RuleConfig]) -> BTreeSet<&str> {
    rules.iter().filter(|rule| matches!(rule, RuleConfig::Recording(_))).map(RuleConfig::name).collect()
}

fn markers<'a>(series: impl Iterator<Item = &'a LabelSet>) -> RuleSeries {
    series.map(|labels| (labels.clone(), SampleValue::Float(stale_nan()))).collect()
}
