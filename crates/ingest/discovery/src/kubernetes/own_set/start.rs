//! What a pod that starts needs from Kubernetes: whether it is ready yet, and which of its peers only a newer template can help.

use super::{OwnSet, StatefulSet, is_outdated};
use crate::DiscoveryError;
use crate::kubernetes::objects::Pod;
use crate::kubernetes::zones::get;

/// The name of the chart's container. A pod whose other containers fail still has its replicas.
const CONTAINER: &str = "ingester";

impl OwnSet {
    /// Returns the outdated peers whose ingesters do not run. Returns `None` once the set does not wait for this pod, since it is ready
    /// or outdated itself.
    ///
    /// # Errors
    /// When a request to the API server fails.
    pub async fn list_broken_peers(&self) -> Result<Option<Vec<String>>, DiscoveryError> {
        let sets = format!("/apis/apps/v1/namespaces/{}/statefulsets", self.namespace);
        let set: StatefulSet = get(&self.client, &sets, &self.name).await?;
        let own: Pod = get(&self.client, &self.pods_path(), &self.pod).await?;
        let is_ready = own.status.conditions.iter().any(|one| one.r#type == "Ready" && one.status == "True");
        if is_ready || is_outdated(&own, &set) {
            return Ok(None);
        }
        let mut broken = Vec::new();
        for ordinal in set.list_ordinals() {
            let name = format!("{}-{ordinal}", self.name);
            let Some(pod) = self.get_if_visible::<Pod>(&self.pods_path(), &name).await? else { continue };
            let container =
                pod.status.container_statuses.iter().find(|container| container.name == CONTAINER);
            let is_down = container
                .map_or(pod.status.phase == "Pending", |container| container.state.running.is_none());
            broken.extend((is_down && is_outdated(&pod, &set)).then_some(name));
        }
        Ok(Some(broken))
    }
}
