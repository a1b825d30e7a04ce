//! What a Kubernetes cluster offers to an installation: storage classes, their drivers, and zones. Read once, for `norn doctor`.

use std::collections::BTreeSet;

use config::discovery::KubernetesServer;
use kube::api::ListParams;
use kube::core::Request;
use kube::{Client, Error};

use super::client::{connect, in_time, reason};
use super::objects::Metadata;
use super::zones::{FORBIDDEN, NODE_ZONE_LABEL};
use crate::lenient::lenient;

const DEFAULT_CLASS_ANNOTATION: &str = "storageclass.kubernetes.io/is-default-class";
const PAGE_OBJECTS_MAX: u32 = 500;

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

/// Why a list could not be read.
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
        provisioner: String,
        volume_binding_mode: String,
        allow_volume_expansion: bool,
    }
    InventorySpec { unschedulable: bool, }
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

    async fn list(&self, path: &str, selector: &str) -> Result<Vec<InventoryObject>, InventoryError> {
        let mut parameters = ListParams::default().labels(selector).limit(PAGE_OBJECTS_MAX);
        let mut objects = Vec::new();
        loop {
            let request = Request::new(path).list(&parameters);
            let request = request.map_err(|error| InventoryError::Unavailable(error.to_string()))?;
            let page: InventoryPage =
                in_time(self.0.request(request)).await.map_err(|error| match &error {
                    Error::Api(status) if status.code == FORBIDDEN => {
                        InventoryError::Forbidden(reason(&error))
                    }
                    _ => InventoryError::Unavailable(reason(&error)),
                })?;
            objects.extend(page.items);
            if page.metadata.r#continue.is_empty() {
                return Ok(objects);
            }
            parameters = parameters.continue_token(&page.metadata.r#continue);
        }
    }
}
