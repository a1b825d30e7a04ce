//! The status of rule groups: the source of `/api/v1/rules`.

use std::sync::Arc;
use std::time::Duration;

use alerts::RuleAlert;
use config::rules::RuleConfig;
use model::{LabelSet, TimestampMs};
use parking_lot::Mutex;

use crate::load::LoadedGroup;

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
    /// Wall clock at the beginning of the last evaluation, ms; `None` before the first.
    pub last_evaluation_ms: Option<TimestampMs>,
    /// Duration of the last evaluation.
    pub evaluation_time: Duration,
    /// The pending and firing alerts of an alerting rule, by their labels.
    pub alerts: Arc<[(LabelSet, RuleAlert)]>,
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
    /// Whether this process evaluates it now.
    pub held: bool,
    /// Wall clock at the beginning of the last evaluation, ms; `None` before the first.
    pub last_evaluation_ms: Option<TimestampMs>,
    /// Duration of the last evaluation.
    pub evaluation_time: Duration,
    /// In the order of evaluation.
    pub rules: Vec<RuleStatus>,
}

impl RuleStatus {
    /// Returns Prometheus's name for the highest state of an alerting rule's alerts.
    pub fn state(&self) -> &'static str {
        let highest = self.alerts.iter().map(|(_, alert)| alert.stage.state()).max();
        match highest {
            Some(state) => state.as_str(),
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
            held: false,
            last_evaluation_ms: None,
            evaluation_time: Duration::ZERO,
            rules: group.rules.iter().map(rule_status).collect(),
        }
    }
}

fn rule_status(rule: &RuleConfig) -> RuleStatus {
    let expr = match rule {
        RuleConfig::Recording(rule) => &rule.expr,
        RuleConfig::Alerting(rule) => &rule.expr,
    };
    RuleStatus {
        rule: rule.clone(),
        query: promql::parse(expr).map_or_else(|_| expr.clone(), |expr| expr.to_string()),
        health: RuleHealth::Unknown,
        last_error: String::new(),
        last_evaluation_ms: None,
        evaluation_time: Duration::ZERO,
        alerts: Arc::from([]),
    }
}

/// A group's status, written by its worker and read by the API.
#[derive(Clone)]
pub(crate) struct SharedStatus(Arc<Mutex<GroupStatus>>);

impl SharedStatus {
    pub(crate) fn new(group: &LoadedGroup) -> Self {
        Self(Arc::new(Mutex::new(GroupStatus::new(group))))
    }

    pub(crate) fn get(&self) -> GroupStatus {
        self.0.lock().clone()
    }

    pub(crate) fn set_held(&self, held: bool) {
        self.0.lock().held = held;
    }

    pub(crate) fn note_rule(
        &self,
        index: usize,
        began_ms: TimestampMs,
        took: Duration,
        error: Option<String>,
    ) {
        let mut status = self.0.lock();
        let rule = &mut status.rules[index];
        rule.last_evaluation_ms = Some(began_ms);
        rule.evaluation_time = took;
        rule.health = if error.is_none() { RuleHealth::Good } else { RuleHealth::Bad };
        rule.last_error = error.unwrap_or_default();
    }

    pub(crate) fn note_alerts(&self, index: usize, alerts: Vec<(LabelSet, RuleAlert)>) {
        let alerts = alerts.into();
        self.0.lock().rules[index].alerts = alerts;
    }

    /// Forgets the alerts of all rules: another ruler knows them.
    pub(crate) fn forget_alerts(&self) {
        self.0.lock().rules.iter_mut().for_each(|rule| rule.alerts = Arc::from([]));
    }

    pub(crate) fn note_group(&self, began_ms: TimestampMs, took: Duration) {
        let mut status = self.0.lock();
        status.last_evaluation_ms = Some(began_ms);
        status.evaluation_time = took;
    }
}
