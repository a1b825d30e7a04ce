//! The StatefulSet that this process's pod belongs to: whether the pod comes back after it stopped, whether it is outdated, and
//! which of its neighbours are unreachable.
//!
//! A node that loses power keeps its pods ready until Kubernetes notices, 50 seconds later with the usual settings, and
//! Services send clients there for as long. [`OwnSet::mark_unreachable`] does at once what the node controller does then. The
//! kubelet of a live node corrects it within ten seconds.

mod start;
mod stop;

use std::net::IpAddr;
use std::ops::Range;

use config::discovery::KubernetesServer;
use jiff::Timestamp;
use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::Request;
use serde::de::IgnoredAny;
use serde_json::json;

pub use self::stop::AfterStop;
use super::client::{connect, in_time};
use super::objects::Pod;
use super::zones::{ZoneLookup, get};
use crate::DiscoveryError;
use crate::lenient::lenient;

/// What `kubectl describe pod` shows beside the condition that is not met.
const REASON: &str = "NornCannotReachPod";
/// The label by which a pod names the version of the template that it was made from.
pub const REVISION_LABEL: &str = "controller-revision-hash";

/// The set of this process's pod.
pub struct OwnSet {
    client: Client,
    /// Deletes pods, and changes their status.
    changing_client: Client,
    namespace: String,
    name: String,
    pod: String,
}

lenient! {
    StatefulSet { metadata: SetMetadata, spec: SetSpec, status: SetStatus, }
    SetMetadata { deletion_timestamp: Option<String>, generation: u64, }
    SetSpec { replicas: Option<u32>, ordinals: Ordinals, update_strategy: UpdateStrategy, }
    Ordinals { start: u32, }
    UpdateStrategy { rolling_update: Option<RollingUpdate>, }
    RollingUpdate { partition: u32, }
    SetStatus { observed_generation: u64, update_revision: String, }
}

impl StatefulSet {
    fn list_ordinals(&self) -> Range<u32> {
        // The API server fills in 1 by default.
        let start = self.spec.ordinals.start;
        start..start.saturating_add(self.spec.replicas.unwrap_or(1))
    }
}

impl OwnSet {
    /// Makes the handle of a set, of which `pod` is one of the pods, in the namespace of this process. Sends no request yet.
    ///
    /// # Errors
    /// When this process does not run in Kubernetes.
    pub async fn connect(server: &KubernetesServer, set: &str, pod: &str) -> Result<Self, DiscoveryError> {
        let client = connect(server).await.map_err(DiscoveryError::NoCluster)?;
        let namespace = client.default_namespace().to_owned();
        Ok(Self {
            changing_client: client.clone(),
            client,
            namespace,
            name: set.to_owned(),
            pod: pod.to_owned(),
        })
    }

    /// Changes pods with other credentials than those with which it reads.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn changing_pods_as(self, server: &KubernetesServer) -> Result<Self, DiscoveryError> {
        Ok(Self { changing_client: connect(server).await.map_err(DiscoveryError::NoCluster)?, ..self })
    }

    /// Deletes this process's pod if the set's rolling update is to replace it, without waiting for its turn. Returns whether it did.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn delete_pod_if_outdated(&self) -> Result<bool, DiscoveryError> {
        self.delete_if_outdated(&self.pod).await
    }

    /// As [`Self::delete_pod_if_outdated`], for any pod of the set.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn delete_if_outdated(&self, name: &str) -> Result<bool, DiscoveryError> {
        let pods = format!("/api/v1/namespaces/{}/pods", self.namespace);
        let sets = format!("/apis/apps/v1/namespaces/{}/statefulsets", self.namespace);
        let pod: Pod = get(&self.client, &pods, name).await?;
        if !is_outdated(&pod, &get(&self.client, &sets, &self.name).await?) {
            return Ok(false);
        }
        // A request that arrives late must not delete the successor, which has the same name.
        let preconditions = Some(Preconditions { uid: Some(pod.metadata.uid), resource_version: None });
        let parameters = DeleteParams { preconditions, ..DeleteParams::default() };
        let request = Request::new(pods).delete(name, &parameters)?;
        in_time(self.changing_client.request::<IgnoredAny>(request)).await?;
        Ok(true)
    }

    /// Returns the availability zone of this process's pod: see [`ZoneLookup::zone_of_pod`].
    ///
    /// # Errors
    /// When the request to the API server fails.
    pub async fn zone(&self) -> Result<String, DiscoveryError> {
        ZoneLookup(self.client.clone()).zone_of_pod(&self.pod).await
    }

    /// Returns whether a pod is known to have another address than this one, which DNS may still give for it.
    ///
    /// # Errors
    /// When the request to the API server fails.
    pub async fn has_moved(&self, pod: &str, from: IpAddr) -> Result<bool, DiscoveryError> {
        let pod: Pod = get(&self.client, &format!("/api/v1/namespaces/{}/pods", self.namespace), pod).await?;
        // A pod may have one address of each family.
        Ok(pod.status.pod_ip.parse().is_ok_and(|now: IpAddr| now.is_ipv4() == from.is_ipv4() && now != from))
    }

    /// Has Services stop sending clients to a pod, until its kubelet says that it is ready.
    ///
    /// # Errors
    /// When the API server refuses, or does not answer.
    pub async fn mark_unreachable(&self, pod: &str) -> Result<(), DiscoveryError> {
        let condition = json!({
            "type": "Ready",
            "status": "False",
            "reason": REASON,
            "message": format!("{} gets no answer from this pod's address", self.pod),
            "lastTransitionTime": Timestamp::from(model::TimestampMs::now()).strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        });
        let patch = Patch::Strategic(json!({"status": {"conditions": [condition]}}));
        let pods = Request::new(format!("/api/v1/namespaces/{}/pods", self.namespace));
        let request = pods.patch_subresource("status", pod, &PatchParams::default(), &patch)?;
        let response = in_time(self.changing_client.request::<IgnoredAny>(request)).await;
        response.map(drop).map_err(DiscoveryError::from)
    }
}

/// Returns whether the successor of a pod is known to get another template.
fn is_outdated(pod: &Pod, set: &StatefulSet) -> bool {
    // With `OnDelete` or a partition, an operator decides when pods are replaced.
    let is_rolling =
        set.spec.update_strategy.rolling_update.as_ref().is_some_and(|update| update.partition == 0);
    // The controller creates pods before it writes the status, so an old status would make a new pod look outdated.
    let is_status_current = set.status.observed_generation == set.metadata.generation;
    let revision = pod.metadata.labels.get(REVISION_LABEL);
    is_rolling
        && is_status_current
        && revision.is_some_and(|revision| *revision != set.status.update_revision)
}

#[cfg(test)]
mod tests {
    use ::tests::kube_api::KubeApi;
    use config::{HttpClient, HttpUrl};

    use super::*;
    use crate::kubernetes::zones::NODE_ZONE_LABEL;

    pub(super) async fn own_set(api: &KubeApi, pod: &str) -> OwnSet {
        let url = HttpUrl::parse(&api.url()).expect("a URL");
        let server = KubernetesServer::Url { url, http: HttpClient::default() };
        OwnSet::connect(&server, "db", pod).await.expect("a client")
    }

    #[tokio::test]
    async fn the_zone_is_that_of_the_pod_s_node() {
        let api = KubeApi::start().await.expect("a port");
        api.put(
            "pods",
            json!({"metadata": {"name": "db-0", "namespace": "default"}, "spec": {"nodeName": "n1"}}),
        );
        let set = own_set(&api, "db-0").await;
        assert!(set.zone().await.is_err(), "there is no such node");
        api.put("nodes", json!({"metadata": {"name": "n1", "labels": {(NODE_ZONE_LABEL): "eu-west-1a"}}}));
        assert_eq!(set.zone().await.expect("an answer"), "eu-west-1a");
        api.set_failing(true);
        let requested = api.requests().len();
        let recover = async {
            while api.requests().len() == requested {
                tokio::task::yield_now().await;
            }
            api.set_failing(false);
        };
        assert_eq!(tokio::join!(set.zone(), recover).0.expect("a retry"), "eu-west-1a");
        api.put("nodes", json!({"metadata": {"name": "n1"}}));
        assert_eq!(set.zone().await.expect("an answer"), "");
    }

    #[tokio::test]
    async fn a_pod_that_nobody_reaches_is_not_ready() {
        let api = KubeApi::start().await.expect("a port");
        let ready = json!({"type": "Ready", "status": "True"});
        let initialized = json!({"type": "Initialized", "status": "True"});
        api.put(
            "pods",
            json!({
                "metadata": {"name": "db-1", "namespace": "default"},
                "status": {"phase": "Running", "conditions": [initialized, ready]},
            }),
        );
        own_set(&api, "db-0").await.mark_unreachable("db-1").await.expect("a patch");
        let pod = api.object("pods", "default", "db-1").expect("it is there");
        assert_eq!(pod["status"]["phase"], "Running");
        let conditions = pod["status"]["conditions"].as_array().expect("conditions");
        let of = |kind: &str| {
            conditions.iter().find(|of| of["type"] == kind).expect("as before")["status"].clone()
        };
        assert_eq!((of("Ready"), of("Initialized"), conditions.len()), (json!("False"), json!("True"), 2));
        assert!(own_set(&api, "db-0").await.mark_unreachable("db-9").await.is_err(), "there is none");
    }
}
