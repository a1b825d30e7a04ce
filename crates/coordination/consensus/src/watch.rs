//! Background tasks of a running group: publish leader changes, send heartbeats, start elections, take due snapshots, pause a
//! leader without a quorum, depose a leader whose successor does not take over, and finish interrupted membership changes.
//!
//! The tasks end when the group stops; [`crate::RaftGroup::stop`] waits for that.

use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;
use tokio::sync::watch;

use crate::api::GroupLeader;
use crate::group::RunningGroup;
use crate::types::from_wal_vote;
use crate::{elections, members, quorum_guard, rollback};

/// How many more leases a transfer may take on slow disks.
const SLOW_TRANSFER_LEASES_MAX: u32 = 5;

/// Runs all tasks until the group stops.
pub(crate) async fn run(
    running: RunningGroup,
    leadership: watch::Sender<GroupLeader>,
    heartbeat: Duration,
    lease: Duration,
) {
    // Unlike `select!`, this polls only the one that was woken.
    let mut tasks = FuturesUnordered::from_iter([
        publish_leader_changes(&running, &leadership).boxed(),
        send_heartbeats(&running, heartbeat).boxed(),
        take_due_snapshots(&running).boxed(),
        quorum_guard::watch(&running, lease).boxed(),
        depose_if_transfer_failed(&running, lease).boxed(),
        members::finish_changes(&running, lease).boxed(),
        rollback::watch(&running, lease).boxed(),
        elections::run(&running).boxed(),
        resume_returned_followers(&running).boxed(),
    ]);
    tasks.next().await;
    leadership.send_modify(|now| now.leader = None);
}

/// Sends heartbeats while this replica leads, at the same moments as the node's other groups, so that they share a message.
async fn send_heartbeats(running: &RunningGroup, interval: Duration) {
    loop {
        running.ticks.next(interval).await;
        if running.raft.is_leader() && running.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Publishes each change of leader or term; returns when the group has stopped.
async fn publish_leader_changes(running: &RunningGroup, leadership: &watch::Sender<GroupLeader>) {
    // These change less often than the full metrics.
    let mut metrics = running.raft.server_metrics();
    loop {
        let now = {
            let seen = metrics.borrow_and_update();
            GroupLeader { leader: seen.current_leader.map(NodeId), term: seen.vote.leader_id.term }
        };
        leadership.send_if_modified(|before| std::mem::replace(before, now) != now);
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Turns a leader into a follower if it transferred its leadership and no node took over: it would refuse all commands for
/// ever, and the others may lack entries that only it has. openraft does this only as part of its election timer, which is off.
async fn depose_if_transfer_failed(running: &RunningGroup, lease: Duration) {
    let mut successors = running.successor.subscribe();
    let led = || {
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.state.is_leader().then_some(metrics.vote)
    };
    while successors.changed().await.is_ok() {
        let successor = *successors.borrow_and_update();
        let before = led();
        tokio::time::sleep(lease).await;
        // Where the majority is slow, the successor is still saving its vote, and another candidate would only delay it.
        tokio::time::sleep(
            running.majority_sync_time().saturating_mul(2).min(lease * SLOW_TRANSFER_LEASES_MAX),
        )
        .await;
        let Some(successor) = successor else {
            continue;
        };
        let Some(vote) = before.filter(|before| led() == Some(*before)) else {
            continue;
        };
        let term = vote.leader_id.term + 1;
        tracing::warn!(group = %running.id, %successor, term, "leadership transfer failed; starting a new election");
        // Acts as if the successor had started an election and then stopped responding.
        let vote = from_wal_vote(wal::SavedVote { term, node: successor.0, committed: false });
        let last = running.raft.with_raft_state(|state| state.log_ids.last().copied()).await;
        if let Ok(last_log_id) = last {
            let request = VoteRequest { vote, last_log_id, leadership_transfer_from: before };
            // Fails only if the group has stopped.
            let _ = running.raft.vote(request).await;
        }
    }
    std::future::pending().await
}

/// Sends entries at once to a follower that answers a heartbeat again. Otherwise the backoff of its absence would delay them, and
/// with them all commands if it completes the majority.
async fn resume_returned_followers(running: &RunningGroup) {
    loop {
        running.follower_reports.returned.notified().await;
        let all_followers = [];
        if running.raft.trigger().reset_backoff(all_followers).await.is_err() {
            return;
        }
    }
}

/// Takes a snapshot whenever enough was applied since the last one.
async fn take_due_snapshots(running: &RunningGroup) {
    loop {
        running.machine.shared.snapshot_is_due.notified().await;
        if let Err(error) = running.snapshot().await {
            tracing::warn!(group = %running.id, %error, "snapshot failed; the log is kept");
            running.machine.shared.postpone_snapshot();
        }
    }
}
