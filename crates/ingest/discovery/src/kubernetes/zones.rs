//! The availability zones of nodes: that of this process, and those of its targets.

use std::time::Duration;

use backon::{ConstantBuilder, Retryable as _};
use config::discovery::KubernetesServer;
use kube::api::{GetParams, ListParams};
use kube::core::Request;
use kube::{Client, Error};
use serde::de::{DeserializeOwned, IgnoredAny};

use super::client::{connect, in_time, reason};
use super::objects::{Metadata, ObjectKind, Pod};
use crate::DiscoveryError;
use crate::lenient::lenient;

/// The label of nodes with their availability zone.
pub(super) const NODE_ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The status that an API server returns if the object does not exist.
pub(super) const NOT_FOUND: u16 = 404;
pub(super) const FORBIDDEN: u16 = 403;
const NODES: &str = "/api/v1/nodes";
/// A process waits for its zone before it starts, but must also start while the API server is down.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

lenient! {
    /// A node, read only for its zone.
    ZonedNode { metadata: Metadata, }
}

impl ObjectKind for ZonedNode {
    /// Empty if the node names no zone.
    type Kept = String;
    const NAME: &'static str = "node";
    const API: &'static str = "api/v1";
    const PLURAL: &'static str = "nodes";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn into_metadata(mut self) -> String {
        self.metadata.labels.remove(NODE_ZONE_LABEL).unwrap_or_default()
    }
}

/// Asks an API server about zones.
pub struct ZoneLookup(pub(super) Client);

impl ZoneLookup {
    /// Makes the client; sends no request yet.
    ///
    /// # Errors
    /// When this process does not run in Kubernetes.
    pub async fn connect(server: &KubernetesServer) -> Result<Self, DiscoveryError> {
        connect(server).await.map(Self).map_err(DiscoveryError::NoCluster)
    }

    /// Returns the zone of the node that a pod of this process's namespace runs on, empty when the node names none. Needed before
    /// Kubernetes 1.35, which passes it to pods in a label.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer for half a minute.
    pub async fn zone_of_pod(&self, pod: &str) -> Result<String, DiscoveryError> {
        let pods = format!("/api/v1/namespaces/{}/pods", self.0.default_namespace());
        let look_up = || async {
            let pod: Pod = get(&self.0, &pods, pod).await?;
            get::<ZonedNode>(&self.0, NODES, &pod.spec.node_name).await
        };
        let attempts = look_up
            .retry(ConstantBuilder::new().with_delay(RETRY_PAUSE).without_max_times())
            .when(
                |error| !matches!(error, Error::Api(status) if [FORBIDDEN, NOT_FOUND].contains(&status.code)),
            )
            .notify(|error, _| tracing::warn!(error = reason(error), "zone lookup failed; retrying"));
        match tokio::time::timeout(RETRY_TIME_MAX, attempts).await {
            Ok(Ok(node)) => Ok(node.into_metadata()),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(Error::Service("no answer in time".into()).into()),
        }
    }

    /// Checks that this process may list nodes. An API server that does not answer is taken to allow it.
    ///
    /// # Errors
    /// When the API server refuses.
    pub async fn check_nodes_are_listed(&self) -> Result<(), DiscoveryError> {
        let request = Request::new(NODES).list(&ListParams::default().limit(1))?;
        match tokio::time::timeout(RETRY_TIME_MAX, self.0.request::<IgnoredAny>(request)).await {
            Ok(Err(error)) if matches!(&error, Error::Api(status) if status.code == FORBIDDEN) => {
                Err(error.into())
            }
            _ => Ok(()),
        }
    }
}

/// Reads one object of a collection.
pub(super) async fn get<T: DeserializeOwned>(client: &Client, path: &str, name: &str) -> Result<T, Error> {
    let request = Request::new(path).get(name, &GetParams::default()).map_err(Error::BuildRequest)?;
    in_time(client.request(request)).await
}
