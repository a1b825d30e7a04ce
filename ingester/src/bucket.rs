//! A cluster's right to its bucket.
//!
//! Order: [`owner`] is the record that names the owner, `fence` decides whether this cluster may change the bucket, `store`
//! applies that to each write and deletion, and `keeper` sends the `heartbeat` and reports a lost right. `manifest` has the
//! control state there, a large one in `pages`, and `manifest_writer` keeps it current and intact. [`bootstrap`] and [`content`]
//! read a bucket that no cluster of this process uses yet.

pub mod bootstrap;
pub mod content;
pub(crate) mod fence;
pub(crate) mod ha_spans;
mod heartbeat;
mod keeper;
pub(crate) mod manifest;
mod manifest_writer;
pub(crate) mod metrics;
pub mod owner;
mod pages;
mod refusals;
pub(crate) mod rotating_key;
mod store;
pub(crate) mod verified;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster::ControlState;
use consensus::RaftGroup;
use control::{AlertFeed, ControlFeed, ControlPlane};
use object_store::ObjectStore;
use service::ServiceContext;
use session::{ClusterSession, NumberSetting};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::IngesterConfig;
use crate::shard::HostedShards;
use crate::shipping;
use fence::BucketFence;
pub use fence::FenceError;
use keeper::BucketKeeper;
use manifest::ManifestStore;
use manifest_writer::ManifestWriter;
use metrics::BucketMetrics;
pub use store::GuardedStore;

/// The longest interval of the owner's heartbeat. A takeover waits for three.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The shortest one: an election must not look like a death.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// What a recovery needs is verified once in this many shipping intervals.
const SHIPMENTS_PER_VERIFICATION: u32 = 10;

/// How an ingester uses the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketConfig {
    /// Whether the cluster only reads the bucket of another one.
    pub is_read_only: bool,
    /// How often leaders ship their logs; `None` for never.
    pub shipping_interval: Option<Duration>,
}

impl BucketConfig {
    /// One minute: the most that is lost with all disks, for about 43,000 requests a shard and month.
    pub const SHIPPING_INTERVAL: Duration = Duration::from_secs(60);

    fn heartbeat_interval(self) -> Duration {
        let interval = self.shipping_interval.unwrap_or(HEARTBEAT_INTERVAL_MAX);
        interval.clamp(HEARTBEAT_INTERVAL_MIN, HEARTBEAT_INTERVAL_MAX)
    }

    /// Returns how often manifests and shipped logs are verified: every ten minutes, or more often with a short shipping interval.
    pub(crate) fn verification_interval(self) -> Duration {
        let interval = self.shipping_interval.unwrap_or(Self::SHIPPING_INTERVAL);
        interval.min(Self::SHIPPING_INTERVAL) * SHIPMENTS_PER_VERIFICATION
    }
}

/// Checks once, and without writing, that a bucket belongs to no other cluster than that of a state.
///
/// # Errors
/// [`FenceError::Foreign`] if it does; [`FenceError::Store`].
pub async fn check_owner(objects: Arc<dyn ObjectStore>, state: &ControlState) -> Result<(), FenceError> {
    let (_sender, states) = watch::channel(Arc::new(state.clone()));
    BucketFence::for_member(objects, states).check().await.map(drop)
}

/// The bucket as the workers of one ingester share it.
#[derive(Clone)]
pub(crate) struct ClusterBucket {
    /// Not guarded: its users ask the fence themselves.
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) last_test_write: block::LastTestWrite,
    pub(crate) config: BucketConfig,
    pub(crate) fence: Arc<BucketFence>,
    pub(crate) manifests: Arc<ManifestStore>,
    pub(crate) metrics: BucketMetrics,
    pub(crate) control: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    session: Arc<ClusterSession>,
    /// A directory for objects on their way.
    pub(crate) spool_dir: PathBuf,
    /// Ends the regular rounds of shipping, so that the last one before a stop runs alone.
    pub(crate) end_of_rounds: CancellationToken,
}

impl ClusterBucket {
    pub(crate) fn new(
        ingester: &IngesterConfig,
        plane: &ControlPlane,
        session: Arc<ClusterSession>,
        spool_dir: PathBuf,
        context: &ServiceContext,
    ) -> Self {
        let objects = ingester.objects.clone();
        let config = ingester.bucket;
        let control = plane.group.clone();
        let feed = plane.feed.clone();
        let metrics = BucketMetrics::default();
        context.metrics().register(|registry| metrics.register(registry));
        let interval = config.heartbeat_interval();
        let fence = BucketFence::for_ingester(objects.clone(), feed.subscribe(), control.clone(), interval);
        let fence = Arc::new(fence);
        let manifests = Arc::new(ManifestStore::new(objects.clone(), fence.clone(), metrics.clone()));
        let end_of_rounds = CancellationToken::new();
        Self {
            objects,
            last_test_write: ingester.last_test_write.clone(),
            config,
            fence,
            manifests,
            metrics,
            control,
            feed,
            session,
            spool_dir,
            end_of_rounds,
        }
    }

    /// Returns how often logs are shipped; `None` for never. It is this ingester's own interval until that of the cluster is known.
    pub(crate) fn shipping_interval(&self) -> Option<Duration> {
        match self.session.shared_settings().number(NumberSetting::ShippingIntervalMs) {
            None => self.config.shipping_interval,
            Some(NumberSetting::NEVER) => None,
            Some(interval_ms) => Some(Duration::from_millis(interval_ms)),
        }
    }

    /// Returns the interval as well, but `None` only once the cluster is known to ship no logs. Cancel-safe.
    pub(crate) async fn confirm_shipping_interval(&self) -> Option<Duration> {
        if self.config.shipping_interval.is_none() {
            let settings = self.session.shared_settings();
            settings
                .wait_until(|settings| settings.number(NumberSetting::ShippingIntervalMs).is_some())
                .await;
        }
        self.shipping_interval()
    }

    /// Waits until shipping is turned on. Cancel-safe.
    pub(crate) async fn wait_for_shipping(&self) {
        self.session.shared_settings().wait_until(|_| self.shipping_interval().is_some()).await;
    }

    /// Returns the store for publishing blocks.
    pub(crate) fn guarded(&self) -> Arc<dyn ObjectStore> {
        GuardedStore::fenced(self.objects.clone(), self.fence.clone())
    }

    /// Spawns the workers that belong to no shard.
    pub(crate) fn start(&self, context: &ServiceContext, shards: Arc<HostedShards>, alerts: Arc<AlertFeed>) {
        if self.config.is_read_only {
            tracing::warn!(
                "the bucket is read-only: pushes are refused, and results of scrapes and rules are never published"
            );
            return;
        }
        let session = self.session.clone();
        let keeper = BucketKeeper { bucket: self.clone(), gate: context.gate("bucket"), session, shards };
        context.spawn("bucket keeper", keeper.run(context.shutdown()));
        let writer = ManifestWriter { bucket: self.clone() };
        context.spawn("manifest writer", writer.run(context.shutdown()));
        context.spawn("shipper of alerts", shipping::alerts::run(self.clone(), alerts, context.shutdown()));
    }
}
