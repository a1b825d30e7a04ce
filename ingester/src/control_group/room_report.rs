//! Measures what this node's replicas take and may take, for its heartbeats. The control leader places replicas by it: see [`cluster::room`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::RaftHost;
use proto::control::{ReplicaSize, RoomReport};
use session::ClusterSession;
use tokio_util::sync::CancellationToken;

use crate::IngesterError;
use crate::shard::HostedShards;

/// How often the replicas are measured: twice for each heartbeat.
const ROUND: Duration = Duration::from_secs(1);

/// Reports the room of this node.
pub(crate) struct RoomReporter {
    pub(crate) heads_bytes_max: u64,
    /// The size of a segment of the log.
    pub(crate) segment_bytes: u64,
    /// What is free on the disk beyond its reserve; `u64::MAX` if the disk cannot be measured.
    pub(crate) spare_disk_bytes: Arc<AtomicU64>,
    pub(crate) host: Arc<RaftHost>,
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) session: Arc<ClusterSession>,
}

impl RoomReporter {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), IngesterError> {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.host.ticks().next(ROUND) => {}
            }
            self.session.report_room(self.measure());
        }
    }

    fn measure(&self) -> RoomReport {
        let mut replicas = Vec::new();
        for replica in self.shards.list() {
            let memory_bytes = replica.head_bytes();
            // What the heads have in memory is on the disk too, as their snapshot.
            let disk_bytes = memory_bytes + replica.late_bytes() + replica.head().stats().spooled_bytes;
            replicas.push(ReplicaSize { shard: replica.shard.0, memory_bytes, disk_bytes });
        }
        let held_bytes: u64 = replicas.iter().map(|size| size.memory_bytes).sum();
        // The replicas share the log, in proportion to their series. An ingester without any has one segment too.
        let log_bytes = self.host.wal_stats().segments.saturating_sub(1) * self.segment_bytes;
        for size in &mut replicas {
            size.disk_bytes += (u128::from(log_bytes) * u128::from(size.memory_bytes)
                / u128::from(held_bytes.max(1))) as u64;
        }
        let stored_bytes: u64 = replicas.iter().map(|size| size.disk_bytes).sum();
        let build_bytes = self.shards.heads_bytes().saturating_sub(held_bytes);
        RoomReport {
            memory_bytes_max: self.heads_bytes_max.saturating_sub(build_bytes),
            disk_bytes_max: stored_bytes.saturating_add(self.spare_disk_bytes.load(Ordering::Relaxed)),
            replicas,
        }
    }
}
