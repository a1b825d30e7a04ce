//! Sends snapshots: the receiver requests one part after the other, until it has everything.
//!
//! So an interrupted transfer resumes where the receiver stopped, files that it has are not sent again, and the sender
//! keeps no state. Parts are small and sent as separate calls, so that heartbeats pass between them; all groups of a
//! node share one rate limit ([`SnapshotRateLimit`]). While a replica receives a snapshot, the log after that snapshot is kept
//! ([`SnapshotReceivers`]): otherwise the replica could need another snapshot at the end, and so on for ever.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::NodeId;
use openraft::RPCTypes;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::network::{PeerClient, RpcResult};
use crate::snapshot::SnapshotFile;
use crate::types::{RaftSnapshot, RaftVote, TypeConfig};
use crate::wire::{self, SnapshotPart, SnapshotPosition, SnapshotReply};

/// Maximum bytes of a snapshot in one message.
const PART_BYTES: u64 = 1 << 20;
/// How many times the receiver may request the same part again before the snapshot counts as damaged on this node.
const REPEATS_MAX: u32 = 3;
/// How long the log is kept for a replica that stopped requesting parts: it may return, or be installing the snapshot.
const KEPT_AFTER_PART: Duration = Duration::from_secs(60);
/// Maximum time for which the log is kept for one snapshot.
const KEPT_MAX: Duration = Duration::from_secs(3600);

/// Limits the rate at which this node sends snapshots.
pub(crate) struct SnapshotRateLimit {
    bytes_per_second: u64,
    /// When the next part may be sent.
    free_at: Mutex<Option<Instant>>,
}

impl SnapshotRateLimit {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), free_at: Mutex::default() }
    }

    /// Waits until this many bytes may be sent.
    async fn wait(&self, bytes: usize) {
        let takes = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let at = {
            let mut free_at = self.free_at.lock();
            let at = free_at.map_or_else(Instant::now, |free_at| free_at.max(Instant::now()));
            *free_at = Some(at + takes);
            at
        };
        tokio::time::sleep_until(at).await;
    }
}

/// The replicas of a group to which this node sends a snapshot.
#[derive(Default)]
pub(crate) struct SnapshotReceivers(Mutex<BTreeMap<NodeId, SnapshotProgress>>);

struct SnapshotProgress {
    /// Index of the last entry covered by the snapshot.
    index: u64,
    began: Instant,
    /// When the replica last requested a part.
    requested_at: Instant,
}

impl SnapshotReceivers {
    fn note(&self, target: NodeId, index: u64) {
        let now = Instant::now();
        let mut snapshot_receivers = self.0.lock();
        let filled = snapshot_receivers.entry(target).or_insert(SnapshotProgress {
            index,
            began: now,
            requested_at: now,
        });
        if filled.index != index {
            *filled = SnapshotProgress { index, began: now, requested_at: now };
        }
        filled.requested_at = now;
    }

    /// Returns the index after which the log must be kept for replicas that receive a snapshot.
    pub(crate) fn log_needed_after(&self) -> Option<u64> {
        let mut snapshot_receivers = self.0.lock();
        snapshot_receivers.retain(|_, filled| {
            filled.requested_at.elapsed() < KEPT_AFTER_PART && filled.began.elapsed() < KEPT_MAX
        });
        snapshot_receivers.values().map(|filled| filled.index).min()
    }
}

impl SnapshotFile {
    /// Reads the bytes at a position, at most one part.
    fn read_part(&self, position: SnapshotPosition) -> io::Result<Vec<u8>> {
        let (file, total_bytes) = match position.file {
            None => (Arc::clone(&self.file), self.total_bytes),
            Some(name) => (self.files.open(name)?, name.bytes),
        };
        let length = total_bytes.saturating_sub(position.offset).min(PART_BYTES);
        let mut data = vec![0; length as usize];
        let count = file.read_at(&mut data, position.offset)?;
        data.truncate(count);
        Ok(data)
    }
}

impl PeerClient {
    /// Sends the parts of a snapshot that the receiver lacks; returns its vote once the snapshot is installed there.
    pub(crate) async fn send_snapshot(
        &self,
        vote: RaftVote,
        snapshot: &RaftSnapshot,
    ) -> RpcResult<SnapshotResponse<TypeConfig>> {
        let file = &snapshot.snapshot;
        let index = file.meta.last_log_id.map_or(0, |id| id.index);
        let mut position = None;
        let mut repeats = 0;
        loop {
            self.network.snapshot_receivers.note(self.target, index);
            let body = self.encode_part(vote, file, position).await;
            let body = body.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
            self.network.snapshot_rate.wait(body.len()).await;
            let timeout = self.network.snapshot_timeout;
            match self.call(RPCTypes::InstallSnapshot, wire::SNAPSHOT, body, timeout).await? {
                SnapshotReply::Installed(vote) => return Ok(SnapshotResponse::new(vote)),
                SnapshotReply::Refused => {
                    let reason = "the receiver accepts a snapshot from a leader with a later term";
                    return Err(RPCError::Network(NetworkError::from_string(reason)));
                }
                SnapshotReply::Wanted(wanted) => {
                    repeats = if position == Some(wanted) { repeats + 1 } else { 0 };
                    position = Some(wanted);
                }
            }
            if repeats > REPEATS_MAX {
                tracing::error!(group = %self.network.group, place = ?position, "snapshot part damaged on this node");
                let reason = "snapshot damaged on the sender";
                return Err(RPCError::Unreachable(Unreachable::from_string(reason)));
            }
        }
    }

    async fn encode_part(
        &self,
        vote: RaftVote,
        file: &SnapshotFile,
        position: Option<SnapshotPosition>,
    ) -> io::Result<Bytes> {
        let file = file.clone();
        let encode = move || {
            let data = position.map_or(Ok(Vec::new()), |position| file.read_part(position))?;
            let part = SnapshotPart { vote, snapshot: file.id(), position, crc: crc32c::crc32c(&data) };
            Ok(wire::encode_with_rest(&part, &data))
        };
        self.network.execution.blocking(encode).await.flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_senders_together_keep_within_the_rate() {
        let snapshot_rate = SnapshotRateLimit::new(1000);
        let began = Instant::now();
        futures::future::join_all([500, 500, 1000].map(|bytes| snapshot_rate.wait(bytes))).await;
        assert_eq!(began.elapsed().as_millis(), 1000, "the first is sent at once, the last after the others");
        snapshot_rate.wait(1).await;
        assert_eq!(began.elapsed().as_millis(), 2000);
        tokio::time::sleep(Duration::from_secs(9)).await;
        snapshot_rate.wait(1).await;
        assert_eq!(began.elapsed().as_millis(), 11_000, "unused bandwidth is not saved up");
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_is_kept_for_replicas_that_receive_a_snapshot_within_limits() {
        let snapshot_receivers = SnapshotReceivers::default();
        assert_eq!(snapshot_receivers.log_needed_after(), None);
        snapshot_receivers.note(NodeId(2), 70);
        snapshot_receivers.note(NodeId(3), 90);
        assert_eq!(snapshot_receivers.log_needed_after(), Some(70));
        tokio::time::advance(KEPT_AFTER_PART / 2).await;
        snapshot_receivers.note(NodeId(3), 90);
        tokio::time::advance(KEPT_AFTER_PART / 2).await;
        assert_eq!(
            snapshot_receivers.log_needed_after(),
            Some(90),
            "the other replica stopped requesting parts"
        );
        for _ in 0..=KEPT_MAX.as_secs() / 50 {
            tokio::time::advance(Duration::from_secs(50)).await;
            snapshot_receivers.note(NodeId(3), 90);
        }
        assert_eq!(snapshot_receivers.log_needed_after(), None, "the transfer takes too long");
        snapshot_receivers.note(NodeId(3), 95);
        assert_eq!(snapshot_receivers.log_needed_after(), Some(95), "a later snapshot");
    }
}
