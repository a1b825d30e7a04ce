//! Which replica of a shard is asked.
//!
//! 1. The leader, which answers under its lease. Other replicas redirect to it.
//! 2. If the leader is unknown or does not answer, the other replicas: one that reaches the leader confirms that it is up to
//!    date.
//! 3. If that keeps failing for a while, a replica may answer without confirmation, provided that the query allows it and the
//!    replica's state is recent enough.
//!
//! While a replica is silent, another is asked too. The silent one is then asked last for a while, so that not every query has
//! to discover the failure.

use std::collections::{HashMap, VecDeque};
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
use super::{
    CallError, DataNodes, ServedResponse, ViewOptions, is_worth_another_try, kind_of, request_scope,
    store_client,
};

/// The pause before the next round when no replica answered.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a shard's leader may take to begin its response before another replica is asked, too.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a query waits for a leader before it accepts a stale read: most elections are over by then.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a replica that did not answer is asked last.
const SILENT_FOR: Duration = Duration::from_secs(5);

/// The known state of replicas, by address.
#[derive(Default)]
pub(crate) struct KnownReplicas {
    leaders: GroupLeaders<ShardId>,
    /// The time from which a shard's heads had all samples, as last reported, ms.
    held_from_ms: Mutex<HashMap<ShardId, TimestampMs>>,
    /// When each replica last failed to answer. Old entries are removed.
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

    /// Forgets what a shard's heads hold.
    pub(crate) fn forget_held(&self, shard: ShardId) {
        self.held_from_ms.lock().remove(&shard);
    }

    fn note_silent(&self, address: &str) {
        let mut silent = self.silent.lock();
        silent.retain(|_, at| at.elapsed() < SILENT_FOR);
        silent.insert(address.to_owned(), Instant::now());
        drop(silent);
        self.leaders.forget(address);
    }
}

impl DataNodes {
    /// Notes that a replica did not answer: it is asked last for a while, and the path to it is checked.
    pub(crate) fn note_silent(&self, address: &str) {
        self.replicas.note_silent(address);
        self.session.paths().suspect(address);
    }

    /// Returns the replicas of a shard in the order in which they are asked: the last known leader, then live ones.
    pub(crate) fn replicas_of(&self, shard: ShardId) -> Vec<String> {
        let state = self.session.state();
        let mut replicas: Vec<_> = self.ranked_replicas(&state, shard).collect();
        replicas.sort_by_key(|(rank, _)| *rank);
        replicas.iter().map(|(_, address)| (*address).to_owned()).collect()
    }

    /// Returns the first of [`DataNodes::replicas_of`].
    pub(crate) fn presumed_leader<'a>(&'a self, state: &'a ControlState, shard: ShardId) -> Option<&'a str> {
        self.ranked_replicas(state, shard).min_by_key(|(rank, _)| *rank).map(|(_, address)| address)
    }

    /// Returns the addresses of a shard's replicas with their ranks; the lowest is asked first.
    fn ranked_replicas<'a>(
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
            Some(((self.replicas.is_silent(address), leader.as_deref() != Some(address), !is_live), address))
        })
    }

    /// Asks a shard's head, wherever it can be read.
    ///
    /// # Errors
    /// Kind `Unavailable` naming the shard when no replica answers in time, else the first other error.
    pub(crate) async fn ask_head<T, F, Fut>(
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
        let began = Instant::now();
        loop {
            let is_last = began.elapsed() >= self.leader_timeout;
            let age_max = if is_last || began.elapsed() >= LEADER_TIMEOUT {
                options.reads.age_max
            } else {
                Duration::ZERO
            };
            let ask = |channel, consistency| {
                let of = Of::Shard(shard_scope(options, head, consistency, age_max));
                call(store_client(noticing(channel, options.begun)), request_scope(options, of))
            };
            match self.ask_replicas(head.shard, &ask).await {
                Ok((response, served)) => {
                    self.note_served(options.reads, &served);
                    return Ok(response);
                }
                Err(NoResponse::Final(error)) => return Err(error),
                Err(NoResponse::NoLeader(reason)) if is_last => return Err(no_leader(head.shard, &reason)),
                Err(NoResponse::NoLeader(reason)) => {
                    tracing::debug!(shard = %head.shard, reason, "retrying a shard request");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Notes how heads were read.
    pub(crate) fn note_served(&self, reads: &HeadReads, served: &[Served]) {
        let state = self.session.state();
        for served in served {
            reads.note(served, &state);
            self.metrics.count_read(served.how());
            if let Some(from_ms) = served.held_from_ms {
                self.replicas.held_from_ms.lock().insert(ShardId(served.shard), TimestampMs(from_ms));
            }
            if let (How::Leader, Some(address)) = (served.how(), state.grpc_address(NodeId(served.node))) {
                self.replicas.leaders.set(ShardId(served.shard), address.to_owned());
            }
        }
    }

    /// Sends an idempotent request to a shard's leader, wherever it is. `work` is how long the leader may need for it.
    pub(crate) async fn ask_leader<T, F, Fut>(
        &self,
        shard: ShardId,
        work: Duration,
        call: F,
    ) -> Result<T, StorageError>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, CallError>>,
    {
        let deadline = Instant::now() + self.leader_timeout + work;
        let attempt = |address: String| self.ask_one(shard, address, &call);
        let pending = self.replicas.leaders.call(shard, || self.replicas_of(shard), deadline, attempt).await;
        pending.map_err(|error| match error {
            NoResponse::Final(error) => error,
            NoResponse::NoLeader(last) => no_leader(shard, &last),
        })
    }

    /// Asks the leader, and then one replica after the other: the next one when one refuses, or does not begin to answer in
    /// time. While only silent ones are left, those that refused are asked again: they may have elected a leader. The first response wins.
    async fn ask_replicas<T, F, Fut>(&self, shard: ShardId, ask: &F) -> Result<T, NoResponse>
    where
        T: Send,
        F: Fn(Channel, Consistency) -> Fut + Sync,
        Fut: Future<Output = Result<T, CallError>> + Send,
    {
        let replicas = self.replicas_of(shard);
        let Some(first) = replicas.first() else {
            return Err(NoResponse::NoLeader("no replica is known".to_owned()));
        };
        // A replica that is not the leader may still be up to date, so the first one is tried again.
        let mut others: Vec<&String> = replicas.iter().skip(1).chain([first]).collect();
        others.sort_by_key(|address| self.replicas.is_silent(address));
        let mut others = VecDeque::from(others);
        let mut refusing = Vec::new();
        let mut last = String::new();
        let mut latest = None;
        let mut running = FuturesUnordered::<BoxFuture<'_, (Option<&String>, Result<T, NoResponse>)>>::new();
        let mut begun = Some(Arc::new(Notify::new()));
        let leader_begun = begun.clone();
        running.push(Box::pin(async move {
            let led = |channel| ask(noticing(channel, leader_begun.as_ref()), Consistency::Leader);
            let attempt = |address: String| self.ask_one(shard, address, &led);
            (None, self.replicas.leaders.follow(shard, first.clone(), &attempt).await)
        }));
        loop {
            tokio::select! {
                biased;
                response = running.next() => match response {
                    Some((address, Err(NoResponse::NoLeader(reason)))) => {
                        last = reason;
                        refusing.extend(address);
                        if address.is_some() && address == latest.as_ref() {
                            begun = None;
                        }
                    }
                    Some((_, response)) => return response,
                    None => return Err(NoResponse::NoLeader(last)),
                },
                () = late(begun.as_deref()) => {
                    let leader = self.replicas.leaders.get(shard);
                    let silent = latest.take().or(leader);
                    self.note_silent(silent.as_ref().unwrap_or(first));
                    begun = None;
                }
                () = tokio::time::sleep(RETRY_PAUSE), if begun.is_none() && !refusing.is_empty() => {
                    others.extend(refusing.drain(..));
                }
            }
            if !running.is_empty() && begun.is_some() {
                continue;
            }
            let next = others.pop_front();
            begun = next.map(|_| Arc::new(Notify::new()));
            latest = next.cloned();
            running.extend(next.map(|address| -> BoxFuture<'_, _> {
                let begun = begun.clone();
                Box::pin(async move {
                    let call = |channel| ask(noticing(channel, begun.as_ref()), Consistency::Replica);
                    (
                        Some(address),
                        self.ask_one(shard, address.clone(), &call).await.without_redirect(address),
                    )
                })
            }));
        }
    }

    /// Makes one attempt at one replica.
    async fn ask_one<T, F, Fut>(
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
            () = self.session.paths().replaced(&path) => return LeaderAttempt::Retry("link failed".to_owned()),
        };
        let status = match response {
            Ok(response) => return LeaderAttempt::Done(response),
            Err(CallError::Local(error)) => return LeaderAttempt::Final(error),
            Err(CallError::Status(status)) => status,
        };
        if !is_worth_another_try(&status) {
            let text = format!("shard {shard} at {address}: {}", status.message());
            return LeaderAttempt::Final(StorageError::with_source(kind_of(&status), text, status));
        }
        self.metrics.retries.inc();
        if is_unreachable(&status) {
            self.note_silent(&address);
        }
        match leader_address(&status) {
            Some(leader) if !self.replicas.is_silent(&leader) => LeaderAttempt::Redirect(leader),
            _ => LeaderAttempt::Retry(status.message().to_owned()),
        }
    }
}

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
        seen_index: options.reads.seen_index(head.shard).max(head.index_min),
        newest_shard: options.newest_shard.0,
    }
}

fn no_leader(shard: ShardId, last: &str) -> StorageError {
    let text = format!("shard {shard} has no leader that answers (last: {last})");
    StorageError::new(ErrorKind::Unavailable, text)
}

/// Returns when a response should have begun and has not; never when none is awaited.
pub(crate) async fn late(begun: Option<&Notify>) {
    if let Some(begun) = begun
        && tokio::time::timeout(BEGIN_TIMEOUT, begun.notified()).await.is_err()
    {
        return;
    }
    std::future::pending().await
}
