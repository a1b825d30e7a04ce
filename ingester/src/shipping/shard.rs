//! Ships the log of one shard. Runs on every replica, but ships only while it is the leader.
//!
//! 1. Once after its start, each replica checks that the bucket has no entry that the group lacks.
//! 2. A new leader finds the end of the log in the bucket, and keeps the entries after it.
//! 3. Each round ships the entries applied since.
//! 4. A snapshot follows when the head has dropped a window, the entries cannot be continued, or a shipped object is damaged.
//!    Older objects are then deleted.
//!
//! After a failed round the log is released, so an outage of the bucket does not fill the disk with it.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use consensus::RaftGroup;
use object_store::ObjectMeta;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::chain::{ChainEnd, LogChain, LogPart};
use super::transfer::{blocking, upload};
use super::{LogShipper, ShippingError, ShippingLoop, clean_up, encoding, folder, list, own_uuid};
use crate::bucket::ClusterBucket;
use crate::bucket::manifest::ManifestScope;
use crate::shard::replica::ShardReplica;

/// The most bytes of entries in one object.
const ENTRIES_BYTES_MAX: u64 = 16 << 20;
/// A snapshot follows this many objects of entries at the latest, which bounds a replay.
const CHAIN_LENGTH_MAX: usize = 480;
/// The pause while a starting replica cannot list the bucket.
const LIST_PAUSE: Duration = Duration::from_secs(5);
/// The pause while its group has no leader.
const ELECTION_PAUSE: Duration = Duration::from_millis(100);

/// The shipper of one shard.
struct ShardShipper {
    bucket: ClusterBucket,
    replica: Arc<ShardReplica>,
    /// Cancelled once the log has been compared with the bucket.
    compared: CancellationToken,
    /// `None` until the bucket has been listed.
    end: Option<ChainEnd>,
    /// Whether all objects before the chain are deleted.
    is_clean: bool,
    /// Whether the chain in the bucket cannot be replayed.
    is_damaged: bool,
}

/// Runs until shutdown.
pub(crate) async fn run(
    bucket: ClusterBucket,
    replica: Arc<ShardReplica>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let log = replica.shard.to_string();
    let rounds = ShippingLoop {
        bucket: &bucket,
        group: &replica.group,
        log,
        shard: Some(replica.shard),
        first_pause: Duration::ZERO,
    };
    let compared = CancellationToken::new();
    let mut shipper = ShardShipper::new(&bucket, &replica, compared.clone());
    let work =
        async { tokio::join!(compare_with_bucket(&bucket, &replica, &compared), rounds.run(&mut shipper)) };
    shutdown.run_until_cancelled(Box::pin(work)).await;
    Ok(())
}

/// Ships all that is applied, as a new leader would.
pub(super) async fn ship_once(
    bucket: &ClusterBucket,
    replica: &Arc<ShardReplica>,
) -> Result<(), ShippingError> {
    let compared = CancellationToken::new();
    compare_with_bucket(bucket, replica, &compared).await;
    // The fence refuses the round if the comparison found old disks.
    compared.cancel();
    // No retry follows, and the bucket may have recovered since its last test.
    let mut bucket = bucket.clone();
    bucket.last_test_write = block::LastTestWrite::default();
    ShardShipper::new(&bucket, replica, compared).ship().await
}

/// Tells the fence if the bucket has an entry that the group lacks.
async fn compare_with_bucket(bucket: &ClusterBucket, replica: &ShardReplica, compared: &CancellationToken) {
    let shard = replica.shard;
    let listed = loop {
        match list(&*bucket.objects, &shard.to_string()).await {
            Ok(listed) => break listed,
            Err(error) => warn!(%shard, %error, "cannot list the shipped log; retrying"),
        }
        tokio::time::sleep(LIST_PAUSE).await;
    };
    loop {
        match unknown_entry(bucket, &replica.group, &listed).await {
            Ok(None) => return compared.cancel(),
            Ok(Some(index)) => return bucket.fence.note_old_disks(format!("entry {index} of shard {shard}")),
            Err(error) => debug!(%shard, %error, "cannot compare the log with the bucket yet"),
        }
        tokio::time::sleep(ELECTION_PAUSE).await;
    }
}

/// Returns the index of the last listed entry, unless the group has that entry.
async fn unknown_entry(
    bucket: &ClusterBucket,
    group: &RaftGroup,
    listed: &[ObjectMeta],
) -> Result<Option<u64>, ShippingError> {
    let uuid = own_uuid(bucket)?;
    let parts = listed.iter().filter_map(|object| LogPart::from_object(object, &uuid));
    let Some(last) = parts.max_by_key(|part| part.last_index()) else { return Ok(None) };
    group.read_barrier().await?;
    let index = last.last_index();
    let differs = match (last, group.export_entries(index, 0).await?) {
        (LogPart::Entries { last_hash, .. }, Some(own)) => {
            own.last_index == index && own.last_hash != last_hash
        }
        _ => false,
    };
    Ok((differs || group.applied_index() < Some(index)).then_some(index))
}

#[async_trait]
impl LogShipper for ShardShipper {
    async fn ship(&mut self) -> Result<(), ShippingError> {
        self.compared.cancelled().await;
        self.bucket.fence.check_unless_passed().await?;
        let uuid = own_uuid(&self.bucket)?;
        let log = self.replica.shard.to_string();
        if self.end.is_none() {
            let listed = list(&*self.bucket.objects, &log).await?;
            self.end = LogChain::find(&listed, &uuid, u64::MAX).map(|chain| chain.end);
        }
        // Entries go first even if a snapshot is due: that may take long.
        let continued = match self.end {
            Some(end) => self.ship_entries(end, &uuid).await?,
            None => None,
        };
        let dropped_until_ms = self.replica.head().dropped_until_ms();
        let end = match continued.filter(|_| !self.is_damaged) {
            Some(end) if end.dropped_until_ms >= dropped_until_ms && end.length < CHAIN_LENGTH_MAX => end,
            _ => {
                self.is_clean = false;
                self.ship_snapshot(&uuid).await?
            }
        };
        self.end = Some(end);
        self.is_damaged = false;
        if !self.is_clean {
            let is_unneeded = |object: &ObjectMeta| {
                LogPart::from_object(object, &uuid).is_none_or(|part| part.is_covered_by(end.snapshot_index))
            };
            self.is_clean = clean_up(&self.bucket, &log, &is_unneeded).await;
        }
        Ok(())
    }

    fn reset(&mut self) {
        self.end = None;
        self.is_clean = false;
        self.replica.group.keep_log_after(None);
    }

    fn needed(&self, listed: Vec<ObjectMeta>) -> Result<Vec<ObjectMeta>, ShippingError> {
        let shipped_index = self.end.map_or(0, |end| end.last_index);
        match LogChain::find(&listed, &own_uuid(&self.bucket)?, u64::MAX) {
            Some(chain) if chain.end.last_index >= shipped_index => {
                Ok(std::iter::once(chain.snapshot).chain(chain.entries).collect())
            }
            _ => Err(ShippingError::Damaged {
                object: folder(&self.replica.shard.to_string()),
                reason: format!("an object up to entry {shipped_index} is missing").into(),
            }),
        }
    }

    fn note_damage(&mut self) {
        self.is_damaged = true;
    }
}

impl ShardShipper {
    fn new(bucket: &ClusterBucket, replica: &Arc<ShardReplica>, compared: CancellationToken) -> Self {
        Self {
            bucket: bucket.clone(),
            replica: replica.clone(),
            compared,
            end: None,
            is_clean: false,
            is_damaged: false,
        }
    }

    /// Continues a chain with all that is applied now; returns `None` if the log has lost the next entry.
    async fn ship_entries(&self, mut end: ChainEnd, uuid: &str) -> Result<Option<ChainEnd>, ShippingError> {
        let group = &self.replica.group;
        let applied = group.applied_index();
        group.keep_log_after(Some(end.last_index));
        while Some(end.last_index) < applied {
            let first_index = end.last_index + 1;
            let Some(entries) = group.export_entries(first_index, ENTRIES_BYTES_MAX).await? else {
                return Ok(None);
            };
            let last_index = entries.last_index;
            let part = LogPart::Entries { first_index, last_index, last_hash: entries.last_hash };
            // Read after the entries, so it has the spans of all their samples.
            let state = self.bucket.fence.current_state().await?;
            let directory = self.bucket.spool_dir.clone();
            let file =
                blocking(move || encoding::write_entries(&entries.commands, &state.ha_pairs, &directory))
                    .await?;
            self.upload(part, uuid, file).await?;
            end = ChainEnd { last_index, length: end.length + 1, ..end };
            group.keep_log_after(Some(last_index));
        }
        Ok(Some(end))
    }

    /// Begins a new chain.
    async fn ship_snapshot(&self, uuid: &str) -> Result<ChainEnd, ShippingError> {
        let group = &self.replica.group;
        // The copy would take the room that publishing needs.
        group.check_room()?;
        // Otherwise each retry would copy the whole head.
        self.bucket.last_test_write.check()?;
        let dropped_until_ms = self.replica.head().dropped_until_ms();
        group.keep_log_after(group.applied_index());
        let snapshot = group.export_snapshot().await?;
        let index = snapshot.index();
        let directory = self.bucket.spool_dir.clone();
        let file = blocking(move || encoding::write_snapshot(&snapshot, &directory)).await?;
        self.upload(LogPart::Snapshot { index, dropped_until_ms }, uuid, file).await?;
        info!(shard = %self.replica.shard, index, "snapshot shipped");
        Ok(ChainEnd { snapshot_index: index, dropped_until_ms, length: 0, last_index: index })
    }

    async fn upload(&self, part: LogPart, uuid: &str, file: std::fs::File) -> Result<(), ShippingError> {
        let scope = match part {
            LogPart::Entries { .. } => ManifestScope::Lasting,
            // Unlike entries, a snapshot does not bring the HA pairs along.
            LogPart::Snapshot { .. } => ManifestScope::WithHaPairs,
        };
        // The part may drop a published window, or hold samples of slots that a split has moved.
        self.bucket.manifests.flush(scope).await?;
        upload(&self.bucket, &part.path(self.replica.shard, uuid), file).await
    }
}
