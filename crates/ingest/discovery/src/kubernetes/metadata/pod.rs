//! Pods: their labels, and the ports of their containers.

use model::LabelSet;

use super::{META, NAMESPACE, add_metadata};
use crate::group::LabelMap;
use crate::kubernetes::objects::{Container, Metadata, ObjectKind, Pod};

/// The metadata kept of a pod.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PodMetadata {
    /// All of the pod's labels, including its namespace.
    pub(crate) labels: LabelSet,
    /// Empty while it has none.
    pub(crate) ip: String,
    pub(crate) node: String,
    /// Kind and name of its controller.
    pub(crate) controller: Option<(String, String)>,
    pub(crate) containers: Vec<ContainerMetadata>,
}

/// The metadata kept of a container.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ContainerMetadata {
    /// Name, image, id, and whether it runs before the others.
    pub(crate) labels: LabelSet,
    /// Number, name and protocol.
    pub(crate) ports: Vec<(u16, String, String)>,
}

impl ObjectKind for Pod {
    type Kept = PodMetadata;
    const NAME: &'static str = "pod";
    const API: &'static str = "api/v1";
    const PLURAL: &'static str = "pods";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn into_metadata(self) -> PodMetadata {
        let metadata = &self.metadata;
        let status = &self.status;
        let mut labels = LabelMap::default();
        add_metadata(&mut labels, "pod", metadata);
        labels.set(NAMESPACE, &metadata.namespace);
        let ready = status.conditions.iter().find(|condition| condition.r#type == "Ready");
        let ready = ready.map_or("unknown".to_owned(), |condition| condition.status.to_lowercase());
        let controller = metadata.controller();
        for (name, value) in [
            ("ip", status.pod_ip.as_str()),
            ("ready", &ready),
            ("phase", &status.phase),
            ("node_name", &self.spec.node_name),
            ("host_ip", &status.host_ip),
            ("uid", &metadata.uid),
            ("controller_kind", controller.map_or("", |owner| &owner.kind)),
            ("controller_name", controller.map_or("", |owner| &owner.name)),
        ] {
            labels.set(format!("{META}pod_{name}"), value);
        }
        let container = |container: &Container, is_init: bool| {
            let statuses = if is_init { &status.init_container_statuses } else { &status.container_statuses };
            let id = statuses.iter().find(|status| status.name == container.name);
            let labels = LabelMap::from_iter([
                ("__meta_kubernetes_pod_container_name", container.name.as_str()),
                ("__meta_kubernetes_pod_container_image", &container.image),
                ("__meta_kubernetes_pod_container_id", id.map_or("", |status| &status.container_id)),
                ("__meta_kubernetes_pod_container_init", if is_init { "true" } else { "false" }),
            ]);
            let ports = container.ports.iter();
            ContainerMetadata {
                labels: labels.build(),
                ports: ports
                    .map(|port| (port.container_port, port.name.clone(), port.protocol.clone()))
                    .collect(),
            }
        };
        let containers = self.spec.containers.iter().map(|one| container(one, false));
        let containers = containers.chain(self.spec.init_containers.iter().map(|one| container(one, true)));
        PodMetadata {
            containers: containers.collect(),
            labels: labels.build(),
            controller: controller.map(|owner| (owner.kind.clone(), owner.name.clone())),
            ip: self.status.pod_ip,
            node: self.spec.node_name,
        }
    }
}
