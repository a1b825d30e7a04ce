//! Lets a corrected installation start: an ingester that has never been in a cluster deletes its pod once that is outdated.
//!
//! A StatefulSet replaces one pod, and waits until it is ready. Before the bootstrap that never happens while the other pods keep
//! a wrong setting, such as the bucket. Those pods hold no samples and serve nobody, so they need not wait for their turn.
//!
//! An ingester that has been in a cluster always waits for its turn, so that a rollout stops at a pod that cannot start.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use discovery::kubernetes::OwnSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::DataDir;

/// How often the API server is asked.
const ROUND: Duration = Duration::from_secs(2);

/// Watches the pod's StatefulSet until the ingester is in a cluster.
pub struct OutdatedPodWatch {
    set: Arc<OwnSet>,
    cluster_seen: CancellationToken,
}

impl OutdatedPodWatch {
    /// Creates the watch for the ingester of a data directory.
    pub fn new(set: Arc<OwnSet>, data: &DataDir) -> Self {
        Self { set, cluster_seen: data.cluster_seen() }
    }

    /// Runs until the pod is deleted, the ingester is in a cluster, or shutdown.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), Infallible> {
        tokio::select! {
            // In this order, an ingester that is in a cluster sends no request.
            biased;
            () = self.cluster_seen.cancelled() => {}
            () = shutdown.cancelled() => {}
            () = self.delete_once_outdated() => {
                info!("the StatefulSet has changed before this ingester joined a cluster; replacing the pod");
            }
        }
        Ok(())
    }

    async fn delete_once_outdated(&self) {
        let mut logged = String::new();
        loop {
            match self.set.delete_pod_if_outdated().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    let error = service::chain(&error);
                    if error != logged {
                        warn!(error, "cannot replace this pod if it is outdated; retrying");
                        logged = error;
                    }
                }
            }
            tokio::time::sleep(ROUND).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use ::tests::kube_api::KubeApi;
    use config::discovery::KubernetesServer;
    use config::{HttpClient, HttpUrl};
    use model::NodeId;
    use serde_json::{Value, json};

    use super::*;
    use crate::NodeIdentity;
    use crate::data_dir::NodeOrigin;

    const IDENTITY: NodeIdentity = NodeIdentity { node: NodeId(1), bootstrap_id: 1 };

    /// Returns a set whose template has the revision `new`.
    fn changed_set() -> Value {
        json!({
            "metadata": {"name": "db", "namespace": "default", "generation": 2},
            "spec": {"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}},
            "status": {"observedGeneration": 2, "updateRevision": "new"},
        })
    }

    /// Starts an API server with a set, and its pod of the revision `old`.
    async fn install(set: Value) -> (KubeApi, Arc<OwnSet>) {
        let api = KubeApi::start().await.expect("a port");
        let labels = json!({"controller-revision-hash": "old"});
        api.put("pods", json!({"metadata": {"name": "db-0", "namespace": "default", "labels": labels}}));
        api.put("statefulsets", set);
        let url = HttpUrl::parse(&api.url()).expect("a URL");
        let server = KubernetesServer::Url { url, http: HttpClient::default() };
        (api, Arc::new(OwnSet::connect(&server, "db", "db-0").await.expect("a client")))
    }

    #[tokio::test]
    async fn a_pod_stays_unless_its_successor_gets_another_template() {
        for (path, value) in [
            ("/status/updateRevision", json!("old")),
            ("/status/observedGeneration", json!(1)),
            ("/spec/updateStrategy", json!({"type": "OnDelete"})),
            ("/spec/updateStrategy/rollingUpdate/partition", json!(2)),
        ] {
            let mut set = changed_set();
            *set.pointer_mut(path).expect("a field") = value;
            let (api, set) = install(set).await;
            assert!(!set.delete_pod_if_outdated().await.expect("an answer"), "{path}");
            assert!(api.object("pods", "default", "db-0").is_some(), "{path}");
        }
    }

    #[tokio::test]
    async fn only_an_ingester_that_was_never_in_a_cluster_deletes_its_outdated_pod() {
        type DiskHistory = fn(&mut DataDir);
        fn wait_for_bucket(data: &mut DataDir) {
            data.give("c", "db-0", IDENTITY, NodeOrigin::Bootstrap).expect("writable");
        }
        fn bootstrap(data: &mut DataDir) {
            wait_for_bucket(data);
            data.note_bootstrapped().expect("writable");
        }
        fn join(data: &mut DataDir) {
            data.give("c", "db-0", IDENTITY, NodeOrigin::Joined).expect("writable");
        }
        let cases: [(DiskHistory, bool, &str); 4] = [
            (|_| {}, true, "it waits for the others"),
            (wait_for_bucket, true, "it waits for the bucket"),
            (bootstrap, false, "it has bootstrapped a cluster"),
            (join, false, "it has joined one"),
        ];
        for (history, is_deleted, why) in cases {
            for restarts in [false, true] {
                let dir = tempfile::tempdir().expect("a directory");
                let (api, set) = install(changed_set()).await;
                let mut data = DataDir::open(dir.path()).expect("fresh");
                let mut watch = OutdatedPodWatch::new(Arc::clone(&set), &data);
                history(&mut data);
                if restarts {
                    drop(data);
                    watch = OutdatedPodWatch::new(set, &DataDir::open(dir.path()).expect("unlocked"));
                }
                let Ok(()) = watch.run(CancellationToken::new()).await;
                assert_eq!(api.object("pods", "default", "db-0").is_none(), is_deleted, "{why}");
            }
        }
    }
}
