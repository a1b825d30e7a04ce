//! Starts the replicas that the control state places on this node, and deletes those that it no longer places here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use block::ObjectStoreReader;
use cluster::{ClusterSettings, ControlState, GroupName, GroupPlacement};
use consensus::{ApplyError, ConsensusError, GroupId, RaftGroup, RaftHost};
use control::ControlFeed;
use head::HeadConfig;
use model::{NodeId, ShardId};
use object_store::ObjectStore;
use parking_lot::{Mutex, RwLock};
use selection::ExternalLabels;
use service::ServiceContext;
use session::{ClusterSession, KnownSession};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info};

use super::builds::BlockBuilds;
use super::catch_up::CatchUp;
use super::cutter::WindowCutter;
use super::installs::{InstallingMachine, SnapshotInstalls};
use super::late_budget::LateBudget;
use super::late_cutter::LateCutter;
use super::machine::ShardMachine;
use super::replica::{BatchQueues, ShardReplica};
use super::skipping::SkippingMachine;
use super::splitter::ShardSplitter;
use super::{changes, proposer, snapshotter};
use crate::bucket::ClusterBucket;
use crate::health::ClusterHealth;
use crate::health::unreadable::UnreadableReplicas;
use crate::limits::limiter;
use crate::limits::room::HeadsRoom;
use crate::membership::GroupMembership;
use crate::metrics::IngesterMetrics;
use crate::sending::supervisor::ShardSending;
use crate::sending::{ConfiguredReceivers, SendingMetrics};
use crate::{DataDir, shipping};
use peers::PeerAddresses;

/// The pause before a failed recovery or deletion of a replica is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The replicas on this node.
pub(crate) struct HostedShards {
    /// The memory that is kept free for building blocks.
    build_reserve_bytes: u64,
    replicas: RwLock<BTreeMap<ShardId, Arc<ShardReplica>>>,
    started: watch::Sender<()>,
    refusal: OnceLock<String>,
}

impl HostedShards {
    pub(crate) fn new(build_reserve_bytes: u64) -> Self {
        Self {
            build_reserve_bytes,
            replicas: RwLock::default(),
            started: watch::Sender::default(),
            refusal: OnceLock::new(),
        }
    }

    pub(crate) fn get(&self, shard: ShardId) -> Option<Arc<ShardReplica>> {
        self.replicas.read().get(&shard).cloned()
    }

    pub(crate) fn list(&self) -> Vec<Arc<ShardReplica>> {
        self.replicas.read().values().cloned().collect()
    }

    /// Returns the memory that counts against the limit of the heads, without waiting for their locks: all main heads, and what
    /// the largest build would need beyond its reserve. Otherwise long labels could fill heads that cannot be published.
    pub(crate) fn heads_bytes(&self) -> u64 {
        let replicas = self.replicas.read();
        let held_bytes: u64 = replicas.values().map(|replica| replica.head_bytes()).sum();
        let build_bytes = replicas.values().map(|replica| replica.build_bytes()).max().unwrap_or(0);
        held_bytes + build_bytes.saturating_sub(self.build_reserve_bytes)
    }

    /// Returns the memory of all late heads, without waiting for their locks.
    pub(crate) fn late_bytes(&self) -> u64 {
        self.replicas.read().values().map(|replica| replica.late_bytes()).sum()
    }

    /// Returns a receiver that wakes after each replica that starts.
    pub(crate) fn started(&self) -> watch::Receiver<()> {
        self.started.subscribe()
    }

    /// Refuses all reads and writes from now on.
    pub(crate) fn refuse(&self, reason: &str) {
        self.refusal.get_or_init(|| reason.to_owned());
    }

    /// Returns why no replica here may be read or written.
    pub(crate) fn refusal(&self) -> Option<&str> {
        self.refusal.get().map(String::as_str)
    }

    fn add(&self, replica: Arc<ShardReplica>) {
        self.replicas.write().insert(replica.shard, replica);
        self.started.send_replace(());
    }
}

/// The reconciler between the shard map and what runs here.
pub(crate) struct ShardHost {
    pub(crate) node: NodeId,
    pub(crate) context: ServiceContext,
    pub(crate) host: Arc<RaftHost>,
    pub(crate) health: Arc<ClusterHealth>,
    pub(crate) control: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) addresses: Arc<PeerAddresses>,
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) bucket: ClusterBucket,
    pub(crate) data: Arc<Mutex<DataDir>>,
    /// A directory for the heads' files.
    pub(crate) chunks_dir: PathBuf,
    pub(crate) metrics: IngesterMetrics,
    pub(crate) series_max: u64,
    pub(crate) norn: Arc<config::NornConfig>,
    pub(crate) future_ms_max: i64,
    pub(crate) publish_grace: Duration,
    pub(crate) late_budget: LateBudget,
    pub(crate) builds: BlockBuilds,
    pub(crate) installs: Arc<SnapshotInstalls>,
    pub(crate) room: Arc<HeadsRoom>,
    pub(crate) receivers: ConfiguredReceivers,
    pub(crate) sending_metrics: SendingMetrics,
    pub(crate) sending_memory: Arc<storage::MemoryPool>,
    pub(crate) unreadable: UnreadableReplicas,
    /// Shards whose replica here did not start, since a newer release wrote it or apply panicked. Dropping a guard stops the reports about its
    /// shard.
    pub(crate) unreadable_shards: BTreeMap<ShardId, DropGuard>,
    /// Cancelled once the cluster is new enough for this release. No replica starts before.
    pub(crate) supported: CancellationToken,
}

impl ShardHost {
    /// Runs until shutdown.
    ///
    /// # Errors
    /// When a group cannot be started: its log is damaged, or does not belong here.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let catch_up = CatchUp {
            gate: self.context.gate("shards"),
            node: self.node,
            control: self.control.clone(),
            feed: self.feed.clone(),
            shards: self.shards.clone(),
            data: self.data.clone(),
        };
        self.context.spawn("catching up", catch_up.run(shutdown.clone()));
        let mut states = self.feed.subscribe();
        let recovery_gate = self.context.gate("recovery");
        let mut recovering = Ok(());
        loop {
            let state = states.borrow_and_update().clone();
            self.addresses.update(state.members.values().map(|m| (m.node, m.grpc_address.clone())));
            if !self.supported.is_cancelled() {
                // The control group needs the addresses meanwhile.
                tokio::select! {
                    () = shutdown.cancelled() => return Ok(()),
                    () = self.supported.cancelled() => {}
                    Ok(()) = states.changed() => {}
                }
                continue;
            }
            let outcome = match self.start_missing(&state).await {
                Err(crate::IngesterError::Recovery(error)) => Err(service::chain(&error)),
                started => Ok(started?),
            };
            match &outcome {
                Ok(()) => recovery_gate.open(),
                Err(_) if outcome == recovering => {}
                Err(reason) => {
                    tracing::error!(error = reason, "cannot recover the shard from the bucket; retrying");
                    recovery_gate.close(reason.clone());
                }
            }
            recovering = outcome;
            let is_clean = self.delete_foreign(&state).await;
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                changed = states.changed() => if changed.is_err() { return Ok(()) },
                () = tokio::time::sleep(RETRY_PAUSE), if !is_clean || recovering.is_err() => {}
            }
        }
    }

    async fn start_missing(&mut self, state: &ControlState) -> Result<(), crate::IngesterError> {
        let Some(settings) = &state.settings else { return Ok(()) };
        let is_here =
            |shard: &ShardId| state.shard_map.replicas_on(self.node).any(|(here, _)| here == *shard);
        self.unreadable_shards.retain(|shard, _| is_here(shard));
        for (shard, placement) in state.shard_map.replicas_on(self.node) {
            if self.shards.get(shard).is_some() || self.unreadable_shards.contains_key(&shard) {
                continue;
            }
            match self.start(shard, &first_voters(placement), settings).await {
                Err(crate::IngesterError::Consensus(ConsensusError::Unreadable { reason, .. })) => {
                    let over = self.context.shutdown().child_token();
                    self.unreadable.note(format!("shard {shard}"), ApplyError(reason), over.clone());
                    self.unreadable_shards.insert(shard, over.drop_guard());
                }
                started => started?,
            }
        }
        Ok(())
    }

    /// Deletes the groups on this disk that are placed elsewhere; returns whether none is left.
    ///
    /// What this node knows may be old: it may have become a voter again since. So the control group's leader is asked first.
    async fn delete_foreign(&self, state: &ControlState) -> bool {
        let is_foreign = |state: &ControlState, group: &GroupId| {
            group.0 != 0 && state.shard_map.replicas_on(self.node).all(|(shard, _)| shard.0 != group.0)
        };
        let mut foreign = self.host.stored_groups();
        foreign.retain(|group| is_foreign(state, group));
        if state.shard_map.shards.is_empty() {
            return true;
        }
        for group in foreign {
            // Asked for each: a deletion can take long enough for the next shard to be placed here again.
            if let Err(error) = self.control.read_barrier().await {
                debug!(%error, "replicas are placed elsewhere; keeping them until the control group confirms it");
                return false;
            }
            if !is_foreign(&self.feed.state(), &group) {
                continue;
            }
            let replica = self.shards.replicas.write().remove(&ShardId(group.0));
            if let Some(replica) = replica {
                replica.end().await;
            }
            match self.host.destroy_group(group).await {
                Ok(()) => info!(shard = group.0, "replica deleted: the shard moved to other nodes"),
                Err(error) => {
                    tracing::warn!(shard = group.0, %error, "cannot delete the replica; retrying");
                    return false;
                }
            }
        }
        true
    }

    async fn start(
        &self,
        shard: ShardId,
        voters: &BTreeSet<NodeId>,
        settings: &Arc<ClusterSettings>,
    ) -> Result<(), crate::IngesterError> {
        let config = HeadConfig {
            out_of_order_window_ms: settings.out_of_order_window_ms,
            future_ms_max: self.future_ms_max,
            series_max: self.series_max,
            exemplars_max: settings.exemplars_max.div_ceil(settings.shards.max(1)),
        };
        let external = ExternalLabels::new(settings.bootstrap_labels());
        let (machine, shared) =
            ShardMachine::new(config, settings.block_duration_ms, self.chunks_dir.clone(), external);
        let machine = SkippingMachine {
            machine: InstallingMachine { machine, shared: shared.clone(), installs: self.installs.clone() },
            shard,
            skipped: self.norn.storage.skip_entries.clone(),
            skips: self.metrics.skipped_entries.clone(),
        };
        let seeding =
            shipping::replay::seed(&self.bucket, &self.host, (shard, voters), Box::new(machine), &shared);
        let Some(machine) = self.context.shutdown().run_until_cancelled(Box::pin(seeding)).await else {
            return Ok(());
        };
        let group = self.host.start_group(GroupId(shard.0), machine?, voters).await?;
        let over = self.context.shutdown().child_token();
        let (replica, queues) = ShardReplica::new(shard, group.clone(), shared, over.clone());
        self.shards.add(replica.clone());
        info!(%shard, founders = ?voters, "replica started");
        let shutdown = || over.clone();
        self.unreadable.watch(format!("shard {shard}"), group.clone(), shutdown());
        let membership = GroupMembership {
            name: GroupName::Shard(shard),
            node: self.node,
            group,
            feed: self.feed.clone(),
            session: self.session.clone(),
            health: self.health.clone(),
        };
        self.context.spawn(format!("members of shard {shard}"), membership.run(shutdown()));
        self.context.spawn(format!("leadership of shard {shard}"), log_leaders(replica.clone(), shutdown()));
        self.start_proposing(replica.clone(), queues, shutdown());
        self.context
            .spawn(format!("snapshotter of shard {shard}"), snapshotter::run(replica.clone(), shutdown()));
        let marks = changes::watch_catching_up(replica.clone(), shutdown());
        self.context.spawn(format!("change marks of shard {shard}"), marks);
        let limit = limiter::run(replica.clone(), self.feed.clone(), shutdown());
        self.context.spawn(format!("limits of shard {shard}"), limit);
        self.start_splitting(replica.clone(), settings.clone(), shutdown());
        if !self.bucket.config.is_read_only {
            self.start_publishing(replica.clone(), settings, &over);
            self.start_sending(replica, shutdown());
        }
        Ok(())
    }

    fn start_proposing(&self, replica: Arc<ShardReplica>, queues: BatchQueues, over: CancellationToken) {
        let name = format!("proposer of shard {}", replica.shard);
        let receivers = self.receivers.clone();
        let propose =
            proposer::run(replica, self.addresses.clone(), self.feed.clone(), receivers, queues, over);
        self.context.spawn(name, propose);
    }

    fn start_splitting(
        &self,
        replica: Arc<ShardReplica>,
        settings: Arc<ClusterSettings>,
        over: CancellationToken,
    ) {
        let name = format!("splitter of shard {}", replica.shard);
        let session = self.session.clone();
        self.context.spawn(name, async move {
            let Some(session) = over.run_until_cancelled(session.known()).await else { return Ok(()) };
            Box::pin(ShardSplitter { replica, session, settings }.run(over)).await
        });
    }

    fn start_sending(&self, replica: Arc<ShardReplica>, over: CancellationToken) {
        let name = format!("senders of shard {}", replica.shard);
        let sending = ShardSending {
            replica,
            shards: self.shards.clone(),
            receivers: self.receivers.clone(),
            context: self.context.clone(),
            feed: self.feed.clone(),
            session: self.session.clone(),
            blocks: Arc::new(ObjectStoreReader::with_spool(self.objects.clone(), self.chunks_dir.clone())),
            memory: self.sending_memory.clone(),
            metrics: self.sending_metrics.clone(),
        };
        self.context.spawn(name, Arc::new(sending).run(over));
    }

    /// Spawns the workers of a replica that write to the bucket.
    fn start_publishing(
        &self,
        replica: Arc<ShardReplica>,
        settings: &Arc<ClusterSettings>,
        over: &CancellationToken,
    ) {
        let shard = replica.shard;
        let shipper = shipping::shard::run(self.bucket.clone(), replica.clone(), over.clone());
        self.context.spawn(format!("shipper of shard {shard}"), shipper);
        let objects = self.objects.clone();
        let settings = settings.clone();
        let spool_dir = self.chunks_dir.clone();
        let builds = self.builds.clone();
        let room = self.room.clone();
        let publish_grace =
            self.publish_grace.min(Duration::from_millis(settings.block_duration_ms as u64 / 4));
        let metrics = self.metrics.cutter.clone();
        let budget = self.late_budget.clone();
        let context = self.context.clone();
        let shutdown = over.clone();
        // A replica starts from this node's own copy of the control state, also while its session has none.
        let start = move |session: KnownSession| {
            let cutter = WindowCutter {
                replica,
                session,
                objects,
                settings,
                spool_dir,
                builds,
                room,
                publish_grace,
                metrics,
            };
            let late = LateCutter { cutter: cutter.clone(), budget };
            context.spawn(format!("cutter of shard {shard}"), cutter.run(shutdown.clone()));
            context.spawn(format!("late cutter of shard {shard}"), late.run(shutdown));
        };
        let waiting = self.session.clone().start_when_known(over.clone(), start);
        self.context.spawn(format!("start of the cutters of shard {shard}"), waiting);
    }
}

/// Returns the first voters of a group: a later replica waits until its leader makes it a member.
fn first_voters(placement: &GroupPlacement) -> BTreeSet<NodeId> {
    let is_first = placement.epoch == 0 && placement.voters.is_empty();
    placement.replicas.iter().copied().filter(|_| is_first).collect()
}

/// Logs each change of a shard's leader.
async fn log_leaders(
    replica: Arc<ShardReplica>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let mut leadership = replica.group.leadership();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            changed = leadership.changed() => if changed.is_err() { return Ok(()) },
        }
        let seen = *leadership.borrow_and_update();
        match seen.leader {
            Some(leader) => {
                info!(shard = %replica.shard, %leader, term = seen.term, here = replica.group.is_leader(), "shard has a leader")
            }
            None => info!(shard = %replica.shard, term = seen.term, "shard has no leader"),
        }
    }
}
