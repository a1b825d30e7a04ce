//! Ships logs to the bucket, and replays them after all disks are lost.
//!
//! A shard's log in the bucket is a snapshot and the entries after it, both as opaque bytes. The control group's log is not
//! shipped: its states are, as manifests and as one object with the alert states. Before anything is shipped, the newest manifest
//! has all that was committed by then, so a shipped head never lacks samples that the manifest has no block for.
//!
//! Order: `chain` names the objects, `encoding` has their bytes, `transfer` moves them, `shard` and `alerts` ship, and `verifier` reads
//! back what they shipped. `last_round` ships once more at a stop. `survey` finds what a recovery can use, and `replay` builds a shard from it.
//! `docs/formats/bucket-state.md` specifies names and bytes.

pub(crate) mod alerts;
mod chain;
mod encoding;
pub(crate) mod last_round;
pub(crate) mod replay;
pub(crate) mod shard;
mod survey;
mod transfer;
mod verifier;

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use consensus::{ConsensusError, RaftGroup};
use futures::TryStreamExt;
use model::{ErrorReason, ShardId, TimestampMs};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::bucket::metrics::LogLabel;
use crate::bucket::{ClusterBucket, FenceError};
pub use survey::{ShippedLogs, survey};
use verifier::LogVerifier;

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
    /// A snapshot is due, and the bucket would not take it.
    #[error(transparent)]
    Unwritable(#[from] block::FailedTestWrite),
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
        #[source]
        reason: ErrorReason,
    },
    /// Objects were deleted after the recovery began.
    #[error("the shipped log no longer reaches entry {0}: empty the disks and recover again")]
    Incomplete(u64),
    /// The bucket's owner is still at work.
    #[error("the manifest changed while the logs were listed")]
    Changed,
}

/// What the leader of a group ships.
#[async_trait]
trait LogShipper: Send {
    /// Brings the bucket up to date.
    async fn ship(&mut self) -> Result<(), ShippingError>;

    /// Forgets what it knows of the bucket, and releases what it holds.
    fn reset(&mut self);

    /// Returns the listed objects that a recovery would read; [`ShippingError::Damaged`] if one that was shipped is missing.
    fn needed(&self, listed: Vec<ObjectMeta>) -> Result<Vec<ObjectMeta>, ShippingError>;

    /// Makes the next successful round replace all that was shipped.
    fn note_damage(&mut self);
}

/// How far a leader has shipped its log.
#[derive(Clone, Copy)]
struct ShippingProgress {
    next_round: Instant,
    /// When the last successful round began; `None` before the first, and while the shipped log is damaged.
    shipped_ms: Option<TimestampMs>,
}

/// Runs a shipper while this node leads a group.
struct ShippingLoop<'a> {
    bucket: &'a ClusterBucket,
    group: &'a RaftGroup,
    /// Also the name of its folder.
    log: String,
    /// The shard whose blocks hold the log's older samples.
    shard: Option<ShardId>,
    /// The wait before a new leader's first round.
    first_pause: Duration,
}

impl ShippingLoop<'_> {
    /// Never returns.
    async fn run(&self, shipper: &mut dyn LogShipper) {
        self.bucket.end_of_rounds.run_until_cancelled(self.ship_while_leader(shipper)).await;
        std::future::pending().await
    }

    async fn ship_while_leader(&self, shipper: &mut dyn LogShipper) {
        let label = LogLabel { log: self.log.clone() };
        loop {
            self.bucket.metrics.shipping_delay.get_or_create(&label).set(0);
            while !self.group.is_leader() {
                self.group.ticks().next(WATCH_ROUND).await;
            }
            let progress = Mutex::new(ShippingProgress {
                next_round: Instant::now() + self.first_pause,
                shipped_ms: None,
            });
            tokio::select! {
                () = self.report_while_leader(&label, &progress) => {}
                () = self.rounds(shipper, &progress) => {}
            }
            shipper.reset();
        }
    }

    /// Keeps the metrics current, also while a round hangs.
    async fn report_while_leader(&self, label: &LogLabel, progress: &Mutex<ShippingProgress>) {
        let ClusterBucket { metrics, feed, .. } = self.bucket;
        let recoverable = metrics.recoverable_time(&self.log);
        // A new leader knows nothing before its first round, and an election must not look like a loss.
        let first_round_over = Instant::now() + self.first_pause + RETRY_PAUSE;
        while self.group.is_leader() {
            let ShippingProgress { next_round, shipped_ms } = *progress.lock();
            let is_shipped = self.bucket.shipping_interval().is_some();
            if is_shipped {
                metrics.shipping_delay.get_or_create(label).set(next_round.elapsed().as_secs() as i64);
            }
            let is_known = shipped_ms.is_some() || Instant::now() >= first_round_over;
            if is_known && (is_shipped || self.shard.is_some()) {
                let published_ms = self.shard.map(|shard| feed.state().catalogue.published_until_ms(shard));
                recoverable.set(shipped_ms.or(published_ms));
            }
            self.group.ticks().next(WATCH_ROUND).await;
        }
    }

    async fn rounds(&self, shipper: &mut dyn LogShipper, progress: &Mutex<ShippingProgress>) {
        tokio::time::sleep(self.first_pause).await;
        let mut verifier = LogVerifier::new(self.bucket, self.group, &self.log);
        let mut last_error = String::new();
        loop {
            let began = Instant::now();
            let began_ms = TimestampMs::now();
            let outcome = match self.bucket.confirm_shipping_interval().await {
                Some(interval) => shipper.ship().await.map(|()| interval),
                // A log that nobody continues would be replayed long after its time.
                None => match delete_unneeded(self.bucket, &self.log, &|_| true).await {
                    Ok(()) => {
                        shipper.reset();
                        progress.lock().shipped_ms = None;
                        self.bucket.wait_for_shipping().await;
                        progress.lock().next_round = Instant::now();
                        continue;
                    }
                    Err(error) => Err(error),
                },
            };
            match outcome {
                Ok(interval) => {
                    last_error.clear();
                    *progress.lock() =
                        ShippingProgress { next_round: began + interval, shipped_ms: Some(began_ms) };
                    if verifier.finds_damage(shipper, began + interval / 2).await {
                        shipper.note_damage();
                        *progress.lock() = ShippingProgress { next_round: Instant::now(), shipped_ms: None };
                    } else {
                        tokio::time::sleep_until(began + interval).await;
                    }
                }
                Err(error) => {
                    shipper.reset();
                    self.bucket.metrics.shipping_failures.inc();
                    let failure = service::chain(&error);
                    if std::mem::replace(&mut last_error, failure.clone()) != failure {
                        warn!(log = self.log, error = failure, "cannot ship the log; retrying");
                    }
                    let interval = self.bucket.shipping_interval().unwrap_or(RETRY_PAUSE);
                    tokio::time::sleep(interval.min(RETRY_PAUSE)).await;
                }
            }
        }
    }
}

/// Lists the objects of one log, of all clusters that owned the bucket.
async fn list(objects: &dyn ObjectStore, log: &str) -> object_store::Result<Vec<ObjectMeta>> {
    objects.list(Some(&folder(log))).try_collect().await
}

fn folder(log: &str) -> Path {
    Path::from(format!("{LOGS}/{log}"))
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
    bucket
        .feed
        .state()
        .settings
        .as_ref()
        .map(|settings| settings.uuid.clone())
        .ok_or(FenceError::NotBootstrapped)
}
