//! From objects to groups of targets. Pure: an object and what it refers to decide.

use std::collections::{BTreeMap, BTreeSet};

use model::LabelSet;
use tracing::warn;

use super::AttachMetadata;
use super::metadata::{
    ContainerMetadata, LabelMetadata, NAMESPACE, OwnerMetadata, PodMetadata, ServiceEndpoints,
};
use super::related::RelatedObjects;
use crate::group::{ADDRESS, LabelMap, TargetGroup, TargetTotals, ZONE_LABEL, is_ipv6, join_host_port};

/// The only container label that endpoint targets do not get.
const CONTAINER_ID: &str = "__meta_kubernetes_pod_container_id";

/// Makes the group of a node, a service or an ingress.
pub(crate) fn for_labelled(object: &LabelMetadata, related: &RelatedObjects) -> TargetGroup {
    TargetGroup {
        targets: object.targets.clone(),
        labels: with(&object.labels, related.namespace.as_ref().map(|namespace| &namespace.labels)),
    }
}

/// Makes the group of a pod: a target for each port, and one without a port for each container that has none. A pod without
/// an address has no targets.
pub(crate) fn for_pod(pod: &PodMetadata, related: &RelatedObjects, attach: AttachMetadata) -> TargetGroup {
    if pod.ip.is_empty() {
        return TargetGroup::default();
    }
    let mut labels = LabelMap::default();
    labels.add(&pod.labels);
    for attached in related.nodes.iter().flatten().chain(&related.namespace) {
        labels.add(&attached.labels);
    }
    labels.set(ZONE_LABEL, related.zone(0));
    let maker = related.makers.first().and_then(Option::as_deref);
    add_makers(&mut labels, pod, maker, attach);
    let mut targets = Vec::new();
    for container in &pod.containers {
        if container.ports.is_empty() {
            let address = if is_ipv6(&pod.ip) { format!("[{}]", pod.ip) } else { pod.ip.clone() };
            let mut target = LabelMap::from_iter([(ADDRESS, address)]);
            target.add(&container.labels);
            targets.push(target.build());
        }
        targets.extend((0..container.ports.len()).map(|port| container_port(pod, container, port).build()));
    }
    TargetGroup { targets, labels: labels.build() }
}

/// Adds the names of a pod's owners.
fn add_makers(
    labels: &mut LabelMap,
    pod: &PodMetadata,
    maker: Option<&OwnerMetadata>,
    attach: AttachMetadata,
) {
    let Some((kind, name)) = &pod.controller else { return };
    if attach.job && kind == "Job" {
        labels.set("__meta_kubernetes_pod_job_name", name);
    }
    let above = maker.and_then(|maker| maker.controller.as_ref());
    for (wanted, above_kind, label) in [
        (attach.deployment, "Deployment", "__meta_kubernetes_pod_deployment_name"),
        (attach.cronjob, "CronJob", "__meta_kubernetes_pod_cronjob_name"),
    ] {
        if let Some((_, name)) = above.filter(|(kind, _)| wanted && kind == above_kind) {
            labels.set(label, name);
        }
    }
}

/// Returns address and labels of a container's port.
fn container_port(pod: &PodMetadata, container: &ContainerMetadata, port: usize) -> LabelMap {
    let mut target = LabelMap::from_iter([(ADDRESS, join_host_port(&pod.ip, container.ports[port].0))]);
    add_container_port(&mut target, container, port);
    target
}

fn add_container_port(target: &mut LabelMap, container: &ContainerMetadata, port: usize) {
    let (number, name, protocol) = &container.ports[port];
    target.add(&container.labels);
    target.set("__meta_kubernetes_pod_container_port_name", name);
    target.set("__meta_kubernetes_pod_container_port_number", number.to_string());
    target.set("__meta_kubernetes_pod_container_port_protocol", protocol);
}

/// Makes the group of a service's endpoints: a target for each address and port, and one for each further port of the pods
/// behind them. The slice of a service's second address family has none: it would repeat those of the first.
///
/// An object that exceeds the limits of a list has no targets, so that it cannot keep the others from being followed.
pub(crate) fn for_endpoints(
    endpoints: &ServiceEndpoints,
    related: &RelatedObjects,
    attach: AttachMetadata,
) -> TargetGroup {
    let service = related.service.as_ref().map(|service| &service.labels);
    let labels = with(&endpoints.labels, service);
    let labels = with(&labels, related.namespace.as_ref().map(|namespace| &namespace.labels));
    match endpoint_targets(endpoints, related, attach, labels.as_bytes().len()) {
        Ok(targets) => TargetGroup { targets, labels },
        Err(error) => {
            let namespace = endpoints.labels.get(NAMESPACE);
            let service = endpoints.service.as_str();
            warn!(namespace, service, error = &*error, "ignoring endpoints that make too many targets");
            TargetGroup::default()
        }
    }
}

/// Makes the targets of [`for_endpoints`]; `shared_bytes` is the size of their group's labels.
fn endpoint_targets(
    endpoints: &ServiceEndpoints,
    related: &RelatedObjects,
    attach: AttachMetadata,
    shared_bytes: usize,
) -> anyhow::Result<Vec<LabelSet>> {
    let mut totals = TargetTotals::default();
    let mut targets = Vec::new();
    let mut add = |target: &LabelMap| {
        let target = target.build();
        let counted = totals.add(std::slice::from_ref(&target), shared_bytes);
        counted.map(|()| targets.push(target))
    };
    // Each pod with its labels, and the ports that the service has of it.
    let mut pods: BTreeMap<&(String, String), (&PodMetadata, LabelSet, BTreeSet<u16>)> = BTreeMap::new();
    let first_family = related.service.as_ref().map_or("", |service| &service.first_family);
    let is_second = !first_family.is_empty()
        && endpoints.is_ipv6.is_some_and(|is_ipv6| is_ipv6 != (first_family == "IPv6"));
    let used = if is_second { &[][..] } else { &endpoints.endpoints };
    for (index, endpoint) in used.iter().enumerate() {
        let pod = related.pods.get(index).and_then(Option::as_ref).map(|pod| {
            let mut labels = LabelMap::default();
            labels.add(&pod.labels);
            labels.set(ZONE_LABEL, related.zone(index));
            let maker = related.makers.get(index).and_then(Option::as_deref);
            add_makers(&mut labels, pod, maker, attach);
            (pod, labels.build())
        });
        let node = related.nodes.get(index).and_then(Option::as_ref);
        for (number, port_labels) in &endpoints.ports[endpoint.ports.clone()] {
            for address in &endpoint.addresses {
                let mut target = LabelMap::default();
                target.add(&endpoint.labels);
                target.add(port_labels);
                let address = number.map_or_else(|| address.clone(), |port| join_host_port(address, port));
                target.set(ADDRESS, address);
                target.set(ZONE_LABEL, related.zone(index));
                if let Some(node) = node {
                    target.add(&node.labels);
                }
                if let (Some((pod, labels)), Some(key)) = (&pod, &endpoint.pod) {
                    target.add(labels);
                    add_container(&mut target, pod, *number);
                    pods.entry(key)
                        .or_insert_with(|| (pod, labels.clone(), BTreeSet::new()))
                        .2
                        .extend(number);
                }
                add(&target)?;
            }
        }
    }
    for (pod, labels, covered) in pods.into_values() {
        // A service with addresses of both families has a slice for each: the further ports belong to the pod's own family.
        let is_other_family = endpoints.is_ipv6.is_some_and(|is_v6| is_v6 != is_ipv6(&pod.ip));
        if pod.ip.is_empty() || is_other_family {
            continue;
        }
        for container in &pod.containers {
            for port in (0..container.ports.len()).filter(|port| !covered.contains(&container.ports[*port].0))
            {
                let mut target = container_port(pod, container, port);
                target.add(&labels);
                target.set(CONTAINER_ID, "");
                add(&target)?;
            }
        }
    }
    Ok(targets)
}

/// Adds the labels of the container that has a port of a pod.
fn add_container(target: &mut LabelMap, pod: &PodMetadata, port: Option<u16>) {
    let port_of =
        |container: &ContainerMetadata| container.ports.iter().position(|(number, ..)| Some(*number) == port);
    let found = pod.containers.iter().find_map(|container| port_of(container).map(|port| (container, port)));
    if let Some((container, port)) = found {
        add_container_port(target, container, port);
        target.set(CONTAINER_ID, "");
    }
}

fn with(labels: &LabelSet, more: Option<&LabelSet>) -> LabelSet {
    let Some(more) = more else { return labels.clone() };
    let mut all = LabelMap::default();
    all.add(labels);
    all.add(more);
    all.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_times_addresses_stop_at_the_limit() {
        let targets = |count: usize| {
            let mut endpoints = ServiceEndpoints {
                labels: LabelSet::from_pairs([("long", "x".repeat(1 << 20))]),
                service: "web".to_owned(),
                is_ipv6: None,
                endpoints: vec![Default::default()],
                ports: vec![(Some(80), LabelSet::empty()); count],
            };
            endpoints.endpoints[0].addresses = vec!["10.0.0.1".to_owned(); count];
            endpoints.endpoints[0].ports = 0..count;
            for_endpoints(&endpoints, &RelatedObjects::default(), AttachMetadata::default()).targets.len()
        };
        assert_eq!(targets(15), 225);
        assert_eq!(targets(1000), 0);
    }
}
