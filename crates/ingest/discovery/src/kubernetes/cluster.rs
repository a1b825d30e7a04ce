//! Clients of API servers, and the watches that all discoverers of a process share.

use std::any::{Any, TypeId};
use std::collections::HashMap;
use std::sync::{Arc, Weak};

use config::discovery::KubernetesServer;
use kube::Client;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;

use super::client::connect;
use super::objects::ObjectKind;
use super::watch::{ObjectWatch, WatchScope};
use crate::DiscoveryError;
use crate::metrics::{DiscoveryMetrics, ResourceKind};

/// The Kubernetes API servers that this process uses; clones share them.
#[derive(Clone, Debug, Default)]
pub struct KubernetesClusters {
    /// Locked while a client is made, so that each is made once.
    known: Arc<tokio::sync::Mutex<HashMap<KubernetesServer, Weak<KubernetesCluster>>>>,
    metrics: DiscoveryMetrics,
    /// The server whose targets get the zones of their nodes.
    pub(crate) zoned_server: Option<KubernetesServer>,
}

/// An API server with its client and watches.
pub struct KubernetesCluster {
    /// Its namespace is that of this process, or of the kubeconfig.
    pub client: Client,
    watches: Mutex<HashMap<(TypeId, WatchScope), Weak<dyn Any + Send + Sync>>>,
    metrics: DiscoveryMetrics,
}

impl KubernetesClusters {
    /// Makes an empty set, and registers the metrics of everything that discovers with it.
    pub fn register(registry: &mut Registry) -> Self {
        let clusters = Self::default();
        clusters.metrics.register(registry);
        clusters
    }

    /// Gives the targets of this server the label [`crate::ZONE_LABEL`], which needs the right to list and watch nodes.
    #[must_use]
    pub fn with_zones_of(self, server: KubernetesServer) -> Self {
        Self { zoned_server: Some(server), ..self }
    }

    pub(crate) fn metrics(&self) -> &DiscoveryMetrics {
        &self.metrics
    }

    /// Returns the client of an API server.
    ///
    /// # Errors
    /// When the server's address is unknown, or a file cannot be read.
    pub async fn get(&self, server: &KubernetesServer) -> Result<Arc<KubernetesCluster>, DiscoveryError> {
        let mut known = self.known.lock().await;
        if let Some(cluster) = known.get(server).and_then(Weak::upgrade) {
            return Ok(cluster);
        }
        let client = connect(server).await.map_err(DiscoveryError::NoCluster)?;
        let metrics = self.metrics.clone();
        let cluster = Arc::new(KubernetesCluster { client, watches: Mutex::default(), metrics });
        known.retain(|_, cluster| cluster.strong_count() > 0);
        known.insert(server.clone(), Arc::downgrade(&cluster));
        Ok(cluster)
    }
}

impl KubernetesCluster {
    /// Sets the metric of how many resources of a kind are ignored because they are invalid.
    pub fn set_rejected_resources(&self, resource: &'static str, count: usize) {
        self.metrics.rejected.get_or_create(&ResourceKind { resource }).set(count as i64);
    }

    /// Returns the watch of these objects; starts it if it is not running yet.
    pub fn watch<K: ObjectKind>(&self, scope: WatchScope) -> Arc<ObjectWatch<K::Kept>> {
        let mut watches = self.watches.lock();
        watches.retain(|_, watch| watch.strong_count() > 0);
        let key = (TypeId::of::<K>(), scope);
        let known = watches.get(&key).and_then(Weak::upgrade).and_then(|known| known.downcast().ok());
        known.unwrap_or_else(|| {
            let watch = Arc::new(ObjectWatch::start::<K>(self.client.clone(), &key.1, self.metrics.clone()));
            let weak: Weak<dyn Any + Send + Sync> = Arc::<ObjectWatch<K::Kept>>::downgrade(&watch);
            watches.insert(key, weak);
            watch
        })
    }
}
