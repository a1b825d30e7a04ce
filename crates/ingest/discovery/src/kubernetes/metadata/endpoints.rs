//! The endpoints of services, as either API reports them.

use std::ops::Range;

use config::discovery::KubernetesRole;
use model::LabelSet;

use super::{NAMESPACE, add_metadata};
use crate::group::{LabelMap, sanitized};
use crate::kubernetes::objects::{
    Address, Endpoint, EndpointPort, EndpointSlice, Endpoints, Metadata, ObjectKind, Reference,
};

/// One address of a service, with the pod or node behind it, if any.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct EndpointMetadata {
    /// The labels of the target, without its address and port.
    pub(crate) labels: LabelSet,
    pub(crate) addresses: Vec<String>,
    /// Empty when none is named.
    pub(crate) node: String,
    /// Namespace and name.
    pub(crate) pod: Option<(String, String)>,
    /// Which of the ports it has, counted from 0.
    pub(crate) ports: Range<usize>,
}

/// The endpoints of a service, by whichever API.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ServiceEndpoints {
    pub(crate) labels: LabelSet,
    /// The name of the service, in the same namespace.
    pub(crate) service: String,
    /// Whether all addresses are IPv6; `None` when they may be of both families.
    pub(crate) is_ipv6: Option<bool>,
    pub(crate) endpoints: Vec<EndpointMetadata>,
    /// Each port's number, and its labels.
    pub(crate) ports: Vec<(Option<u16>, LabelSet)>,
}

impl ObjectKind for EndpointSlice {
    type Kept = ServiceEndpoints;
    const NAME: &'static str = "endpointslice";
    const API: &'static str = "apis/discovery.k8s.io/v1";
    const PLURAL: &'static str = "endpointslices";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn into_metadata(self) -> ServiceEndpoints {
        let metadata = &self.metadata;
        let mut labels = LabelMap::from_iter([(NAMESPACE, metadata.namespace.as_str())]);
        labels.set("__meta_kubernetes_endpointslice_address_type", &self.address_type);
        add_metadata(&mut labels, KubernetesRole::EndpointSlice.as_str(), metadata);
        let port = |port: &EndpointPort| {
            let number = port.port.map(|port| port.to_string());
            let labels = LabelMap::from_iter([
                ("__meta_kubernetes_endpointslice_port", number.as_deref().unwrap_or_default()),
                ("__meta_kubernetes_endpointslice_port_name", port.name.as_deref().unwrap_or_default()),
                (
                    "__meta_kubernetes_endpointslice_port_protocol",
                    port.protocol.as_deref().unwrap_or_default(),
                ),
                (
                    "__meta_kubernetes_endpointslice_port_app_protocol",
                    port.app_protocol.as_deref().unwrap_or_default(),
                ),
            ]);
            (port.port, labels.build())
        };
        let ports: Vec<_> = self.ports.iter().map(port).collect();
        ServiceEndpoints {
            endpoints: self.endpoints.iter().map(|one| slice_endpoint(one, ports.len())).collect(),
            ports,
            labels: labels.build(),
            service: metadata.labels.get("kubernetes.io/service-name").cloned().unwrap_or_default(),
            is_ipv6: Some(self.address_type == "IPv6"),
        }
    }
}

fn slice_endpoint(endpoint: &Endpoint, ports: usize) -> EndpointMetadata {
    const OF: &str = "__meta_kubernetes_endpointslice_";
    let mut labels = LabelMap::default();
    let conditions = &endpoint.conditions;
    for (name, value) in [
        ("ready", conditions.ready),
        ("serving", conditions.serving),
        ("terminating", conditions.terminating),
    ] {
        labels
            .set(format!("{OF}endpoint_conditions_{name}"), value.map(|v| v.to_string()).unwrap_or_default());
    }
    for (name, value) in
        [("hostname", &endpoint.hostname), ("node_name", &endpoint.node_name), ("zone", &endpoint.zone)]
    {
        labels.set(format!("{OF}endpoint_{name}"), value.as_deref().unwrap_or_default());
    }
    for (name, value) in &endpoint.deprecated_topology {
        let name = sanitized(name);
        labels.set(format!("{OF}endpoint_topology_{name}"), value);
        labels.set(format!("{OF}endpoint_topology_present_{name}"), "true");
    }
    let target = endpoint.target_ref.as_ref();
    labels.set(format!("{OF}address_target_kind"), target.map_or("", |target| &target.kind));
    labels.set(format!("{OF}address_target_name"), target.map_or("", |target| &target.name));
    let node = target.filter(|target| target.kind == "Node").map(|target| &target.name);
    EndpointMetadata {
        labels: labels.build(),
        addresses: endpoint.addresses.clone(),
        node: node.or(endpoint.node_name.as_ref()).cloned().unwrap_or_default(),
        pod: pod_of(target),
        ports: 0..ports,
    }
}

impl ObjectKind for Endpoints {
    type Kept = ServiceEndpoints;
    const NAME: &'static str = "endpoints";
    const API: &'static str = "api/v1";
    const PLURAL: &'static str = "endpoints";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn into_metadata(self) -> ServiceEndpoints {
        let metadata = &self.metadata;
        let mut labels = LabelMap::from_iter([(NAMESPACE, metadata.namespace.as_str())]);
        add_metadata(&mut labels, KubernetesRole::Endpoints.as_str(), metadata);
        let mut endpoints = Vec::new();
        let mut ports = Vec::new();
        for subset in &self.subsets {
            let first = ports.len();
            for port in &subset.ports {
                let labels = LabelMap::from_iter([
                    ("__meta_kubernetes_endpoint_port_name", port.name.as_str()),
                    ("__meta_kubernetes_endpoint_port_protocol", &port.protocol),
                ]);
                ports.push((Some(port.port), labels.build()));
            }
            for (addresses, ready) in [(&subset.addresses, "true"), (&subset.not_ready_addresses, "false")] {
                endpoints.extend(addresses.iter().map(|one| old_endpoint(one, ready, first..ports.len())));
            }
        }
        let service = metadata.name.clone();
        ServiceEndpoints { labels: labels.build(), service, is_ipv6: None, endpoints, ports }
    }
}

fn old_endpoint(address: &Address, ready: &str, ports: Range<usize>) -> EndpointMetadata {
    let target = address.target_ref.as_ref();
    let labels = LabelMap::from_iter([
        ("__meta_kubernetes_endpoint_ready", ready),
        ("__meta_kubernetes_endpoint_node_name", &address.node_name),
        ("__meta_kubernetes_endpoint_hostname", &address.hostname),
        ("__meta_kubernetes_endpoint_address_target_kind", target.map_or("", |target| &target.kind)),
        ("__meta_kubernetes_endpoint_address_target_name", target.map_or("", |target| &target.name)),
    ]);
    let node = target.filter(|target| target.kind == "Node").map(|target| &target.name);
    let node = if address.node_name.is_empty() { node } else { Some(&address.node_name) };
    EndpointMetadata {
        labels: labels.build(),
        addresses: vec![address.ip.clone()],
        node: node.cloned().unwrap_or_default(),
        pod: pod_of(target),
        ports,
    }
}

fn pod_of(target: Option<&Reference>) -> Option<(String, String)> {
    let pod = target.filter(|target| target.kind == "Pod");
    pod.map(|target| (target.namespace.clone(), target.name.clone()))
}
