//! Metrics of pushes, by protocol, and the log of what they lose.

use std::time::Duration;

use intake::{Protocol, PushObserver, PushOutcome, PushRefusal, PushVerdict, RefusalReason};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use service::{AlarmInputs, MetricsRegistry};
use session::LossLog;
use tracing::info;

/// A standby, and what relabeling drops, are dropped all the time, by design.
const INTENDED_LOG_INTERVAL: Duration = Duration::from_secs(3600);

/// The protocol by which the samples came.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ProtocolLabel {
    protocol: &'static str,
}

/// The protocol, and the result returned to the sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabel {
    protocol: &'static str,
    result: &'static str,
}

/// The protocol, and why samples are not stored.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusalLabel {
    protocol: &'static str,
    reason: &'static str,
}

service::metrics! {
    /// Metrics of pushed samples, by protocol.
    pub(crate) struct PushMetrics in "norn_push" {
        /// Pushes answered, by result
        requests: Family<RequestLabel, Counter> = "requests",
        /// Samples and histograms stored, or stored already
        samples: Family<ProtocolLabel, Counter> = "samples",
        /// Samples and histograms that norn.dropped_series or norn.push_relabel_configs dropped
        dropped: Family<ProtocolLabel, Counter> = "samples_dropped",
        /// Samples and histograms that are not stored, by reason; all but ha_standby are lost
        refused: Family<RefusalLabel, Counter> = "samples_refused",
        alarm_inputs: AlarmInputs,
    }
}

impl PushMetrics {
    /// Creates the metrics, registers them, and connects them to the process's alarms.
    pub(crate) fn new(registry: &MetricsRegistry) -> Self {
        let metrics = Self { alarm_inputs: registry.alarm_inputs(), ..Self::default() };
        registry.register(|registry| metrics.register(registry));
        metrics
    }

    fn count_refused(&self, protocol: Protocol, reason: RefusalReason, samples: u64) {
        let label = RefusalLabel { protocol: protocol.as_str(), reason: reason.as_str() };
        self.refused.get_or_create(&label).inc_by(samples);
    }
}

/// Counts pushes, and logs what they lose.
pub(super) struct PushReporter {
    metrics: PushMetrics,
    log: LossLog,
}

impl PushReporter {
    pub(super) fn new(metrics: PushMetrics) -> Self {
        // `increase` misses the first refusal of a counter that did not start at zero.
        for protocol in Protocol::ALL {
            metrics.dropped.get_or_create(&ProtocolLabel { protocol: protocol.as_str() }).inc_by(0);
            for reason in RefusalReason::ALL {
                metrics.count_refused(protocol, reason, 0);
            }
        }
        Self { metrics, log: LossLog::default() }
    }
}

impl PushObserver for PushReporter {
    fn count_loss(&self, protocol: Protocol, refusal: &PushRefusal) {
        self.metrics.count_refused(protocol, refusal.reason, refusal.samples);
        let origin = protocol.as_str();
        let reason = refusal.reason.as_str();
        if refusal.reason != RefusalReason::HaStandby {
            let labels = [("protocol", origin), ("reason", reason)];
            self.metrics.alarm_inputs.count_loss("norn_push_samples_refused_total", &labels, refusal.samples);
            self.log.warn(origin, reason, refusal.samples, || refusal.example.clone());
        } else if self.log.try_log(origin, reason, INTENDED_LOG_INTERVAL) {
            let example = LossLog::shorten(&refusal.example);
            info!(
                origin,
                reason,
                samples = refusal.samples,
                example,
                "dropping duplicates from the standby of an HA pair"
            );
        }
    }

    fn count_push(&self, protocol: Protocol, pushed: &PushOutcome) {
        for refusal in &pushed.refusals {
            self.count_loss(protocol, refusal);
        }
        let protocol = protocol.as_str();
        if pushed.dropped > 0 && self.log.try_log(protocol, "relabeling", INTENDED_LOG_INTERVAL) {
            info!(
                origin = protocol,
                samples = pushed.dropped,
                "dropping samples by norn.dropped_series or norn.push_relabel_configs"
            );
        }
        let result = match pushed.verdict {
            PushVerdict::Stored => "stored",
            PushVerdict::Refused(_) => "refused",
            PushVerdict::PassedOver(_) => "passed_over",
            PushVerdict::Later(_) => "later",
            PushVerdict::Failed(_) => "failed",
        };
        self.metrics.requests.get_or_create(&RequestLabel { protocol, result }).inc();
        self.metrics.samples.get_or_create(&ProtocolLabel { protocol }).inc_by(pushed.stored());
        self.metrics.dropped.get_or_create(&ProtocolLabel { protocol }).inc_by(pushed.dropped);
    }
}
