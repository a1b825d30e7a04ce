//! The notifier's metrics, under Alertmanager's names where it has one.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use model::TimestampMs;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// Seconds, from a quick answer to the longest wait.
const LATENCY_BUCKETS: [f64; 7] = [0.05, 0.25, 1.0, 5.0, 10.0, 15.0, 20.0];

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct IntegrationLabel {
    pub(crate) integration: String,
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
    pub(crate) sent: Family<IntegrationLabel, Counter>,
    pub(crate) failed: Family<IntegrationLabel, Counter>,
    pub(crate) latency_seconds: Family<IntegrationLabel, Histogram>,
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
            latency_seconds: Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS)),
            alerts: Family::default(),
            silences: Family::default(),
            received: Family::default(),
            invalid: Counter::default(),
            reload_successful: Gauge::default(),
            reload_success_time_seconds: Gauge::default(),
            may_notify: Gauge::default(),
        };
        let sent = metrics.sent.clone();
        registry.register("alertmanager_notifications", "Attempted notifications", sent);
        let failed = metrics.failed.clone();
        registry.register("alertmanager_notifications_failed", "Notifications that failed", failed);
        let latency = metrics.latency_seconds.clone();
        registry.register(
            "alertmanager_notification_latency_seconds",
            "How long notifications took",
            latency,
        );
        registry.register("alertmanager_alerts", "Alerts by state", metrics.alerts.clone());
        registry.register("alertmanager_silences", "Silences by state", metrics.silences.clone());
        let received = metrics.received.clone();
        registry.register("alertmanager_alerts_received", "Alerts that were posted", received);
        let invalid = metrics.invalid.clone();
        registry.register("alertmanager_alerts_invalid", "Posted alerts that are not valid", invalid);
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
            "Whether this process is the one that notifies",
            metrics.may_notify.clone(),
        );
        metrics
    }

    /// Counts one attempt.
    pub(crate) fn attempted(&self, integration: &str, took: Duration, is_taken: bool) {
        let label = IntegrationLabel { integration: integration.to_owned() };
        self.sent.get_or_create(&label).inc();
        if !is_taken {
            self.failed.get_or_create(&label).inc();
        }
        self.latency_seconds.get_or_create(&label).observe(took.as_secs_f64());
    }

    /// Records whether a reload succeeded.
    pub(crate) fn reloaded(&self, now_ms: TimestampMs, is_valid: bool) {
        self.reload_successful.set(i64::from(is_valid));
        if is_valid {
            self.reload_success_time_seconds.set(now_ms.seconds());
        }
    }
}
