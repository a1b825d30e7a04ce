//! The configuration of an ingester.

use std::sync::Arc;
use std::time::Duration;

use cluster::command::FirstIngester;
use cluster::{ClusterSettings, SeriesLimits};
use consensus::{Disk, HostConfig, WalConfig};
use discovery::kubernetes::OwnSet;
use object_store::ObjectStore;
use promql::Engine;

use crate::PushConfig;

/// Typed configuration, validated by the code that builds it.
#[derive(Clone)]
pub struct IngesterConfig {
    /// This ingester's name.
    pub name: String,
    /// The ingesters that bootstrap the cluster, the same list on each of them; node ids are positions, counted from 1.
    pub first_ingesters: Vec<FirstIngester>,
    /// The settings for bootstrapping the cluster, if it is not bootstrapped yet.
    pub settings: ClusterSettings,
    /// The object store for blocks.
    pub objects: Arc<dyn ObjectStore>,
    /// No block or snapshot is built for it while its last test write has failed.
    pub last_test_write: block::LastTestWrite,
    /// How the cluster uses it besides.
    pub bucket: crate::bucket::BucketConfig,
    /// How long a membership lives after its last heartbeat.
    pub lease: Duration,
    /// How long a member that is gone and holds nothing is remembered.
    pub forget_after: Duration,
    /// The section `norn` as the process started with it. A setting without a flag is read from here where it is used.
    pub norn: Arc<config::NornConfig>,
    /// How long a stop waits for others to take over all replicas; zero hands over leadership alone.
    pub drain_on_stop: Duration,
    /// The StatefulSet of this node's pod, when Kubernetes runs it.
    pub own_set: Option<Arc<OwnSet>>,
    /// The maximum number of series in a shard's head, until its log says otherwise.
    pub series_max: u64,
    /// Series limits, per label value and in total.
    pub limits: SeriesLimits,
    /// How much memory the heads of this node may use; above it, no series is added to their shards.
    pub heads_bytes_max: u64,
    /// At this much memory of the heads, the shards that this node leads take no samples.
    pub heads_ceiling_bytes: u64,
    /// The account of the process, from which block builds and snapshot installs reserve.
    pub memory: Arc<storage::MemoryAccount>,
    /// The memory that is kept free for building blocks. What a build would need beyond it counts as memory of the heads.
    pub build_reserve_bytes: u64,
    /// The memory of batches: of pushes on their way to leaders, and of those that wait for a log here.
    pub batch_pool: Arc<storage::RequestPool>,
    /// How large the labels of a new series may be in their stored form, in the shards that this node leads.
    pub series_labels_bytes_max: usize,
    /// How far a sample's timestamp may be ahead of the leader's clock, ms.
    pub future_ms_max: i64,
    /// How long a published window stays readable in the head, so that queries pinned before the publication can finish.
    pub publish_grace: Duration,
    /// Settings for pushed samples.
    pub pushes: PushConfig,
    /// Evaluates parts of queries over the heads led here, within its own limits.
    pub engine: Engine,
    /// How the Raft log is kept.
    pub log: LogConfig,
}

/// How the Raft log is kept; by default in the data directory, with the usual limits.
#[derive(Clone, Default)]
pub struct LogConfig {
    /// Its limits, and where its work runs.
    pub wal: WalConfig,
    /// The disk for the log and the snapshots, instead of the data directory.
    pub disk: Option<Arc<dyn Disk>>,
}

impl IngesterConfig {
    /// The default of [`IngesterConfig::series_labels_bytes_max`]: fifty times the labels of a container's series.
    pub const SERIES_LABELS_BYTES_MAX: usize = 64 << 10;
    /// How long a membership lives by default.
    pub const LEASE: Duration = proto::timers::LEASE;
    /// How long a replica waits for its leader by default.
    pub const ELECTION_TIMEOUT: Duration = HostConfig::ELECTION_TIMEOUT;
    /// Five minutes: a machine that restarts is back by then, and filling a replica costs more than waiting for it.
    pub const REPLACE_AFTER: Duration = Duration::from_secs(300);
    /// An hour: operators can still see who is missing, and the names of replaced pods do not pile up.
    pub const FORGET_AFTER: Duration = Duration::from_secs(3600);
    /// An hour: problems with a new release show by then, and only new features wait for the level.
    pub const RAISE_LEVEL_AFTER: Duration = Duration::from_secs(3600);
    /// The series limit of a shard until its log sets a capacity. Stored logs were applied with it, so it cannot change.
    pub const SERIES_MAX: u64 = 2_000_000;
    /// Ten minutes, as in Prometheus's scrape and receive paths.
    pub const FUTURE_MS_MAX: i64 = 600_000;
    /// Fifteen seconds: a query that takes longer to reach the head starts again with a new view.
    pub const PUBLISH_GRACE: Duration = Duration::from_secs(15);

    pub(crate) fn election_timeout(&self) -> Duration {
        self.norn.cluster.election_timeout_ms.map_or(Self::ELECTION_TIMEOUT, Duration::from_millis)
    }

    pub(crate) fn replace_after(&self) -> Duration {
        self.norn.cluster.replace_after_ms.map_or(Self::REPLACE_AFTER, Duration::from_millis)
    }

    pub(crate) fn raise_level_after(&self) -> Duration {
        self.norn.cluster.raise_level_after_ms.map_or(Self::RAISE_LEVEL_AFTER, Duration::from_millis)
    }
}
