//! Tells the queues of remote write whether the shards have taken over the receivers with `from_storage`.

use std::sync::Arc;
use std::time::Duration;

use api::ClusterStatus;
use remote_write_client::{RemoteReceivers, RemoteWriteError};
use service::ServiceContext;
use session::ClusterSession;

/// How often the ingesters are asked during a handover. The receiver gets the samples of about this time twice.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until shutdown.
pub(super) async fn run(
    context: ServiceContext,
    session: Arc<ClusterSession>,
    remotes: Arc<RemoteReceivers>,
) -> Result<(), RemoteWriteError> {
    context
        .shutdown()
        .run_until_cancelled(follow_shards(&context, &session, &remotes))
        .await
        .unwrap_or(Ok(()))
}

async fn follow_shards(
    context: &ServiceContext,
    session: &Arc<ClusterSession>,
    remotes: &RemoteReceivers,
) -> Result<(), RemoteWriteError> {
    let session = session.wait_joined().await;
    loop {
        if remotes.has_handovers() {
            let status = querier::cluster_status(&session.state(), session.connector()).await;
            remotes.advance_handovers(context, |name| is_served(&status, name))?;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Returns whether all shards send to a receiver; `None` if that depends on one whose leader has not answered.
fn is_served(status: &ClusterStatus, name: &str) -> Option<bool> {
    let mut is_known = !status.shards.is_empty();
    for shard in &status.shards {
        let answers = shard.replicas.iter().filter_map(|replica| replica.raft.as_ref());
        match answers.filter(|raft| raft.state == "leader").max_by_key(|raft| raft.term) {
            Some(leader) if leader.receivers.iter().any(|receiver| receiver.name == name) => {}
            Some(_) => return Some(false),
            None => is_known = false,
        }
    }
    is_known.then_some(true)
}
