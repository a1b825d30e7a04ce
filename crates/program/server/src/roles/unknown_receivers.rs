//! Raises an alarm if the ingesters lack a receiver of remote write that a scraper's or ruler's configuration has.
//!
//! Only ingesters send, so such a receiver would get nothing, and no other part of Norn would know of it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use api::ClusterStatus;
use config::RemoteWrite;
use session::ClusterSession;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How often the ingesters are asked, until all leaders have listed all receivers.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Ingesters may load a file later than this process, and take longer to roll out.
const ALARM_DELAY: Duration = Duration::from_secs(600);

/// Runs until shutdown. `configured` has the receivers of this process's configuration.
pub(super) async fn run(
    session: Arc<ClusterSession>,
    configured: watch::Receiver<Vec<RemoteWrite>>,
    shutdown: CancellationToken,
) -> Result<(), Infallible> {
    shutdown.run_until_cancelled(compare_with_shards(&session, configured)).await;
    Ok(())
}

async fn compare_with_shards(
    session: &Arc<ClusterSession>,
    mut configured: watch::Receiver<Vec<RemoteWrite>>,
) {
    let session = session.wait_joined().await;
    let mut alarm = session.alarm_check(Alarm::RemoteWriteBehind, ALARM_DELAY);
    loop {
        let mut names: Vec<String> =
            configured.borrow_and_update().iter().map(|one| one.name.clone()).collect();
        while !names.is_empty() && !configured.has_changed().unwrap_or_default() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let status = querier::cluster_status(&session.state(), session.connector()).await;
            names.retain(|name| is_served(&status, name) != Some(true));
            let unknown = names.iter().find(|name| is_served(&status, name) == Some(false));
            if let Some(remote) = unknown {
                warn!(remote, "the ingesters send remote_write, but their configuration lacks this receiver");
            }
            alarm.report(
                unknown.map(|name| format!("receiver {name}: the ingesters' configuration lacks it")),
            );
        }
        if names.is_empty() {
            alarm.report(None);
        }
        if configured.changed().await.is_err() {
            return;
        }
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
