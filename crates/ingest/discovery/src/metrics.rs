//! The metrics of discovery, under Prometheus's names where it has one.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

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

/// Handles to all metrics of discovery.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiscoveryMetrics {
    pub(crate) failures: Family<MechanismLabel, Counter>,
    pub(crate) failing: Family<MechanismLabel, Gauge>,
    pub(crate) kubernetes_events: Family<KubernetesEvent, Counter>,
    pub(crate) rejected: Family<ResourceKind, Gauge>,
}

impl DiscoveryMetrics {
    /// Registers all metrics.
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "prometheus_sd_refresh_failures",
            "Failed service discovery refreshes",
            metrics.failures.clone(),
        );
        registry.register(
            "prometheus_sd_kubernetes_events",
            "Objects that a Kubernetes API server reported",
            metrics.kubernetes_events.clone(),
        );
        registry.register(
            "norn_discovery_failing",
            "Configurations whose last refresh failed; their previous targets are kept",
            metrics.failing.clone(),
        );
        registry.register(
            "norn_discovery_rejected_resources",
            "Resources of prometheus-operator that are ignored because they are invalid",
            metrics.rejected.clone(),
        );
        metrics
    }
}
