//! Whether this node has caught up since it started: until then it is not ready, and Kubernetes stops no other one.

use std::sync::Arc;
use std::time::Duration;

use consensus::{GroupLeader, RaftGroup};
use control::ControlFeed;
use model::NodeId;
use parking_lot::Mutex;
use service::ReadyGate;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::HostedShards;
use crate::DataDir;

/// The pause before lagging replicas are checked again, unless something changes sooner.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
const COPY_NOTE: &str = "this data directory was copied or restored, and votes only once all other voters have answered: start them";

/// Opens its gate once, when all replicas here hold what was acknowledged before.
pub(crate) struct CatchUp {
    pub(crate) gate: ReadyGate,
    pub(crate) node: NodeId,
    pub(crate) control: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) data: Arc<Mutex<DataDir>>,
}

impl CatchUp {
    /// Runs until then, or until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut states = self.feed.subscribe();
        let mut started = self.shards.started();
        let is_copy = self.data.lock().is_copy();
        if is_copy {
            tracing::warn!("{COPY_NOTE}");
        }
        loop {
            states.mark_unchanged();
            started.mark_unchanged();
            let Err(Obstacle { reason, leadership }) = self.look().await else { break };
            self.gate.close(if is_copy { format!("{reason}; {COPY_NOTE}") } else { reason });
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(ROUND_PAUSE) => {}
                _ = states.changed() => {}
                _ = started.changed() => {}
                () = changed(leadership) => {}
            }
        }
        self.data.lock().note_caught_up();
        self.gate.open();
        Ok(())
    }

    /// Returns why this node has not caught up.
    async fn look(&self) -> Result<(), Obstacle> {
        // What this node knows of the shards may be as old as its disk.
        barrier(&self.control, "the control state is not up to date").await?;
        let missing = |reason: String| Obstacle { reason, leadership: None };
        let state = self.feed.state();
        // A recovered cluster has its shards before they are placed.
        if state.shard_map.shards.values().all(|shard| shard.replicas.is_empty()) {
            return Err(missing("waiting for the cluster to be bootstrapped".to_owned()));
        }
        for (shard, _) in state.shard_map.replicas_on(self.node) {
            let replica =
                self.shards.get(shard).ok_or_else(|| missing(format!("shard {shard} is starting")))?;
            barrier(&replica.group, &format!("shard {shard} has not caught up")).await?;
        }
        Ok(())
    }
}

/// Why a node has not caught up.
struct Obstacle {
    reason: String,
    /// Watches the group that has no leader yet, or whose leader has changed.
    leadership: Option<watch::Receiver<GroupLeader>>,
}

/// Returns once a group holds here what was acknowledged before.
async fn barrier(group: &RaftGroup, what: &str) -> Result<(), Obstacle> {
    let leadership = group.leadership();
    let passed = group.read_barrier().await;
    passed.map_err(|error| Obstacle { reason: format!("{what}: {error}"), leadership: Some(leadership) })
}

/// Returns when a group's leader changes; never without a group.
async fn changed(leadership: Option<watch::Receiver<GroupLeader>>) {
    let Some(mut leadership) = leadership else { return std::future::pending().await };
    if leadership.changed().await.is_err() {
        // The group has stopped; the reason is reported elsewhere.
        std::future::pending().await
    }
}
