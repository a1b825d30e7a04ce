//! Assembles the ingester role. Its preparations for stopping are in [`stop`].

mod stop;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use cluster::{GroupName, SeriesLimits, planner};
use consensus::{ConsensusError, GroupId, GroupState, HostConfig, RaftHost, WalHealth};
use control::{ControlConfig, ControlFeed, ControlPlane, DutyConfig, LocalNode};
use model::{NodeId, ShardId};
use parking_lot::Mutex;
use proto::connect::MESSAGE_BYTES_MAX;
use proto::control::GroupStatus;
use proto::control::digests_server::DigestsServer;
use proto::control::sending_server::SendingServer;
use proto::ingest::ingest_server::IngestServer;
use proto::raft::raft_server::RaftServer;
use proto::relay::RelayService;
use proto::store::recent_samples_server::RecentSamplesServer;
use proto::store::store_server::StoreServer;
use remote_write_client::ReceiverClient;
use route_table::RouteTable;
use service::ServiceContext;
use session::ClusterSession;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use writer::ShardWriter;

use crate::bucket::ClusterBucket;
use crate::control_group::bootstrapper::ClusterBootstrapper;
use crate::control_group::redundancy_watch::RedundancyWatch;
use crate::control_group::room_report::RoomReporter;
use crate::control_group::supported::wait_until_supported;
use crate::data_dir::disk_reserve::{DiskMetrics, DiskReserve};
use crate::health::unreadable::UnreadableReplicas;
use crate::health::{ClusterHealth, HealthMetrics, HealthWatch};
use crate::ingest_service::IngestService;
use crate::kubernetes::pod_watch::PodWatch;
use crate::limits::memory::HeadsMemory;
use crate::limits::metrics::LimitMetrics;
use crate::limits::room::HeadsRoom;
use crate::limits::screen::BatchScreen;
use crate::limits::series_use::SeriesUse;
use crate::membership::GroupMembership;
use crate::metrics::{ClusterMetrics, IngesterMetrics};
use crate::pushes::PushReceivers;
use crate::sending::orders::SendingService;
use crate::sending::{ConfiguredReceivers, SendingMetrics};
use crate::shard::builds::BlockBuilds;
use crate::shard::delete_copies::DeleteCopier;
use crate::shard::installs::SnapshotInstalls;
use crate::shard::late_budget::LateBudget;
use crate::shard::replica::ShardReplica;
use crate::shard::{HostedShards, ShardHost};
use crate::store_service::StoreService;
use crate::store_service::digest_service::DigestService;
use crate::store_service::reads::ReadAdmission;
use crate::store_service::sample_times_service::SampleTimesService;
use crate::team_usage::TeamUsage;
use crate::{DataDir, IngesterConfig, IngesterError, NodeIdentity, SettingsRequest};
use peers::{GrpcTransport, PeerAddresses, RaftService};

/// How often the log's health is checked.
const HEALTH_ROUND: Duration = Duration::from_millis(500);

/// The ingester role of one process.
pub struct IngesterRole {
    config: IngesterConfig,
    context: ServiceContext,
    session: Arc<ClusterSession>,
    pushes: PushReceivers,
    node: NodeId,
    host: Arc<RaftHost>,
    health: Arc<ClusterHealth>,
    control: ControlPlane,
    bucket: ClusterBucket,
    addresses: Arc<PeerAddresses>,
    shards: Arc<HostedShards>,
    /// The series limits from the current configuration.
    limits: Arc<ArcSwap<SeriesLimits>>,
    /// The changeable settings from the current configuration.
    wanted: watch::Sender<Option<SettingsRequest>>,
    receivers: ConfiguredReceivers,
    series_use: Arc<SeriesUse>,
    room: Arc<HeadsRoom>,
    store: Arc<StoreService>,
    metrics: IngesterMetrics,
    bootstrap_id: u64,
    chunks_dir: PathBuf,
    data: Arc<Mutex<DataDir>>,
    /// Cancelled once the cluster is new enough for this release.
    supported: CancellationToken,
}

impl IngesterRole {
    /// Opens the log of the node that [`crate::admit`] identified, and starts the control group's replica. The session need not
    /// have joined yet: it joins through what is built here.
    ///
    /// # Errors
    /// [`IngesterError`] when the log does not open.
    pub async fn build(
        config: IngesterConfig,
        identity: NodeIdentity,
        data: DataDir,
        context: &ServiceContext,
        session: Arc<ClusterSession>,
        writer: Arc<ShardWriter>,
    ) -> Result<Self, IngesterError> {
        let NodeIdentity { node, bootstrap_id } = identity;
        let first = config.first_ingesters.iter().map(|first| (first.node, first.grpc_address.clone()));
        let addresses = Arc::new(PeerAddresses::new(first));
        let connector = session.connector().clone();
        let transport = Arc::new(GrpcTransport::new(bootstrap_id, connector, addresses.clone()));
        let host = open_host(&config, node, &data, transport).await?;
        let control = ControlConfig {
            cluster: config.settings.name.clone(),
            node,
            // A cluster is bootstrapped once, also when the list of first ingesters has grown since by this one.
            first_voters: if data.has_seen_cluster() { BTreeSet::new() } else { first_voters(&config, node) },
            level: session.config().software.level,
            lease: config.lease,
            raise_level_after: config.raise_level_after(),
            objects: config.objects.clone(),
            shared_settings: Arc::clone(session.shared_settings()),
        };
        let control = ControlPlane::start(control, &host, addresses.clone()).await?;
        crate::control_group::settings::report_shared(&config, &session);
        let chunks_dir = data.chunks_dir()?;
        let metrics = IngesterMetrics::new(context.metrics());
        let shards = Arc::new(HostedShards::new(config.build_reserve_bytes));
        let pushes = PushReceivers::new(&config, context, &control, session.clone(), writer);
        let series_use = SeriesUse::new(shards.clone(), metrics.limits.clone());
        let reads = ReadAdmission { node, shards: shards.clone(), addresses: addresses.clone() };
        let store = Arc::new(StoreService::new(reads, config.engine.clone(), series_use.clone()));
        Ok(Self {
            bucket: ClusterBucket::new(&config, &control, session.clone(), chunks_dir.clone(), context),
            series_use,
            room: HeadsRoom::new(config.heads_bytes_max, config.heads_ceiling_bytes, shards.clone()),
            store,
            limits: Arc::new(ArcSwap::from_pointee(config.limits.clone())),
            wanted: watch::Sender::new(None),
            receivers: ConfiguredReceivers::new(session.clone()),
            context: context.clone(),
            host: Arc::new(host),
            health: Arc::default(),
            shards,
            chunks_dir,
            data: Arc::new(Mutex::new(data)),
            supported: CancellationToken::new(),
            config,
            session,
            pushes,
            node,
            control,
            addresses,
            metrics,
            bootstrap_id,
        })
    }

    /// Returns the gRPC services: Raft, control, appends, reads, and the relay.
    pub fn grpc_routes(&self) -> Routes {
        let raft = RaftService::new(self.bootstrap_id, self.node, self.host.clone(), self.context.shutdown());
        let copier = DeleteCopier::new(self.session.clone(), self.bucket.guarded(), self.chunks_dir.clone());
        let screen = BatchScreen {
            labels_bytes_max: self.config.series_labels_bytes_max,
            session: self.session.clone(),
            room: self.room.clone(),
            metrics: self.metrics.limits.clone(),
        };
        let ingest = IngestService {
            copier: Arc::new(copier),
            shards: self.shards.clone(),
            feed: self.control.feed.clone(),
            addresses: self.addresses.clone(),
            metrics: self.metrics.clone(),
            series_use: self.series_use.clone(),
            late_budget: self.late_budget(),
            batch_pool: Arc::clone(&self.config.batch_pool),
            uncounted_screen: BatchScreen { metrics: LimitMetrics::default(), ..screen.clone() },
            screen,
            shutdown: self.context.shutdown(),
        };
        let digests = DigestService { shards: self.shards.clone(), addresses: self.addresses.clone() };
        let sending = SendingService {
            shards: self.shards.clone(),
            addresses: self.addresses.clone(),
            feed: self.control.feed.clone(),
            receivers: self.receivers.clone(),
        };
        let times = SampleTimesService(self.store.clone());
        let limit = MESSAGE_BYTES_MAX;
        self.control
            .routes(self.local_node(), self.context.shutdown())
            .add_service(
                RaftServer::new(raft).max_decoding_message_size(limit).max_encoding_message_size(limit),
            )
            .add_service(IngestServer::new(ingest).max_decoding_message_size(limit))
            .add_service(DigestsServer::new(digests))
            .add_service(SendingServer::new(sending))
            .add_service(self.relay())
            .add_service(RecentSamplesServer::new(times))
            .add_service(StoreServer::from_arc(self.store.clone()).max_encoding_message_size(limit))
    }

    fn relay(&self) -> RelayService {
        let session = self.session.clone();
        let is_peer = move |address: &str| {
            session
                .known_state()
                .is_ok_and(|state| state.members.values().any(|member| member.grpc_address == address))
        };
        RelayService::new(self.session.connector(), is_peer, self.context.shutdown())
    }

    /// Reloads the series limits; they apply once a majority has loaded them.
    pub fn set_limits(&self, limits: SeriesLimits) {
        self.session.shared_settings().report_limits(&limits);
        self.limits.store(Arc::new(limits));
    }

    /// Sets the receivers of remote write. Until the first call, this node lets no shard forget a receiver.
    pub fn set_receivers(&self, clients: Vec<ReceiverClient>) {
        self.receivers.set(clients);
    }

    /// Returns whether this ingester knows that no receiver of remote write waits for a sample of a block that a shard has cut.
    pub fn has_sent(&self, block: &model::BlockMeta) -> bool {
        self.shards.get(block.shard).is_some_and(|replica| {
            // A replica that still replays its log does not know all samples of the block.
            replica.group.applied_index() >= Some(block.cut_index)
                && replica
                    .positions()
                    .borrow()
                    .0
                    .values()
                    .all(|position| position.first_due_ms() >= block.range.end)
        })
    }

    /// Reloads the labels that name HA pairs.
    pub fn set_ha_pair_labels(&self, labels: config::norn::HaPairLabels) {
        self.pushes.set_ha_pair_labels(labels);
    }

    /// Reloads the rules by which pushed series are relabeled.
    pub fn set_push_relabel_rules(&self, rules: &[config::RelabelRule]) {
        self.pushes.set_relabel_rules(rules);
    }

    /// Reloads the list of the pushed series that are left out.
    pub fn set_dropped_series(&self, list: Arc<drops::DropList>) {
        self.pushes.set_dropped_series(list);
    }

    /// Asks for settings of the cluster; they apply once a majority has loaded them. A read-only cluster shows another
    /// one, and keeps that one's settings.
    pub fn want_settings(&self, wanted: SettingsRequest) {
        if !self.config.bucket.is_read_only {
            self.wanted.send_replace(Some(wanted));
        }
    }

    /// Returns OpenTelemetry's gRPC service, whose callers are no members.
    pub fn otlp_routes(&self) -> Routes {
        Routes::new(self.pushes.otlp_service())
    }

    /// Returns the HTTP write APIs.
    pub fn http_routes(&self) -> RouteTable {
        self.pushes.http_routes()
    }

    /// Spawns the workers.
    pub fn start(&self) {
        let shutdown = || self.context.shutdown();
        self.start_control();
        let unreadable = UnreadableReplicas {
            context: self.context.clone(),
            count: self.metrics.unreadable_replicas.clone(),
            reasons: self.metrics.stopped_replicas.clone(),
        };
        unreadable.watch("the control group".to_owned(), self.control.group.clone(), shutdown());
        self.start_when_supported();
        let shards = ShardHost {
            node: self.node,
            context: self.context.clone(),
            host: self.host.clone(),
            health: self.health.clone(),
            control: self.control.group.clone(),
            feed: self.control.feed.clone(),
            session: self.session.clone(),
            addresses: self.addresses.clone(),
            shards: self.shards.clone(),
            objects: self.bucket.guarded(),
            bucket: self.bucket.clone(),
            data: self.data.clone(),
            chunks_dir: self.chunks_dir.clone(),
            metrics: self.metrics.clone(),
            series_max: self.config.series_max,
            norn: Arc::clone(&self.config.norn),
            future_ms_max: self.config.future_ms_max,
            publish_grace: self.config.publish_grace,
            late_budget: self.late_budget(),
            builds: BlockBuilds::new(self.config.heads_bytes_max, Arc::clone(&self.config.memory))
                .following(self.config.last_test_write.clone()),
            installs: SnapshotInstalls::new(Arc::clone(&self.config.memory)),
            room: self.room.clone(),
            receivers: self.receivers.clone(),
            sending_metrics: SendingMetrics::new(self.context.metrics()),
            sending_memory: storage::MemoryPool::within(u64::MAX, &self.config.memory),
            unreadable,
            unreadable_shards: BTreeMap::new(),
            supported: self.supported.clone(),
        };
        self.start_reports();
        self.context.spawn("shard host", shards.run(shutdown()));
        self.context.spawn("metrics", self.metrics.clone().refresh(self.shards.clone(), shutdown()));
        if let Some(set) = self.config.own_set.clone() {
            let node = self.node;
            let group = self.control.group.clone();
            let feed = self.control.feed.clone();
            self.context.spawn("pod watch", PodWatch { node, group, feed, set }.run(shutdown()));
        }
    }

    /// Starts the shards, and the workers that write without a membership, once the cluster is new enough.
    fn start_when_supported(&self) {
        // It holds readiness until the bucket has a gate of its own.
        let gate = self.context.gate("bucket");
        let context = self.context.clone();
        let control = self.control.clone();
        let session = self.session.clone();
        let bucket = self.bucket.clone();
        let shards = self.shards.clone();
        let sampler = self.pushes.sampler();
        let supported = self.supported.clone();
        self.context.spawn("start of the shards", async move {
            let waiting = wait_until_supported(&control.feed, &session);
            if context.shutdown().run_until_cancelled(waiting).await.is_some() {
                supported.cancel();
                bucket.start(&context, shards, control.alerts.clone());
                context.spawn("pushed metrics", sampler.run(context.shutdown()));
                gate.open();
            }
            Ok::<(), IngesterError>(())
        });
    }

    fn start_control(&self) {
        let shutdown = || self.context.shutdown();
        let hung_disks = Arc::default();
        let duties = DutyConfig {
            hung_disks: Arc::clone(&hung_disks),
            has_key: self.session.connector().has_key(),
            replace_after: self.config.replace_after(),
            forget_after: self.config.forget_after,
            limits: self.limits.clone(),
            first_ingesters: self.config.first_ingesters.clone(),
        };
        self.context.spawn("control leader", self.control.clone().run_duties(duties, shutdown()));
        let redundancy = RedundancyWatch {
            control: self.control.clone(),
            session: self.session.clone(),
            replace_after: self.config.replace_after(),
            lease: self.config.lease,
            hung_disks,
            placement_waiting: self.metrics.cluster.placement_waiting.clone(),
        };
        self.context.spawn("redundancy", redundancy.run(shutdown()));
        let bootstrapper = ClusterBootstrapper {
            plane: self.control.clone(),
            bucket: self.bucket.clone(),
            settings: self.config.settings.clone(),
            first_ingesters: self.config.first_ingesters.clone(),
            gate: self.context.gate("founding"),
        };
        self.context.spawn("founder", bootstrapper.run(shutdown()));
        let membership = GroupMembership {
            name: GroupName::Control,
            node: self.node,
            group: self.control.group.clone(),
            feed: self.control.feed.clone(),
            session: self.session.clone(),
            health: self.health.clone(),
        };
        self.context.spawn("members of the control group", membership.run(shutdown()));
        let metrics = self.metrics.cluster.clone();
        let notes = keep_notes(self.control.feed.clone(), self.data.clone(), metrics, shutdown());
        self.context.spawn("notes on the disk", notes);
        let size = self.metrics.cluster.clone().measure_state(self.control.feed.clone(), shutdown());
        self.context.spawn("size of the control state", size);
    }

    fn local_node(&self) -> LocalNode {
        let shards = self.shards.clone();
        let health = self.health.clone();
        let receivers = self.receivers.clone();
        let data = self.data.lock();
        LocalNode {
            has_seen_cluster: data.has_seen_cluster(),
            disk_id: data.disk_id(),
            bootstrap_id: self.bootstrap_id,
            shards: Box::new(move || {
                shards.list().iter().map(|replica| shard_status(replica, &receivers)).collect()
            }),
            health: Box::new(move || health.status()),
        }
    }

    fn late_budget(&self) -> LateBudget {
        let deferred = self.metrics.late_deferred.clone();
        LateBudget { heads_bytes_max: self.config.heads_bytes_max, shards: self.shards.clone(), deferred }
    }

    fn start_reports(&self) {
        let shutdown = || self.context.shutdown();
        let health = HealthWatch {
            node: self.node,
            host: self.host.clone(),
            feed: self.control.feed.clone(),
            health: self.health.clone(),
            bucket: self.bucket.fence.status(),
            metrics: HealthMetrics::default(),
        };
        self.context.metrics().register(|registry| health.metrics.register(registry));
        self.context.spawn("health", health.run(shutdown()));
        let heads_memory = HeadsMemory {
            bytes_max: self.config.heads_bytes_max,
            room: self.room.clone(),
            ticks: self.host.ticks(),
            shards: self.shards.clone(),
            feed: self.control.feed.clone(),
            session: self.session.clone(),
            metrics: self.metrics.limits.clone(),
        };
        self.context.spawn("memory of heads", heads_memory.run(shutdown()));
        self.context.spawn("use of limits", self.series_use.clone().run(shutdown()));
        let teams =
            TeamUsage::new(self.shards.clone(), self.control.feed.clone(), &self.config, &self.context);
        self.context.spawn("usage by team", teams.run(shutdown()));
        let spare_bytes = Arc::new(AtomicU64::new(u64::MAX));
        let room = RoomReporter {
            heads_bytes_max: self.config.heads_bytes_max,
            segment_bytes: self.config.log.wal.segment_bytes,
            spare_disk_bytes: spare_bytes.clone(),
            host: self.host.clone(),
            shards: self.shards.clone(),
            session: self.session.clone(),
        };
        self.context.spawn("room for replicas", room.run(shutdown()));
        // A log on a disk of its own is not on the one that is measured.
        if self.config.log.disk.is_none() {
            let metrics = DiskMetrics::default();
            self.context.metrics().register(|registry| metrics.register(registry));
            let reserve = DiskReserve {
                dir: self.chunks_dir.clone(),
                state_bytes: self.metrics.cluster.state_bytes.clone(),
                spare_bytes,
                host: self.host.clone(),
                control: self.control.group.clone(),
                shards: self.shards.clone(),
                feed: self.control.feed.clone(),
                metrics,
            };
            self.context.spawn("disk reserve", reserve.run(shutdown()));
        }
        let settings =
            crate::control_group::settings::report(self.session.clone(), self.wanted.subscribe(), shutdown());
        self.context.spawn("settings of the cluster", settings);
        let limits = crate::control_group::settings::propose_limits(
            self.session.clone(),
            self.limits.clone(),
            shutdown(),
        );
        self.context.spawn("limits of the cluster", limits);
    }

    /// Returns once the cluster says that this node left it for good; its disk is then a fresh one at the next start.
    /// Cancel-safe.
    ///
    /// # Errors
    /// [`IngesterError::DataDir`] when that cannot be noted.
    pub async fn dismissed(&self) -> Result<(), IngesterError> {
        self.session.dismissed().await;
        self.data.lock().note_dismissed()
    }

    /// Returns once the log can no longer be written, or a group has stopped by itself, with the reason: the process must then
    /// end, because what it promised may not be there, and restart from its disk. Cancel-safe.
    pub async fn log_failed(&self) -> String {
        loop {
            if let WalHealth::Failed(reason) = self.host.health() {
                return reason;
            }
            let replicas = self.shards.list();
            let groups = replicas.iter().map(|replica| &replica.group).chain([&self.control.group]);
            for group in groups {
                if let GroupState::Stopped(reason) = group.state() {
                    // A group that is stopped on purpose is removed from the list first.
                    let is_kept =
                        group.id() == GroupId::CONTROL || self.shards.get(ShardId(group.id().0)).is_some();
                    if is_kept {
                        return format!("group {} stopped: {reason}", group.id());
                    }
                }
            }
            self.host.ticks().next(HEALTH_ROUND).await;
        }
    }
}

async fn open_host(
    config: &IngesterConfig,
    node: NodeId,
    data: &DataDir,
    transport: Arc<GrpcTransport>,
) -> Result<RaftHost, ConsensusError> {
    let raft = HostConfig {
        wal: config.log.wal,
        is_copy: data.is_copy(),
        election_timeout: config.election_timeout(),
        ..HostConfig::new(node, data.raft_dir())
    };
    match &config.log.disk {
        Some(disk) => RaftHost::open_on(raft, disk.clone(), transport).await,
        None => RaftHost::open(raft, transport).await,
    }
}

fn shard_status(replica: &ShardReplica, receivers: &ConfiguredReceivers) -> GroupStatus {
    // First, so that the rest is at least as new as its applied index.
    let group = control::group_status(&replica.group);
    let head = replica.head().stats();
    GroupStatus {
        series: head.series,
        samples: head.samples,
        receivers: receivers.progress(replica),
        ..group
    }
}

/// Returns the first voters of the control group, if this node is one of them.
fn first_voters(config: &IngesterConfig, node: NodeId) -> BTreeSet<NodeId> {
    let first = config.first_ingesters.iter().map(|first| first.node);
    let first_voters: BTreeSet<NodeId> =
        first.take(planner::control_voters(config.first_ingesters.len())).collect();
    if first_voters.contains(&node) { first_voters } else { BTreeSet::new() }
}

/// Records on disk that the cluster is bootstrapped, and its level, as soon as they are known.
async fn keep_notes(
    feed: Arc<ControlFeed>,
    data: Arc<Mutex<DataDir>>,
    metrics: ClusterMetrics,
    shutdown: CancellationToken,
) -> Result<(), IngesterError> {
    let mut states = feed.subscribe();
    loop {
        let (is_bootstrapped, level, requires_key) = {
            let state = states.borrow_and_update();
            metrics.set(&state);
            (state.settings.is_some(), state.level, state.requires_key)
        };
        if is_bootstrapped {
            let mut data = data.lock();
            data.note_bootstrapped()?;
            data.note_level(level)?;
            if requires_key {
                data.note_required_key()?;
            }
        }
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            changed = states.changed() => if changed.is_err() { return Ok(()) },
        }
    }
}
