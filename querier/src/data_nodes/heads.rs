//! Reads the heads of shards, at whichever replicas can answer for them.
//!
//! A read is made of rounds. `replica_round` has the state of a round, and [`HeadRead::run_round`] has all of its timers:
//! 1. The leader is asked, which answers under its lease. A replica that does not lead redirects the request to it.
//! 2. If the response has not begun in its usual time, followers are asked too, if the budget of `hedge` allows it. A follower
//!    first confirms with the leader that it is up to date, so its answer is as complete as the leader's.
//! 3. If the leader refuses, or is silent for a second, each replica is asked in turn.
//!
//! The shards of one leader share a first round, so that a query's cost grows with the number of ingesters and not with that of
//! shards. Their other replicas differ, so that round ends before step 3, and each shard goes on by itself.
//!
//! During an election all replicas refuse, and another round begins after a pause. In rounds that begin after
//! [`STALE_READ_DELAY`], or are still open after [`SILENT_STALE_READ_DELAY`], a replica may answer without confirmation if the
//! query accepts the age of its state; the result then has a warning. The first round that begins after
//! [`DataNodes::leader_timeout`] is the last one.
//!
//! No timer applies once a response has begun. An ingester begins it when it has admitted the read, and from then on the time
//! says more about the query than about the ingester. If it freezes then, the pings of its connection fail the call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use proto::connect::{Channel, noticing};
use proto::error::is_unreachable;
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{Consistency, Scope, ShardScope, ShardsScope};
use storage::StorageError;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::hedge::{HedgePolicy, HedgeTimer};
use super::plan::HeadScope;
use super::replica_round::{ReadTarget, ReplicaRound};
use super::replicas::{NoResponse, no_leader_error};
use super::{
    CallError, DataNodes, PartResponses, ServedResponse, ViewOptions, allow_missing, request_scope,
    store_client,
};

/// The pause before the next round when no replica answered.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a query waits for a leader before it accepts a stale read: most elections are over by then.
const STALE_READ_DELAY: Duration = Duration::from_secs(1);
/// The same while a request is still open. Its replica may only be slow, and if it hangs, the election begins a second later.
const SILENT_STALE_READ_DELAY: Duration = Duration::from_secs(3);
/// The minimum delay before followers are asked beside a slow leader.
pub(crate) const HEDGE_DELAY_MIN: Duration = Duration::from_millis(50);

/// Shards that are asked with one call; never empty.
#[derive(Clone)]
pub(crate) struct NodeHeads {
    /// Their presumed leader.
    pub(crate) leader: Option<String>,
    pub(crate) heads: Vec<HeadScope>,
}

/// The requests of one round.
struct HeadRead<'a, F> {
    nodes: &'a DataNodes,
    options: ViewOptions<'a>,
    /// The heads to read; there is at least one.
    heads: &'a [HeadScope],
    presumed_leader: &'a str,
    /// From when on a replica may answer without confirmation; `None` for never.
    stale_from: Option<Instant>,
    /// Sends the request to one replica.
    call: &'a F,
}

/// The heads that a hedge reads at one follower.
#[derive(Default)]
struct FollowerHeads {
    heads: Vec<HeadScope>,
    begun: Arc<Notify>,
}

/// The end of a request, whose responses together cover all heads of its round.
type RequestOutcome<'a, T> = (ReadTarget<'a>, Result<Vec<ServedResponse<T>>, NoResponse>);

impl DataNodes {
    /// Groups heads by their presumed leader, and by a key of the caller.
    pub(crate) fn group_by_leader<K: Ord>(
        &self,
        heads: &[HeadScope],
        key: impl Fn(&HeadScope) -> K,
    ) -> Vec<NodeHeads> {
        let state = self.session.state();
        let mut groups: BTreeMap<_, Vec<HeadScope>> = BTreeMap::new();
        for head in heads {
            groups.entry((self.presumed_leader(&state, head.shard), key(head))).or_default().push(*head);
        }
        groups
            .into_iter()
            .map(|((leader, _), heads)| NodeHeads { leader: leader.map(str::to_owned), heads })
            .collect()
    }

    /// Reads a group of heads at their leader, and at followers too if the leader is slow.
    ///
    /// # Errors
    /// Those of [`DataNodes::read_head`], unless they become warnings of a partial response.
    pub(crate) async fn read_heads<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        group: &NodeHeads,
        call: &F,
    ) -> Result<PartResponses<T>, StorageError>
    where
        T: Send,
        F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let policy = HedgePolicy::WhenSilent;
        if let Some(parts) = self.read_together(options, group, policy, call).await? {
            return Ok(PartResponses { parts, warnings: Vec::new() });
        }
        let shard_reads = group.heads.iter().map(|head| async {
            allow_missing(self.read_head(options, *head, policy, call).await, options.partial)
        });
        Ok(PartResponses::concat(try_join_all(shard_reads).await?))
    }

    /// Runs the round that several shards share. Returns `None` if each must be read by itself.
    ///
    /// # Errors
    /// Errors that another replica would only repeat.
    pub(super) async fn read_together<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        NodeHeads { leader, heads }: &NodeHeads,
        policy: HedgePolicy,
        call: &F,
    ) -> Result<Option<Vec<T>>, StorageError>
    where
        T: Send,
        F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let Some(presumed_leader) = leader.as_deref().filter(|_| heads.len() > 1) else { return Ok(None) };
        if options.partial && self.down_shards.has_any(heads) {
            return Ok(None);
        }
        let read = HeadRead { nodes: self, options, heads, presumed_leader, stale_from: None, call };
        match read.run_round(Vec::new(), Instant::now() + self.leader_timeout, policy).await {
            Ok(parts) => Ok(Some(parts)),
            Err(NoResponse::NoLeader(_)) => Ok(None),
            Err(NoResponse::Final(error)) => Err(error),
        }
    }

    /// Reads a shard's head, in as many rounds as it takes.
    ///
    /// # Errors
    /// Kind `Unavailable` naming the shard when no replica answers in time, else the first other error.
    pub(super) async fn read_head<T, F, Fut>(
        &self,
        options: ViewOptions<'_>,
        head: HeadScope,
        mut policy: HedgePolicy,
        call: &F,
    ) -> Result<Vec<T>, StorageError>
    where
        T: Send,
        F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
        Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
    {
        let heads = &[head];
        if options.partial && self.down_shards.has_any(heads) {
            return Err(no_leader_error(head.shard, "no replica answered this querier's probe"));
        }
        let started_at = Instant::now();
        let deadline = started_at + self.leader_timeout;
        loop {
            // A complete answer after a short election is better than a stale one now.
            let stale_from = if started_at.elapsed() >= STALE_READ_DELAY {
                Some(started_at)
            } else {
                Some(deadline.min(started_at + SILENT_STALE_READ_DELAY))
            };
            let is_last_round = Instant::now() >= deadline;
            let replicas = self.replicas_of(head.shard);
            let outcome = match replicas.first() {
                Some(presumed_leader) => {
                    let read = HeadRead { nodes: self, options, heads, presumed_leader, stale_from, call };
                    read.run_round(self.order_fallbacks(&replicas), deadline, policy).await
                }
                None => Err(NoResponse::NoLeader("no replica is known".to_owned())),
            };
            match outcome {
                Ok(parts) => return Ok(parts),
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
            // Retries must neither earn hedges nor spend them.
            policy = HedgePolicy::WhenLost;
        }
    }
}

impl<T, F, Fut> HeadRead<'_, F>
where
    T: Send,
    F: Fn(StoreClient<Channel>, Scope) -> Fut + Sync,
    Fut: Future<Output = Result<ServedResponse<T>, CallError>> + Send,
{
    /// Runs one [`ReplicaRound`]. The first response wins, and the requests that are still open are cancelled.
    async fn run_round(
        &self,
        fallbacks: Vec<&str>,
        deadline: Instant,
        policy: HedgePolicy,
    ) -> Result<Vec<T>, NoResponse> {
        let pace = self.nodes.ingester_paces.get(self.presumed_leader);
        let mut hedge_timer = HedgeTimer::start(&pace, policy);
        let leader_begun = Arc::new(Notify::new());
        let mut round = ReplicaRound::new(Arc::clone(&leader_begun), fallbacks, deadline);
        let mut open_requests = FuturesUnordered::new();
        open_requests.push(self.ask_leader(leader_begun).boxed());
        while !round.is_over() {
            tokio::select! {
                // A response that has arrived goes before any timer.
                biased;
                Some(outcome) = open_requests.next() => match outcome {
                    (_, Ok(responses)) => {
                        hedge_timer.record_success();
                        return Ok(self.accept(responses));
                    }
                    // A hedge must not fail a read that would have succeeded without it.
                    (ReadTarget::Followers, Err(_)) => round.set_hedge(Vec::new()),
                    (target, Err(NoResponse::NoLeader(reason))) => round.record_refusal(target, reason),
                    (_, Err(error)) => return Err(error),
                },
                () = hedge_timer.expire() => {
                    if round.awaits_silent_leader()
                        && let Some(followers) = self.group_by_follower()
                        && hedge_timer.try_spend_hedge()
                    {
                        round.set_hedge(followers.values().map(|follower| Arc::clone(&follower.begun)).collect());
                        open_requests.push(self.ask_followers(followers).boxed());
                    }
                }
                // The replica may only be slow, so its request stays open beside the next one.
                () = round.detect_silence() => self.mark_silent(round.stop_waiting()),
                // A hung leader keeps the round open, while those that refused may have elected a new one.
                () = tokio::time::sleep(RETRY_PAUSE), if round.can_retry_refusers() => {
                    if round.should_give_up() {
                        return Err(NoResponse::Final(no_leader_error(self.heads[0].shard, round.last_refusal())));
                    }
                    round.requeue_refusers();
                }
            }
            if let Some((address, begun)) = round.advance() {
                open_requests.push(self.ask_replica(address, begun).boxed());
            }
        }
        Err(NoResponse::NoLeader(round.last_refusal().to_owned()))
    }

    async fn ask_leader(&self, begun: Arc<Notify>) -> RequestOutcome<'_, T> {
        let response = if let [head] = self.heads {
            let call = |channel| self.send(channel, &begun, self.heads, Consistency::Leader, self.age_max());
            let attempt = |address: String| self.nodes.call_replica(head.shard, address, &call);
            self.nodes.replicas.leaders.follow(head.shard, self.presumed_leader.to_owned(), &attempt).await
        } else {
            self.ask_ingester(self.presumed_leader, &begun, self.heads, Consistency::Leader).await
        };
        (ReadTarget::Leader, response.map(|response| vec![response]))
    }

    async fn ask_followers(&self, followers: BTreeMap<String, FollowerHeads>) -> RequestOutcome<'_, T> {
        self.nodes.metrics.hedged.inc();
        let mut calls = Vec::new();
        for (address, FollowerHeads { heads, begun }) in &followers {
            calls.push(self.ask_ingester(address, begun, heads, Consistency::Replica));
        }
        (ReadTarget::Followers, try_join_all(calls).await)
    }

    async fn ask_replica<'r>(&self, address: &'r str, begun: Arc<Notify>) -> RequestOutcome<'r, T> {
        let call = |channel| self.send(channel, &begun, self.heads, Consistency::Replica, self.age_max());
        let attempt = self.nodes.call_replica(self.heads[0].shard, address.to_owned(), &call).await;
        // Every replica is asked anyway, so there is no need to follow a redirect.
        (ReadTarget::Replica(address), attempt.without_redirect(address).map(|response| vec![response]))
    }

    /// Sends a request that may cover several shards, and accepts no stale read. A refusal may concern only one of them, so it
    /// is never final. If it lasts, the read of that shard reports it.
    async fn ask_ingester(
        &self,
        address: &str,
        begun: &Arc<Notify>,
        heads: &[HeadScope],
        consistency: Consistency,
    ) -> Result<ServedResponse<T>, NoResponse> {
        let channel = self.nodes.channel(address).map_err(NoResponse::Final)?;
        match self.send(channel, begun, heads, consistency, Duration::ZERO).await {
            Ok(response) => Ok(response),
            Err(CallError::Local(error)) => Err(NoResponse::Final(error)),
            Err(CallError::Status(status)) => {
                // Otherwise the read of each shard would begin by waiting for the same ingester.
                if is_unreachable(&status) {
                    self.nodes.mark_silent(address);
                }
                Err(NoResponse::NoLeader(status.message().to_owned()))
            }
        }
    }

    /// Sends one request.
    async fn send(
        &self,
        channel: Channel,
        begun: &Arc<Notify>,
        heads: &[HeadScope],
        consistency: Consistency,
        age_max: Duration,
    ) -> Result<ServedResponse<T>, CallError> {
        let scope = |head: &HeadScope| shard_scope(self.options, *head, consistency, age_max);
        let of = match heads {
            [head] => Of::Shard(scope(head)),
            _ => Of::Shards(ShardsScope { shards: heads.iter().map(scope).collect() }),
        };
        let client = store_client(self.options, noticing(channel, Some(begun)));
        let send = |client| (self.call)(client, request_scope(self.options, of.clone()));
        self.nodes.send_admitted(self.options, client, &send).await
    }

    /// Returns how stale an answer may be. Each request decides this anew, because a hung replica keeps its round open.
    fn age_max(&self) -> Duration {
        let accepts_stale = self.stale_from.is_some_and(|from| Instant::now() >= from);
        if accepts_stale { self.options.reads.age_max } else { Duration::ZERO }
    }

    /// Groups the heads by the address of their best follower; `None` if a shard has no follower.
    fn group_by_follower(&self) -> Option<BTreeMap<String, FollowerHeads>> {
        let mut followers: BTreeMap<String, FollowerHeads> = BTreeMap::new();
        for head in self.heads {
            let replicas = self.nodes.replicas_of(head.shard);
            let follower = replicas.into_iter().find(|address| address != self.presumed_leader)?;
            followers.entry(follower).or_default().heads.push(*head);
        }
        Some(followers)
    }

    fn mark_silent(&self, target: Option<ReadTarget<'_>>) {
        let address = match (target, self.heads) {
            (Some(ReadTarget::Replica(address)), _) => Some(address.to_owned()),
            // A redirect may have taken the request to another replica than the presumed leader.
            (_, [head]) => self.nodes.replicas.leaders.get(head.shard),
            _ => None,
        };
        self.nodes.mark_silent(address.as_deref().unwrap_or(self.presumed_leader));
    }

    /// Records who served the responses that have won, and returns their contents.
    fn accept(&self, responses: Vec<ServedResponse<T>>) -> Vec<T> {
        for (_, served) in &responses {
            self.nodes.record_reads(self.options.reads, served);
        }
        responses.into_iter().map(|(part, _)| part).collect()
    }
}

/// Describes a read of one head to a replica. `age_max` is the age of an unconfirmed state that the query accepts.
fn shard_scope(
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use ::tests::control::{LONG_LEASE, MemControl};
    use api::QueryAdmission;
    use cluster::{ControlCommand, MemberRole, ShardMap};
    use model::{ShardId, TimestampMs};
    use proto::connect::Connector;
    use tonic::Status;
    use tonic::service::Routes;

    use super::*;
    use crate::data_nodes::owners::BlockOwners;
    use crate::data_nodes::reads::HeadReads;
    use crate::metrics::QuerierMetrics;

    fn is_for_leader(scope: &Scope) -> bool {
        matches!(&scope.of, Some(Of::Shard(shard)) if shard.consistency() == Consistency::Leader)
    }

    /// Answers as a replica without a leader does: only if the request accepts a stale state.
    async fn answer_only_stale(scope: Scope) -> Result<ServedResponse<()>, CallError> {
        match scope.of {
            Some(Of::Shard(shard)) if shard.age_ms_max > 0 => Ok(((), Vec::new())),
            _ => Err(CallError::Status(Status::unavailable("no leader"))),
        }
    }

    /// Does the same, but never answers a request for the leader.
    async fn hang_as_leader(scope: Scope) -> Result<ServedResponse<()>, CallError> {
        if is_for_leader(&scope) {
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
            response_memory: None,
        };
        let head = HeadScope { shard: ShardId(1), from_ms: TimestampMs(0), index_min: 0 };
        let call = |_: StoreClient<Channel>, scope: Scope| answer(scope);
        // The control group runs on another thread, so joining it needed real time.
        tokio::time::pause();
        // These calls earn a hedge.
        for _ in 0..20 {
            HedgeTimer::start(&nodes.ingester_paces.get("ingester-1"), HedgePolicy::WhenSilent);
        }
        let began = Instant::now();
        nodes.read_head(options, head, HedgePolicy::WhenSilent, &call).await.expect("a replica answers");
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

    #[tokio::test]
    async fn a_hedge_that_fails_does_not_fail_the_read() {
        let answer = |scope: Scope| async move {
            if !is_for_leader(&scope) {
                return Err(CallError::Local(StorageError::new(model::ErrorKind::Unavailable, "no memory")));
            }
            tokio::time::sleep(HEDGE_DELAY_MIN * 4).await;
            Ok(((), Vec::new()))
        };
        assert_eq!(time_read(Duration::from_secs(5), answer).await, 0);
    }

    #[tokio::test]
    async fn a_hedge_that_is_refused_late_does_not_delay_the_next_replica() {
        let is_hedge = &AtomicBool::new(true);
        let answer = |scope: Scope| async move {
            tokio::time::sleep(Duration::from_millis(800)).await;
            if is_for_leader(&scope) || is_hedge.swap(false, Ordering::Relaxed) {
                return hang_as_leader(scope).await;
            }
            Ok(((), Vec::new()))
        };
        assert_eq!(time_read(Duration::from_secs(5), answer).await, 1);
    }
}
