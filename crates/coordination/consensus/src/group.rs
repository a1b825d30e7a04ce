//! The handle of a group on this node.
//!
//! 1. [`crate::RaftHost::start_group`] creates it.
//! 2. Clones propose, read and watch, from any task.
//! 3. [`RaftGroup::stop`], or stopping the host, ends it; clones then return [`ConsensusError::Stopped`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use model::{ErrorCause, ErrorReason, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardToLeader, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{Instant as _, Raft, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use wal::{GroupId, GroupLog, Wal};

use crate::api::{
    AppliedCommand, ApplyError, FollowerStatus, GroupLeader, GroupState, GroupStatus, RaftTransport,
};
use crate::commits::CommitNotices;
use crate::contact::{FollowerReports, LeaderContact};
use crate::elections::ElectionTimer;
use crate::error::ConsensusError;
use crate::full_disk::TakenWhileFull;
use crate::machine::{MachineAdapter, MachineHandle};
use crate::probes::PeerProbes;
use crate::promises::VotePromises;
use crate::quorum_guard::QuorumGuard;
use crate::rollback::VoteGuard;
use crate::send::SnapshotReceivers;
use crate::ticks::NodeTicks;
use crate::types::{TaggedCommand, TypeConfig};

/// Counted for each proposal in addition to its bytes, so that empty ones are limited too.
const PROPOSAL_OVERHEAD_BYTES: u32 = 128;

type WriteResult =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// The parts of a running group that its tasks need.
#[derive(Clone)]
pub(crate) struct RunningGroup {
    pub(crate) id: GroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Raft<TypeConfig, MachineAdapter>,
    pub(crate) machine: MachineHandle,
    pub(crate) quorum_guard: Arc<QuorumGuard>,
    pub(crate) election_timer: Arc<ElectionTimer>,
    pub(crate) probes: Arc<PeerProbes>,
    pub(crate) ticks: NodeTicks,
    pub(crate) wal: Arc<Wal>,
    pub(crate) log: GroupLog,
    pub(crate) taken_while_full: Arc<TakenWhileFull>,
    /// Votes and entries of a deleted replica of this node, which this one must respect.
    pub(crate) promises: VotePromises,
    pub(crate) vote_guard: Arc<VoteGuard>,
    pub(crate) contact: Arc<LeaderContact>,
    pub(crate) follower_reports: Arc<FollowerReports>,
    pub(crate) commit_notices: CommitNotices,
    pub(crate) snapshot_receivers: Arc<SnapshotReceivers>,
    /// Node to which this node last transferred its leadership.
    pub(crate) successor: Arc<watch::Sender<Option<NodeId>>>,
    /// The last term in which it did so.
    pub(crate) transferred_term: Arc<AtomicU64>,
    pub(crate) log_entries_kept: u64,
    /// Entries after this index are not purged; see [`RaftGroup::keep_log_after`].
    pub(crate) log_kept_after: Arc<AtomicU64>,
    pub(crate) transport: Arc<dyn RaftTransport>,
    /// Allows one snapshot at a time.
    pub(crate) snapshots: Arc<tokio::sync::Mutex<()>>,
}

pub(crate) struct GroupInner {
    pub(crate) running: RunningGroup,
    pub(crate) leadership: watch::Receiver<GroupLeader>,
    pub(crate) in_flight: Arc<Semaphore>,
    pub(crate) in_flight_bytes_max: u32,
    pub(crate) propose_timeout: Duration,
    pub(crate) election_timeout: Duration,
    pub(crate) read_lease: Duration,
    pub(crate) task: Mutex<Option<JoinHandle<()>>>,
}

/// Handle of a Raft group. Clones are cheap and share it.
#[derive(Clone)]
pub struct RaftGroup {
    pub(crate) inner: Arc<GroupInner>,
}

impl RunningGroup {
    /// Returns how long a sync takes at the slowest other voter that a majority needs.
    pub(crate) fn majority_sync_time(&self) -> Duration {
        let voters = self.raft.metrics().borrow_watched().membership_config.voter_ids().map(NodeId).collect();
        self.probes.majority_sync_time(self.me, &voters)
    }

    /// Converts openraft's error; a leader without a lease does not count as one.
    pub(crate) fn not_leader(&self, forward: &ForwardToLeader<TypeConfig>) -> ConsensusError {
        let leader = forward.leader_id.map(NodeId).filter(|leader| *leader != self.me);
        ConsensusError::NotLeader { group: self.id, leader }
    }

    pub(crate) fn stopped(&self, cause: impl Into<ErrorCause>) -> ConsensusError {
        ConsensusError::Stopped { group: self.id, reason: ErrorReason::from_cause(cause) }
    }

    /// Returns whether the Raft task is saving its vote for another node. If it led, it no longer does, but says so only once the
    /// disk answers, which a hung one never does.
    fn is_voting_for_another(&self) -> bool {
        self.election_timer.saving_for().is_some_and(|node| node != self.me)
    }

    pub(crate) fn write_error(
        &self,
        error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
    ) -> ConsensusError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => self.not_leader(&forward),
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
                ConsensusError::OutcomeUnknown { group: self.id }
            }
            RaftError::APIError(refusal) => {
                ConsensusError::Membership { group: self.id, reason: refusal.to_string() }
            }
            RaftError::Fatal(fatal) => self.stopped(fatal),
        }
    }

    /// Returns whether this replica may elect itself.
    pub(crate) async fn is_only_voter(&self) -> Result<bool, ConsensusError> {
        let me = self.me.0;
        let is_only = self.raft.with_raft_state(move |state| {
            // During a change of voters, it must be the only one of both the old and the new voters.
            state.membership_state.effective().voter_ids().eq([me])
        });
        Ok(is_only.await.map_err(|fatal| self.stopped(fatal))? && self.promises.are_kept_by(&self.log))
    }

    /// Writes a snapshot and purges the log up to it.
    pub(crate) async fn snapshot(&self) -> Result<(), ConsensusError> {
        let _one = self.snapshots.lock().await;
        let failed = |source| ConsensusError::Snapshot { group: self.id, action: "write", source };
        let Some(covered) = self.machine.write_snapshot().await.map_err(failed)? else {
            return Ok(());
        };
        let knows = |snapshot: Option<crate::types::LogId>| snapshot >= Some(covered);
        if !knows(self.raft.metrics().borrow_watched().snapshot) {
            self.raft.trigger().snapshot().await.map_err(|fatal| self.stopped(fatal))?;
            let wait = self.raft.wait(None);
            let known = wait.metrics(|metrics| knows(metrics.snapshot), "snapshot").await;
            known.map_err(|error| self.stopped(error))?;
        }
        self.purge(covered.index).await
    }

    /// Purges the log up to an index covered by a snapshot, except what other replicas still need.
    async fn purge(&self, covered: u64) -> Result<(), ConsensusError> {
        let needed_after = self.snapshot_receivers.log_needed_after().unwrap_or(u64::MAX);
        let needed_after = needed_after.min(self.log_kept_after.load(Ordering::Relaxed));
        let kept = if self.disk_is_full() { 0 } else { self.log_entries_kept };
        let Some(upto) = covered.checked_sub(kept).map(|upto| upto.min(needed_after)) else {
            return Ok(());
        };
        self.raft.trigger().purge_log(upto).await.map_err(|fatal| self.stopped(fatal))
    }
}

/// Returns the status of the followers, if this node leads.
fn followers_of(
    metrics: &RaftMetrics<TypeConfig>,
    follower_reports: &FollowerReports,
) -> BTreeMap<NodeId, FollowerStatus> {
    let matched = metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
    let answered =
        |node: &u64| metrics.heartbeat.as_ref().and_then(|responses| responses.get(node).copied().flatten());
    let status = |(node, matched): (&u64, &Option<crate::types::LogId>)| {
        let silence = answered(node).map(|response| response.into_inner().elapsed());
        let matched_index = matched.map(|id| id.index);
        let disk_is_full = follower_reports.disk_is_full(*node);
        (NodeId(*node), FollowerStatus { matched_index, silence, disk_is_full })
    };
    matched.map(status).collect()
}

impl RaftGroup {
    /// Returns the id of the group.
    pub fn id(&self) -> GroupId {
        self.inner.running.id
    }

    /// Returns the clock of this node's periodic work.
    pub fn ticks(&self) -> NodeTicks {
        self.inner.running.ticks
    }

    /// Replicates a command; returns the response of the state machine once the command is committed and applied here.
    ///
    /// After [`ConsensusError::Timeout`] and [`ConsensusError::OutcomeUnknown`] the command may still be applied; after
    /// every other error it will not be. Dropping the future does not withdraw the command.
    ///
    /// # Errors
    /// [`ConsensusError::NotLeader`], [`ConsensusError::Overloaded`], [`ConsensusError::DiskFull`],
    /// [`ConsensusError::TooLarge`], [`ConsensusError::Timeout`], [`ConsensusError::OutcomeUnknown`],
    /// [`ConsensusError::Stopped`].
    pub async fn propose(&self, command: Bytes) -> Result<AppliedCommand, ConsensusError> {
        let GroupInner { running, in_flight, propose_timeout, .. } = &*self.inner;
        let group = running.id;
        let bytes = command.len();
        let entry_bytes_max = usize::try_from(running.wal.entry_bytes_max()).unwrap_or(usize::MAX) - 1;
        let bytes_max =
            entry_bytes_max.min((self.inner.in_flight_bytes_max - PROPOSAL_OVERHEAD_BYTES) as usize);
        if bytes > bytes_max {
            return Err(ConsensusError::TooLarge { group, bytes, bytes_max });
        }
        if running.wal.is_out_of_space() {
            return Err(ConsensusError::DiskFull);
        }
        if running.is_voting_for_another() {
            return Err(ConsensusError::NotLeader { group, leader: None });
        }
        let deadline = tokio::time::Instant::now() + *propose_timeout;
        let permits = u32::try_from(bytes).expect("checked against a u32") + PROPOSAL_OVERHEAD_BYTES;
        let waiting = Arc::clone(in_flight).acquire_many_owned(permits);
        let permit = match tokio::time::timeout_at(deadline, waiting).await {
            Ok(Ok(permit)) => permit,
            Ok(Err(_)) => return Err(running.stopped("it was stopped")),
            Err(_) => return Err(ConsensusError::Overloaded { group }),
        };
        let raft = running.raft.clone();
        // Runs in its own task, so that the bytes count until the command is done, even if the caller stops waiting.
        let write = tokio::spawn(async move {
            let outcome: WriteResult = raft.client_write(TaggedCommand::new(&command)).await;
            drop(permit);
            outcome
        });
        match tokio::time::timeout_at(deadline, write).await {
            Ok(Ok(Ok(written))) => {
                Ok(AppliedCommand { index: written.log_id.index, response: written.data.0 })
            }
            Ok(Ok(Err(error))) => Err(running.write_error(error)),
            Ok(Err(join)) => Err(running.stopped(join)),
            Err(_) => Err(ConsensusError::Timeout { group, timeout: *propose_timeout }),
        }
    }

    /// Returns the leader, if known; it may already have changed.
    pub fn leader(&self) -> Option<NodeId> {
        let leader = self.inner.leadership.borrow().leader;
        leader.filter(|leader| *leader != self.inner.running.me || self.is_leader())
    }

    /// Returns whether this node thinks it leads. Use [`Self::read_barrier`] to be sure.
    pub fn is_leader(&self) -> bool {
        self.inner.running.raft.is_leader() && !self.inner.running.is_voting_for_another()
    }

    /// Returns a receiver of future changes of leader or term; the current value counts as seen.
    pub fn leadership(&self) -> watch::Receiver<GroupLeader> {
        let mut receiver = self.inner.leadership.clone();
        receiver.mark_unchanged();
        receiver
    }

    /// Returns [`GroupStatus::applied_index`], without the cost of the whole status.
    pub fn applied_index(&self) -> Option<u64> {
        self.inner.running.raft.metrics().borrow_watched().last_applied.map(|id| id.index)
    }

    /// Returns [`GroupStatus::state`], without the cost of the whole status.
    pub fn state(&self) -> GroupState {
        self.read_state(&self.inner.running.raft.metrics().borrow_watched())
    }

    fn read_state(&self, metrics: &RaftMetrics<TypeConfig>) -> GroupState {
        match (&metrics.running_state, metrics.state) {
            (Err(fatal), _) => match &*self.inner.running.machine.shared.unreadable.borrow() {
                Some(unreadable) => GroupState::Unreadable(unreadable.to_string()),
                None => GroupState::Stopped(fatal.to_string()),
            },
            (Ok(()), ServerState::Leader) => GroupState::Leader,
            (Ok(()), ServerState::Candidate) => GroupState::Candidate,
            (Ok(()), ServerState::Follower) => GroupState::Follower,
            (Ok(()), ServerState::Learner) => GroupState::Learner,
            (Ok(()), ServerState::Shutdown) => GroupState::Stopped("it was stopped".to_owned()),
        }
    }

    /// Returns the status of the group on this node.
    pub fn status(&self) -> GroupStatus {
        let metrics = self.inner.running.raft.metrics().borrow_watched().clone();
        GroupStatus {
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId),
            last_log_index: metrics.last_log_index,
            applied_index: metrics.last_applied.map(|id| id.index),
            snapshot_index: metrics.snapshot.map(|id| id.index),
            purged_index: metrics.purged.map(|id| id.index),
            voters: metrics.membership_config.membership().voter_ids().map(NodeId).collect(),
            followers: followers_of(&metrics, &self.inner.running.follower_reports),
            disk_is_full: self.inner.running.disk_is_full(),
            leader_silence: self.inner.running.contact.silence(),
            state: self.read_state(&metrics),
        }
    }

    /// Returns when the group has stopped here at data that this binary cannot read. Cancel-safe.
    pub async fn unreadable(&self) -> ApplyError {
        let mut unreadable = self.inner.running.machine.shared.unreadable.subscribe();
        let met = unreadable.wait_for(Option::is_some).await.expect("the group holds the sender");
        met.clone().expect("wait_for returned a value")
    }

    /// Takes a snapshot now and purges the log up to it, except for the configured number of entries if the disk has room.
    ///
    /// Commands are applied while the state is written. The purge may follow later, and keeps the entries that a
    /// replica needs while it receives a snapshot.
    ///
    /// # Errors
    /// [`ConsensusError::Snapshot`]: the log is kept; [`ConsensusError::Stopped`].
    pub async fn snapshot(&self) -> Result<(), ConsensusError> {
        self.inner.running.snapshot().await
    }

    /// Writes a snapshot before a stop, if the next start would otherwise apply much of the log again. The log is kept. Cancel-safe.
    ///
    /// # Errors
    /// [`ConsensusError::Snapshot`]: the next start only takes longer.
    pub async fn shorten_replay(&self) -> Result<(), ConsensusError> {
        let running = &self.inner.running;
        let shared = &running.machine.shared;
        let _one = running.snapshots.lock().await;
        if !shared.has_long_replay() || running.disk_is_full() || shared.unreadable.borrow().is_some() {
            return Ok(());
        }
        let written = running.machine.write_snapshot().await;
        written.map(drop).map_err(|source| ConsensusError::Snapshot {
            group: running.id,
            action: "write",
            source,
        })
    }

    /// Starts a transfer of this leader's leadership to another voter. Returns before it is done.
    ///
    /// Until then this node refuses all commands. If the other node does not take over within a lease, any voter may be
    /// elected.
    ///
    /// # Errors
    /// [`ConsensusError::NotLeader`], [`ConsensusError::Stopped`].
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), ConsensusError> {
        let running = &self.inner.running;
        if !self.is_leader() {
            let leader = self.leader().filter(|leader| *leader != running.me);
            return Err(ConsensusError::NotLeader { group: running.id, leader });
        }
        // No read relies on the lease until the Raft task says in which term it took the order.
        running.transferred_term.store(u64::MAX, Ordering::SeqCst);
        running.raft.trigger().transfer_leader(to.0).await.map_err(|fatal| running.stopped(fatal))?;
        running.successor.send_replace(Some(to));
        let term = running.raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
        running.transferred_term.store(term.map_err(|fatal| running.stopped(fatal))?, Ordering::SeqCst);
        Ok(())
    }

    /// Stops the group on this node. Its data stays on disk.
    pub async fn stop(&self) {
        self.inner.in_flight.close();
        if let Err(error) = self.inner.running.raft.shutdown().await {
            tracing::warn!(group = %self.id(), %error, "Raft task panicked");
        }
        let task = self.inner.task.lock().take();
        if let Some(task) = task {
            task.abort();
            // The only error is the abort.
            let _ = task.await;
        }
    }
}
