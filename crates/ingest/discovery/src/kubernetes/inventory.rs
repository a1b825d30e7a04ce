//! What a Kubernetes cluster offers to an installation: storage classes, their drivers, and nodes, and what is installed. Read once, for `norn doctor`.

use std::collections::{BTreeMap, BTreeSet};

use config::discovery::KubernetesServer;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use kube::{Client, Error};

use super::client::{connect, in_time, reason};
use super::objects::Metadata;
use super::zones::{FORBIDDEN, NODE_ZONE_LABEL};
use crate::lenient::lenient;
use crate::pages::Pages;

const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";
const PAGE_OBJECTS_MAX: u32 = 500;
const NOT_FOUND: u16 = 404;

/// Reads the inventory from an API server.
pub struct ClusterInventory(Client);

/// A StorageClass.
#[derive(Clone, Debug)]
pub struct VolumeClass {
    /// What claims write as `storageClassName`.
    pub name: String,
    /// The driver that makes its volumes.
    pub provisioner: String,
    /// Whether claims without a class get this one.
    pub is_default: bool,
    /// Whether a volume is made only when its pod has a node, and so in that node's zone.
    pub waits_for_pod: bool,
    /// Whether its volumes can grow.
    pub is_expandable: bool,
}

/// A StatefulSet.
#[derive(Clone, Debug)]
pub struct InstalledSet {
    /// Those of the set itself, not of its pods.
    pub annotations: BTreeMap<String, String>,
    /// How many pods it should have.
    pub replicas: u32,
    /// The revision of the last rollout that has ended.
    pub current_revision: String,
    /// The revision that new pods get.
    pub update_revision: String,
}

/// What a node offers to pods.
#[derive(Clone, Debug, Default)]
pub struct NodeOffer {
    /// What pods write as `nodeName`.
    pub name: String,
    /// Empty if it has none.
    pub zone: String,
    /// What a `nodeSelector` matches.
    pub labels: BTreeMap<String, String>,
    /// The keys of the taints that keep pods away.
    pub taints: BTreeSet<String>,
    /// Whether it takes no new pods.
    pub is_cordoned: bool,
    /// What all its pods together may request.
    pub memory_bytes: u64,
}

/// A pod that has not ended.
#[derive(Clone, Debug, Default)]
pub struct InstalledPod {
    /// Unique in its namespace.
    pub name: String,
    /// Those of the pod.
    pub labels: BTreeMap<String, String>,
    /// Empty until it is scheduled.
    pub node: String,
    /// The labels that its node must have.
    pub node_selector: BTreeMap<String, String>,
    /// Whether all its containers are ready.
    pub is_ready: bool,
    /// Whether it has a volume that outlives it, and so ties its successor to the zone.
    pub has_claim: bool,
    /// What its containers request, without the init containers.
    pub memory_bytes: u64,
}

/// Why objects could not be read.
#[derive(Debug, thiserror::Error)]
pub enum InventoryError {
    /// The caller lacks the right.
    #[error("{0}")]
    Forbidden(String),
    /// The API server is unknown, or did not answer.
    #[error("{0}")]
    Unavailable(String),
}

lenient! {
    InventoryPage { metadata: InventoryPageEnd, items: Vec<InventoryObject>, }
    InventoryPageEnd { r#continue: String, }
    /// The fields of all kinds that are listed here.
    InventoryObject {
        metadata: Metadata,
        spec: InventorySpec,
        status: InventoryStatus,
        provisioner: String,
        volume_binding_mode: String,
        allow_volume_expansion: bool,
    }
    InventorySpec {
        unschedulable: bool,
        taints: Vec<InventoryTaint>,
        replicas: u32,
        node_name: String,
        node_selector: BTreeMap<String, String>,
        containers: Vec<InventoryContainer>,
        volumes: Vec<InventoryVolume>,
    }
    InventoryTaint { key: String, effect: String, }
    InventoryContainer { resources: InventoryRequests, }
    InventoryRequests { requests: InventoryResources, }
    InventoryVolume { persistent_volume_claim: InventoryClaim, }
    InventoryClaim { claim_name: String, }
    InventoryStatus {
        allocatable: InventoryResources,
        phase: String,
        conditions: Vec<InventoryCondition>,
        current_revision: String,
        update_revision: String,
    }
    InventoryCondition { r#type: String, status: String, }
    InventoryResources { memory: String, }
}

impl ClusterInventory {
    /// Makes the client; sends no request yet.
    ///
    /// # Errors
    /// When the server's address is unknown, or a file cannot be read.
    pub async fn connect(server: &KubernetesServer) -> Result<Self, InventoryError> {
        connect(server).await.map(Self).map_err(|error| InventoryError::Unavailable(service::chain(&*error)))
    }

    /// Lists the storage classes.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn storage_classes(&self) -> Result<Vec<VolumeClass>, InventoryError> {
        let class = |object: InventoryObject| VolumeClass {
            is_default: object
                .metadata
                .annotations
                .get(DEFAULT_CLASS_ANNOTATION)
                .is_some_and(|value| value == "true"),
            name: object.metadata.name,
            provisioner: object.provisioner,
            waits_for_pod: object.volume_binding_mode == "WaitForFirstConsumer",
            is_expandable: object.allow_volume_expansion,
        };
        Ok(self.list("/apis/storage.k8s.io/v1/storageclasses", "").await?.into_iter().map(class).collect())
    }

    /// Returns whether a CSI driver is installed.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn has_driver(&self, name: &str) -> Result<bool, InventoryError> {
        let drivers = self.list("/apis/storage.k8s.io/v1/csidrivers", "").await?;
        Ok(drivers.iter().any(|driver| driver.metadata.name == name))
    }

    /// Returns the zones of the nodes that match a label selector and are not cordoned.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn zones(&self, selector: &str) -> Result<BTreeSet<String>, InventoryError> {
        let nodes =
            self.list("/api/v1/nodes", selector).await?.into_iter().filter(|node| !node.spec.unschedulable);
        Ok(nodes.filter_map(|mut node| node.metadata.labels.remove(NODE_ZONE_LABEL)).collect())
    }

    /// Lists the nodes that say how much memory they offer.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn nodes(&self) -> Result<Vec<NodeOffer>, InventoryError> {
        Ok(self.list("/api/v1/nodes", "").await?.into_iter().filter_map(read_node).collect())
    }

    /// Lists the pods of a namespace, or with `None` those of all.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn pods(&self, namespace: Option<&str>) -> Result<Vec<InstalledPod>, InventoryError> {
        let scope = namespace.map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
        let mut pods = self.list(&format!("/api/v1{scope}/pods"), "").await?;
        pods.retain(|pod| !matches!(pod.status.phase.as_str(), "Succeeded" | "Failed"));
        Ok(pods.into_iter().map(read_pod).collect())
    }

    /// Returns a StatefulSet; `None` if there is none.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn stateful_set(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<InstalledSet>, InventoryError> {
        let set = self.get(&format!("/apis/apps/v1/namespaces/{namespace}/statefulsets"), name).await?;
        Ok(set.map(|set| InstalledSet {
            annotations: set.metadata.annotations,
            replicas: set.spec.replicas,
            current_revision: set.status.current_revision,
            update_revision: set.status.update_revision,
        }))
    }

    /// Returns the annotations that a StatefulSet had at one of its revisions; `None` if that revision is gone.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn revision_annotations(
        &self,
        namespace: &str,
        revision: &str,
    ) -> Result<Option<BTreeMap<String, String>>, InventoryError> {
        let path = format!("/apis/apps/v1/namespaces/{namespace}/controllerrevisions");
        Ok(self.get(&path, revision).await?.map(|revision| revision.metadata.annotations))
    }

    async fn get(&self, path: &str, name: &str) -> Result<Option<InventoryObject>, InventoryError> {
        let request = Request::new(path)
            .get(name, &GetParams::default())
            .map_err(|error| InventoryError::Unavailable(error.to_string()))?;
        match in_time(self.0.request(request)).await {
            Ok(object) => Ok(Some(object)),
            Err(Error::Api(status)) if status.code == NOT_FOUND => Ok(None),
            Err(error) => Err(classify(&error)),
        }
    }

    async fn list(&self, path: &str, selector: &str) -> Result<Vec<InventoryObject>, InventoryError> {
        let mut parameters = ListParams::default().labels(selector).limit(PAGE_OBJECTS_MAX);
        let mut objects = Vec::new();
        let mut pages = Pages::with_tokens();
        while let Some(token) =
            pages.take_next().map_err(|error| InventoryError::Unavailable(error.to_string()))?
        {
            parameters.continue_token = Some(token).filter(|token| !token.is_empty());
            let request = Request::new(path).list(&parameters);
            let request = request.map_err(|error| InventoryError::Unavailable(error.to_string()))?;
            let page: InventoryPage =
                in_time(self.0.request(request)).await.map_err(|error| classify(&error))?;
            objects.extend(page.items);
            pages.set_next_token(page.metadata.r#continue);
        }
        Ok(objects)
    }
}

fn read_node(node: InventoryObject) -> Option<NodeOffer> {
    let taints = node.spec.taints.into_iter().filter(|taint| taint.effect != "PreferNoSchedule");
    Some(NodeOffer {
        memory_bytes: parse_bytes(&node.status.allocatable.memory)?,
        name: node.metadata.name,
        zone: node.metadata.labels.get(NODE_ZONE_LABEL).cloned().unwrap_or_default(),
        labels: node.metadata.labels,
        taints: taints.map(|taint| taint.key).collect(),
        is_cordoned: node.spec.unschedulable,
    })
}

fn read_pod(pod: InventoryObject) -> InstalledPod {
    let InventoryObject { metadata, spec, status, .. } = pod;
    let requests = spec.containers.iter().map(|container| &container.resources.requests.memory);
    InstalledPod {
        memory_bytes: requests.filter_map(|quantity| parse_bytes(quantity)).sum(),
        name: metadata.name,
        labels: metadata.labels,
        node: spec.node_name,
        node_selector: spec.node_selector,
        is_ready: status.conditions.iter().any(|ready| ready.r#type == "Ready" && ready.status == "True"),
        has_claim: spec.volumes.iter().any(|volume| !volume.persistent_volume_claim.claim_name.is_empty()),
    }
}

fn classify(error: &Error) -> InventoryError {
    match error {
        Error::Api(status) if status.code == FORBIDDEN => InventoryError::Forbidden(reason(error)),
        _ => InventoryError::Unavailable(reason(error)),
    }
}

/// Reads a quantity in the form that the API server gives it, such as `6920000Ki`.
fn parse_bytes(quantity: &str) -> Option<u64> {
    let digits = quantity.trim_end_matches(char::is_alphabetic);
    let number: u64 = digits.parse().ok()?;
    let factor: u64 = match &quantity[digits.len()..] {
        "m" => return Some(number / 1000),
        "" => 1,
        "k" => 1000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "T" => 1_000_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        _ => return None,
    };
    number.checked_mul(factor)
}
