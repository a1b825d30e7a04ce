//! Reads the head of one shard, at whichever replica can answer for it.
//!
//! A read is made of rounds (`replica_round`), and a round tries the replicas in this order:
//! 1. The leader, which answers under its lease. A replica that does not lead redirects the request to it.
//! 2. If the leader refuses, or is silent for [`BEGIN_TIMEOUT`], each replica in turn. A follower first confirms with the
//!    leader that it is up to date, so its answer is as complete as the leader's.
//!
//! During an election all replicas refuse, and another round begins after a pause. In rounds that begin after
//! [`STALE_READ_DELAY`], or are still open after [`SILENT_STALE_READ_DELAY`],
//! a replica may answer without confirmation if the query accepts the age of its state; the result then
//! has a warning. The first round that begins after [`DataNodes::leader_timeout`] is the last one. From that time on, a round
//! that only a few silent replicas keep open ends the read too.
//!
//! A silent replica is tried last for [`SILENT_FOR`], so that not every query has to discover the failure.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use model::{ErrorKind, NodeId, ShardId, TimestampMs};
use parking_lot::Mutex;
use proto::connect::{Channel, noticing};
use proto::error::{is_unreachable, leader_address};
use proto::store::scope::Of;
use proto::store::served::How;
use proto::store::store_client::StoreClient;
use proto::store::{Consistency, Scope, Served, ShardScope};
use session::{GroupLeaders, LeaderAttempt, LeaderError};
use storage::StorageError;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::plan::HeadScope;
use super::reads::HeadReads;
use super::replica_round::{ReadTarget, ReplicaRound, has_begun};
use super::{
    CallError, DataNodes, ServedResponse, ViewOptions, is_retryable, kind_of, request_scope, store_client,
};

/// The pause before the next round when no replica answered.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a replica may take to begin its response before another replica is asked, too.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a query waits for a leader before it accepts a stale read: most elections are over by then.
const STALE_READ_DELAY: Duration = Duration::from_secs(1);
/// The same while a request is still open. Its replica may only be slow, and if it hangs, the election begins a second later.
const SILENT_STALE_READ_DELAY: Duration = Duration::from_secs(3);
/// How long a replica that did not answer is asked last.
const SILENT_FOR: Duration = Duration::from_secs(5);

/// What earlier requests have shown about the replicas. All queries share it.
#[derive(Default)]
pub(crate) struct KnownReplicas {
    leaders: GroupLeaders<ShardId>,
    /// The time from which a shard's heads had all samples, as last reported, ms.
    held_from_ms: Mutex<HashMap<ShardId, TimestampMs>>,
    /// When each replica last failed to answer, by address. Old entries are removed.
    silent: Mutex<HashMap<String, Instant>>,
}

/// Why there is no response.
type NoResponse = LeaderError<StorageError>;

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

    /// Reads a shard's head, in as many rounds as it takes. `call` sends the request to one replica.
    ///
    /// # Errors
    /// Kind `Unavailable` naming the shard when no replica answers in time, else the first other error.
    pub(crate) async fn read_head<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        head: HeadScope,
        call: &F,
    ) -> Result<T, StorageError>
    where
        T: Send,
        F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let started_at = Instant::now();
        let deadline = started_at + self.leader_timeout;
        loop {
            // A complete answer after a short election is better than a stale one now.
            let stale_from = if started_at.elapsed() >= STALE_READ_DELAY {
                started_at
            } else {
                deadline.min(started_at + SILENT_STALE_READ_DELAY)
            };
            let is_last_round = Instant::now() >= deadline;
            let send = |channel, consistency| {
                // Each request decides this anew, because a hung replica keeps its round open.
                let age_max =
                    if Instant::now() >= stale_from { options.reads.age_max } else { Duration::ZERO };
                let of = Of::Shard(shard_scope(options, head, consistency, age_max));
                call(store_client(noticing(channel, options.begun)), request_scope(options, of))
            };
            match self.run_round(head.shard, deadline, &send).await {
                Ok((response, served)) => {
                    self.record_reads(options.reads, &served);
                    return Ok(response);
                }
                Err(NoResponse::Final(error)) => return Err(error),
                Err(NoResponse::NoLeader(reason)) if is_last_round => {
                    return Err(no_leader_error(head.shard, &reason));
                }
                Err(NoResponse::NoLeader(reason)) => {
                    // All replicas have refused, as they do until one of them has won the election.
                    tracing::debug!(shard = %head.shard, error = reason, "retrying a shard request");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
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

    /// Runs one [`ReplicaRound`]. The first response wins, and the requests that are still open are cancelled.
    async fn run_round<T, F, Fut>(&self, shard: ShardId, deadline: Instant, send: &F) -> Result<T, NoResponse>
    where
        T: Send,
        F: Fn(Channel, Consistency) -> Fut + Sync,
        Fut: Future<Output = Result<T, CallError>> + Send,
    {
        let replicas = self.replicas_of(shard);
        let Some(presumed_leader) = replicas.first() else {
            return Err(NoResponse::NoLeader("no replica is known".to_owned()));
        };
        let leader_begun = Arc::new(Notify::new());
        let mut round =
            ReplicaRound::new(Arc::clone(&leader_begun), self.order_fallbacks(&replicas), deadline);
        let mut open_requests =
            FuturesUnordered::<BoxFuture<'_, (ReadTarget<'_>, Result<T, NoResponse>)>>::new();
        open_requests.push(Box::pin(async move {
            let call = |channel| send(noticing(channel, Some(&leader_begun)), Consistency::Leader);
            let attempt = |address: String| self.call_replica(shard, address, &call);
            (ReadTarget::Leader, self.replicas.leaders.follow(shard, presumed_leader.clone(), &attempt).await)
        }));
        loop {
            tokio::select! {
                // A response that has arrived goes before any timer.
                biased;
                outcome = open_requests.next() => match outcome {
                    Some((target, Err(NoResponse::NoLeader(reason)))) => round.record_refusal(target, reason),
                    // This is the answer, or an error that another replica would only repeat.
                    Some((_, response)) => return response,
                    None => return Err(NoResponse::NoLeader(round.last_refusal().to_owned())),
                },
                // The replica may only be slow, so its request stays open beside the next one.
                () = detect_silence(round.begin_signal()) => {
                    if let Some(ReadTarget::Replica(address)) = round.stop_waiting() {
                        self.mark_silent(address);
                    } else {
                        // A redirect may have taken the request to another replica than the presumed leader.
                        let leader = self.replicas.leaders.get(shard);
                        self.mark_silent(leader.as_ref().unwrap_or(presumed_leader));
                    }
                }
                // A hung leader keeps the round open, while those that refused may have elected a new one.
                () = tokio::time::sleep(RETRY_PAUSE), if round.can_retry_refusers() => {
                    if round.should_give_up() {
                        return Err(NoResponse::Final(no_leader_error(shard, round.last_refusal())));
                    }
                    round.requeue_refusers();
                }
            }
            if let Some((address, begun)) = round.advance() {
                open_requests.push(Box::pin(async move {
                    let call = |channel| send(noticing(channel, Some(&begun)), Consistency::Replica);
                    let attempt = self.call_replica(shard, address.to_owned(), &call).await;
                    // Every replica has its own turn, so there is no need to follow a redirect.
                    (ReadTarget::Replica(address), attempt.without_redirect(address))
                }));
            }
        }
    }

    /// Returns the order in which a round tries `replicas` after the first of them has failed as the leader.
    fn order_fallbacks<'a>(&self, replicas: &'a [String]) -> Vec<&'a str> {
        // The first one may have lost its leadership and still be up to date, so it is tried again as a follower.
        let mut fallbacks: Vec<&str> =
            replicas.iter().skip(1).chain(replicas.first()).map(String::as_str).collect();
        fallbacks.sort_by_key(|address| self.replicas.is_silent(address));
        fallbacks
    }

    /// Sends one request to one replica, and decides what follows from its outcome.
    async fn call_replica<T, F, Fut>(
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

/// Describes a read of one head to a replica. `age_max` is the age of an unconfirmed state that the query accepts.
pub(crate) fn shard_scope(
    options: ViewOptions<'_>,
    head: HeadScope,
    consistency: Consistency,
    age_max: Duration,
) -> ShardScope {
    ShardScope {
        shard: head.shard.0,
        from_ms: head.from_ms.0,
        consistency: consistency.into(),
        age_ms_max: age_max.as_millis() as u64,
        // Even a stale replica must have all that this query has already seen, and every acknowledged delete.
        seen_index: options.reads.seen_index(head.shard).max(head.index_min),
        newest_shard: options.newest_shard.0,
    }
}

fn no_leader_error(shard: ShardId, reason: &str) -> StorageError {
    let text = format!("shard {shard} has no leader that answers (last: {reason})");
    StorageError::new(ErrorKind::Unavailable, text)
}

/// Completes if a response has not begun within [`BEGIN_TIMEOUT`]. Never completes once it has begun, or if none is awaited.
pub(crate) async fn detect_silence(begun: Option<&Notify>) {
    if let Some(begun) = begun
        && !has_begun(begun)
    {
        tokio::time::sleep(BEGIN_TIMEOUT).await;
        if !has_begun(begun) {
            return;
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use ::tests::control::{LONG_LEASE, MemControl};
    use api::QueryAdmission;
    use cluster::{ControlCommand, MemberRole, ShardMap};
    use proto::connect::Connector;
    use tonic::Status;
    use tonic::service::Routes;

    use super::*;
    use crate::data_nodes::owners::BlockOwners;
    use crate::metrics::QuerierMetrics;

    /// Answers as a replica without a leader does: only if the request accepts a stale state.
    async fn answer_only_stale(scope: Scope) -> Result<ServedResponse<()>, CallError> {
        match scope.of {
            Some(Of::Shard(shard)) if shard.age_ms_max > 0 => Ok(((), Vec::new())),
            _ => Err(CallError::Status(Status::unavailable("no leader"))),
        }
    }

    /// Does the same, but never answers a request for the leader.
    async fn hang_as_leader(scope: Scope) -> Result<ServedResponse<()>, CallError> {
        if matches!(&scope.of, Some(Of::Shard(shard)) if shard.consistency() == Consistency::Leader) {
            std::future::pending::<()>().await;
        }
        answer_only_stale(scope).await
    }

    /// Reads a shard with three replicas, and returns how many whole seconds of virtual time that took.
    async fn time_read<Fut>(leader_timeout: Duration, answer: impl Fn(Scope) -> Fut + Sync) -> u64
    where
        Fut: Future<Output = Result<ServedResponse<()>, CallError>> + Send,
    {
        let connector = Connector::default();
        let control = MemControl::new(&connector, LONG_LEASE).bootstrapped();
        let replicas = ["ingester-1", "ingester-2", "ingester-3"].map(|name| {
            connector.serve_in_process(name, Routes::default());
            control.add_member(MemberRole::Ingester, name, name)
        });
        control.apply(ControlCommand::PlaceShards { map: ShardMap::even(vec![replicas.to_vec()]) });
        let session = control.session(MemberRole::Querier, "querier").await;
        let nodes = DataNodes::new(session, QuerierMetrics::default(), BlockOwners::new(1), leader_timeout);
        let reads = HeadReads::new(Duration::from_secs(5));
        let admission = QueryAdmission::EXEMPT;
        let options = ViewOptions {
            version: control.state().version,
            newest_shard: ShardId(1),
            round_robin: nodes.owners.next_round_robin(),
            partial: false,
            reads: &reads,
            admission: &admission,
            begun: None,
        };
        let head = HeadScope { shard: ShardId(1), from_ms: TimestampMs(0), index_min: 0 };
        let call = |_: StoreClient<Channel>, scope: Scope| answer(scope);
        // The control group runs on another thread, so joining it needed real time.
        tokio::time::pause();
        let began = Instant::now();
        nodes.read_head(options, head, &call).await.expect("a stale replica answers");
        began.elapsed().as_secs()
    }

    #[tokio::test]
    async fn a_stale_read_waits_one_second_when_all_replicas_refuse() {
        assert_eq!(time_read(Duration::from_secs(5), answer_only_stale).await, 1);
    }

    #[tokio::test]
    async fn a_stale_read_waits_three_seconds_for_a_silent_leader() {
        assert_eq!(time_read(Duration::from_secs(5), hang_as_leader).await, 3);
    }

    #[tokio::test]
    async fn a_stale_read_waits_for_a_silent_leader_no_longer_than_the_leader_timeout() {
        assert_eq!(time_read(Duration::from_secs(2), hang_as_leader).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_that_has_begun_is_never_taken_for_silence() {
        let begun = Notify::new();
        detect_silence(Some(&begun)).await;
        begun.notify_one();
        // A round looks again after each refusal of an earlier request.
        for _ in 0..2 {
            assert!(tokio::time::timeout(BEGIN_TIMEOUT * 2, detect_silence(Some(&begun))).await.is_err());
        }
    }
}
