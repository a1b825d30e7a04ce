//! The metadata kept of each object: its labels, and what other objects need to know of it.

mod endpoints;
mod labelled;
mod pod;

use super::objects::{Job, Metadata, ObjectKind, ReplicaSet};
use crate::group::{LabelMap, sanitized};
pub(crate) use endpoints::ServiceEndpoints;
pub(crate) use labelled::LabelMetadata;
pub(crate) use pod::{ContainerMetadata, PodMetadata};

/// The prefix of all labels of this mechanism.
pub(crate) const META: &str = "__meta_kubernetes_";
/// The label of an object's namespace.
pub(crate) const NAMESPACE: &str = "__meta_kubernetes_namespace";
/// An annotation that repeats the whole object, for `kubectl` alone. It is left out: it would be most of what is kept.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Adds name, labels and annotations of an object.
pub(crate) fn add_metadata(labels: &mut LabelMap, kind: &str, metadata: &Metadata) {
    labels.set(format!("{META}{kind}_name"), &metadata.name);
    add_maps(labels, kind, metadata);
}

fn add_maps(labels: &mut LabelMap, kind: &str, metadata: &Metadata) {
    for (what, map) in [("label", &metadata.labels), ("annotation", &metadata.annotations)] {
        for (name, value) in map.iter().filter(|(name, _)| *name != LAST_APPLIED) {
            let name = sanitized(name);
            labels.set(format!("{META}{kind}_{what}_{name}"), value);
            labels.set(format!("{META}{kind}_{what}present_{name}"), "true");
        }
    }
}

/// The owner of an object that itself owns others.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct OwnerMetadata {
    /// Kind and name.
    pub(crate) controller: Option<(String, String)>,
}

macro_rules! maker {
    ($kind:ident, $name:literal, $api:literal, $plural:literal) => {
        impl ObjectKind for $kind {
            type Kept = OwnerMetadata;
            const NAME: &'static str = $name;
            const API: &'static str = $api;
            const PLURAL: &'static str = $plural;

            fn metadata(&self) -> &Metadata {
                &self.metadata
            }

            fn into_metadata(self) -> OwnerMetadata {
                let controller = self.metadata.controller();
                OwnerMetadata { controller: controller.map(|owner| (owner.kind.clone(), owner.name.clone())) }
            }
        }
    };
}
maker!(ReplicaSet, "replicaset", "apis/apps/v1", "replicasets");
maker!(Job, "job", "apis/batch/v1", "jobs");
