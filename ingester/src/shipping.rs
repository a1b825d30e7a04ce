//! Ships logs to the bucket, and replays them after all disks are lost.
//!
//! A shard's log in the bucket is a snapshot and the entries after it, both as opaque bytes. The control group's log is not
//! shipped: its states are, as manifests and as one object with the alert states. Before anything is shipped, the newest manifest
//! has all that was committed by then, so a shipped head never lacks samples that the manifest has no block for.
//!
//! Order: `chain` names the objects, `encoding` has their bytes, `transfer` moves them, `shard` and `alerts` ship, `survey` finds what
//! a recovery can use, and `replay` builds a shard from it. `docs/formats/bucket-state.md` specifies names and bytes.

pub(crate) mod alerts;
mod chain;
mod encoding;
pub(crate) mod replay;
pub(crate) mod shard;
mod survey;
mod transfer;

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use cluster::ClusterLevel;
use consensus::{ConsensusError, RaftGroup};
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use tokio::time::Instant;
use tracing::warn;

use crate::bucket::{ClusterBucket, FenceError};
pub use survey::{ShippedLogs, survey};

/// The prefix of all shipped objects.
pub const LOGS: &str = "log";
/// The longest pause after a failed round.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How often leadership is looked at, and the delay is measured.
const WATCH_ROUND: Duration = Duration::from_secs(1);

/// Why a log was not shipped or not replayed.
#[derive(Debug, thiserror::Error)]
pub enum ShippingError {
    /// The object store failed.
    #[error(transparent)]
    Store(#[from] object_store::Error),
    /// The cluster must not change the bucket.
    #[error(transparent)]
    Fence(#[from] FenceError),
    /// The Raft group failed.
    #[error(transparent)]
    Group(#[from] ConsensusError),
    /// A temporary file cannot be written.
    #[error("temporary file")]
    Spool(#[from] io::Error),
    /// A shipped object is damaged, or from a newer release.
    #[error(
        "{object} cannot be replayed ({reason}): restore it, or delete it and recover again with empty disks, without what follows it"
    )]
    Damaged {
        /// Name of the object.
        object: Path,
        /// What is wrong with it.
        reason: String,
    },
    /// Objects were deleted after the recovery began.
    #[error("the shipped log no longer reaches entry {0}: empty the disks and recover again")]
    Incomplete(u64),
    /// The bucket's owner is still at work.
    #[error("the manifest changed while the logs were listed")]
    Changed,
}

/// The log that a value belongs to: a shard's number, or `alerts`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct LogLabel {
    log: String,
}

/// What the leader of a group ships.
#[async_trait]
trait LogShipper: Send {
    /// Brings the bucket up to date.
    async fn ship(&mut self) -> Result<(), ShippingError>;

    /// Forgets what it knows of the bucket, and releases what it holds.
    fn reset(&mut self);
}

/// Runs a shipper while this node leads a group.
struct ShippingLoop<'a> {
    bucket: &'a ClusterBucket,
    group: &'a RaftGroup,
    /// Also the name of its folder.
    log: String,
    /// The wait before a new leader's first round.
    first_pause: Duration,
}

impl ShippingLoop<'_> {
    /// Never returns.
    async fn run(&self, shipper: &mut dyn LogShipper) {
        let label = LogLabel { log: self.log.clone() };
        let delay = self.bucket.metrics.shipping_delay.get_or_create(&label).clone();
        loop {
            delay.set(0);
            while !self.group.is_leader() || self.bucket.feed.state().level < ClusterLevel::OWNED_BUCKET {
                tokio::time::sleep(WATCH_ROUND).await;
            }
            let due = Mutex::new(Instant::now() + self.first_pause);
            let watch = async {
                while self.group.is_leader() {
                    let overdue = due.lock().elapsed();
                    delay.set(self.bucket.config.shipping_interval.map_or(0, |_| overdue.as_secs() as i64));
                    tokio::time::sleep(WATCH_ROUND).await;
                }
            };
            tokio::select! {
                () = watch => {}
                () = self.rounds(shipper, &due) => {}
            }
            shipper.reset();
        }
    }

    async fn rounds(&self, shipper: &mut dyn LogShipper, due: &Mutex<Instant>) {
        tokio::time::sleep(self.first_pause).await;
        let mut last_fault = String::new();
        loop {
            let began = Instant::now();
            let outcome = match self.bucket.config.shipping_interval {
                Some(interval) => shipper.ship().await.map(|()| interval),
                // A log that nobody continues would be replayed long after its time.
                None => match delete_unneeded(self.bucket, &self.log, &|_| true).await {
                    Ok(()) => std::future::pending().await,
                    Err(error) => Err(error),
                },
            };
            match outcome {
                Ok(interval) => {
                    last_fault.clear();
                    *due.lock() = began + interval;
                    tokio::time::sleep_until(began + interval).await;
                }
                Err(error) => {
                    shipper.reset();
                    self.bucket.metrics.shipping_failures.inc();
                    let fault = service::chain(&error);
                    if std::mem::replace(&mut last_fault, fault.clone()) != fault {
                        warn!(log = self.log, error = fault, "cannot ship the log; retrying");
                    }
                    let interval = self.bucket.config.shipping_interval.unwrap_or(RETRY_PAUSE);
                    tokio::time::sleep(interval.min(RETRY_PAUSE)).await;
                }
            }
        }
    }
}

/// Lists the objects of one log, of all clusters that owned the bucket.
async fn list(objects: &dyn ObjectStore, log: &str) -> object_store::Result<Vec<ObjectMeta>> {
    objects.list(Some(&Path::from(format!("{LOGS}/{log}")))).try_collect().await
}

/// Deletes objects of one log.
async fn delete_unneeded(
    bucket: &ClusterBucket,
    log: &str,
    is_unneeded: &(dyn Fn(&ObjectMeta) -> bool + Sync),
) -> Result<(), ShippingError> {
    let mut unneeded = list(&*bucket.objects, log).await?;
    unneeded.retain(is_unneeded);
    if unneeded.is_empty() {
        return Ok(());
    }
    // Until this cluster has a manifest, a recovery needs the logs of the one before.
    bucket.manifests.flush(crate::bucket::manifest::ManifestScope::Lasting).await?;
    // Checked after the listing, which then has nothing of a later owner.
    bucket.fence.check().await?;
    for object in unneeded {
        match bucket.objects.delete(&object.location).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Deletes what a shipment has replaced; returns whether that is done. A failure delays no shipping.
async fn clean_up(
    bucket: &ClusterBucket,
    log: &str,
    is_unneeded: &(dyn Fn(&ObjectMeta) -> bool + Sync),
) -> bool {
    let deleted = delete_unneeded(bucket, log, is_unneeded).await;
    if let Err(error) = &deleted {
        bucket.metrics.shipping_failures.inc();
        warn!(log, error = service::chain(error), "cannot delete old shipped log objects; retrying");
    }
    deleted.is_ok()
}

/// Returns the uuid of this cluster.
fn own_uuid(bucket: &ClusterBucket) -> Result<String, FenceError> {
    bucket.feed.state().settings.as_ref().map(|settings| settings.uuid.clone()).ok_or(FenceError::NotFounded)
}
