//! Prepares the cluster for an ingester's stop, so that the stop causes no outage.
//!
//! 1. It waits until the others can do without it, or have taken over its replicas (`wait`).
//! 2. A shard without other voters sends its last samples to the receivers of remote write, since its disk may not come back.
//! 3. The logs that it leads are shipped, since the other ingesters may be stopping too.
//! 4. Leadership goes to others: that costs writers a redirect instead of an election.
//! 5. A group without other voters takes writes until the workers have stopped, so its log is shipped only then.
//! 6. The shards write snapshots, so that the next start need not apply their logs again.

mod wait;

use std::time::Duration;

use consensus::RaftGroup;
use futures::future::join_all;
use model::NodeId;
use session::REPLICA_LAG_MAX;
use tracing::{info, warn};

use super::IngesterRole;
use crate::shipping::last_round;

/// How long a stopping node waits for others to take over what it leads.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it writes snapshots. A shard that is not done by then applies its log again at the next start.
const SNAPSHOTS_TIMEOUT: Duration = Duration::from_secs(5);

impl IngesterRole {
    /// Prepares the others for the stop of this node, as far as the time allows.
    pub async fn hand_over(&self) {
        // Before the bootstrap nothing depends on this node, and nobody could grant the stop.
        let has_seen_cluster = self.data.lock().has_seen_cluster();
        if !has_seen_cluster && self.control.feed.state().settings.is_none() {
            return;
        }
        // In a cluster that is too old this node runs no shard, and its stop is the cure.
        if self.session.watch_old_cluster().borrow().is_none() {
            self.wait_for_others().await;
        }
        let mut alone = self.shards.list();
        alone.retain(|replica| replica.group.is_leader() && !has_other_voters(&replica.group));
        self.receivers.flush(&alone).await;
        self.ship_led_logs(has_other_voters).await;
        let led: Vec<RaftGroup> = self.groups().into_iter().filter(RaftGroup::is_leader).collect();
        let gone = led.iter().map(|group| self.hand_over_one(group));
        if tokio::time::timeout(HAND_OVER_TIMEOUT, join_all(gone)).await.is_err() {
            info!("leadership transfer timed out; the other replicas will hold an election");
        }
    }

    /// Ships the last logs, stops all groups and closes the log. Call it after the workers have stopped.
    pub async fn stop(&self) {
        self.ship_led_logs(|group| !has_other_voters(group)).await;
        if tokio::time::timeout(SNAPSHOTS_TIMEOUT, self.write_snapshots()).await.is_err() {
            info!("the snapshots took too long; the next start will apply the log again");
        }
        self.host.stop().await;
    }

    /// Writes one at a time, so that those which are done count when the time is up.
    async fn write_snapshots(&self) {
        for replica in self.shards.list() {
            if let Err(error) = replica.group.shorten_replay().await {
                warn!(error = %service::chain(&error), "no snapshot was written; the next start will apply the log again");
            }
        }
    }

    async fn ship_led_logs(&self, is_due: fn(&RaftGroup) -> bool) {
        if !self.supported.is_cancelled() {
            return;
        }
        let mut shards = self.shards.list();
        shards.retain(|replica| replica.group.is_leader() && is_due(&replica.group));
        let control = &self.control.group;
        let alerts = (control.is_leader() && is_due(control)).then(|| self.control.alerts.clone());
        last_round::ship(&self.bucket, &shards, alerts).await;
    }

    /// Returns all groups with a replica here.
    fn groups(&self) -> Vec<RaftGroup> {
        let shards = self.shards.list();
        shards.iter().map(|replica| replica.group.clone()).chain([self.control.group.clone()]).collect()
    }

    async fn hand_over_one(&self, group: &RaftGroup) {
        let state = self.control.feed.state();
        let may_lead = |node: &NodeId| {
            *node != self.node
                && state.members.get(node).is_some_and(|member| member.live && !member.draining)
        };
        let voters = group.members().voters.into_iter().filter(may_lead);
        // One that has just restarted may need longer to catch up than the transfer waits.
        let lags = |node: &NodeId| group.lag_of(*node).is_none_or(|lag| lag > REPLICA_LAG_MAX);
        let Some(next) = voters.min_by_key(|node| (lags(node), self.health.fitness(*node))) else { return };
        let mut leadership = group.leadership();
        if group.transfer_leader(next).await.is_ok() {
            // An error means that the group has stopped, which is as good.
            drop(leadership.wait_for(|seen| seen.leader.is_some_and(|leader| leader != self.node)).await);
        }
    }
}

fn has_other_voters(group: &RaftGroup) -> bool {
    group.members().voters.len() > 1
}
