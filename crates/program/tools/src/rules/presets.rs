//! The metrics that `norn rules blind --ignore-preset` ignores.

use crate::cli::IgnorePreset;

/// What kube-prometheus's rules read, and a healthy cluster need not have: signs of trouble, and features that it may not use.
const KUBE_PROMETHEUS: [&str; 16] = [
    "aggregator_unavailable_apiservice_total",
    "apiserver_request_terminations_total",
    "kube_horizontalpodautoscaler_*",
    "kube_job_*",
    "kube_node_spec_taint",
    "kube_persistentvolume*",
    "kube_pod_container_status_waiting_reason",
    "kube_poddisruptionbudget_*",
    "kube_resourcequota",
    "kubelet_certificate_manager_server_ttl_seconds",
    "kubelet_evictions",
    "kubelet_server_expiration_renew_errors",
    "kubelet_volume_stats_*",
    "node_bonding_*",
    "node_md_*",
    "node_systemd_*",
];

/// Returns the metrics of a preset, as `--ignore-metric` takes them.
pub(super) fn list_metrics(preset: IgnorePreset) -> &'static [&'static str] {
    match preset {
        IgnorePreset::KubePrometheus => &KUBE_PROMETHEUS,
    }
}
