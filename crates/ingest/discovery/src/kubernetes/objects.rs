//! The objects as the API server writes them, as far as they become labels.
//!
//! Everything may be missing or `null`: a server of another version must not stop discovery.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::lenient::{lenient, or_default};

/// A kind of objects, with the path of its collection.
pub trait ObjectKind: for<'de> Deserialize<'de> + 'static {
    /// The metadata kept of an object.
    type Kept: PartialEq + Send + Sync + 'static;
    /// The name for metrics and messages.
    const NAME: &'static str;
    /// The group and version, like `api/v1` or `apis/apps/v1`.
    const API: &'static str;
    /// The collection, like `pods`.
    const PLURAL: &'static str;

    /// Returns the metadata that all objects have.
    fn metadata(&self) -> &Metadata;

    /// Extracts the metadata to keep.
    fn into_metadata(self) -> Self::Kept;
}

/// The metadata common to all objects.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    /// Unique among the objects of its kind and namespace.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// Empty for an object of the whole cluster.
    #[serde(deserialize_with = "or_default")]
    pub namespace: String,
    /// Differs between objects that had the same name.
    #[serde(deserialize_with = "or_default")]
    pub uid: String,
    #[serde(deserialize_with = "or_default")]
    pub(crate) resource_version: String,
    /// In the format of RFC 3339.
    #[serde(deserialize_with = "or_default")]
    pub creation_timestamp: String,
    /// What selectors match.
    #[serde(deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
    /// Notes that selectors do not see.
    #[serde(deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    pub(crate) owner_references: Vec<Owner>,
}

lenient! {
    /// The owner of an object.
    Owner { kind: String, name: String, controller: bool, }

    Pod { metadata: Metadata, spec: PodSpec, status: PodStatus, }
    PodSpec { node_name: String, containers: Vec<Container>, init_containers: Vec<Container>, }
    Container { name: String, image: String, ports: Vec<ContainerPort>, }
    ContainerPort { name: String, container_port: u16, protocol: String, }
    PodStatus {
        phase: String,
        #[serde(rename = "podIP")]
        pod_ip: String,
        #[serde(rename = "hostIP")]
        host_ip: String,
        conditions: Vec<Condition>,
        container_statuses: Vec<ContainerStatus>,
        init_container_statuses: Vec<ContainerStatus>,
    }
    Condition { r#type: String, status: String, }
    ContainerStatus {
        name: String,
        #[serde(rename = "containerID")]
        container_id: String,
        state: ContainerState,
    }
    ContainerState { running: Option<RunningContainer>, }
    RunningContainer { started_at: String, }

    Node { metadata: Metadata, spec: NodeSpec, status: NodeStatus, }
    NodeSpec {
        #[serde(rename = "providerID")]
        provider_id: String,
    }
    NodeStatus { addresses: Vec<NodeAddress>, conditions: Vec<Condition>, daemon_endpoints: DaemonEndpoints, }
    NodeAddress { r#type: String, address: String, }
    DaemonEndpoints { kubelet_endpoint: KubeletEndpoint, }
    KubeletEndpoint {
        #[serde(rename = "Port")]
        port: u16,
    }

    Service { metadata: Metadata, spec: ServiceSpec, status: ServiceStatus, }
    ServiceStatus { load_balancer: LoadBalancerStatus, }
    LoadBalancerStatus { ingress: Vec<LoadBalancerIngress>, }
    LoadBalancerIngress { ip: String, }
    ServiceSpec {
        r#type: String,
        #[serde(rename = "clusterIP")]
        cluster_ip: String,
        #[serde(rename = "loadBalancerIP")]
        load_balancer_ip: String,
        external_name: String,
        ip_family_policy: String,
        ip_families: Vec<String>,
        ports: Vec<ServicePort>,
    }
    ServicePort { name: String, port: u16, protocol: String, }

    Endpoints { metadata: Metadata, subsets: Vec<Subset>, }
    Subset { addresses: Vec<Address>, not_ready_addresses: Vec<Address>, ports: Vec<ServicePort>, }
    Address { ip: String, hostname: String, node_name: String, target_ref: Option<Reference>, }
    /// Reference to another object.
    Reference { kind: String, namespace: String, name: String, }

    EndpointSlice { metadata: Metadata, address_type: String, endpoints: Vec<Endpoint>, ports: Vec<EndpointPort>, }
    Endpoint {
        addresses: Vec<String>,
        conditions: Conditions,
        hostname: Option<String>,
        node_name: Option<String>,
        zone: Option<String>,
        deprecated_topology: BTreeMap<String, String>,
        target_ref: Option<Reference>,
    }
    Conditions { ready: Option<bool>, serving: Option<bool>, terminating: Option<bool>, }
    EndpointPort { name: Option<String>, port: Option<u16>, protocol: Option<String>, app_protocol: Option<String>, }

    Ingress { metadata: Metadata, spec: IngressSpec, }
    IngressSpec { ingress_class_name: String, tls: Vec<IngressTls>, rules: Vec<IngressRule>, }
    IngressTls { hosts: Vec<String>, }
    IngressRule { host: String, http: Option<IngressPaths>, }
    IngressPaths { paths: Vec<IngressPath>, }
    IngressPath { path: String, }

    Namespace { metadata: Metadata, }
    ReplicaSet { metadata: Metadata, }
    Job { metadata: Metadata, }
}

impl Metadata {
    /// Returns the object's controller.
    pub(crate) fn controller(&self) -> Option<&Owner> {
        self.owner_references.iter().find(|owner| owner.controller)
    }
}
