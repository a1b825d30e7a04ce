//! The ingester process on a simulated machine, assembled like in the real binary.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ::ingester::bucket::BucketConfig;
use ::ingester::{DataDir, IngesterConfig, IngesterRole, LogConfig, PushConfig};
use cluster::{ClusterLevel, MemberRelease, MemberRole};
use consensus::{ExecutionMode, WalConfig};
use parking_lot::Mutex;
use promql::{Engine, EngineConfig};
use proto::connect::Connector;
use service::ServiceContext;
use session::{ClusterSession, SessionConfig, SessionError};
use tonic::service::Routes;
use wal::memory::MemoryDisk;
use writer::{ShardWriter, WriterConfig, WriterMetrics};

use crate::alert_history::follow_alert_state;
use crate::environment::{CLUSTER, SimulationEnvironment, address_of, http_address_of};
use crate::network::MachineNumber;

/// Maximum time by which a sample may be ahead of the leader's clock.
const FUTURE_MS_MAX: i64 = 5_000;
/// How long all members must support a higher level before it is raised.
const RAISE_LEVEL_AFTER: Duration = Duration::from_secs(1);
/// Short, so that leaders change and logs are purged between rounds.
const SHIPPING_INTERVAL: Duration = Duration::from_secs(3);
/// How long a published window stays readable in the head.
const PUBLISH_GRACE: Duration = Duration::from_secs(1);

/// Access to a running process from outside; `None` while it starts.
pub(crate) type ProcessSlot = Arc<Mutex<Option<RunningProcess>>>;

/// A running process.
#[derive(Clone)]
pub(crate) struct RunningProcess {
    pub(crate) session: Arc<ClusterSession>,
    /// Connects to the process's own services without the network.
    pub(crate) itself: Connector,
}

/// Parameters for starting an ingester.
pub(crate) struct IngesterStart {
    pub(crate) environment: SimulationEnvironment,
    pub(crate) machine: MachineNumber,
    /// Highest cluster level that the binary reads.
    pub(crate) level: ClusterLevel,
    /// Number of earlier starts of the machine, so that random numbers differ each time.
    pub(crate) life: u64,
    pub(crate) disk: MemoryDisk,
    /// Whether the disk is currently faulty: then the process may fail to start.
    pub(crate) disk_is_bad: Arc<AtomicBool>,
    /// Contains the node's identity and other files of the process.
    pub(crate) directory: PathBuf,
    pub(crate) slot: ProcessSlot,
}

/// Why a process stopped by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProcessExit {
    /// Its state may be inconsistent: restart it from its disk.
    Failed,
    /// Its node was removed from the cluster for good: restart it with an empty disk.
    Dismissed,
}

/// Runs until the process stops by itself. A failure to start violates a guarantee of the product.
pub(crate) async fn run(start: IngesterStart) -> ProcessExit {
    let environment = start.environment.clone();
    let machine = start.machine;
    let disk_is_bad = start.disk_is_bad.clone();
    let is_old = start.level < ClusterLevel::NEWEST;
    let exit = process(start).await;
    environment.trace.note("process ends", &[machine as u64], format!("{exit:?}").as_bytes());
    exit.unwrap_or_else(|error| {
        let reason = service::chain(&error);
        // The level waits only for members, and an empty disk is none yet.
        let came_too_late =
            is_old && matches!(error, ::ingester::IngesterError::Refused(_)) && reason.contains("has level");
        if !came_too_late && !disk_is_bad.load(Ordering::Relaxed) {
            environment.violations.record("an ingester starts on its own disk", &reason);
        }
        ProcessExit::Failed
    })
}

async fn process(start: IngesterStart) -> Result<ProcessExit, ::ingester::IngesterError> {
    let IngesterStart { environment, machine, level, life, disk, directory, slot, .. } = start;
    let context = ServiceContext::new("ingester");
    let mut data = DataDir::open(&directory)?;
    environment.network.listen(machine, &address_of(machine), ::ingester::early_routes(&data));
    let own = session_config(&environment, machine, MemberRole::Ingester, level);
    let connector = environment.network.connector(machine);
    let identity = ::ingester::admit(&mut data, &own, &environment.first_ingesters, &connector).await?;
    let own = SessionConfig { disk_id: Some(data.disk_id()), claimed: Some(identity.node), ..own };
    let session = session(&environment, machine, own, &context);
    let writer = writer(&session, WriterConfig::default(), &context);
    let config = IngesterConfig {
        name: format!("ingester-{machine}"),
        first_ingesters: environment.first_ingesters.to_vec(),
        settings: environment.settings(),
        objects: Arc::new(environment.objects.clone()),
        last_test_write: block::LastTestWrite::default(),
        bucket: BucketConfig { is_read_only: false, shipping_interval: Some(SHIPPING_INTERVAL) },
        lease: environment.layout.lease,
        forget_after: environment.layout.forget_after,
        norn: Arc::new(config::NornConfig {
            cluster: config::norn::ClusterConfig {
                replace_after_ms: Some(environment.layout.replace_after.as_millis() as u64),
                raise_level_after_ms: Some(RAISE_LEVEL_AFTER.as_millis() as u64),
                split_series: Some(environment.split_series),
                ..Default::default()
            },
            ..Default::default()
        }),
        drain_on_stop: Duration::ZERO,
        own_set: None,
        series_max: IngesterConfig::SERIES_MAX,
        limits: cluster::SeriesLimits::default(),
        heads_bytes_max: if environment.layout.without_room == Some(machine) { 1 } else { u64::MAX },
        heads_ceiling_bytes: u64::MAX,
        memory: storage::MemoryAccount::new(u64::MAX, || 0),
        build_reserve_bytes: u64::MAX,
        batch_pool: storage::RequestPool::new(usize::MAX),
        series_labels_bytes_max: IngesterConfig::SERIES_LABELS_BYTES_MAX,
        future_ms_max: FUTURE_MS_MAX,
        publish_grace: PUBLISH_GRACE,
        pushes: PushConfig::default(),
        engine: Engine::new(EngineConfig::default()),
        log: LogConfig { wal: wal_config(&environment, machine, life), disk: Some(Arc::new(disk)) },
    };
    let ingester = IngesterRole::build(config, identity, data, &context, session.clone(), writer).await?;
    let itself = Connector::default();
    itself.serve_in_process(&address_of(machine), ingester.grpc_routes());
    environment.network.listen(machine, &address_of(machine), ingester.grpc_routes());
    let http = ingester.http_routes().merge(service::http::base_routes(&context)).into_router();
    environment.network.listen(machine, &http_address_of(machine), Routes::from(http));
    tokio::spawn(follow_alert_state(environment.clone(), machine, itself.clone()));
    if environment.layout.has_receiver {
        ingester.set_receivers(crate::receiver::connect(environment.clone()));
    }
    ingester.start();
    *slot.lock() = Some(RunningProcess { session, itself });
    tokio::select! {
        biased;
        reason = ingester.log_failed() => {
            environment.trace.note("log failed", &[machine as u64], reason.as_bytes());
            Ok(ProcessExit::Failed)
        }
        noted = ingester.dismissed() => noted.map(|()| ProcessExit::Dismissed),
    }
}

/// Small segments, so that a run has many.
fn wal_config(environment: &SimulationEnvironment, machine: MachineNumber, life: u64) -> WalConfig {
    WalConfig {
        segment_bytes: 256 << 10,
        queue_bytes_max: 128 << 10,
        cache_bytes_max: 64 << 10,
        execution: ExecutionMode::InPlace { seed: environment.seed ^ (machine as u64) << 32 ^ life },
        ..WalConfig::default()
    }
}

/// Returns the identity of a process.
pub(crate) fn session_config(
    environment: &SimulationEnvironment,
    machine: MachineNumber,
    role: MemberRole,
    level: ClusterLevel,
) -> SessionConfig {
    let is_called = matches!(role, MemberRole::Ingester | MemberRole::Querier | MemberRole::Gateway);
    SessionConfig {
        cluster: CLUSTER.to_owned(),
        seeds: environment.first_ingesters.iter().map(|first| first.grpc_address.clone()).collect(),
        role,
        name: format!("{role}-{machine}"),
        zone: machine
            .checked_rem(environment.layout.zones)
            .map(|zone| format!("zone-{zone}"))
            .unwrap_or_default(),
        grpc_address: if is_called { address_of(machine) } else { String::new() },
        http_address: if role == MemberRole::Ingester { http_address_of(machine) } else { String::new() },
        disk_id: None,
        claimed: None,
        software: MemberRelease { release: level.first_release().unwrap_or_default().to_owned(), level },
    }
}

/// Creates the session of a process and starts it.
pub(crate) fn session(
    environment: &SimulationEnvironment,
    machine: MachineNumber,
    config: SessionConfig,
    context: &ServiceContext,
) -> Arc<ClusterSession> {
    let session = ClusterSession::new(config, environment.network.connector(machine));
    context.spawn("session", session.clone().run(context.shutdown()));
    session
}

/// Creates the writer of a process and starts it.
pub(crate) fn writer(
    session: &Arc<ClusterSession>,
    config: WriterConfig,
    context: &ServiceContext,
) -> Arc<ShardWriter> {
    let writer = ShardWriter::new(session.clone(), config, WriterMetrics::default());
    let run = writer.clone().run(context.shutdown());
    context.spawn("writer", async move {
        run.await;
        Ok::<(), SessionError>(())
    });
    writer
}
