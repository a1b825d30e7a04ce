//! The rule groups, and the result of their last evaluation.
//!
//! The types that derive `Serialize` are responses of the HTTP API, so the names of their fields must stay.

use std::collections::BTreeMap;

use async_trait::async_trait;
use model::{LabelSet, TimestampMs};
use serde::Serialize;
use storage::StorageError;

use crate::encoding::as_json;

/// The kind of a rule.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum RuleKind {
    /// The rule records a series.
    #[default]
    Recording,
    /// The rule makes alerts.
    Alerting {
        /// The highest state of its alerts: `firing`, `pending`, `inactive`; or `unknown`.
        state: String,
        /// For how long its series must be there before it fires.
        #[serde(rename = "duration", serialize_with = "as_json::finite")]
        for_seconds: f64,
        /// For how long it keeps firing without them.
        #[serde(rename = "keepFiringFor", serialize_with = "as_json::finite")]
        keep_firing_for_seconds: f64,
        /// Annotation templates for the alerts, not expanded.
        annotations: BTreeMap<String, String>,
        /// The pending and firing alerts; `None` if they were not requested. A response writes them in parts, after the other members.
        #[serde(skip)]
        alerts: Option<Vec<ActiveAlert>>,
    },
}

/// An alert that is pending or firing.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ActiveAlert {
    /// Labels of the alert.
    #[serde(serialize_with = "as_json::labels")]
    pub labels: LabelSet,
    /// Expanded annotations of the rule.
    pub annotations: BTreeMap<String, String>,
    /// `pending` or `firing`.
    pub state: &'static str,
    /// When it became active, ms.
    #[serde(rename = "activeAt", serialize_with = "as_json::rfc3339")]
    pub active_at_ms: TimestampMs,
    /// Since when it fires only because of the rule's `keep_firing_for`, ms.
    #[serde(
        rename = "keepFiringSince",
        serialize_with = "as_json::rfc3339",
        skip_serializing_if = "Option::is_none"
    )]
    pub kept_since_ms: Option<TimestampMs>,
    /// Set if it fires only because its input was missing.
    #[serde(rename = "held", skip_serializing_if = "Option::is_none")]
    pub hold: Option<AlertHold>,
    /// The last value of its series.
    #[serde(serialize_with = "as_json::exponential")]
    pub value: f64,
}

/// Why an alert fires although its rule's result lacks it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AlertHold {
    /// What was missing.
    pub reason: String,
    /// When it ends at the latest, ms; `None` while the alert waits for its cluster.
    #[serde(rename = "until", serialize_with = "as_json::rfc3339", skip_serializing_if = "Option::is_none")]
    pub latest_end_ms: Option<TimestampMs>,
}

/// The held alerts of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HeldAlerts {
    /// How many there are, also among those that are not listed.
    pub count: u64,
    /// The hold that may end last.
    #[serde(flatten)]
    pub last: AlertHold,
}

impl HeldAlerts {
    /// Summarizes the holds of some alerts; `None` if they have none.
    pub(crate) fn from_alerts(alerts: &[ActiveAlert]) -> Option<Self> {
        let holds = || alerts.iter().filter_map(|alert| alert.hold.as_ref());
        let last = holds().max_by_key(|hold| hold.latest_end_ms.unwrap_or(TimestampMs::MAX))?;
        Some(Self { count: holds().count() as u64, last: last.clone() })
    }
}

impl ActiveAlert {
    /// Returns the value as Prometheus prints it.
    pub fn value_text(&self) -> String {
        as_json::format_exponential(self.value)
    }
}

/// Whether alerts are listed with their rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertList {
    /// Rules are listed with their alerts.
    Listed,
    /// Alerts are omitted: there may be many.
    LeftOut,
    /// Each rule has at most this many, firing ones first, and the others are counted.
    First(usize),
}

impl AlertList {
    /// Returns the limit of [`Self::First`].
    pub fn limit(self) -> Option<u64> {
        match self {
            Self::First(limit) => Some(limit as u64),
            Self::Listed | Self::LeftOut => None,
        }
    }
}

/// How many alerts of a rule lie beyond the limit of [`AlertList::First`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct OmittedAlerts {
    /// Those that fire.
    pub firing: u64,
    /// Those that are pending.
    pub pending: u64,
}

/// The Alertmanagers that alerts are sent to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alertmanagers {
    /// URLs of the Alertmanagers that receive alerts.
    pub active: Vec<String>,
    /// URLs of the Alertmanagers that relabeling drops.
    pub dropped: Vec<String>,
    /// Warnings about parts that may be missing.
    pub warnings: Vec<String>,
}

/// What a rule cannot see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BlindSpots {
    /// Those of its last evaluation, such as that a cluster was left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The metrics that it names, and that have no series.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_metrics: Vec<String>,
    /// Whether `missing_metrics` is known.
    #[serde(rename = "metricsChecked", skip_serializing_if = "as_json::is_default")]
    pub is_checked: bool,
}

/// Rule with the result of its last evaluation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rule {
    /// Recording or alerting.
    pub kind: RuleKind,
    /// The alerts that `kind` does not list because of a limit.
    pub omitted_alerts: OmittedAlerts,
    /// `None` if no alert is held.
    pub held_alerts: Option<HeldAlerts>,
    /// Why a label or an annotation of one of its alerts failed to expand, or empty.
    pub template_error: String,
    /// The series it records, or the alert.
    pub name: String,
    /// Expression of the rule.
    pub query: String,
    /// Labels it adds.
    pub labels: BTreeMap<String, String>,
    /// `ok`, `err` or `unknown`.
    pub health: String,
    /// Why the last evaluation failed, or empty.
    pub last_error: String,
    /// They leave `health` as it is.
    pub blind_spots: BlindSpots,
    /// When it was last evaluated, ms; 0 before the first time.
    pub last_evaluation_ms: TimestampMs,
    /// Duration of the last evaluation.
    pub evaluation_seconds: f64,
}

impl Rule {
    /// Applies the limit of [`AlertList::First`].
    pub(crate) fn limit_alerts(&mut self, limit: usize) {
        if let RuleKind::Alerting { alerts: Some(alerts), .. } = &mut self.kind
            && alerts.len() > limit
        {
            alerts.sort_by_key(|alert| alert.state != "firing");
            for alert in alerts.drain(limit..) {
                self.omitted_alerts.firing += u64::from(alert.state == "firing");
                self.omitted_alerts.pending += u64::from(alert.state != "firing");
            }
        }
    }
}

/// Which clusters the rules of a group read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupScope {
    /// Their own cluster, and those that a rule names.
    #[default]
    Named,
    /// Only their own cluster.
    Own,
    /// All clusters.
    All,
}

/// The cluster that evaluates a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct GroupCluster {
    /// A name by which queries can choose it.
    pub name: String,
    /// Its external labels.
    pub labels: BTreeMap<String, String>,
    /// Whether it is the querier's own.
    #[serde(rename = "own")]
    pub is_own: bool,
    /// The URL of its web page; empty if it is not known.
    pub url: String,
}

/// Consecutive evaluations that a group's recording rules missed and did not make up for.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MissingResults {
    /// The time of the first one.
    #[serde(serialize_with = "as_json::rfc3339")]
    pub start: TimestampMs,
    /// The time of the last one.
    #[serde(serialize_with = "as_json::rfc3339")]
    pub end: TimestampMs,
    /// Why the first one was given up.
    pub reason: String,
}

/// Rules that are evaluated together, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleGroup {
    /// The latest time for which input of its recording rules arrived after they were evaluated.
    pub late_input: Option<model::TimeRange>,
    /// The latest evaluations that were given up.
    pub missing_results: Vec<MissingResults>,
    /// Its name, unique within the file.
    pub name: String,
    /// The file that defines it.
    pub file: String,
    /// `None` if it is not known.
    pub cluster: Option<GroupCluster>,
    /// Which clusters its rules read.
    pub scope: GroupScope,
    /// How often it is evaluated.
    pub interval_seconds: f64,
    /// How many series or alerts a rule may make; 0 for any number.
    pub limit: u64,
    /// Rules of the group, in order.
    pub rules: Vec<Rule>,
    /// When it was last evaluated, ms; 0 before the first time.
    pub last_evaluation_ms: TimestampMs,
    /// Duration of the last evaluation.
    pub evaluation_seconds: f64,
}

/// All rule groups, as the API lists them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleGroups {
    /// The groups, sorted by file and position within it.
    pub groups: Vec<RuleGroup>,
    /// A group for each cluster in which built-in alarms fire, with a rule without an expression for each of them.
    pub alarms: Vec<RuleGroup>,
    /// Warnings about parts that may be missing.
    pub warnings: Vec<String>,
}

/// Provides the rule groups.
#[async_trait]
pub trait RulesSource: Send + Sync {
    /// Returns all groups of the clusters that are named, or of all when none is.
    ///
    /// # Errors
    /// When no member could be reached.
    async fn groups(&self, alerts: AlertList, clusters: &[String]) -> Result<RuleGroups, StorageError>;

    /// Returns the Alertmanagers that alerts are sent to.
    ///
    /// # Errors
    /// When no member could be reached.
    async fn alertmanagers(&self) -> Result<Alertmanagers, StorageError>;
}
