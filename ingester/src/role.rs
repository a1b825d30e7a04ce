//! Assembles the ingester role. Its preparations for stopping are in [`stop`].

mod stop;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use cluster::{GroupName, SeriesLimits, WantedSettings, planner};
use consensus::{GroupId, GroupState, HostConfig, RaftGroup, RaftHost, WalHealth};
use head::SelectionCache;
use model::{NodeId, ShardId};
use parking_lot::Mutex;
use proto::alerts::alert_book_server::AlertBookServer;
use proto::connect::{InProcessStore, MESSAGE_BYTES_MAX};
use proto::control::control_server::ControlServer;
use proto::control::digests_server::DigestsServer;
use proto::ingest::ingest_server::IngestServer;
use proto::notifications::notifications_server::NotificationsServer;
use proto::raft::raft_server::RaftServer;
use proto::store::store_server::StoreServer;
use route_table::RouteTable;
use service::ServiceContext;
use session::{ClusterSession, ShardWriter};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::bucket::ClusterBucket;
use crate::control::alert_feed::AlertFeed;
use crate::control::alerts::{AlertBookService, AlertProposer};
use crate::control::feed::ControlFeed;
use crate::control::key_rule::KeyRule;
use crate::control::leader::ControlLeader;
use crate::control::leases::LeaseTable;
use crate::control::level::LevelKeeper;
use crate::control::machine::ControlMachine;
use crate::control::notifications::NotificationsService;
use crate::control::pod_watch::PodWatch;
use crate::control::service::ControlService;
use crate::digest_service::DigestService;
use crate::disk_reserve::{DiskMetrics, DiskReserve};
use crate::ingest_service::IngestService;
use crate::limits::memory::HeadsMemory;
use crate::limits::series_use::SeriesUse;
use crate::membership::GroupMembership;
use crate::metrics::{ClusterMetrics, IngesterMetrics};
use crate::pushes::PushReceivers;
use crate::reads::ReadAdmission;
use crate::shard::delete_copies::DeleteCopier;
use crate::shard::late_budget::LateBudget;
use crate::shard::{HostedShards, ShardHost};
use crate::store_service::{SELECTION_CACHE_BYTES_MAX, StoreService};
use crate::unreadable::UnreadableReplicas;
use crate::{DataDir, IngesterConfig, IngesterError, NodeIdentity};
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
    control: RaftGroup,
    feed: Arc<ControlFeed>,
    alerts: Arc<AlertFeed>,
    bucket: ClusterBucket,
    leases: Arc<LeaseTable>,
    level: Arc<LevelKeeper>,
    addresses: Arc<PeerAddresses>,
    shards: Arc<HostedShards>,
    /// The series limits from the current configuration.
    limits: Arc<ArcSwap<SeriesLimits>>,
    /// The changeable settings from the current configuration.
    wanted: watch::Sender<Option<WantedSettings>>,
    series_use: Arc<SeriesUse>,
    store: Arc<StoreService>,
    metrics: IngesterMetrics,
    founding: u64,
    chunks_dir: PathBuf,
    data: Arc<Mutex<DataDir>>,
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
        let NodeIdentity { node, founding } = identity;
        let first = config.first_ingesters.iter().map(|first| (first.node, first.grpc_address.clone()));
        let addresses = Arc::new(PeerAddresses::new(first));
        let connector = session.connector().clone();
        let transport = Arc::new(GrpcTransport::new(founding, connector, addresses.clone()));
        let raft = HostConfig {
            wal: config.log.wal,
            is_copy: data.is_copy(),
            ..HostConfig::new(node, data.raft_dir())
        };
        let host = match &config.log.disk {
            Some(disk) => RaftHost::open_on(raft, disk.clone(), transport).await?,
            None => RaftHost::open(raft, transport).await?,
        };
        let feed = ControlFeed::new();
        let alerts = AlertFeed::new();
        let level = session.config().software.level;
        let machine = Box::new(ControlMachine::new(feed.clone(), alerts.clone(), level));
        // A cluster is founded once, also when the list of first ingesters has grown since by this one.
        let founders = if data.has_seen_cluster() { BTreeSet::new() } else { founders(&config, node) };
        let control = host.start_group(GroupId::CONTROL, machine, &founders).await?;
        let chunks_dir = data.chunks_dir()?;
        let metrics = IngesterMetrics::default();
        context.metrics().register(|registry| metrics.register(registry));
        let shards = Arc::<HostedShards>::default();
        let pushes = PushReceivers::new(
            config.pushes.clone(),
            context,
            control.clone(),
            feed.clone(),
            session.clone(),
            writer,
            shards.clone(),
        );
        let series_use = SeriesUse::new(shards.clone(), metrics.limits.clone());
        let store = Arc::new(StoreService {
            reads: ReadAdmission { node, shards: shards.clone(), addresses: addresses.clone() },
            engine: config.engine.clone(),
            selections: Arc::new(SelectionCache::new(SELECTION_CACHE_BYTES_MAX)),
            series_use: series_use.clone(),
        });
        Ok(Self {
            bucket: ClusterBucket::new(&config, control.clone(), feed.clone(), chunks_dir.clone(), context),
            series_use,
            store,
            limits: Arc::new(ArcSwap::from_pointee(config.limits.clone())),
            wanted: watch::Sender::new(None),
            context: context.clone(),
            host: Arc::new(host),
            leases: Arc::default(),
            level: Arc::new(LevelKeeper::new(config.objects.clone(), config.raise_level_after)),
            shards,
            chunks_dir,
            data: Arc::new(Mutex::new(data)),
            config,
            session,
            pushes,
            node,
            control,
            feed,
            alerts,
            addresses,
            metrics,
            founding,
        })
    }

    /// Returns the gRPC services: Raft, control, appends, reads.
    pub fn grpc_routes(&self) -> Routes {
        let raft = RaftService::new(self.founding, self.node, self.host.clone(), self.context.shutdown());
        let (has_seen_cluster, disk_id) = {
            let data = self.data.lock();
            (data.has_seen_cluster(), data.disk_id())
        };
        let control = ControlService {
            cluster: self.config.settings.name.clone(),
            node: self.node,
            lease: self.config.lease,
            group: self.control.clone(),
            feed: self.feed.clone(),
            leases: self.leases.clone(),
            level: self.level.clone(),
            addresses: self.addresses.clone(),
            shards: self.shards.clone(),
            has_seen_cluster,
            disk_id,
            founding: self.founding,
            shutdown: self.context.shutdown(),
        };
        let proposer = AlertProposer::new(self.control.clone(), self.feed.clone(), self.addresses.clone());
        let notifications = NotificationsService {
            proposer: proposer.clone(),
            alerts: self.alerts.clone(),
            shutdown: self.context.shutdown(),
        };
        let alerts = AlertBookService { proposer, alerts: self.alerts.clone() };
        let copier = DeleteCopier::new(self.session.clone(), self.bucket.guarded(), self.chunks_dir.clone());
        let ingest = IngestService {
            copier: Arc::new(copier),
            shards: self.shards.clone(),
            feed: self.feed.clone(),
            addresses: self.addresses.clone(),
            metrics: self.metrics.clone(),
            series_use: self.series_use.clone(),
            late_budget: self.late_budget(),
            shutdown: self.context.shutdown(),
        };
        let digests = DigestService { shards: self.shards.clone(), addresses: self.addresses.clone() };
        let limit = MESSAGE_BYTES_MAX;
        Routes::new(RaftServer::new(raft).max_decoding_message_size(limit).max_encoding_message_size(limit))
            .add_service(ControlServer::new(control).max_encoding_message_size(limit))
            .add_service(AlertBookServer::new(alerts))
            .add_service(NotificationsServer::new(notifications).max_encoding_message_size(limit))
            .add_service(IngestServer::new(ingest).max_decoding_message_size(limit))
            .add_service(DigestsServer::new(digests))
            .add_service(self.pushes.otlp_service())
            .add_service(StoreServer::from_arc(self.store.clone()).max_encoding_message_size(limit))
    }

    /// Returns the service that reads the heads, for a querier in the same process.
    pub fn store(&self) -> InProcessStore {
        self.store.clone()
    }

    /// Reloads the series limits; they apply once this node leads the control group.
    pub fn set_limits(&self, limits: SeriesLimits) {
        self.limits.store(Arc::new(limits));
    }

    /// Reloads the labels that name HA pairs.
    pub fn set_ha_pair_labels(&self, labels: config::norn::HaPairLabels) {
        self.pushes.set_ha_pair_labels(labels);
    }

    /// Asks for settings of the cluster; they apply once the ingesters agree on them. A read-only cluster shows another
    /// one, and keeps that one's settings.
    pub fn want_settings(&self, wanted: WantedSettings) {
        if !self.config.bucket.is_read_only {
            self.wanted.send_replace(Some(wanted));
        }
    }

    /// Returns OpenTelemetry's gRPC service alone, for a port that is open to others.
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
        let leader = ControlLeader {
            group: self.control.clone(),
            feed: self.feed.clone(),
            leases: self.leases.clone(),
            level: self.level.clone(),
            key_rule: KeyRule::new(self.session.connector().has_key(), self.config.raise_level_after),
            lease: self.config.lease,
            replace_after: self.config.replace_after,
            bucket: self.bucket.clone(),
            settings: self.config.settings.clone(),
            limits: self.limits.clone(),
            first_ingesters: self.config.first_ingesters.clone(),
            gate: self.context.gate("founding"),
        };
        self.context.spawn("control leader", leader.run(shutdown()));
        let membership = GroupMembership {
            name: GroupName::Control,
            node: self.node,
            group: self.control.clone(),
            feed: self.feed.clone(),
            session: self.session.clone(),
        };
        self.context.spawn("members of the control group", membership.run(shutdown()));
        let metrics = self.metrics.cluster.clone();
        let notes = keep_notes(self.feed.clone(), self.data.clone(), metrics, shutdown());
        self.context.spawn("notes on the disk", notes);
        let unreadable = UnreadableReplicas {
            context: self.context.clone(),
            count: self.metrics.unreadable_replicas.clone(),
        };
        unreadable.watch("the control group".to_owned(), self.control.clone(), shutdown());
        self.bucket.start(&self.context, self.session.clone(), self.shards.clone(), self.alerts.clone());
        let shards = ShardHost {
            node: self.node,
            context: self.context.clone(),
            host: self.host.clone(),
            control: self.control.clone(),
            feed: self.feed.clone(),
            session: self.session.clone(),
            addresses: self.addresses.clone(),
            shards: self.shards.clone(),
            objects: self.bucket.guarded(),
            bucket: self.bucket.clone(),
            data: self.data.clone(),
            chunks_dir: self.chunks_dir.clone(),
            metrics: self.metrics.clone(),
            series_max: self.config.series_max,
            split_series: self.config.split_series,
            future_ms_max: self.config.future_ms_max,
            publish_grace: self.config.publish_grace,
            late_budget: self.late_budget(),
            unreadable,
            unreadable_shards: BTreeMap::new(),
        };
        self.start_reports();
        self.context.spawn("pushed metrics", self.pushes.sampler().run(shutdown()));
        self.context.spawn("shard host", shards.run(shutdown()));
        self.context.spawn("metrics", self.metrics.clone().refresh(self.shards.clone(), shutdown()));
        if let Some(set) = self.config.own_set.clone() {
            let node = self.node;
            let group = self.control.clone();
            let feed = self.feed.clone();
            self.context.spawn("pod watch", PodWatch { node, group, feed, set }.run(shutdown()));
        }
    }

    fn late_budget(&self) -> LateBudget {
        let deferred = self.metrics.late_deferred.clone();
        LateBudget { heads_bytes_max: self.config.heads_bytes_max, shards: self.shards.clone(), deferred }
    }

    fn start_reports(&self) {
        let shutdown = || self.context.shutdown();
        let heads_memory = HeadsMemory {
            bytes_max: self.config.heads_bytes_max,
            shards: self.shards.clone(),
            feed: self.feed.clone(),
            session: self.session.clone(),
            metrics: self.metrics.limits.clone(),
        };
        self.context.spawn("memory of heads", heads_memory.run(shutdown()));
        self.context.spawn("use of limits", self.series_use.clone().run(shutdown()));
        // A log on a disk of its own is not on the one that is measured.
        if self.config.log.disk.is_none() {
            let metrics = DiskMetrics::default();
            self.context.metrics().register(|registry| metrics.register(registry));
            let reserve = DiskReserve {
                dir: self.chunks_dir.clone(),
                host: self.host.clone(),
                control: self.control.clone(),
                shards: self.shards.clone(),
                feed: self.feed.clone(),
                metrics,
            };
            self.context.spawn("disk reserve", reserve.run(shutdown()));
        }
        let settings =
            crate::control::settings::report(self.session.clone(), self.wanted.subscribe(), shutdown());
        self.context.spawn("settings of the cluster", settings);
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
            let groups = replicas.iter().map(|replica| &replica.group).chain([&self.control]);
            for group in groups {
                if let GroupState::Stopped(reason) = group.status().state {
                    // A group that is stopped on purpose is removed from the list first.
                    let is_kept =
                        group.id() == GroupId::CONTROL || self.shards.get(ShardId(group.id().0)).is_some();
                    if is_kept {
                        return format!("group {} stopped: {reason}", group.id());
                    }
                }
            }
            tokio::time::sleep(HEALTH_ROUND).await;
        }
    }

    /// Stops all groups and closes the log. Call it after the workers have stopped.
    pub async fn stop(&self) {
        self.host.stop().await;
    }
}

/// Returns the founders of the control group, if this node is one of them.
fn founders(config: &IngesterConfig, node: NodeId) -> BTreeSet<NodeId> {
    let first = config.first_ingesters.iter().map(|first| first.node);
    let founders: BTreeSet<NodeId> =
        first.take(planner::control_voters(config.first_ingesters.len())).collect();
    if founders.contains(&node) { founders } else { BTreeSet::new() }
}

/// Records on disk that the cluster is founded, and its level, as soon as they are known.
async fn keep_notes(
    feed: Arc<ControlFeed>,
    data: Arc<Mutex<DataDir>>,
    metrics: ClusterMetrics,
    shutdown: CancellationToken,
) -> Result<(), IngesterError> {
    let mut states = feed.subscribe();
    loop {
        let (is_founded, level, requires_key) = {
            let state = states.borrow_and_update();
            metrics.set(&state);
            (state.settings.is_some(), state.level, state.requires_key)
        };
        if is_founded {
            let mut data = data.lock();
            data.note_founded()?;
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
