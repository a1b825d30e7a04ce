//! The notifier's metrics, under Alertmanager's names where it has one.

use std::sync::atomic::AtomicU64;

use alertmanager::receivers::DeliveryVerdict;
use model::TimestampMs;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use service::alarm_inputs::{DeliveryDelay, format_labels};
use service::{AlarmInputs, MetricsRegistry};

use crate::delivery::{DeliveryOutcome, DeliveryResult};
use crate::queues::{DeliveryReport, IntegrationKey};
use crate::response::FailureKind;

/// Seconds, from a quick response to the longest wait.
const LATENCY_BUCKETS: [f64; 7] = [0.05, 0.25, 1.0, 5.0, 10.0, 15.0, 20.0];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct IntegrationLabel {
    integration: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FailureLabels {
    integration: String,
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QueueLabels {
    receiver: String,
    integration: String,
    index: u32,
}

impl From<&IntegrationKey> for QueueLabels {
    fn from(key: &IntegrationKey) -> Self {
        Self { receiver: key.receiver.clone(), integration: key.integration.clone(), index: key.index }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct StateLabel {
    pub(crate) state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct StatusLabel {
    pub(crate) status: &'static str,
}

service::metrics! {
    /// Handles to all metrics of the role.
    pub(crate) struct NotifierMetrics {
        /// Notifications that were delivered or failed
        sent: Family<IntegrationLabel, Counter> = "alertmanager_notifications",
        /// Notifications that were refused, or not delivered by their group's next interval
        failed: Family<FailureLabels, Counter> = "alertmanager_notifications_failed",
        /// Attempts to deliver a notification
        requests: Family<IntegrationLabel, Counter> = "alertmanager_notification_requests",
        /// Failed attempts to deliver a notification
        requests_failed: Family<IntegrationLabel, Counter> = "alertmanager_notification_requests_failed",
        /// Duration of attempts to deliver a notification
        latency_seconds: Family<IntegrationLabel, Histogram> = "alertmanager_notification_latency_seconds"
            => Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS)),
        /// Notifications that are due and that the integration has not accepted yet
        undelivered: Family<QueueLabels, Gauge> = "norn_alertmanager_undelivered_notifications",
        /// How long the oldest undelivered notification of the integration has been due
        delay_seconds: Family<QueueLabels, Gauge<f64, AtomicU64>> = "norn_alertmanager_delivery_delay_seconds",
        /// Attempts in which a template failed
        template_failures: Family<QueueLabels, Counter> = "norn_alertmanager_template_failures",
        /// Alerts by state
        pub(crate) alerts: Family<StateLabel, Gauge> = "alertmanager_alerts",
        /// Silences by state
        pub(crate) silences: Family<StateLabel, Gauge> = "alertmanager_silences",
        /// Alerts received through the API
        pub(crate) received: Family<StatusLabel, Counter> = "alertmanager_alerts_received",
        /// Received alerts that were invalid
        pub(crate) invalid: Counter = "alertmanager_alerts_invalid",
        /// Whether the last configuration reload attempt was successful
        pub(crate) reload_successful: Gauge = "alertmanager_config_last_reload_successful",
        /// Timestamp of the last successful configuration reload
        pub(crate) reload_success_time_seconds: Gauge<f64, AtomicU64>
            = "alertmanager_config_last_reload_success_timestamp_seconds",
        /// Whether this process holds the notification lease
        pub(crate) may_notify: Gauge = "norn_alertmanager_notifies",
        alarm_inputs: AlarmInputs,
    }
}

impl NotifierMetrics {
    /// Creates the metrics, registers them, and connects them to the process's alarms.
    pub(crate) fn new(registry: &MetricsRegistry) -> Self {
        let metrics = Self { alarm_inputs: registry.alarm_inputs(), ..Self::default() };
        registry.register(|registry| metrics.register(registry));
        metrics
    }

    /// Counts one attempt, and its notification unless that is retried.
    pub(crate) fn attempted(&self, result: &DeliveryResult) {
        let DeliveryOutcome::Answered(response) = &result.outcome else { return };
        let label = IntegrationLabel { integration: result.key.integration.clone() };
        self.requests.get_or_create(&label).inc();
        self.latency_seconds.get_or_create(&label).observe(result.took.as_secs_f64());
        if response.verdict == DeliveryVerdict::Taken {
            self.sent.get_or_create(&label).inc();
        } else {
            self.requests_failed.get_or_create(&label).inc();
        }
        if matches!(response.verdict, DeliveryVerdict::Refused(_)) {
            self.count_failed(&label.integration, response.kind);
        }
        if !result.template_errors.is_empty() {
            self.template_failures.get_or_create(&(&IntegrationKey::from(&result.key)).into()).inc();
        }
    }

    fn count_failed(&self, integration: &str, kind: FailureKind) {
        let integration = integration.to_owned();
        self.sent.get_or_create(&IntegrationLabel { integration: integration.clone() }).inc();
        self.failed.get_or_create(&FailureLabels { integration, reason: kind.as_str() }).inc();
    }

    /// Shows the queues of a report in place of those of the one before, and counts the notifications that have expired.
    pub(crate) fn show_queues(&self, before: &DeliveryReport, report: &DeliveryReport) {
        self.alarm_inputs.set_delivery_delay(find_longest_delay(report));
        for (key, kinds) in &report.expired {
            for kind in kinds {
                self.count_failed(&key.integration, *kind);
            }
        }
        for key in before.integrations.keys().filter(|key| !report.integrations.contains_key(key)) {
            self.undelivered.remove(&key.into());
            self.delay_seconds.remove(&key.into());
            self.template_failures.remove(&key.into());
        }
        for (key, status) in &report.integrations {
            let labels = QueueLabels::from(key);
            self.undelivered.get_or_create(&labels).set(status.undelivered as i64);
            self.delay_seconds.get_or_create(&labels).set(status.delay.as_secs_f64());
            // Counters begin at 0, or `increase` would miss the first failure.
            self.template_failures.get_or_create(&labels).inc_by(0);
            for counters in [&self.sent, &self.requests, &self.requests_failed] {
                counters.get_or_create(&IntegrationLabel { integration: key.integration.clone() }).inc_by(0);
            }
            for reason in FailureKind::ALL.map(FailureKind::as_str) {
                self.failed
                    .get_or_create(&FailureLabels { integration: key.integration.clone(), reason })
                    .inc_by(0);
            }
        }
    }

    /// Records whether a reload succeeded.
    pub(crate) fn reloaded(&self, now_ms: TimestampMs, is_valid: bool) {
        self.reload_successful.set(i64::from(is_valid));
        if is_valid {
            self.reload_success_time_seconds.set(now_ms.seconds());
        }
    }
}

fn find_longest_delay(report: &DeliveryReport) -> Option<DeliveryDelay> {
    let (key, status) = report.integrations.iter().max_by_key(|(_, status)| status.delay)?;
    let index = key.index.to_string();
    let integration =
        format_labels(&[("receiver", &key.receiver), ("integration", &key.integration), ("index", &index)]);
    Some(DeliveryDelay { integration, delay: status.delay })
}
