//! `kubernetes_sd_configs`: objects of a Kubernetes cluster.
//!
//! 1. [`KubernetesClusters`] has one `client` for each API server (`cluster`), and one watch for each kind, namespace and
//!    selector (`watch`), which all discoverers that need the same objects share.
//! 2. What the server sends is read into structs that know only what becomes labels (`objects`), and kept as these
//!    labels (`metadata`): a pod takes two or three kilobytes here, whatever its specification says.
//! 3. A `KubernetesDiscoverer` joins the objects of a role with what they refer to (`related`), and makes groups of them
//!    (`targets`). Only groups whose objects changed are rebuilt.
//!
//! In addition, `zones` finds the zones of pods, `own_set` tells an ingester whether its pod comes back after a stop, and `new_secret` stores a new cluster key.
//!
//! Source of all labels: Prometheus `discovery/kubernetes/`.

mod client;
mod cluster;
mod discoverer;
mod inventory;
mod keys;
mod metadata;
mod new_secret;
mod objects;
mod own_set;
mod related;
mod targets;
mod watch;
mod zones;

pub use client::{in_time, reason};
pub use cluster::{KubernetesCluster, KubernetesClusters};
pub(crate) use discoverer::KubernetesDiscoverer;
pub use inventory::{ClusterInventory, InstalledPod, InstalledSet, InventoryError, NodeOffer, VolumeClass};
pub(crate) use keys::KubernetesKeys;
pub use keys::{AttachMetadata, KubernetesDiscovery, NamespaceSelection, ResourceSelector};
pub use new_secret::make_secret;
pub use objects::{Metadata, ObjectKind};
pub use own_set::{AfterStop, OwnSet, REVISION_LABEL};
pub use watch::{ObjectWatch, WatchScope, WatchState, state_of};
pub use zones::ZoneLookup;

#[cfg(test)]
mod tests;
