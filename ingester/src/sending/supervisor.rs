//! Runs the senders of a shard while this replica leads it, reports how far behind they are, and removes the positions of former receivers.
//!
//! A position is removed when every replica of the shard says that its configuration lacks the receiver. The leader's word is
//! not enough: during a rollout it may have the older file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use block::RangeReader;
use control::ControlFeed;
use futures::future::join_all;
use model::time::format_duration_ms;
use model::{NodeId, ShardId, TimestampMs};
use proto::control::{GroupStatus, ReceiverProgress};
use remote_write_client::format_time;
use service::ServiceContext;
use session::ClusterSession;
use storage::MemoryPool;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info, warn};

use super::metrics::ShardBacklog;
use super::sender::{ReceiverSender, RoundKind};
use super::{ConfiguredReceivers, SendingMetrics, propose_change};
use crate::IngesterError;
use crate::membership::peer_status::replicas_at;
use crate::shard::HostedShards;
use crate::shard::positions::{PositionChange, SendPosition};
use crate::shard::replica::ShardReplica;

/// How often leadership, configuration and positions are compared.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A receiver this far behind raises the alarm: later than a restart takes, and well before the hour that most receivers accept.
const BEHIND_MS_MAX: u64 = 600_000;
/// Removing a receiver that is this far behind raises the alarm for dropped samples. A healthy one always lacks a few seconds.
const DISCARDED_MS_MAX: u64 = 60_000;

/// What the senders of one replica share.
pub(crate) struct ShardSending {
    pub(crate) replica: Arc<ShardReplica>,
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) receivers: ConfiguredReceivers,
    pub(crate) context: ServiceContext,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) blocks: Arc<dyn RangeReader>,
    pub(crate) memory: Arc<MemoryPool>,
    pub(crate) metrics: SendingMetrics,
}

/// The senders to one receiver, which stop when this is dropped.
struct SenderPair {
    new: Arc<ReceiverSender>,
    resend: Arc<ReceiverSender>,
    _stop: DropGuard,
}

/// By the receiver's name.
type RunningSenders = BTreeMap<String, SenderPair>;

impl ShardSending {
    /// Runs until shutdown.
    pub(crate) async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), IngesterError> {
        shutdown.run_until_cancelled(self.supervise()).await;
        self.show_progress(&[]);
        Ok(())
    }

    async fn supervise(self: &Arc<Self>) {
        self.wait_for_receiver().await;
        let mut alarm = self.session.alarm_check(Alarm::RemoteWriteBehind, Duration::ZERO);
        let mut senders = RunningSenders::new();
        loop {
            self.replica.group.ticks().next(CHECK_INTERVAL).await;
            if !self.replica.group.is_leader() || self.shards.refusal().is_some() {
                senders.clear();
                self.show_progress(&[]);
                // Only a leader knows how far the receivers are behind.
                let has_leader = self.replica.group.leadership().borrow().leader.is_some();
                if has_leader {
                    alarm.report(None)
                } else {
                    alarm.report_undecided()
                }
                continue;
            }
            self.update_senders(&mut senders);
            let progress = self.receivers.progress(&self.replica);
            self.show_progress(&progress);
            alarm.report(self.find_problem(&progress, &senders));
            if progress.iter().any(|progress| progress.is_removed) {
                self.remove_former_receivers().await;
            }
        }
    }

    /// Waits without a timer, so that a cluster without receivers does no work here.
    async fn wait_for_receiver(&self) {
        let mut configured = self.receivers.clients.subscribe();
        let mut positions = self.replica.positions().subscribe();
        tokio::select! {
            biased;
            _ = configured.wait_for(|clients| clients.as_ref().is_some_and(|clients| !clients.is_empty())) => {}
            _ = positions.wait_for(|positions| !positions.0.is_empty()) => {}
        }
    }

    fn update_senders(self: &Arc<Self>, senders: &mut RunningSenders) {
        let mut before = std::mem::take(senders);
        for (name, client) in self.receivers.list_clients() {
            let pair = match before.remove(&name) {
                Some(pair) if Arc::ptr_eq(&client, &pair.new.client) => pair,
                Some(pair) => self.start_senders(
                    [&pair.new, &pair.resend].map(|sender| sender.with_client(Arc::clone(&client))),
                ),
                None => self.start_senders(
                    [RoundKind::New, RoundKind::Resend]
                        .map(|kind| ReceiverSender::new(Arc::clone(self), Arc::clone(&client), kind)),
                ),
            };
            senders.insert(name, pair);
        }
    }

    fn start_senders(&self, senders: [ReceiverSender; 2]) -> SenderPair {
        let stop = CancellationToken::new();
        let [new, resend] = senders.map(Arc::new);
        for sender in [&new, &resend] {
            self.context.spawn("remote write", Arc::clone(sender).run(stop.clone()));
        }
        SenderPair { new, resend, _stop: stop.drop_guard() }
    }

    /// Sets this shard's part of the gauges.
    fn show_progress(&self, all: &[ReceiverProgress]) {
        let clients = self.receivers.list_clients();
        let backlogs = all.iter().map(|progress| ShardBacklog {
            name: progress.name.clone(),
            url: clients.get(&progress.name).map(|client| client.config().url.to_string()),
            behind_ms: behind_ms(progress),
            samples: self.count_samples(&progress.name),
        });
        self.metrics.show_backlogs(self.replica.shard, backlogs.collect());
    }

    fn count_samples(&self, receiver: &str) -> u64 {
        self.replica.positions().borrow().0.get(receiver).map_or(0, SendPosition::count_samples)
    }

    fn find_problem(&self, all: &[ReceiverProgress], senders: &RunningSenders) -> Option<String> {
        let mut problems = Vec::new();
        for progress in all {
            let sender = senders.get(&progress.name).map(|pair| &pair.new);
            let age_max_ms = sender.and_then(|sender| sender.age_max_ms()).unwrap_or(u64::MAX);
            if behind_ms(progress) < BEHIND_MS_MAX.min(age_max_ms / 2) {
                continue;
            }
            let reason = match sender {
                Some(sender) => sender
                    .last_failure()
                    .map_or_else(|| "the backlog is being sent".to_owned(), |(_, reason)| reason),
                None => "this ingester's configuration lacks it, or has an error".to_owned(),
            };
            let behind = format_duration_ms(behind_ms(progress) / 1000 * 1000);
            problems.push(format!(
                "receiver {} is {behind} behind shard {}: {reason}",
                progress.name, self.replica.shard
            ));
        }
        for (name, pair) in senders {
            if let Some((since, reason)) = pair.resend.last_failure()
                && since.elapsed() >= Duration::from_millis(BEHIND_MS_MAX)
            {
                problems.push(format!(
                    "the resend of shard {} to receiver {name} is stuck: {reason}",
                    self.replica.shard
                ));
            }
        }
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    async fn remove_former_receivers(&self) {
        if let Err(error) = self.receivers.pass_positions_on(&self.replica, &self.feed.state()).await {
            return debug!(shard = %self.replica.shard, %error, "cannot pass a position on; retrying");
        }
        for removed in self.receivers.progress(&self.replica).iter().filter(|progress| progress.is_removed) {
            self.remove_if_agreed(removed).await;
        }
    }

    async fn remove_if_agreed(&self, progress: &ReceiverProgress) {
        let shard = self.replica.shard;
        let remote = &progress.name;
        let agrees = |status: &GroupStatus| {
            status.receivers.iter().any(|other| other.name == *remote && other.is_removed)
        };
        if !self.ask_replicas(shard).await.iter().all(|status| status.as_ref().is_some_and(agrees)) {
            return;
        }
        let lost_samples =
            if behind_ms(progress) >= DISCARDED_MS_MAX { self.count_samples(remote) } else { 0 };
        match propose_change(&self.replica, remote, PositionChange::Remove).await {
            Ok(_) if progress.waiting_since_ms.is_some() || progress.resend_from_ms.is_some() => {
                self.metrics.count_discarded(remote, lost_samples);
                let unsent_since = progress.waiting_since_ms.map(TimestampMs).map(format_time);
                warn!(%shard, remote, unsent_since, "receiver removed; its unsent samples are skipped");
            }
            Ok(_) => info!(%shard, remote, "receiver removed"),
            Err(error) => debug!(%shard, remote, %error, "cannot remove the receiver; retrying"),
        }
    }

    /// Returns the status of each replica of a shard; `None` for one that does not answer.
    async fn ask_replicas(&self, shard: ShardId) -> Vec<Option<GroupStatus>> {
        let nodes =
            self.feed.state().shard_map.shards.get(&shard).map(|placement| placement.replicas.clone());
        join_all(nodes.unwrap_or_default().into_iter().map(|node| self.ask_replica(shard, node))).await
    }

    async fn ask_replica(&self, shard: ShardId, node: NodeId) -> Option<GroupStatus> {
        let address = self.feed.state().members.get(&node)?.grpc_address.clone();
        replicas_at(&self.session, &address).await?.into_iter().find(|status| status.group == shard.0)
    }
}

fn behind_ms(progress: &ReceiverProgress) -> u64 {
    progress
        .waiting_since_ms
        .map_or(0, |since_ms| TimestampMs::now().0.saturating_sub(since_ms).max(0) as u64)
}
