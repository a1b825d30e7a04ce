//! Tells when an ingester may work: once its cluster is new enough for this release.
//!
//! Until then it only takes part in the control group, whose log carries the raise of the level. It runs no shard and leaves the
//! bucket alone, since older members could not read what it would write.

use std::sync::Arc;

use cluster::ClusterLevel;
use control::ControlFeed;
use session::ClusterSession;

/// Waits until this release works in the cluster. Cancel-safe.
pub(crate) async fn wait_until_supported(feed: &ControlFeed, session: &Arc<ClusterSession>) {
    // The node's own copy suffices at this level, so that its shards start also while its session reaches nobody.
    let mut states = feed.subscribe();
    let has_level =
        async { states.wait_for(|state| state.level >= ClusterLevel::LAST_RELEASE).await.is_ok() };
    tokio::select! {
        true = has_level => {}
        _ = session.known() => {}
    }
}
