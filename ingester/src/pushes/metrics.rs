//! Metrics of pushes, by protocol.

use api::{Protocol, PushObserver, PushVerdict, Pushed};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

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

service::metrics! {
    /// Metrics of pushed samples, by protocol.
    pub(crate) struct PushMetrics in "norn_push" {
        /// Pushes answered, by result
        requests: Family<RequestLabel, Counter> = "requests",
        /// Samples and histograms stored, or stored already
        samples: Family<ProtocolLabel, Counter> = "samples",
        /// Samples and histograms that cannot be stored
        refused: Family<ProtocolLabel, Counter> = "samples_refused",
    }
}

impl PushObserver for PushMetrics {
    fn pushed(&self, protocol: Protocol, pushed: &Pushed) {
        let protocol = protocol.as_str();
        let result = match pushed.fate {
            PushVerdict::Stored => "stored",
            PushVerdict::Refused(_) => "refused",
            PushVerdict::PassedOver(_) => "passed_over",
            PushVerdict::Later(_) => "later",
            PushVerdict::Failed(_) => "failed",
        };
        self.requests.get_or_create(&RequestLabel { protocol, result }).inc();
        let label = ProtocolLabel { protocol };
        self.samples.get_or_create(&label).inc_by(pushed.samples + pushed.histograms);
        self.refused.get_or_create(&label).inc_by(pushed.refused);
    }
}
