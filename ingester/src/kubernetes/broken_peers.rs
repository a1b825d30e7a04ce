//! Lets a revert heal a set whose pods all have the broken template.
//!
//! The set replaces its highest pod, and waits until that is ready. That takes a majority, which the other pods deny it. So an ingester
//! that stays not ready deletes the outdated pods whose ingesters do not run, if there are two or more. They serve nobody, and the
//! new template may be their cure. Beside only one there is a majority, so this pod's own template may be the fault, and must not spread.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use discovery::DiscoveryError;
use discovery::kubernetes::OwnSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// The pause before each look. An ingester beside working peers is usually ready by the first.
const ROUND: Duration = Duration::from_secs(15);

/// Runs until this pod has been ready, or shutdown.
///
/// # Errors
/// None, since a failed request is logged and tried again in the next round.
pub async fn replace_broken_peers(set: Arc<OwnSet>, shutdown: CancellationToken) -> Result<(), Infallible> {
    let work = async {
        loop {
            tokio::time::sleep(ROUND).await;
            match replace_once(&set).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => warn!(
                    error = service::chain(&error),
                    "cannot replace outdated pods that do not run; retrying"
                ),
            }
        }
    };
    shutdown.run_until_cancelled(work).await;
    Ok(())
}

/// Returns whether the set no longer waits for this pod.
async fn replace_once(set: &OwnSet) -> Result<bool, DiscoveryError> {
    let Some(broken) = set.list_broken_peers().await? else { return Ok(true) };
    for pod in broken.iter().filter(|_| broken.len() > 1) {
        if set.delete_if_outdated(pod).await? {
            info!(
                pod,
                "replacing an outdated pod that does not run, since this one cannot become ready without it"
            );
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use ::tests::kube_api::KubeApi;
    use config::discovery::KubernetesServer;
    use config::{HttpClient, HttpUrl};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn only_two_outdated_peers_that_do_not_run_are_replaced() {
        for (pods, is_ready, kept) in [
            ([("old", "waiting"), ("old", "terminated"), ("new", "running")], "False", 1),
            ([("old", "waiting"), ("old", "running"), ("new", "running")], "False", 3),
            ([("old", "waiting"), ("new", "waiting"), ("new", "running")], "False", 3),
            ([("old", "waiting"), ("old", "waiting"), ("old", "running")], "False", 3),
            ([("old", "waiting"), ("old", "waiting"), ("new", "running")], "True", 3),
        ] {
            let api = KubeApi::start().await.expect("a port");
            let spec = json!({"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": 0}}});
            let metadata = json!({"name": "db", "namespace": "default"});
            api.put(
                "statefulsets",
                json!({"metadata": metadata, "spec": spec, "status": {"updateRevision": "new"}}),
            );
            for (number, (revision, state)) in pods.into_iter().enumerate() {
                let labels = json!({"controller-revision-hash": revision});
                let status = json!({
                    "conditions": [{"type": "Ready", "status": is_ready}],
                    "containerStatuses": [{"name": "ingester", "state": {(state): {}}}],
                });
                let metadata =
                    json!({"name": format!("db-{number}"), "namespace": "default", "labels": labels});
                api.put("pods", json!({"metadata": metadata, "status": status}));
            }
            let url = HttpUrl::parse(&api.url()).expect("a URL");
            let server = KubernetesServer::Url { url, http: HttpClient::default() };
            let set = OwnSet::connect(&server, "db", "db-2").await.expect("a client");
            replace_once(&set).await.expect("answers");
            let left = (0..3).filter_map(|number| api.object("pods", "default", &format!("db-{number}")));
            assert_eq!(left.count(), kept, "{pods:?}");
        }
    }
}
