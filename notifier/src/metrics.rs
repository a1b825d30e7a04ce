//! The notifier's metrics, under Alertmanager's names where it has one.

use std::sync::atomic::AtomicU64;

use alertmanager::receivers::DeliveryVerdict;
use model::TimestampMs;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::answer::FailureKind;
use crate::delivery::{DeliveryOutcome, DeliveryResult};
use crate::queues::{DeliveryReport, IntegrationKey};

/// Seconds, from a quick answer to the longest wait.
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

/// Handles to all metrics of the role.
#[derive(Clone, Debug)]
pub(crate) struct NotifierMetrics {
    sent: Family<IntegrationLabel, Counter>,
    failed: Family<FailureLabels, Counter>,
    requests: Family<IntegrationLabel, Counter>,
    requests_failed: Family<IntegrationLabel, Counter>,
    undelivered: Family<QueueLabels, Gauge>,
    delay_seconds: Family<QueueLabels, Gauge<f64, AtomicU64>>,
    template_failures: Family<QueueLabels, Counter>,
    latency_seconds: Family<IntegrationLabel, Histogram>,
    pub(crate) alerts: Family<StateLabel, Gauge>,
    pub(crate) silences: Family<StateLabel, Gauge>,
    pub(crate) received: Family<StatusLabel, Counter>,
    pub(crate) invalid: Counter,
    pub(crate) reload_successful: Gauge,
    pub(crate) reload_success_time_seconds: Gauge<f64, AtomicU64>,
    pub(crate) may_notify: Gauge,
}

impl NotifierMetrics {
    /// Registers all metrics.
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self {
            sent: Family::default(),
            failed: Family::default(),
            requests: Family::default(),
            requests_failed: Family::default(),
            undelivered: Family::default(),
            delay_seconds: Family::default(),
            template_failures: Family::default(),
            latency_seconds: Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS)),
            alerts: Family::default(),
            silences: Family::default(),
            received: Family::default(),
            invalid: Counter::default(),
            reload_successful: Gauge::default(),
            reload_success_time_seconds: Gauge::default(),
            may_notify: Gauge::default(),
        };
        metrics.register_deliveries(registry);
        registry.register("alertmanager_alerts", "Alerts by state", metrics.alerts.clone());
        registry.register("alertmanager_silences", "Silences by state", metrics.silences.clone());
        let received = metrics.received.clone();
        registry.register("alertmanager_alerts_received", "Alerts received through the API", received);
        let invalid = metrics.invalid.clone();
        registry.register("alertmanager_alerts_invalid", "Received alerts that were invalid", invalid);
        registry.register(
            "alertmanager_config_last_reload_successful",
            "Whether the last configuration reload attempt was successful",
            metrics.reload_successful.clone(),
        );
        registry.register(
            "alertmanager_config_last_reload_success_timestamp_seconds",
            "Timestamp of the last successful configuration reload",
            metrics.reload_success_time_seconds.clone(),
        );
        registry.register(
            "norn_alertmanager_notifies",
            "Whether this process holds the notification lease",
            metrics.may_notify.clone(),
        );
        metrics
    }

    fn register_deliveries(&self, registry: &mut Registry) {
        registry.register(
            "alertmanager_notifications",
            "Notifications that were delivered or failed",
            self.sent.clone(),
        );
        registry.register(
            "alertmanager_notifications_failed",
            "Notifications that were refused, or not delivered by their group's next interval",
            self.failed.clone(),
        );
        registry.register(
            "alertmanager_notification_requests",
            "Attempts to deliver a notification",
            self.requests.clone(),
        );
        registry.register(
            "alertmanager_notification_requests_failed",
            "Failed attempts to deliver a notification",
            self.requests_failed.clone(),
        );
        registry.register(
            "alertmanager_notification_latency_seconds",
            "Duration of attempts to deliver a notification",
            self.latency_seconds.clone(),
        );
        registry.register(
            "norn_alertmanager_undelivered_notifications",
            "Notifications that are due and that the integration has not accepted yet",
            self.undelivered.clone(),
        );
        registry.register(
            "norn_alertmanager_delivery_delay_seconds",
            "How long the oldest undelivered notification of the integration has been due",
            self.delay_seconds.clone(),
        );
        registry.register(
            "norn_alertmanager_template_failures",
            "Attempts in which a template failed",
            self.template_failures.clone(),
        );
    }

    /// Counts one attempt, and its notification unless that is retried.
    pub(crate) fn attempted(&self, result: &DeliveryResult) {
        let DeliveryOutcome::Answered(answer) = &result.outcome else { return };
        let label = IntegrationLabel { integration: result.key.integration.clone() };
        self.requests.get_or_create(&label).inc();
        self.latency_seconds.get_or_create(&label).observe(result.took.as_secs_f64());
        if answer.verdict == DeliveryVerdict::Taken {
            self.sent.get_or_create(&label).inc();
        } else {
            self.requests_failed.get_or_create(&label).inc();
        }
        if matches!(answer.verdict, DeliveryVerdict::Refused(_)) {
            self.count_failed(&label.integration, answer.kind);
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
