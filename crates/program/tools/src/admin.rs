//! `norn admin`, `norn top` and `norn drain`: show and change the members, replicas and leaders of a cluster.
//!
//! The commands query the ingesters, as the web page does through a querier, and change nothing themselves: a change is a
//! command to the control group, whose planner and leaders carry it out. Long operations show their progress.

mod deletes;
mod drain;
mod retention;
mod spans;
pub(crate) mod tables;
mod top;
mod verify;

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use api::ClusterStatus;
use cluster::{ClusterMember, ControlCommand, ControlState, MemberRole, planner};
use model::{NodeId, ShardId};
use server::fatal::FatalError;
use tokio::time::Instant;

use crate::cli::{
    AdminCommand, AdminFlags, ClusterAddressFlags, DrainFlags, LeadFlags, LevelAction, TopFlags,
};
use crate::contact::ClusterContact;
use crate::tools::{EarlyStop, print};

/// How often the progress of a change is polled.
const ROUND: Duration = Duration::from_millis(500);
/// How often a drain prints the cluster's warnings, which say what it waits for.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(30);
/// How long a shard may take to get the leader asked for.
const LEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `norn admin`.
///
/// # Errors
/// One line: no ingester answers, there is no such node or shard, or replicas differ.
pub(crate) fn run(flags: &AdminFlags) -> Result<(), FatalError> {
    print(async |out| {
        let admin =
            AdminClient { contact: ClusterContact::from_flags(&flags.cluster)?, cluster: &flags.cluster };
        match &flags.command {
            AdminCommand::Members => admin.show(out, tables::members).await,
            AdminCommand::Shards => admin.show(out, tables::shards).await,
            AdminCommand::Leaders => admin.show(out, tables::leaders).await,
            AdminCommand::Lag => admin.show(out, tables::lag).await,
            AdminCommand::Receivers => admin.show(out, tables::receivers).await,
            AdminCommand::Resend(flags) => spans::resend(&admin, flags, out).await,
            AdminCommand::Skip(flags) => spans::skip(&admin, flags, out).await,
            AdminCommand::Acknowledge(flags) => spans::acknowledge(&admin, flags, out).await,
            AdminCommand::HaPairs => {
                tables::ha_pairs(&querier::ha_pairs(&admin.contact.state_at_any_level().await?))
                    .print(out, flags.cluster.output)
            }
            AdminCommand::Transfer(flags) => admin.transfer(flags, out).await,
            AdminCommand::Drain(flags) => drain::run(&admin, flags, out).await,
            AdminCommand::Replace(flags) => drain::replace(&admin, flags, out).await,
            AdminCommand::Verify(flags) => verify::run(&admin, flags, out).await,
            AdminCommand::Deletes(deletes) => deletes::run(deletes, flags.cluster.output, out).await,
            AdminCommand::Retention(flags) => retention::run(&admin, flags, out).await,
            AdminCommand::Level(flags) => admin.level(flags.action, out).await,
        }
    })
}

/// Runs `norn top`.
///
/// # Errors
/// One line when no ingester answers.
pub(crate) fn top(flags: &TopFlags) -> Result<(), FatalError> {
    print(async |out| {
        let admin =
            AdminClient { contact: ClusterContact::from_flags(&flags.cluster)?, cluster: &flags.cluster };
        top::run(&admin, flags, out).await
    })
}

/// Runs `norn drain`.
///
/// # Errors
/// As [`run`].
pub(crate) fn drain(flags: &DrainFlags) -> Result<(), FatalError> {
    print(async |out| {
        let admin =
            AdminClient { contact: ClusterContact::from_flags(&flags.cluster)?, cluster: &flags.cluster };
        drain::run(&admin, &flags.drain, out).await
    })
}

/// Returns the preferred leaders to set so that `target` leads a shard for good, or why it would not.
fn plan_transfer(
    state: &ControlState,
    shard: ShardId,
    target: &ClusterMember,
) -> Result<Vec<(ShardId, NodeId)>, FatalError> {
    let placement = state.shard_map.shards.get(&shard);
    let obstacle = if !placement.is_some_and(|placement| placement.replicas.contains(&target.node)) {
        "it does not vote on that shard"
    } else if !target.live || target.draining {
        "it is down, or drains"
    } else if let Some(changes) = planner::plan_transfer(state, shard, target.node) {
        return Ok(changes);
    } else {
        "it would lead more shards than the others, and the leaders would be spread again"
    };
    Err(FatalError::failed(format!("{} cannot lead shard {shard}: {obstacle}", target.name)))
}

/// Returns why the leader of a shard would not hand it to `target` now, if slow or hung disks are the cause.
fn find_disk_obstacle(status: &ClusterStatus, shard: ShardId, target: NodeId) -> Option<String> {
    let replicas = &status.shards.iter().find(|known| known.shard == shard.0)?.replicas;
    if tables::leader(replicas).is_some_and(|leader| leader.node == target.0) {
        return None;
    }
    let find_slow_sync = |node: u64| {
        let health = status.members.iter().find(|member| member.node == node)?.health.as_ref()?;
        // An ingester reports a problem only once it has lasted, so a single long sync is no obstacle.
        (health.fsync >= ::ingester::SLOW_SYNC && !health.problems.is_empty()).then_some(health.fsync)
    };
    let voters = || replicas.iter().filter(|replica| !replica.leaving);
    let fast = voters().filter(|replica| replica.live && find_slow_sync(replica.node).is_none()).count();
    if fast * 2 <= voters().count() {
        return Some(
            "leaders stay where they are while most replicas have slow disks or are down".to_owned(),
        );
    }
    find_slow_sync(target.0).map(|time| format!("its disk takes {} ms for an fsync", time.as_millis()))
}

struct AdminClient<'a> {
    contact: ClusterContact,
    cluster: &'a ClusterAddressFlags,
}

impl AdminClient<'_> {
    async fn status(&self) -> Result<ClusterStatus, EarlyStop> {
        let state = self.contact.state_at_any_level().await?;
        Ok(querier::cluster_status(&state, &self.contact.connector).await)
    }

    async fn show(
        &self,
        out: &mut dyn Write,
        table: fn(&ClusterStatus) -> tables::AdminTable,
    ) -> Result<(), EarlyStop> {
        let status = self.status().await?;
        for warning in &status.warnings {
            eprintln!("{warning}");
        }
        table(&status).print(out, self.cluster.output)
    }

    async fn level(&self, action: Option<LevelAction>, out: &mut dyn Write) -> Result<(), EarlyStop> {
        if let Some(action) = action {
            let state = self.contact.state_at_any_level().await?;
            self.contact.hold_level(&state, action == LevelAction::Hold).await?;
        }
        self.show(out, tables::level).await
    }

    async fn transfer(&self, flags: &LeadFlags, out: &mut dyn Write) -> Result<(), EarlyStop> {
        let shard = ShardId(flags.shard);
        self.check_transfer(shard, &flags.node).await?;
        let deadline = Instant::now() + LEAD_TIMEOUT;
        let mut given_away = BTreeSet::new();
        let (target, state, is_done) = loop {
            // The planner may act between two commands, so each round plans anew.
            let state = self.contact.state().await?;
            let target = ingester(&state, &flags.node)?;
            let changes = plan_transfer(&state, shard, target)?;
            let is_done = changes.is_empty() && self.is_leader(&state, shard, target.node).await;
            if is_done || Instant::now() >= deadline {
                break (target.node, state, is_done);
            }
            for (changed, node) in changes {
                self.contact.propose(&state, &ControlCommand::PreferLeader { shard: changed, node }).await?;
                if changed != shard {
                    given_away.insert(changed);
                }
            }
            tokio::time::sleep(ROUND).await;
        };
        // A round may repeat an exchange, and the planner may pass the shard on, so only the outcome is printed.
        for given in given_away {
            let preferred =
                state.shard_map.shards.get(&given).and_then(|placement| placement.replicas.first());
            let successor = preferred.and_then(|node| state.members.get(node));
            if let Some(successor) = successor.filter(|successor| successor.node != target) {
                writeln!(out, "{} takes shard {given} in exchange", successor.name)?;
            }
        }
        if is_done {
            writeln!(out, "{} leads shard {shard}", flags.node)?;
            return Ok(());
        }
        let text = format!(
            "{} does not lead shard {shard} yet. It stays the preferred leader, so the transfer is still due: \
             see norn admin lag, and norn top for slow disks and links",
            flags.node
        );
        Err(FatalError::failed(text).into())
    }

    /// Refuses a transfer that cannot happen now, before it changes a preference that would take effect much later.
    async fn check_transfer(&self, shard: ShardId, node: &str) -> Result<(), FatalError> {
        let state = self.contact.state().await?;
        let target = ingester(&state, node)?;
        plan_transfer(&state, shard, target)?;
        let status = querier::cluster_status(&state, &self.contact.connector).await;
        let Some(obstacle) = find_disk_obstacle(&status, shard, target.node) else { return Ok(()) };
        Err(FatalError::failed(format!(
            "{} cannot lead shard {shard} now: {obstacle}; see norn top",
            target.name
        )))
    }

    async fn is_leader(&self, state: &ControlState, shard: ShardId, node: NodeId) -> bool {
        let status = querier::cluster_status(state, &self.contact.connector).await;
        let of_shard = status.shards.iter().find(|status| status.shard == shard.0);
        of_shard
            .and_then(|status| tables::leader(&status.replicas))
            .is_some_and(|leader| leader.node == node.0)
    }
}

/// Finds an ingester by name or number.
fn ingester<'a>(state: &'a ControlState, given: &str) -> Result<&'a ClusterMember, FatalError> {
    let number = given.parse().ok().map(NodeId);
    let ingesters = || state.members.values().filter(|member| member.role == MemberRole::Ingester);
    let found = ingesters().find(|member| member.name == given || Some(member.node) == number);
    found.ok_or_else(|| {
        let names: Vec<&str> = ingesters().map(|member| member.name.as_str()).collect();
        FatalError::usage(format!("there is no ingester {given:?}: one of {}", names.join(", ")))
    })
}

#[cfg(test)]
mod tests {
    use api::{IngesterHealth, MemberStatus, RaftStatus, ReplicaStatus, ShardStatus};

    use super::*;

    /// Returns a cluster in which node 1 leads the shard, and the disks of nodes 1 to 3 have taken these times for a while.
    fn create_status(syncs_ms: [u64; 3]) -> ClusterStatus {
        let mut members = Vec::new();
        let mut replicas = Vec::new();
        for (node, sync_ms) in (1..).zip(syncs_ms) {
            let fsync = Duration::from_millis(sync_ms);
            let problems = if fsync >= ::ingester::SLOW_SYNC { vec!["slow".to_owned()] } else { Vec::new() };
            let health = Some(IngesterHealth { fsync, problems, ..Default::default() });
            members.push(MemberStatus { node, health, ..Default::default() });
            let state = if node == 1 { "leader" } else { "follower" };
            let raft = Some(RaftStatus { state: state.to_owned(), leader: 1, ..Default::default() });
            replicas.push(ReplicaStatus { node, live: true, raft, ..Default::default() });
        }
        let shards = vec![ShardStatus { shard: 1, replicas, ..Default::default() }];
        ClusterStatus { members, shards, ..Default::default() }
    }

    #[test]
    fn a_transfer_is_refused_where_slow_disks_would_delay_it() {
        let most = Some("leaders stay where they are while most replicas have slow disks or are down");
        for (syncs_ms, target, expected) in [
            ([2, 2, 2], 2, None),
            ([2, 2, 800], 2, None),
            ([2, 14_000, 2], 2, Some("its disk takes 14000 ms for an fsync")),
            ([800, 2, 800], 2, most),
            ([800, 800, 800], 2, most),
            ([800, 800, 800], 1, None),
        ] {
            let obstacle = find_disk_obstacle(&create_status(syncs_ms), ShardId(1), NodeId(target));
            assert_eq!(obstacle.as_deref(), expected, "{syncs_ms:?} to node {target}");
        }
    }
}
