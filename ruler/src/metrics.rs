//! The ruler's metrics, with Prometheus's names (`rules/group.go`, `NewGroupMetrics`).

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

use crate::definitions::load::LoadedGroup;

/// Seconds; Prometheus has summaries of the same names, whose quantiles cannot be added up over rulers.
const DURATION_BUCKETS: [f64; 9] = [0.001, 0.005, 0.02, 0.1, 0.5, 2.0, 10.0, 60.0, 300.0];

/// One group, `file;name`; bounded by the rule files.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabel {
    rule_group: String,
}

type Seconds = Gauge<f64, AtomicU64>;

service::metrics! {
    /// All metrics of a ruler.
    pub(crate) struct RulerMetrics {
        /// The total number of rule evaluations.
        evaluations: Family<GroupLabel, Counter> = "prometheus_rule_evaluations",
        /// The total number of rule evaluation failures.
        failures: Family<GroupLabel, Counter> = "prometheus_rule_evaluation_failures",
        /// The total number of scheduled rule group evaluations, whether executed or missed.
        iterations: Family<GroupLabel, Counter> = "prometheus_rule_group_iterations",
        /// The total number of rule group evaluations missed due to slow rule group evaluation.
        missed: Family<GroupLabel, Counter> = "prometheus_rule_group_iterations_missed",
        /// The timestamp of the last rule group evaluation in seconds.
        last_evaluation: Family<GroupLabel, Seconds> = "prometheus_rule_group_last_evaluation_timestamp_seconds",
        /// The duration of the last rule group evaluation.
        last_duration: Family<GroupLabel, Seconds> = "prometheus_rule_group_last_duration_seconds",
        /// The interval of a rule group.
        interval: Family<GroupLabel, Seconds> = "prometheus_rule_group_interval_seconds",
        /// The number of rules.
        rules: Family<GroupLabel, Gauge> = "prometheus_rule_group_rules",
        /// The number of samples returned during the last rule group evaluation.
        samples: Family<GroupLabel, Gauge> = "prometheus_rule_group_last_evaluation_samples",
        /// Evaluations of a group's recording rules that were skipped, or failed for lack of an answer
        recordings_missed: Family<GroupLabel, Counter> = "norn_ruler_recordings_missed",
        /// Missed evaluations of a group's recording rules that were made up for
        recordings_filled: Family<GroupLabel, Counter> = "norn_ruler_recordings_filled",
        /// Missed evaluations of a group's recording rules that were given up
        recordings_abandoned: Family<GroupLabel, Counter> = "norn_ruler_recordings_abandoned",
        /// Rules of a group that name a metric without any series, or whose last evaluation had a warning
        blind_rules: Family<GroupLabel, Gauge> = "norn_ruler_blind_rules",
        /// Alerts of a group that fire only because their input was missing
        held_alerts: Family<GroupLabel, Gauge> = "norn_ruler_held_alerts",
        /// The duration for a rule to execute.
        rule_durations: Histogram = "prometheus_rule_evaluation_duration_seconds" => Histogram::new(DURATION_BUCKETS),
        /// The duration of rule group evaluations.
        group_durations: Histogram = "prometheus_rule_group_duration_seconds" => Histogram::new(DURATION_BUCKETS),
        /// Rule groups that this process evaluates
        owned: Gauge = "norn_ruler_groups_held",
        /// Failures to find or to end the series that a rule group no longer writes
        pub(crate) failed_endings: Counter = "norn_ruler_series_endings_failed",
        pub(crate) alerts: AlertMetrics = group,
    }
}

service::metrics! {
    /// Metrics shared by all alerting rules.
    pub(crate) struct AlertMetrics in "norn_ruler" {
        /// Alerts that did not fit into the cluster's alert state, and are sent anyway
        pub(crate) not_remembered: Counter = "alerts_not_remembered",
        /// Series of alerting rules' results that became no alerts because their rule has too many, at each evaluation
        pub(crate) left_out: Counter = "alerts_left_out",
        pub(crate) templates: TemplateMetrics = group,
    }
}

service::metrics! {
    /// Metrics of alert templates.
    pub(crate) struct TemplateMetrics in "prometheus_template_text" {
        /// The total number of template text expansions.
        pub(crate) expansions: Counter = "expansions",
        /// The total number of template text expansion failures.
        pub(crate) failures: Counter = "expansion_failures",
    }
}

/// One group's handles.
pub(crate) struct GroupMetrics {
    pub(crate) evaluations: Counter,
    pub(crate) failures: Counter,
    pub(crate) iterations: Counter,
    pub(crate) missed: Counter,
    pub(crate) last_evaluation: Seconds,
    pub(crate) last_duration: Seconds,
    pub(crate) samples: Gauge,
    pub(crate) held_alerts: Gauge,
    /// How many groups this process owns; shared by all.
    pub(crate) owned: Gauge,
    pub(crate) rule_durations: Histogram,
    pub(crate) group_durations: Histogram,
}

/// One group's counters of missed evaluations.
#[derive(Clone, Default)]
pub(crate) struct CatchUpMetrics {
    pub(crate) missed: Counter,
    pub(crate) filled: Counter,
    pub(crate) abandoned: Counter,
}

impl RulerMetrics {
    pub(crate) fn catch_up(&self, group: &LoadedGroup) -> CatchUpMetrics {
        let label = GroupLabel { rule_group: group.key() };
        CatchUpMetrics {
            missed: self.recordings_missed.get_or_create(&label).clone(),
            filled: self.recordings_filled.get_or_create(&label).clone(),
            abandoned: self.recordings_abandoned.get_or_create(&label).clone(),
        }
    }

    pub(crate) fn blind_rules(&self, group: &LoadedGroup) -> Gauge {
        self.blind_rules.get_or_create(&GroupLabel { rule_group: group.key() }).clone()
    }

    /// Removes the metrics of a group that is gone.
    pub(crate) fn forget(&self, group: &LoadedGroup) {
        let label = GroupLabel { rule_group: group.key() };
        for counts in [&self.evaluations, &self.failures, &self.iterations, &self.missed] {
            counts.remove(&label);
        }
        for counts in [&self.recordings_missed, &self.recordings_filled, &self.recordings_abandoned] {
            counts.remove(&label);
        }
        for seconds in [&self.last_evaluation, &self.last_duration, &self.interval] {
            seconds.remove(&label);
        }
        for sizes in [&self.rules, &self.samples, &self.blind_rules, &self.held_alerts] {
            sizes.remove(&label);
        }
    }

    /// Resolves a group's handles and sets what never changes.
    pub(crate) fn group(&self, group: &LoadedGroup) -> GroupMetrics {
        let label = GroupLabel { rule_group: group.key() };
        self.interval.get_or_create(&label).set(group.interval_ms as f64 / 1000.0);
        self.rules.get_or_create(&label).set(group.rules.len() as i64);
        GroupMetrics {
            evaluations: self.evaluations.get_or_create(&label).clone(),
            failures: self.failures.get_or_create(&label).clone(),
            iterations: self.iterations.get_or_create(&label).clone(),
            missed: self.missed.get_or_create(&label).clone(),
            last_evaluation: self.last_evaluation.get_or_create(&label).clone(),
            last_duration: self.last_duration.get_or_create(&label).clone(),
            samples: self.samples.get_or_create(&label).clone(),
            held_alerts: self.held_alerts.get_or_create(&label).clone(),
            owned: self.owned.clone(),
            rule_durations: self.rule_durations.clone(),
            group_durations: self.group_durations.clone(),
        }
    }
}
