//! What a group does while disks are full. Room comes back only through the log, so the entries that free it must still commit.
//!
//! - Callers ask [`RaftGroup::check_room`] before they propose more data. Other commands pass while the log has space.
//! - A follower with a full disk takes a limited amount of entries: those that were under way, and those that free room.
//!   It reaches the limit only if the leader goes on with a majority that has room.
//! - It then waits for a snapshot that is no larger than its own.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use model::NodeId;
use wal::{GroupId, WalHealth};

use crate::error::ConsensusError;
use crate::group::{RaftGroup, RunningGroup};

/// How many bytes of messages with entries a shard's follower takes once its disk is full.
const ALLOWANCE_BYTES: u64 = 16 << 20;
/// A follower that has not answered for this long is not counted on.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Bytes of entries that a follower has taken since its disk became full.
#[derive(Default)]
pub(crate) struct TakenWhileFull(AtomicU64);

impl RunningGroup {
    pub(crate) fn disk_is_full(&self) -> bool {
        self.wal.health() == WalHealth::DiskFull
    }

    /// Decides whether this follower takes a message with entries.
    pub(crate) fn admit_entries(&self, bytes: u64) -> Result<(), ConsensusError> {
        let taken = &self.taken_while_full.0;
        if !self.disk_is_full() {
            taken.store(0, Ordering::Relaxed);
            return Ok(());
        }
        // The control group's entries are small, and no block is published without them.
        let is_allowed = self.id == GroupId::CONTROL || taken.load(Ordering::Relaxed) < ALLOWANCE_BYTES;
        if !is_allowed || self.wal.is_out_of_space() {
            return Err(ConsensusError::DiskFull);
        }
        taken.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Decides whether this follower receives the files of a snapshot, which take `files_bytes` together.
    pub(crate) fn admit_snapshot(&self, files_bytes: u64) -> Result<(), ConsensusError> {
        let own_bytes = || self.machine.shared.newest_covering(None).map_or(0, |own| own.files.bytes());
        if self.disk_is_full() && files_bytes > own_bytes() {
            return Err(ConsensusError::DiskFull);
        }
        Ok(())
    }
}

impl RaftGroup {
    /// Checks, as the leader, that this node and a majority have room for more data.
    ///
    /// # Errors
    /// [`ConsensusError::DiskFull`].
    pub fn check_room(&self) -> Result<(), ConsensusError> {
        let running = &self.inner.running;
        if running.disk_is_full() {
            return Err(ConsensusError::DiskFull);
        }
        if !running.follower_reports.any_disk_is_full() || !self.is_leader() {
            return Ok(());
        }
        let status = self.status();
        let follower = |node: &NodeId| status.followers.get(node);
        let is_full = |node: &NodeId| follower(node).is_some_and(|follower| follower.disk_is_full);
        let responds = |node: &NodeId| {
            follower(node).and_then(|follower| follower.silence).is_some_and(|silence| silence < SILENCE_MAX)
        };
        let with_room =
            status.voters.iter().filter(|node| **node == running.me || (responds(node) && !is_full(node)));
        if status.voters.iter().any(is_full) && with_room.count() * 2 <= status.voters.len() {
            return Err(ConsensusError::DiskFull);
        }
        Ok(())
    }
}
