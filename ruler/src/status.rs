//! The status of rule groups: the source of `/api/v1/rules`.

pub(crate) mod peers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alerts::{AlertHold, AlertState, RuleAlert};
use config::rules::{RuleConfig, RuleScope};
use model::{LabelSet, TimeRange, TimestampMs};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use proto::timers::{RULES_ALARM_DELAY, RULES_ALARM_DELAY_AFTER_WAIT};

use crate::definitions::expression::RuleExpression;
use crate::definitions::load::LoadedGroup;

/// How the last evaluation went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleHealth {
    /// Not evaluated by this process.
    Unknown,
    /// Its results are stored.
    Good,
    /// The last evaluation failed.
    Bad,
}

impl RuleHealth {
    /// Returns the HTTP API's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Good => "ok",
            Self::Bad => "err",
        }
    }
}

/// Rule with the result of its last evaluation.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleStatus {
    /// The rule itself, with the labels of its group.
    pub rule: RuleConfig,
    /// Its expression as the parser prints it.
    pub query: String,
    /// How the last evaluation went.
    pub health: RuleHealth,
    /// Why it failed, empty when it did not.
    pub last_error: String,
    /// The first warnings of the last evaluation.
    pub(crate) warnings: Vec<String>,
    /// The metrics that it needs and that have no series; `None` if they are not known.
    pub(crate) missing_metrics: Option<Vec<String>>,
    /// Wall clock at the beginning of the last evaluation, ms; `None` before the first.
    pub last_evaluation_ms: Option<TimestampMs>,
    /// Duration of the last evaluation.
    pub evaluation_time: Duration,
    /// The pending and firing alerts of an alerting rule, by their labels.
    pub alerts: Arc<[(LabelSet, RuleAlert)]>,
    /// The alerts that cannot be listed, because the ruler has no memory to load them.
    pub(crate) unloaded: AlertCounts,
}

/// How many alerts are in each active state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AlertCounts {
    pub(crate) firing: u64,
    pub(crate) pending: u64,
}

/// One rule group.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupStatus {
    /// The file that defines the group.
    pub file: String,
    /// Name of the group.
    pub name: String,
    /// How often it is evaluated.
    pub interval: Duration,
    /// How many series one rule may make; 0 for no limit.
    pub limit: u64,
    /// The clusters that it reads, if a setting says so.
    pub scope: Option<RuleScope>,
    /// Whether this process evaluates it now.
    pub owned: bool,
    /// Wall clock at the beginning of the last evaluation, ms; `None` before the first.
    pub last_evaluation_ms: Option<TimestampMs>,
    /// Duration of the last evaluation.
    pub evaluation_time: Duration,
    /// The latest time for which input of its recording rules arrived after they were evaluated.
    pub late_input: Option<TimeRange>,
    /// The latest evaluations that this ruler has given up, in that order.
    pub missing_results: Vec<MissingResults>,
    /// In the order of evaluation.
    pub rules: Vec<RuleStatus>,
}

/// Consecutive evaluations that a group's recording rules missed and did not make up for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingResults {
    /// From the timestamp of the first result to that of the last.
    pub time: TimeRange,
    /// Why the first one was given up.
    pub reason: String,
}

impl RuleStatus {
    fn is_blind(&self) -> bool {
        !self.warnings.is_empty() || self.missing_metrics.as_ref().is_some_and(|metrics| !metrics.is_empty())
    }

    fn find_drop_warning(&self) -> Option<&str> {
        self.warnings.iter().map(String::as_str).find(|warning| warning.contains(drops::SETTING))
    }

    pub(crate) fn list_holds(&self) -> impl Iterator<Item = &AlertHold> {
        self.alerts.iter().filter_map(|(_, alert)| alert.find_hold())
    }

    /// Returns Prometheus's name for the highest state of an alerting rule's alerts.
    pub fn state(&self) -> &'static str {
        let highest = self.alerts.iter().map(|(_, alert)| alert.stage.state()).max();
        match highest {
            Some(state) => state.as_str(),
            None if self.unloaded.firing > 0 => AlertState::Firing.as_str(),
            None if self.unloaded.pending > 0 => AlertState::Pending.as_str(),
            None if self.last_evaluation_ms.is_some() => "inactive",
            None => "unknown",
        }
    }
}

impl GroupStatus {
    pub(crate) fn new(group: &LoadedGroup) -> Self {
        Self {
            file: group.file.clone(),
            name: group.name.clone(),
            interval: Duration::from_millis(group.interval_ms as u64),
            limit: group.limit,
            scope: group.reads.scope,
            owned: false,
            last_evaluation_ms: None,
            evaluation_time: Duration::ZERO,
            late_input: None,
            missing_results: Vec::new(),
            rules: group.rules.iter().zip(&group.expressions).map(rule_status).collect(),
        }
    }
}

fn rule_status((rule, expression): (&RuleConfig, &RuleExpression)) -> RuleStatus {
    RuleStatus {
        rule: rule.clone(),
        query: expression.as_str().to_owned(),
        health: RuleHealth::Unknown,
        last_error: String::new(),
        warnings: Vec::new(),
        missing_metrics: None,
        last_evaluation_ms: None,
        evaluation_time: Duration::ZERO,
        alerts: Arc::from([]),
        unloaded: AlertCounts::default(),
    }
}

/// How many spans of missing results a group's status has. The log has all.
const MISSING_SPANS_MAX: usize = 5;
/// How many warnings a rule's status has, and how long each may be. The log has all.
const WARNINGS_MAX: usize = 5;
const WARNING_BYTES_MAX: usize = 512;

/// What is wrong with a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GroupProblem {
    /// None of its queries has been answered for too long.
    Stalled(String),
    /// The last evaluation of a rule failed.
    Failing(String),
}

struct GroupProgress {
    status: GroupStatus,
    /// When a query was last answered, or this process was last not responsible for the group.
    answered_at: Instant,
    /// Whether `answered_at` was last set because this process came back from a short absence.
    is_excused: bool,
    /// Why the group has waited for scrapers since then.
    wait: Option<String>,
    /// The rules that have failed since this ruler took the group, and whether each lacked a result.
    failed: BTreeMap<usize, bool>,
    /// Whether all rules have been evaluated since this ruler took the group.
    is_evaluated: bool,
    blind_rules: Gauge,
}

impl GroupProgress {
    /// Returns whether the last evaluation of every rule lacked a result.
    fn is_stalling(&self) -> bool {
        self.failed.values().filter(|is_unanswered| **is_unanswered).count() == self.status.rules.len()
    }

    /// Changes a rule, and keeps the gauge in step.
    fn change_rule(&mut self, index: usize, change: impl FnOnce(&mut RuleStatus)) {
        let rule = &mut self.status.rules[index];
        let was_blind = rule.is_blind();
        change(rule);
        self.blind_rules.inc_by(i64::from(rule.is_blind()) - i64::from(was_blind));
    }
}

/// A group's status, written by its worker and read by the API and the checks.
#[derive(Clone)]
pub(crate) struct SharedStatus(Arc<Mutex<GroupProgress>>);

impl SharedStatus {
    pub(crate) fn new(group: &LoadedGroup, blind_rules: Gauge) -> Self {
        let status = GroupStatus::new(group);
        Self(Arc::new(Mutex::new(GroupProgress {
            status,
            answered_at: Instant::now(),
            is_excused: false,
            wait: None,
            failed: BTreeMap::new(),
            is_evaluated: false,
            blind_rules,
        })))
    }

    pub(crate) fn get(&self) -> GroupStatus {
        self.0.lock().status.clone()
    }

    pub(crate) fn set_owned(&self, owned: bool) {
        let mut progress = self.0.lock();
        progress.status.owned = owned;
        progress.wait = None;
        progress.failed.clear();
        progress.is_evaluated = false;
        for index in 0..progress.status.rules.len() {
            progress.change_rule(index, |rule| {
                rule.warnings.clear();
                rule.missing_metrics = None;
            });
        }
    }

    pub(crate) fn note_warnings(&self, index: usize, warnings: &[String]) {
        let first = warnings.iter().take(WARNINGS_MAX);
        let warnings =
            first.map(|text| text[..text.floor_char_boundary(WARNING_BYTES_MAX)].to_owned()).collect();
        self.0.lock().change_rule(index, |rule| {
            let had_warning = rule.find_drop_warning().is_some();
            rule.warnings = warnings;
            if let Some(warning) = rule.find_drop_warning().filter(|_| !had_warning) {
                tracing::warn!(rule = rule.rule.name(), warning, "a rule needs series that are dropped");
            }
        });
    }

    /// Describes the first alerting rule that needs dropped series.
    pub(crate) fn describe_dropped_input(&self) -> Option<String> {
        let GroupStatus { name, rules, .. } = &self.0.lock().status;
        let mut alerting = rules.iter().filter(|status| matches!(status.rule, RuleConfig::Alerting(_)));
        alerting.find_map(|status| {
            Some(format!("rule {} of group {name}: {}", status.rule.name(), status.find_drop_warning()?))
        })
    }

    pub(crate) fn note_missing_metrics(&self, index: usize, metrics: Option<Vec<String>>) {
        self.0.lock().change_rule(index, |rule| rule.missing_metrics = metrics);
    }

    pub(crate) fn list_missing_metrics(&self, index: usize) -> Option<Vec<String>> {
        self.0.lock().status.rules[index].missing_metrics.clone()
    }

    pub(crate) fn note_rule(
        &self,
        index: usize,
        began_ms: TimestampMs,
        took: Duration,
        error: Option<String>,
        is_unanswered: bool,
    ) {
        let mut progress = self.0.lock();
        if !is_unanswered {
            progress.answered_at = Instant::now();
            progress.is_excused = false;
            progress.wait = None;
        }
        match error {
            Some(_) => progress.failed.insert(index, is_unanswered),
            None => progress.failed.remove(&index),
        };
        let rule = &mut progress.status.rules[index];
        rule.last_evaluation_ms = Some(began_ms);
        rule.evaluation_time = took;
        rule.health = if error.is_none() { RuleHealth::Good } else { RuleHealth::Bad };
        rule.last_error = error.unwrap_or_default();
    }

    pub(crate) fn note_alerts(
        &self,
        index: usize,
        loaded: Vec<(LabelSet, RuleAlert)>,
        unloaded: AlertCounts,
    ) {
        let alerts = loaded.into();
        let rule = &mut self.0.lock().status.rules[index];
        rule.alerts = alerts;
        rule.unloaded = unloaded;
    }

    pub(crate) fn count_held_alerts(&self) -> usize {
        self.0.lock().status.rules.iter().flat_map(RuleStatus::list_holds).count()
    }

    /// Forgets the alerts of all rules: another ruler knows them.
    pub(crate) fn forget_alerts(&self) {
        for rule in &mut self.0.lock().status.rules {
            rule.alerts = Arc::from([]);
            rule.unloaded = AlertCounts::default();
        }
    }

    pub(crate) fn note_group(&self, began_ms: TimestampMs, took: Duration) {
        let mut progress = self.0.lock();
        progress.is_evaluated = true;
        progress.status.last_evaluation_ms = Some(began_ms);
        progress.status.evaluation_time = took;
    }

    /// Notes a time whose input arrived late. It replaces the last one, unless the two overlap.
    pub(crate) fn note_late_input(&self, time: TimeRange) {
        let known = &mut self.0.lock().status.late_input;
        let start_ms = known
            .filter(|known| known.end >= time.start)
            .map_or(time.start, |known| known.start.min(time.start));
        *known = Some(TimeRange::new(start_ms, time.end));
    }

    /// Notes evaluations that were given up. Returns whether they begin a new span.
    pub(crate) fn note_missing(&self, time: TimeRange, reason: &str) -> bool {
        let status = &mut self.0.lock().status;
        let interval_ms = status.interval.as_millis() as i64;
        let spans = &mut status.missing_results;
        for known in spans.iter_mut().map(|span| &mut span.time) {
            if time.start <= known.end + interval_ms && known.start <= time.end + interval_ms {
                *known = TimeRange::new(known.start.min(time.start), known.end.max(time.end));
                return false;
            }
        }
        if spans.len() == MISSING_SPANS_MAX {
            spans.remove(0);
        }
        spans.push(MissingResults { time, reason: reason.to_owned() });
        true
    }

    /// Notes that a rule was left out because scrapers are behind. That is no failure, so its health stays.
    pub(crate) fn note_wait(&self, index: usize, reason: String) {
        let mut progress = self.0.lock();
        progress.status.rules[index].last_error.clone_from(&reason);
        if progress.wait.replace(reason.clone()).is_none() {
            tracing::info!(group = progress.status.name, reason, "rules of a group wait for scrapers");
        }
    }

    /// Notes that this process need not evaluate the group now.
    pub(crate) fn reset_stall_timer(&self) {
        let mut progress = self.0.lock();
        progress.answered_at = Instant::now();
        progress.is_excused = false;
    }

    /// Resets the timer, unless this call was also the last to do so: then the group has had no result in between.
    pub(crate) fn reset_stall_timer_once(&self) {
        let mut progress = self.0.lock();
        if !progress.is_excused {
            progress.answered_at = Instant::now();
            progress.is_excused = true;
        }
    }

    /// Returns whether this process cannot tell that the group works: it has not evaluated it since it took it, or gets no results.
    pub(crate) fn is_undecided(&self) -> bool {
        let progress = self.0.lock();
        !progress.is_evaluated || progress.is_stalling()
    }

    /// Returns what is wrong with a group that this process should evaluate.
    pub(crate) fn problem(&self, now: Instant) -> Option<GroupProblem> {
        let progress = self.0.lock();
        let GroupProgress { status, answered_at, wait, failed, .. } = &*progress;
        let location = || format!("group {:?} of {}", status.name, status.file);
        let first_failed = failed.keys().next().map(|index| &status.rules[*index]);
        let usual_limit = status.interval + RULES_ALARM_DELAY;
        let limit = if wait.is_some() { usual_limit.max(RULES_ALARM_DELAY_AFTER_WAIT) } else { usual_limit };
        if now.saturating_duration_since(*answered_at) > limit {
            let otherwise = wait.as_deref().unwrap_or(if status.owned {
                "its queries hang"
            } else {
                "no ruler can take it"
            });
            let reason = first_failed.map_or(otherwise, |rule| &rule.last_error);
            return Some(GroupProblem::Stalled(format!("{}: {reason}", location())));
        }
        // A group without any result is about to count as stalled, and one alarm is enough.
        let rule = first_failed.filter(|_| !progress.is_stalling())?;
        Some(GroupProblem::Failing(format!(
            "rule {:?} in {}: {}",
            rule.rule.name(),
            location(),
            rule.last_error
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RulerConfig;
    use crate::definitions::load::{NamedFile, resolve};

    #[test]
    fn a_group_fails_by_one_rule_and_stalls_without_any_answer() {
        let text = "groups: [{name: g, interval: 30s, rules: [{record: a, expr: x}, {record: b, expr: y}]}]";
        let file = NamedFile {
            name: "r.yml".to_owned(),
            file: config::rules::parse(text).expect("valid rules"),
            owner: None,
        };
        let status = SharedStatus::new(
            &resolve(&file, &RulerConfig::default()).next().expect("one group"),
            Gauge::default(),
        );
        let after = |seconds| status.problem(Instant::now() + Duration::from_secs(seconds));
        let fail = |index| {
            status.note_rule(index, TimestampMs::ZERO, Duration::ZERO, Some("no querier".to_owned()), true)
        };
        assert_eq!(after(0), None);
        assert_eq!(
            after(91),
            Some(GroupProblem::Stalled("group \"g\" of r.yml: no ruler can take it".to_owned()))
        );
        status.set_owned(true);
        status.note_wait(0, "the scrapers are behind".to_owned());
        assert_eq!(after(91), None);
        assert!(matches!(after(141), Some(GroupProblem::Stalled(text)) if text.contains("scrapers")));
        status.set_owned(true);
        fail(1);
        assert_eq!(
            after(0),
            Some(GroupProblem::Failing("rule \"b\" in group \"g\" of r.yml: no querier".to_owned()))
        );
        fail(0);
        assert_eq!(after(0), None);
        assert_eq!(after(91), Some(GroupProblem::Stalled("group \"g\" of r.yml: no querier".to_owned())));
    }
}
