//! Samples pushed to an ingester, by any protocol: any ingester accepts them, and the writer routes them to their shards.
//!
//! - `metrics` counts them, and logs those that are not stored; `otlp_service` is OpenTelemetry's gRPC.
//! - `ha_pairs` elects one replica among Prometheus servers that send the same series.
//! - `groups` keeps what batch jobs push in the control state, and `sampler` stores it periodically, as if it were scraped.
//! - `read_only` refuses all pushes to a cluster with a read-only bucket, and `reserving` those for which memory is short.
//! - `startup` refuses them until the ingester knows its cluster.

mod groups;
mod ha_pairs;
mod metrics;
mod otlp_service;
mod read_only;
mod reserving;
mod sampler;
mod startup;

use std::sync::Arc;
use std::time::Duration;

use access::FollowedTenants;
use config::norn::HaPairLabels;
use config::{OtlpConfig, RelabelRule};
use consensus::{ConsensusError, RaftGroup};
use control::{ControlFeed, ControlPlane};
use intake::{Intake, OtlpReceiver, PushedGroups};
use model::TimestampMs;
use proto::timers::{FAILOVER_MAX, fits};
use route_table::RouteTable;
use service::ServiceContext;
use session::ClusterSession;
use storage::{RequestPool, StorageError};
use tokio::time::Instant;
use writer::ShardWriter;

use self::groups::PushedGroupsPort;
use self::ha_pairs::HaPairsPort;
use self::metrics::{PushMetrics, PushReporter};
use self::otlp_service::OtlpService;
use self::read_only::ReadOnlyPorts;
use self::reserving::ReservingWriter;
use self::sampler::PushedGroupSampler;
use crate::IngesterConfig;

/// For how long a push asks again while the control group has no leader.
const ELECTION_WAIT_MAX: Duration = Duration::from_secs(8);
const _: () = assert!(fits(&[ELECTION_WAIT_MAX], FAILOVER_MAX));
/// The pause before it asks again.
const ELECTION_PAUSE: Duration = Duration::from_millis(50);

/// Settings for pushed samples.
#[derive(Clone, Debug)]
pub struct PushConfig {
    /// How metrics of OpenTelemetry get their names and labels.
    pub otlp: OtlpConfig,
    /// The labels that name HA pairs, until a reload.
    pub ha_pairs: HaPairLabels,
    /// How often what batch jobs pushed is stored.
    pub sample_interval: Duration,
    /// The memory for requests by OpenTelemetry's gRPC. Those by HTTP get theirs from the server.
    pub request_pool: Arc<RequestPool>,
    /// Says whose pushed series and groups are.
    pub tenants: FollowedTenants,
    /// Whether pushes of current samples wait for the next write tick, to share batches and log entries.
    pub joins_pushes: bool,
}

impl Default for PushConfig {
    fn default() -> Self {
        Self {
            otlp: OtlpConfig::default(),
            ha_pairs: HaPairLabels::default(),
            sample_interval: Duration::from_secs(60),
            request_pool: RequestPool::new(usize::MAX),
            tenants: None,
            joins_pushes: false,
        }
    }
}

/// The receivers of all push protocols.
pub(crate) struct PushReceivers {
    intake: Arc<Intake>,
    /// Stores also in a read-only cluster, which shows its recovered groups.
    sampler_intake: Arc<Intake>,
    pairs: Arc<HaPairsPort>,
    groups: Arc<dyn PushedGroups>,
    otlp: OtlpReceiver,
    otlp_service: OtlpService,
    session: Arc<ClusterSession>,
    control: RaftGroup,
    feed: Arc<ControlFeed>,
    sample_interval: Duration,
    tenants: FollowedTenants,
}

impl PushReceivers {
    pub(crate) fn new(
        ingester: &IngesterConfig,
        context: &ServiceContext,
        plane: &ControlPlane,
        session: Arc<ClusterSession>,
        writer: Arc<ShardWriter>,
    ) -> Self {
        let config = ingester.pushes.clone();
        let control = plane.group.clone();
        let feed = plane.feed.clone();
        let metrics = PushMetrics::new(context.metrics());
        let reporter = Arc::new(PushReporter::new(metrics));
        let pairs = Arc::new(HaPairsPort::new(control.clone(), session.clone(), config.ha_pairs));
        let sampler_intake = Intake::new(
            Arc::new(ReservingWriter {
                writer: writer.clone(),
                pool: Arc::clone(&ingester.batch_pool),
                request_pool: Arc::clone(&config.request_pool),
                joins_pushes: config.joins_pushes,
            }),
            pairs.clone(),
            reporter.clone(),
            config.tenants.clone(),
        );
        sampler_intake.set_relabel_rules(ingester.norn.push_relabel.as_deref().unwrap_or_default());
        let mut intake = sampler_intake.clone();
        let mut groups: Arc<dyn PushedGroups> = Arc::new(PushedGroupsPort {
            labels_bytes_max: ingester.series_labels_bytes_max,
            control: control.clone(),
            feed: feed.clone(),
            session: session.clone(),
            writer,
        });
        if ingester.bucket.is_read_only {
            let ports = Arc::new(ReadOnlyPorts::new(groups));
            intake = Intake::new(ports.clone(), ports.clone(), reporter, None);
            groups = ports;
        }
        let otlp = OtlpReceiver::new(intake.clone(), config.otlp);
        let otlp_service =
            OtlpService { receiver: otlp.clone(), pool: config.request_pool, session: session.clone() };
        let sample_interval = config.sample_interval;
        Self {
            intake,
            sampler_intake,
            pairs,
            groups,
            otlp,
            otlp_service,
            session,
            control,
            feed,
            sample_interval,
            tenants: config.tenants,
        }
    }

    /// The other intake is the same, or refuses everything.
    pub(crate) fn set_relabel_rules(&self, rules: &[RelabelRule]) {
        self.sampler_intake.set_relabel_rules(rules);
    }

    pub(crate) fn set_dropped_series(&self, list: Arc<drops::DropList>) {
        self.sampler_intake.set_dropped_series(list);
    }

    pub(crate) fn set_ha_pair_labels(&self, labels: HaPairLabels) {
        self.pairs.labels.store(Arc::new(labels));
    }

    /// Returns the HTTP write APIs.
    pub(crate) fn http_routes(&self) -> RouteTable {
        let routes = intake::push_routes(&self.intake, &self.otlp, self.groups.clone());
        startup::guard_routes(routes, &self.session)
    }

    /// Returns the gRPC service of OpenTelemetry.
    pub(crate) fn otlp_service(&self) -> OtlpService {
        self.otlp_service.clone()
    }

    /// Makes the worker that stores what batch jobs pushed.
    pub(crate) fn sampler(&self) -> PushedGroupSampler {
        PushedGroupSampler {
            control: self.control.clone(),
            feed: self.feed.clone(),
            intake: self.sampler_intake.clone(),
            interval: self.sample_interval,
            tenants: self.tenants.clone(),
        }
    }
}

/// Returns the time, ms: the median of the voters' clocks if this node leads the control group, else the local clock.
async fn now_ms(control: &RaftGroup) -> Result<TimestampMs, StorageError> {
    despite_election(|| control.now_ms()).await
}

/// Repeats a read of the control group until it has a leader: a batch job does not push a second time.
async fn despite_election<T, F>(read: impl Fn() -> F) -> Result<T, StorageError>
where
    F: Future<Output = Result<T, ConsensusError>>,
{
    let deadline = Instant::now() + ELECTION_WAIT_MAX;
    loop {
        match read().await {
            Ok(value) => return Ok(value),
            Err(
                ConsensusError::NotLeader { .. }
                | ConsensusError::NoQuorum { .. }
                | ConsensusError::Unreachable { .. }
                | ConsensusError::Timeout { .. },
            ) if Instant::now() < deadline => tokio::time::sleep(ELECTION_PAUSE).await,
            Err(error) => return Err(StorageError::with_source(error.kind(), error.to_string(), error)),
        }
    }
}
