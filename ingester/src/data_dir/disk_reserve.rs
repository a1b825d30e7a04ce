//! Keeps the room on the disk that publishing a window needs, so that a disk which filled while the bucket was away frees itself.
//!
//! The log is told how much it may take. When that is used up, the disk counts as full and samples are refused.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::{RaftGroup, RaftHost, WalHealth};
use control::ControlFeed;
use head::HeadStats;
use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::IngesterError;
use crate::shard::HostedShards;

/// How often the disk is measured.
const ROUND: Duration = Duration::from_millis(500);
/// Room for what is written between two rounds.
const MARGIN_BYTES: u64 = 16 << 20;
/// A build spools the text of labels as values, as an index and compressed: this many times beyond the rest of its head.
const SPOOLED_LABEL_COPIES: u64 = 4;
/// How often logs are replaced by snapshots while the disk is full.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(30);

service::metrics! {
    /// The state of an ingester's disk.
    pub(crate) struct DiskMetrics in "norn_ingester_disk" {
        /// 1 while samples are refused because only the reserve of the disk is left
        full: Gauge = "full",
        /// Space that is kept free for publishing blocks
        reserve_bytes: Gauge = "reserve_bytes",
        /// 1 while the free space cannot be measured, so that the reserve is not kept
        unmeasured: Gauge = "unmeasured",
    }
}

impl DiskMetrics {
    /// Logs only changes. A disk that cannot be measured still refuses new segments when it is full.
    fn report(&self, dir: &Path, measured: io::Result<()>) {
        let was_measured = self.unmeasured.set(i64::from(measured.is_err())) == 0;
        let dir = dir.display();
        match measured {
            Err(error) if was_measured => {
                error!(%dir, %error, "cannot measure free disk space, so none is reserved for publishing: check the volume")
            }
            Ok(()) if !was_measured => info!(%dir, "free disk space is measured again"),
            _ => {}
        }
    }
}

/// Watches the disk of this node.
pub(crate) struct DiskReserve {
    /// A directory on the disk.
    pub(crate) dir: PathBuf,
    /// The size of the control state, whose snapshot needs room too.
    pub(crate) state_bytes: Gauge,
    /// Gets what is free beyond the reserve.
    pub(crate) spare_bytes: Arc<AtomicU64>,
    pub(crate) host: Arc<RaftHost>,
    pub(crate) control: RaftGroup,
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) metrics: DiskMetrics,
}

impl DiskReserve {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), IngesterError> {
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = self.watch() => {}
        }
        Ok(())
    }

    async fn watch(&self) {
        let mut compacted: Option<Instant> = None;
        loop {
            self.metrics.report(&self.dir, self.measure().await);
            self.host.ticks().next(ROUND).await;
            let is_full = self.host.health() == WalHealth::DiskFull;
            self.metrics.full.set(i64::from(is_full));
            if is_full && compacted.is_none_or(|at| at.elapsed() >= COMPACTION_INTERVAL) {
                self.compact_logs().await;
                compacted = Some(Instant::now());
            }
        }
    }

    async fn measure(&self) -> io::Result<()> {
        let window_ms = self.feed.state().settings.as_ref().map_or(0, |settings| settings.block_duration_ms);
        let replicas = self.shards.list();
        // Shards whose blocks do not fit at the same time fail, free their files and try again.
        let largest = replicas.iter().map(|replica| {
            let late = replica.late();
            let of_late: u64 = late.heads().map(|head| room_to_publish(&head.stats(), window_ms)).sum();
            room_to_publish(&replica.head().stats(), window_ms) + of_late
        });
        let reserve = (largest.max().unwrap_or(0) + MARGIN_BYTES).cast_signed() + self.state_bytes.get();
        self.metrics.reserve_bytes.set(reserve);
        let dir = self.dir.clone();
        let free = service::blocking(move || free_bytes(&dir)).await??;
        self.host.set_room(free - reserve);
        self.spare_bytes.store((free - reserve).max(0).cast_unsigned(), Ordering::Relaxed);
        Ok(())
    }

    /// Takes snapshots of all groups: they share the log's segments, so one group's old entries keep all later ones.
    async fn compact_logs(&self) {
        let replicas = self.shards.list();
        for group in replicas.iter().map(|replica| &replica.group).chain([&self.control]) {
            if let Err(error) = group.snapshot().await {
                warn!(group = %group.id(), error = service::chain(&error), "cannot truncate the log on a full disk");
            }
        }
    }
}

/// Returns the bytes that a head needs to publish its oldest window: the block's values and the block, or a snapshot.
fn room_to_publish(head: &HeadStats, window_ms: i64) -> u64 {
    let span_ms = head.min_ms.zip(head.max_ms).map_or(0, |(min, max)| max.0.saturating_sub(min.0));
    let windows = (span_ms / window_ms.max(1)).max(1).cast_unsigned();
    2 * (head.bytes + head.spooled_bytes / windows) + SPOOLED_LABEL_COPIES * head.label_bytes
}

fn free_bytes(dir: &Path) -> io::Result<i64> {
    let disk = rustix::fs::statvfs(dir)?;
    if disk.f_blocks == 0 {
        return Err(io::Error::other("the file system reports no size"));
    }
    Ok(i64::try_from(disk.f_bavail.saturating_mul(disk.f_frsize)).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_cannot_be_measured_is_reported() {
        let dir = tempfile::tempdir().expect("a folder");
        let metrics = DiskMetrics::default();
        for (path, expected) in [(dir.path().join("gone"), 1), (dir.path().to_owned(), 0)] {
            metrics.report(&path, free_bytes(&path).map(drop));
            assert_eq!(metrics.unmeasured.get(), expected);
        }
    }
}
