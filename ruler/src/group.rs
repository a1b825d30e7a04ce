//! Evaluates one group at one time. A rule's result is stored before a rule that may read it is evaluated; the queries of
//! independent rules run concurrently.
//!
//! Invariant: `previous` holds, for each rule, the series that were written and have not been ended by a staleness marker;
//! `inherited` those of the group that was replaced by this one.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use access::FollowedTenants;
use config::rules::{AlertingRule, RecordingRule, RuleConfig};
use futures::StreamExt as _;
use model::{Epoch, LabelSet, SampleValue, TimestampMs, stale_nan};
use service::chain;
use session::{ClusterSession, LiveMembership, LossLog, SessionError};
use storage::{AppendOutcome, Appender, SeriesWrite, StorageError, WriteRequest};
use tracing::warn;

use crate::RulerError;
use crate::alerting::{GroupAlerts, LeftAlerts};
use crate::endings::{GroupEndings, is_named_by};
use crate::load::LoadedGroup;
use crate::metrics::GroupMetrics;
use crate::query::{LiveQueriers, QuerySample};
use crate::record::name_results;
use crate::status::SharedStatus;

/// How many queries of one group run at once.
const QUERIES_AT_ONCE_MAX: usize = 4;

/// The outcome of one rule's query.
struct RuleResult {
    index: usize,
    began: Instant,
    began_ms: TimestampMs,
    result: Result<Vec<QuerySample>, RulerError>,
}

/// One group with its state between evaluations.
pub(crate) struct GroupEvaluator {
    pub(crate) group: Arc<LoadedGroup>,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) queriers: LiveQueriers,
    pub(crate) appender: Arc<dyn Appender>,
    pub(crate) metrics: GroupMetrics,
    pub(crate) status: SharedStatus,
    alerts: GroupAlerts,
    tenants: FollowedTenants,
    previous: Vec<HashSet<LabelSet>>,
    inherited: HashSet<LabelSet>,
    /// The rules, by index, of which another ruler may have left series open.
    unlisted: Vec<usize>,
    endings: GroupEndings,
    log: LossLog,
}

/// The state that a group's worker passes to its successor in this process.
#[derive(Default)]
pub(crate) struct GroupMemory {
    /// Series that were written and have no staleness marker yet.
    pub(crate) series: HashSet<LabelSet>,
    pub(crate) alerts: LeftAlerts,
}

/// Whether an evaluation ran to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvaluationEnd {
    Whole,
    /// The group is no longer held here.
    Stopped,
}

impl GroupEvaluator {
    pub(crate) fn new(
        endings: GroupEndings,
        queriers: LiveQueriers,
        (metrics, status): (GroupMetrics, SharedStatus),
        alerts: GroupAlerts,
        tenants: FollowedTenants,
    ) -> Self {
        let GroupEndings { group, session, appender, .. } = endings.clone();
        let unlisted = (0..group.rules.len()).collect();
        let previous = vec![HashSet::new(); group.rules.len()];
        let inherited = HashSet::new();
        Self {
            group,
            session,
            queriers,
            appender,
            metrics,
            status,
            alerts,
            tenants,
            previous,
            inherited,
            unlisted,
            endings,
            log: LossLog::default(),
        }
    }

    /// Forgets the written series and firing alerts: another ruler may have the group by now.
    pub(crate) fn forget(&mut self) {
        self.previous.iter_mut().for_each(HashSet::clear);
        self.inherited.clear();
        self.unlisted = (0..self.group.rules.len()).collect();
        drop(self.alerts.leave());
        self.status.forget_alerts();
    }

    /// Takes over the state of a replaced group: its series end unless these rules keep writing them.
    pub(crate) fn inherit(&mut self, left: GroupMemory) {
        let is_named_here = |labels: &LabelSet| self.group.rules.iter().any(|rule| is_named_by(rule, labels));
        let (named_here, of_removed_rules) = left.series.into_iter().partition(is_named_here);
        // A removed rule may have moved to another group.
        self.endings.end_removed(of_removed_rules, Vec::new());
        self.inherited = named_here;
        self.alerts.inherit(left.alerts);
    }

    /// Returns the state for the group's next worker.
    pub(crate) fn leave(&mut self) -> GroupMemory {
        let inherited = std::mem::take(&mut self.inherited);
        let series = self.previous.iter_mut().flat_map(HashSet::drain).chain(inherited).collect();
        GroupMemory { series, alerts: self.alerts.leave() }
    }

    /// Begins to evaluate under a lease: continues with the alerts that the former holder left.
    ///
    /// # Errors
    /// When the alert state cannot be reached, or the lease is lost already.
    pub(crate) async fn begin(&mut self, epoch: Epoch) -> Result<(), SessionError> {
        for (position, series) in self.alerts.begin(epoch).await? {
            match position {
                Some(index) => self.previous[index].extend(series),
                None => self.inherited.extend(series),
            }
        }
        Ok(())
    }

    /// Ends the series and alerts of a group whose rules are gone.
    pub(crate) async fn end_all(&self, left: GroupMemory) {
        self.endings.end_removed(left.series, self.unlisted.clone());
        self.alerts.drop_from_state(&left.alerts).await;
    }

    /// Ends the series of earlier workers and rulers that an evaluation did not write. Those of a rule that `failed` stay, as its own do.
    async fn end_former(&mut self, failed: &[&RuleConfig], slot_ms: TimestampMs) {
        let rules = &self.group.rules;
        let has_run = |index: &mut usize| failed.iter().all(|rule| rule.name() != rules[*index].name());
        let unlisted = self.unlisted.extract_if(.., has_run).collect();
        self.endings.end_vanished(unlisted, slot_ms);
        let mut vanished = HashSet::new();
        for labels in self.inherited.extract_if(|labels| !failed.iter().any(|rule| is_named_by(rule, labels)))
        {
            if !self.previous.iter().any(|written| written.contains(&labels)) {
                vanished.insert(labels);
            }
        }
        self.endings.end_now(vanished, slot_ms).await;
    }

    /// Sends the firing alerts one last time, because this process has lost the cluster.
    pub(crate) async fn send_final(&mut self) {
        self.alerts.send_final().await;
    }

    /// Returns the work that keeps alerts firing while their rules are not evaluated.
    pub(crate) fn keep_firing(
        &mut self,
        membership: LiveMembership,
    ) -> impl Future<Output = Infallible> + use<> {
        self.alerts.keep_firing(membership)
    }

    /// Evaluates all rules for one slot, as long as the membership is valid.
    ///
    /// Cancel-safe: what is stored stays stored, and storing it again changes nothing.
    pub(crate) async fn evaluate(
        &mut self,
        slot_ms: TimestampMs,
        membership: LiveMembership,
    ) -> EvaluationEnd {
        let group = Arc::clone(&self.group);
        let began = Instant::now();
        let began_ms = TimestampMs::now();
        let mut samples = 0;
        let mut failed = Vec::new();
        let queriers = self.queriers.clone();
        for run in &group.inputs.independent {
            if self.session.membership() != Some(membership) {
                return EvaluationEnd::Stopped;
            }
            let queries =
                futures::stream::iter(run.clone()).map(|index| ask(&queriers, &group, index, slot_ms));
            let mut results = queries.buffer_unordered(QUERIES_AT_ONCE_MAX);
            while let Some(result) = results.next().await {
                if self.session.membership() != Some(membership) {
                    return EvaluationEnd::Stopped;
                }
                let rule = &group.rules[result.index];
                match self.apply(rule, result, slot_ms, membership).await {
                    // A rule at a limit has run to its end, so `previous` has all its series.
                    Ok(series) | Err(RulerError::SeriesRefused { series, .. }) => samples += series,
                    Err(RulerError::Deposed) => return EvaluationEnd::Stopped,
                    Err(_) => failed.push(rule),
                }
            }
        }
        self.end_former(&failed, slot_ms).await;
        match self.alerts.commit_slots(slot_ms).await {
            Ok(()) => {}
            Err(RulerError::Deposed) => return EvaluationEnd::Stopped,
            Err(error) => {
                let file = &group.file;
                let group = &group.name;
                warn!(
                    file,
                    group,
                    error = chain(&error),
                    "cannot save the last evaluation in the alert state"
                );
            }
        }
        let took = began.elapsed();
        self.status.note_group(began_ms, took);
        self.metrics.samples.set(samples as i64);
        self.metrics.last_evaluation.set(began_ms.seconds());
        self.metrics.last_duration.set(took.as_secs_f64());
        self.metrics.group_durations.observe(took.as_secs_f64());
        EvaluationEnd::Whole
    }

    /// Stores and sends the result of one rule, and updates its metrics and status; returns the number of its series.
    async fn apply(
        &mut self,
        rule: &RuleConfig,
        rule_result: RuleResult,
        slot_ms: TimestampMs,
        membership: LiveMembership,
    ) -> Result<usize, RulerError> {
        let RuleResult { index, began, began_ms, result } = rule_result;
        let result = match rule {
            RuleConfig::Recording(rule) => self.record((index, rule), result, slot_ms).await,
            RuleConfig::Alerting(rule) => self.alert((index, rule), result, slot_ms, membership).await,
        };
        if matches!(result, Err(RulerError::Deposed)) {
            return result;
        }
        let took = began.elapsed();
        self.metrics.evaluations.inc();
        self.metrics.rule_durations.observe(took.as_secs_f64());
        let error = result.as_ref().err().map(|error| chain(error));
        if let Some(error) = &error {
            self.metrics.failures.inc();
            let file = &self.group.file;
            let group = &self.group.name;
            warn!(file, group, rule = rule.name(), slot_ms = slot_ms.0, error, "evaluating a rule failed");
        }
        self.status.note_rule(
            index,
            began_ms,
            took,
            error,
            result.as_ref().is_err_and(RulerError::is_unanswered),
        );
        result
    }

    async fn record(
        &mut self,
        (index, rule): (usize, &RecordingRule),
        result: Result<Vec<QuerySample>, RulerError>,
        slot_ms: TimestampMs,
    ) -> Result<usize, RulerError> {
        let named = self.name(result?, rule).await?;
        if let (Some(tenants), Some(owner)) = (&self.tenants, &self.group.owner)
            && !named.is_empty()
            && let Some(message) = tenants.borrow().exceeds_cluster_rate(&owner.tenant, named.len() as u64)
        {
            return Err(RulerError::TenantRate(message));
        }
        self.store(index, named, slot_ms - self.group.query_offset_ms).await
    }

    /// Evaluates an alerting rule. Its alerts are sent even if their series could not be stored.
    async fn alert(
        &mut self,
        (index, rule): (usize, &AlertingRule),
        result: Result<Vec<QuerySample>, RulerError>,
        slot_ms: TimestampMs,
        membership: LiveMembership,
    ) -> Result<usize, RulerError> {
        let evaluation = self.alerts.evaluate((index, rule), slot_ms, result, &self.queriers).await;
        if matches!(evaluation, Err(RulerError::Alerts(alerts::RuleError::Limit { .. }))) {
            self.status.note_alerts(index, Vec::new());
        }
        let evaluation = evaluation?;
        self.status.note_alerts(index, evaluation.active);
        // Send the alerts first: storing the series of many alerts takes long.
        self.alerts.send_alerts((index, rule), slot_ms, membership).await;
        let series = evaluation.series.into_iter();
        let series = series.map(|(labels, value)| (labels, SampleValue::Float(value))).collect();
        self.store(index, series, slot_ms - self.group.query_offset_ms).await
    }

    /// Stores a rule's series, and ends those that it no longer produces; returns how many there are.
    ///
    /// A series that a limit refuses is an error, but only after everything else is done.
    async fn store(
        &mut self,
        index: usize,
        series: Vec<(LabelSet, SampleValue)>,
        time_ms: TimestampMs,
    ) -> Result<usize, RulerError> {
        let count = series.len();
        let returned: HashSet<LabelSet> = series.iter().map(|(labels, _)| labels.clone()).collect();
        // A series goes on under its canonical labels when one of its labels has become the cluster's.
        let external = session::external_labels(&self.session.state());
        let goes_on =
            |labels: &LabelSet| returned.contains(labels) || returned.contains(&external.canonical(labels));
        let vanished = self.previous[index].iter().filter(|labels| !goes_on(labels));
        let vanished: Vec<_> =
            vanished.map(|labels| (labels.clone(), SampleValue::Float(stale_nan()))).collect();
        // Series are remembered from before they are stored until their markers are, so they are ended even after an
        // interruption.
        self.previous[index].extend(returned.iter().cloned());
        let outcome = self.append(series, time_ms).await.map_err(RulerError::Append)?;
        self.warn_refused(index, &outcome);
        if !vanished.is_empty() {
            // Refused markers are not an error: another rule may write the same series by now.
            self.append(vanished, time_ms).await.map_err(RulerError::AppendStale)?;
        }
        self.previous[index] = returned;
        let Some(reason) = outcome.limit_reason() else { return Ok(count) };
        Err(RulerError::SeriesRefused {
            refused: outcome.over_limit,
            series: count,
            reason: reason.to_owned(),
        })
    }

    /// Names the result's series on the CPU pool; results may have many.
    async fn name(
        &self,
        result: Vec<QuerySample>,
        rule: &RecordingRule,
    ) -> Result<Vec<(LabelSet, SampleValue)>, RulerError> {
        let rule = rule.clone();
        let limit = self.group.limit;
        let state = self.session.state();
        let work = move || name_results(result, &rule, &session::external_labels(&state), limit);
        service::blocking(work).await.map_err(|_| RulerError::Worker("naming a rule's result"))?
    }

    async fn append(
        &self,
        series: Vec<(LabelSet, SampleValue)>,
        time_ms: TimestampMs,
    ) -> Result<AppendOutcome, StorageError> {
        if series.is_empty() {
            return Ok(AppendOutcome::default());
        }
        let write = |(labels, value)| match value {
            SampleValue::Float(value) => {
                SeriesWrite { samples: vec![(time_ms, value)], ..SeriesWrite::new(labels) }
            }
            SampleValue::Histogram(value) => {
                SeriesWrite { histograms: vec![(time_ms, value)], ..SeriesWrite::new(labels) }
            }
        };
        let request = WriteRequest { series: series.into_iter().map(write).collect(), metadata: Vec::new() };
        self.appender.append(request).await
    }

    fn warn_refused(&self, index: usize, outcome: &AppendOutcome) {
        // Refusals by a limit are logged as the rule's error.
        for (reason, samples) in outcome.refusals().filter(|_| outcome.refused() > outcome.over_limit) {
            self.log.warn("rule", reason, samples, || {
                let rule = self.group.rules[index].name();
                let first = outcome.first_refusal.as_deref().unwrap_or_default();
                format!("rule {rule} of group {} in {}: {first}", self.group.name, self.group.file)
            });
        }
    }
}

async fn ask(queriers: &LiveQueriers, group: &LoadedGroup, index: usize, slot_ms: TimestampMs) -> RuleResult {
    let (began, began_ms) = (Instant::now(), TimestampMs::now());
    let result = queriers.instant(group.rules[index].expr(), slot_ms - group.query_offset_ms).await;
    RuleResult { index, began, began_ms, result }
}
