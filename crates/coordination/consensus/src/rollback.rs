//! Defends a group against a replica whose disk went back in time, which Raft assumes never happens.
//!
//! 1. A disk that is known to be a copy ([`crate::HostConfig::is_copy`]) may have forgotten entries. Its replica asks all other
//!    voters where their logs end, and votes only for a candidate that has as much.
//! 2. A follower that has not caught up since its start asks the leader which entries it has confirmed. If it lacks them, it
//!    stops.
//! 3. A replica stops if a current leader lacks entries that were committed here. Its log stays as it is: it may be the only one
//!    with these entries.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::api::ApplyError;
use crate::error::ConsensusError;
use crate::group::RunningGroup;
use crate::types::{LogId, RaftVote, TypeConfig, from_wal_id};
use crate::wire;

/// How far a replica's own log can be trusted in elections.
pub(crate) struct VoteGuard(Mutex<LogTrust>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum LogTrust {
    /// The log has all that this replica confirmed.
    Whole,
    /// The disk is a copy, and some voter has not answered yet.
    Unknown,
    /// The disk is a copy, and the longest log of the other voters ends here.
    Behind(Option<LogId>),
}

/// The response to [`wire::POSITION`].
#[derive(Serialize, Deserialize)]
struct ReplicaPosition {
    #[serde(with = "crate::layout")]
    last: Option<LogId>,
    #[serde(with = "crate::layout")]
    vote: RaftVote,
    /// The last entry that the asking node confirmed to this one under that vote; `None` unless this one leads.
    confirmed_index: Option<u64>,
}

impl VoteGuard {
    pub(crate) fn new(is_copy: bool) -> Self {
        Self(Mutex::new(if is_copy { LogTrust::Unknown } else { LogTrust::Whole }))
    }

    /// Returns whether the replica may start elections.
    pub(crate) fn is_trusted(&self) -> bool {
        *self.0.lock() == LogTrust::Whole
    }

    /// Returns whether the replica may vote for a candidate whose log ends at `last`.
    pub(crate) fn allows_vote(&self, last: Option<LogId>) -> bool {
        match *self.0.lock() {
            LogTrust::Whole => true,
            LogTrust::Unknown => false,
            LogTrust::Behind(longest) => last >= longest,
        }
    }
}

/// Answers [`wire::POSITION`].
pub(crate) fn position(running: &RunningGroup, asking: u64) -> Bytes {
    let last = last_entry(running);
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    let confirmed = metrics.replication.as_ref().and_then(|matched| *matched.get(&asking)?);
    let confirmed_index = confirmed.filter(|_| metrics.state.is_leader()).map(|id| id.index);
    wire::encode(&ReplicaPosition { last, vote: metrics.vote, confirmed_index })
}

/// Compares this replica's log with the others until it has caught up once. Never returns.
pub(crate) async fn watch(running: &RunningGroup, lease: Duration) {
    loop {
        if !running.vote_guard.is_trusted() {
            compare_with_voters(running, lease).await;
        }
        tokio::time::sleep(lease).await;
        let (leader, applied) = {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_leader, metrics.last_applied.map(|id| id.index))
        };
        if leader == Some(running.me.0) || running.contact.staleness(applied).is_some() {
            break;
        }
        if let Some(leader) = leader {
            compare_with_leader(running, leader, lease).await;
        }
    }
    *running.vote_guard.0.lock() = LogTrust::Whole;
    std::future::pending().await
}

async fn compare_with_voters(running: &RunningGroup, timeout: Duration) {
    let voters: Vec<u64> =
        running.raft.metrics().borrow_watched().membership_config.membership().voter_ids().collect();
    let others = voters.iter().filter(|voter| **voter != running.me.0);
    let responses = join_all(others.map(|voter| ask(running, *voter, timeout))).await;
    if voters.is_empty() || responses.iter().any(Option::is_none) {
        return;
    }
    let longest = responses.iter().flatten().filter_map(|response| response.last).max();
    let is_whole = last_entry(running) >= longest;
    *running.vote_guard.0.lock() = if is_whole { LogTrust::Whole } else { LogTrust::Behind(longest) };
}

async fn compare_with_leader(running: &RunningGroup, leader: u64, timeout: Duration) {
    let Some(response) = ask(running, leader, timeout).await else { return };
    let own = running.log.state();
    // A later leader may have removed entries, and a recreated replica is refilled.
    let is_excused = is_replaced(&response.vote, &own) || !running.promises.is_empty();
    let is_lost = |index: &u64| own.last.is_none_or(|last| last.index < *index);
    if let Some(index) = response.confirmed_index.filter(is_lost).filter(|_| !is_excused) {
        stop(
            running,
            format!(
                "this disk lacks entry {index}, which it had confirmed, so it is an old snapshot: empty the data directory, and the node joins as a new one"
            ),
        );
    }
}

async fn ask(running: &RunningGroup, node: u64, timeout: Duration) -> Option<ReplicaPosition> {
    let request = wire::encode(&running.me.0);
    let response = running.transport.call(NodeId(node), running.id, wire::POSITION, request, timeout).await;
    wire::decode(&response.ok()?).ok().map(|(position, _)| position)
}

/// Checks an append message before Raft sees it.
///
/// # Errors
/// [`ConsensusError::Stopped`] if its leader lacks an entry that is committed here, or the replica has stopped before.
pub(crate) fn check_append(
    running: &RunningGroup,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), ConsensusError> {
    if let Some(reason) = &*running.machine.shared.unreadable.borrow() {
        return Err(running.stopped(reason.clone()));
    }
    let own = running.log.state();
    let Some(committed) = own.committed.map(from_wal_id) else { return Ok(()) };
    // In one history, no entry up to a committed one is from a later leader than that one.
    let mut sent = request.prev_log_id.iter().chain(request.entries.iter().map(|entry| &entry.log_id));
    let has_diverged = sent.any(|id| id.index <= committed.index && id.leader_id > committed.leader_id);
    if !has_diverged || is_replaced(&request.vote, &own) {
        return Ok(());
    }
    let reason = format!(
        "the leader lacks acknowledged entries up to {}, so another disk is an old snapshot: keep them with norn recover disk on this one, or empty it to give them up",
        committed.index
    );
    stop(running, reason.clone());
    Err(running.stopped(reason))
}

/// Returns whether this replica has voted for a later leader than that of `vote`.
fn is_replaced(vote: &RaftVote, own: &wal::LogState) -> bool {
    own.vote.is_some_and(|own| (own.term, own.node) > (vote.leader_id.term, vote.leader_id.node_id))
}

fn last_entry(running: &RunningGroup) -> Option<LogId> {
    running.log.state().last.map(from_wal_id)
}

/// Stops the replica as unreadable data does: the process lives on, and reports the reason.
fn stop(running: &RunningGroup, reason: String) {
    running.machine.shared.unreadable.send_replace(Some(ApplyError(reason)));
    let raft = running.raft.clone();
    // The group's own tasks end with Raft, so another one waits for it. Whoever stops the group reports a panic.
    tokio::spawn(async move { drop(raft.shutdown().await) });
}
