//! What a querier knows about the replicas of each shard, and the single requests from which it learns that.
//!
//! A silent replica is tried last for [`SILENT_FOR`], so that not every query has to discover the failure.

use std::collections::HashMap;
use std::time::Duration;

use cluster::ControlState;
use model::{ErrorKind, NodeId, ShardId, TimestampMs};
use parking_lot::Mutex;
use proto::connect::Channel;
use proto::error::{is_unreachable, leader_address};
use proto::store::Served;
use proto::store::served::How;
use session::{GroupLeaders, LeaderAttempt, LeaderError};
use storage::StorageError;
use tokio::time::Instant;

use super::reads::HeadReads;
use super::{CallError, DataNodes, is_retryable, kind_of};

/// How long a replica that did not answer is asked last.
const SILENT_FOR: Duration = Duration::from_secs(5);

/// What earlier requests have shown about the replicas. All queries share it.
#[derive(Default)]
pub(crate) struct KnownReplicas {
    pub(super) leaders: GroupLeaders<ShardId>,
    /// The time from which a shard's heads had all samples, as last reported, ms.
    held_from_ms: Mutex<HashMap<ShardId, TimestampMs>>,
    /// When each replica last failed to answer, by address. Old entries are removed.
    silent: Mutex<HashMap<String, Instant>>,
}

/// Why there is no response.
pub(super) type NoResponse = LeaderError<StorageError>;

impl KnownReplicas {
    fn is_silent(&self, address: &str) -> bool {
        self.silent.lock().get(address).is_some_and(|at| at.elapsed() < SILENT_FOR)
    }

    /// Returns the time from which a shard's heads have all samples, including those also in blocks; `None` if no replica has
    /// reported it.
    pub(crate) fn held_from_ms(&self, shard: ShardId) -> Option<TimestampMs> {
        self.held_from_ms.lock().get(&shard).copied()
    }

    /// Forgets [`Self::held_from_ms`] of a shard, after its head turned out to start later.
    pub(crate) fn forget_head_start(&self, shard: ShardId) {
        self.held_from_ms.lock().remove(&shard);
    }

    fn mark_silent(&self, address: &str) {
        let mut silent = self.silent.lock();
        silent.retain(|_, at| at.elapsed() < SILENT_FOR);
        silent.insert(address.to_owned(), Instant::now());
        drop(silent);
        self.leaders.forget(address);
    }
}

impl DataNodes {
    /// Records that a replica did not answer: it is asked last for a while, and the path to it is checked.
    pub(crate) fn mark_silent(&self, address: &str) {
        self.replicas.mark_silent(address);
        self.session.paths().suspect(address);
    }

    /// Returns the replicas of a shard in the order in which they are asked: the last known leader, then live ones.
    pub(crate) fn replicas_of(&self, shard: ShardId) -> Vec<String> {
        let state = self.session.state();
        let mut replicas: Vec<_> = self.rank_replicas(&state, shard).collect();
        replicas.sort_by_key(|(rank, _)| *rank);
        replicas.iter().map(|(_, address)| (*address).to_owned()).collect()
    }

    /// Returns the first of [`DataNodes::replicas_of`].
    pub(crate) fn presumed_leader<'a>(&'a self, state: &'a ControlState, shard: ShardId) -> Option<&'a str> {
        self.rank_replicas(state, shard).min_by_key(|(rank, _)| *rank).map(|(_, address)| address)
    }

    /// Returns the addresses of a shard's replicas with their ranks; the lowest is asked first.
    fn rank_replicas<'a>(
        &'a self,
        state: &'a ControlState,
        shard: ShardId,
    ) -> impl Iterator<Item = (impl Copy + Ord, &'a str)> {
        let leader = self.replicas.leaders.get(shard);
        let nodes =
            state.shard_map.shards.get(&shard).map(|shard| shard.replicas.as_slice()).unwrap_or_default();
        nodes.iter().filter_map(move |node| {
            let address = state.grpc_address(*node)?;
            let is_live = state.members.get(node).is_some_and(|member| member.live);
            let is_leader = leader.as_deref() == Some(address);
            // `false` sorts first. Silence weighs most, because the control state learns of a failure only later.
            Some(((self.replicas.is_silent(address), !is_leader, !is_live), address))
        })
    }

    /// Records how heads were read: in `reads` for this query's warnings, and in the known replicas for later queries.
    pub(crate) fn record_reads(&self, reads: &HeadReads, reports: &[Served]) {
        let state = self.session.state();
        for report in reports {
            let shard = ShardId(report.shard);
            reads.record(report, &state);
            self.metrics.count_read(report.how());
            if let Some(from_ms) = report.held_from_ms {
                self.replicas.held_from_ms.lock().insert(shard, TimestampMs(from_ms));
            }
            if let (How::Leader, Some(address)) = (report.how(), state.grpc_address(NodeId(report.node))) {
                self.replicas.leaders.set(shard, address.to_owned());
            }
        }
    }

    /// Sends an idempotent request to a shard's leader, wherever it is. `work_time` is how long the leader may need for it.
    pub(crate) async fn call_leader<T, F, Fut>(
        &self,
        shard: ShardId,
        work_time: Duration,
        call: F,
    ) -> Result<T, StorageError>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, CallError>>,
    {
        let deadline = Instant::now() + self.leader_timeout + work_time;
        let attempt = |address: String| self.call_replica(shard, address, &call);
        let response = self.replicas.leaders.call(shard, || self.replicas_of(shard), deadline, attempt).await;
        response.map_err(|error| match error {
            NoResponse::Final(error) => error,
            NoResponse::NoLeader(reason) => no_leader_error(shard, &reason),
        })
    }

    /// Returns the order in which a round tries `replicas` after the first of them has failed as the leader.
    pub(super) fn order_fallbacks<'a>(&self, replicas: &'a [String]) -> Vec<&'a str> {
        // The first one may have lost its leadership and still be up to date, so it is tried again as a follower.
        let mut fallbacks: Vec<&str> =
            replicas.iter().skip(1).chain(replicas.first()).map(String::as_str).collect();
        fallbacks.sort_by_key(|address| self.replicas.is_silent(address));
        fallbacks
    }

    /// Sends one request to one replica, and decides what follows from its outcome.
    pub(super) async fn call_replica<T, F, Fut>(
        &self,
        shard: ShardId,
        address: String,
        call: &F,
    ) -> LeaderAttempt<T, StorageError>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, CallError>>,
    {
        let path = self.session.paths().to(&address);
        let channel = match self.channel_of(&path) {
            Ok(channel) => channel,
            Err(error) => return LeaderAttempt::Final(error),
        };
        let response = tokio::select! {
            biased;
            response = call(channel) => response,
            // The session has found another path to the replica, such as a relay. No response is likely on this one.
            () = self.session.paths().replaced(&path) => return LeaderAttempt::Retry("link failed".to_owned()),
        };
        let status = match response {
            Ok(response) => return LeaderAttempt::Done(response),
            Err(CallError::Local(error)) => return LeaderAttempt::Final(error),
            Err(CallError::Status(status)) => status,
        };
        self.session.paths().note_refusal(&address, &status);
        if !is_retryable(&status) {
            let text = format!("shard {shard} at {address}: {}", status.message());
            return LeaderAttempt::Final(StorageError::with_source(kind_of(&status), text, status));
        }
        self.metrics.retries.inc();
        if is_unreachable(&status) {
            self.mark_silent(&address);
        }
        match leader_address(&status) {
            // Followers name a dead leader until they have elected another, so a redirect to a silent one is ignored.
            Some(leader) if !self.replicas.is_silent(&leader) => LeaderAttempt::Redirect(leader),
            _ => LeaderAttempt::Retry(status.message().to_owned()),
        }
    }
}

pub(super) fn no_leader_error(shard: ShardId, reason: &str) -> StorageError {
    let text = format!("shard {shard} has no leader that answers (last: {reason})");
    StorageError::new(ErrorKind::Unavailable, text)
}
