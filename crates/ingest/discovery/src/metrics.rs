//! The metrics of discovery, under Prometheus's names where it has one.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct MechanismLabel {
    pub(crate) mechanism: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct KubernetesEvent {
    pub(crate) role: &'static str,
    pub(crate) event: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ResourceKind {
    pub(crate) resource: &'static str,
}

service::metrics! {
    /// Handles to all metrics of discovery.
    pub(crate) struct DiscoveryMetrics {
        /// Failed service discovery refreshes
        pub(crate) failures: Family<MechanismLabel, Counter> = "prometheus_sd_refresh_failures",
        /// Configurations whose last refresh failed; their previous targets are kept
        pub(crate) failing: Family<MechanismLabel, Gauge> = "norn_discovery_failing",
        /// Objects that a Kubernetes API server reported
        pub(crate) kubernetes_events: Family<KubernetesEvent, Counter> = "prometheus_sd_kubernetes_events",
        /// Resources of prometheus-operator that are ignored because they are invalid
        pub(crate) rejected: Family<ResourceKind, Gauge> = "norn_discovery_rejected_resources",
    }
}
