//! `norn drain` and `norn admin replace`: move all replicas off an ingester, and wait until that is done.

use std::io::Write;
use std::time::Duration;

use cluster::{ClusterMember, ControlCommand, ControlState, MemberRole};
use server::fatal::FatalError;
use tokio::time::Instant;

use super::{AdminClient, EXPLAIN_INTERVAL, ROUND, ingester};
use crate::cli::{DrainNode, NodeFlags};
use crate::tools::EarlyStop;

/// How long `norn admin replace` waits for the replicas to move.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Drains an ingester, or cancels its drain.
pub(super) async fn run(
    admin: &AdminClient<'_>,
    flags: &DrainNode,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let state = admin.contact.state_at_any_level().await?;
    let member = ingester(&state, &flags.node.node)?;
    order_drain(admin, &state, member, !flags.undo).await?;
    if flags.undo {
        writeln!(out, "{} gets replicas again", member.name)?;
        return Ok(());
    }
    wait_until_drained(admin, member, flags.timeout, out).await
}

/// Drains an ingester that is dead. This works at any cluster level, since a dead ingester keeps the level from rising.
pub(super) async fn replace(
    admin: &AdminClient<'_>,
    flags: &NodeFlags,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let state = admin.contact.state_at_any_level().await?;
    let member = ingester(&state, &flags.node)?;
    if member.live {
        let text = format!("{} is alive: use norn drain {} to move its replicas", member.name, member.name);
        return Err(FatalError::usage(text).into());
    }
    order_drain(admin, &state, member, true).await?;
    wait_until_drained(admin, member, REPLACE_TIMEOUT, out).await
}

async fn order_drain(
    admin: &AdminClient<'_>,
    state: &ControlState,
    member: &ClusterMember,
    draining: bool,
) -> Result<(), EarlyStop> {
    let command = ControlCommand::Drain { node: member.node, draining };
    admin.contact.propose(state, &command).await?;
    let others = state
        .members
        .values()
        .filter(|other| other.role == MemberRole::Ingester && other.node != member.node);
    let staying = others.filter(|other| !other.draining).count();
    let replicas = state.settings.as_ref().map_or(0, |settings| settings.replicas as usize);
    if draining && staying < replicas {
        eprintln!(
            "warning: no ingester can take the replicas of {}, so each shard keeps {staying} of {replicas}, \
             and no alarm will remind you: add an ingester",
            member.name
        );
    }
    Ok(())
}

/// Waits until an ingester is drained, and prints the number of its replicas at each change.
async fn wait_until_drained(
    admin: &AdminClient<'_>,
    member: &ClusterMember,
    timeout: Duration,
    out: &mut dyn Write,
) -> Result<(), EarlyStop> {
    let name = &member.name;
    let deadline = Instant::now() + timeout;
    let mut reported = None;
    let mut explain_at = Instant::now() + EXPLAIN_INTERVAL;
    loop {
        let state = admin.contact.state_at_any_level().await?;
        let votes = state.control.hosts().any(|node| node == member.node);
        let left = state.shard_map.replicas_on(member.node).count() + usize::from(votes);
        if reported != Some(left) {
            writeln!(out, "{name}: {left} replicas left to move")?;
            out.flush()?;
            reported = Some(left);
        } else if Instant::now() >= explain_at {
            for warning in admin.status().await?.warnings {
                eprintln!("warning: {warning}");
            }
            explain_at = Instant::now() + EXPLAIN_INTERVAL;
        }
        if let Some(next_step) = describe_next_step(&state, member) {
            writeln!(out, "{name} is drained: {next_step}")?;
            return Ok(());
        }
        if Instant::now() >= deadline {
            let obstacle = if left == 0 {
                "holds no replicas, but the cluster has not removed it yet: norn admin members lists it until then".to_owned()
            } else {
                format!(
                    "still holds {left} replicas: norn admin shards says whether they are moving, or what they wait for"
                )
            };
            let text = format!("{name} {obstacle}. The drain goes on until norn drain --undo {name}");
            return Err(FatalError::failed(text).into());
        }
        tokio::time::sleep(ROUND).await;
    }
}

/// Returns what follows for an ingester that is drained; `None` while its drain goes on.
fn describe_next_step(state: &ControlState, member: &ClusterMember) -> Option<String> {
    if state.holds_replicas(member.node) {
        return None;
    }
    match state.members.get(&member.node) {
        Some(known) if known.live => {
            Some(format!("stop it permanently, or run norn drain --undo {}", member.name))
        }
        // The control leader removes a dead, drained ingester in its next round. If it started before that, it would
        // return as the old node, which is still draining and never gets a replica.
        Some(_) => None,
        None => Some("if it starts again, it joins as a new node".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use model::{Epoch, NodeId};

    use super::*;

    #[test]
    fn a_dead_ingester_is_drained_only_once_it_is_removed() {
        let member = ClusterMember {
            node: NodeId(4),
            epoch: Epoch(1),
            name: "ingester-3".to_owned(),
            role: MemberRole::Ingester,
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: String::new(),
            live: true,
            draining: true,
            heads_full: false,
        };
        // An empty disk under the same name removes the old member before its replicas have moved.
        for (is_live, has_replica, expected) in [
            (Some(true), true, None),
            (Some(false), true, None),
            (None, true, None),
            (Some(true), false, Some("stop it permanently, or run norn drain --undo ingester-3")),
            (Some(false), false, None),
            (None, false, Some("if it starts again, it joins as a new node")),
        ] {
            let mut state = ControlState::newest();
            state.members.extend(is_live.map(|live| (member.node, ClusterMember { live, ..member.clone() })));
            state.control.replicas.extend(has_replica.then_some(member.node));
            let next_step = describe_next_step(&state, &member);
            assert_eq!(next_step.as_deref(), expected, "live: {is_live:?}, with a replica: {has_replica}");
        }
    }
}
