//! Consistent reads: linearizable, or with a known maximum staleness.

use std::sync::atomic::Ordering;
use std::time::Duration;

use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, RaftMetrics};

use crate::api::TransportError;
use crate::error::ConsensusError;
use crate::group::RaftGroup;
use crate::types::TypeConfig;
use crate::wire;

/// A follower asks the leader, which waits for a heartbeat under way and for one of its own. Then the commit has to arrive.
const BARRIER_ROUND_TRIPS: u32 = 4;

impl RaftGroup {
    /// Returns how long [`Self::read_barrier`] may wait for the network, by the round trips that probes have measured.
    pub fn barrier_network_time(&self) -> Duration {
        let running = &self.inner.running;
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        running.probes.longest_round_trip(metrics.membership_config.voter_ids().map(NodeId))
            * BARRIER_ROUND_TRIPS
    }

    /// Returns once this node's state holds everything acknowledged before the call.
    ///
    /// A leader waits until a majority has confirmed a message that it sent after the call (ReadIndex), which needs no clock.
    /// Its lease is a shortcut: it skips that while the last confirmation is so recent that no follower can have voted for
    /// another node. Other replicas ask the leader for the index and wait until they have applied it, which costs one message.
    ///
    /// # Errors
    /// [`ConsensusError::NotLeader`] if no leader is known, [`ConsensusError::NoQuorum`], [`ConsensusError::Timeout`],
    /// [`ConsensusError::Unreachable`], [`ConsensusError::Stopped`].
    pub async fn read_barrier(&self) -> Result<(), ConsensusError> {
        if self.leads_and_is_current() {
            return Ok(());
        }
        let timeout = self.inner.propose_timeout;
        let waiting = async {
            let index =
                if self.is_leader() { self.read_index().await? } else { self.read_index_of_leader().await? };
            let wait = self.inner.running.raft.wait(None);
            let applied = wait.applied_index_at_least(Some(index), "read barrier").await;
            applied.map(|_| ()).map_err(|error| self.inner.running.stopped(error))
        };
        let waited = Box::pin(tokio::time::timeout(timeout, waiting)).await;
        waited.unwrap_or(Err(ConsensusError::Timeout { group: self.id(), timeout }))
    }

    /// Returns whether this node leads under its lease and has applied its whole log. Then there is nothing to ask the Raft task,
    /// and waking it for each shard takes most of a small query.
    fn leads_and_is_current(&self) -> bool {
        let running = &self.inner.running;
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_current = metrics.last_applied.is_some_and(|applied| {
            applied.leader_id == metrics.vote.leader_id && Some(applied.index) == metrics.last_log_index
        });
        // A successor is elected without waiting for the lease, and a leader that no longer votes names one by itself.
        let keeps_lease = metrics.current_term > running.transferred_term.load(Ordering::SeqCst)
            && metrics.membership_config.voter_ids().any(|voter| voter == metrics.id);
        metrics.running_state.is_ok()
            && metrics.state.is_leader()
            && is_current
            && keeps_lease
            && self.holds_lease(&metrics)
    }

    /// A pause between this check and the read does no harm, since the state only grows.
    fn holds_lease(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let unconfirmed = self.inner.running.follower_reports.unconfirmed_for(metrics);
        unconfirmed.is_some_and(|unconfirmed| unconfirmed <= self.inner.read_lease)
    }

    /// Returns the maximum staleness of this node's state: it holds everything acknowledged longer ago than that.
    ///
    /// Returns `None` if that is unknown, for example before the first leader. Sends no message: it uses what the
    /// leader's messages say, so it is rarely below the heartbeat interval.
    pub fn staleness(&self) -> Option<Duration> {
        let running = &self.inner.running;
        let (confirmation, applied) = {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            (running.follower_reports.confirmation(&metrics), metrics.last_applied.map(|id| id.index))
        };
        match confirmation {
            Some(confirmation) => running.contact.leader_staleness(confirmation, applied),
            None => running.contact.staleness(applied),
        }
    }

    /// Returns the index that must be applied before a read that starts now, if this node leads.
    pub(crate) async fn read_index(&self) -> Result<u64, ConsensusError> {
        let running = &self.inner.running;
        let group = running.id;
        let holds_lease = self.holds_lease(&running.raft.metrics().borrow_watched());
        // With an age of zero, openraft accepts only the responses to messages that it sends from now on.
        let confirmation_age_max = if holds_lease { self.inner.read_lease } else { Duration::ZERO };
        let option = LinearizerOption::new(Some(confirmation_age_max), true)
            .with_wait_timeout(self.inner.election_timeout + self.barrier_network_time());
        let linearizer = running.raft.get_read_linearizer(option).await.map_err(|error| match error {
            RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
                running.not_leader(&forward)
            }
            RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => {
                ConsensusError::NoQuorum { group }
            }
            RaftError::Fatal(fatal) => running.stopped(fatal),
        })?;
        Ok(linearizer.read_log_id().index())
    }

    async fn read_index_of_leader(&self) -> Result<u64, ConsensusError> {
        let running = &self.inner.running;
        let group = running.id;
        let leader = self.leader().filter(|leader| *leader != running.me);
        let leader = leader.ok_or(ConsensusError::NotLeader { group, leader: None })?;
        let timeout = self.inner.propose_timeout;
        let call = running.transport.call(leader, group, wire::READ_INDEX, wire::encode(&()), timeout);
        let response = call.await.map_err(|source| match source {
            // The node no longer leads, or not yet.
            TransportError::Refused { .. } => ConsensusError::NotLeader { group, leader: None },
            source => ConsensusError::Unreachable { group, source },
        })?;
        let malformed = |reason| ConsensusError::Malformed { group, kind: wire::READ_INDEX, reason };
        wire::decode(&response).map(|(index, _)| index).map_err(malformed)
    }
}
