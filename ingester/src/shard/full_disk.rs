//! Tells a shard whose disks stay full, and which must publish early, from one whose disks are full for a moment.

use std::time::Duration;

use tokio::time::Instant;

/// For this long a replica with room may still take over, or a snapshot may free enough.
const FULL_DISK_DELAY: Duration = Duration::from_secs(10);

/// Measures for how long full disks have refused a shard's samples without a break.
#[derive(Clone, Copy, Default)]
pub(super) struct FullDiskTimer {
    full_since: Option<Instant>,
}

impl FullDiskTimer {
    /// Records whether the disks are full now.
    pub(super) fn record(&mut self, is_full: bool) {
        self.full_since = is_full.then(|| self.full_since.unwrap_or_else(Instant::now));
    }

    /// Returns whether only a cut can still make room.
    pub(super) fn is_stalled(self) -> bool {
        self.full_since.is_some_and(|since| since.elapsed() >= FULL_DISK_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_moment_with_room_restarts_the_delay() {
        let mut timer = FullDiskTimer::default();
        let mut stalls = Vec::new();
        for is_full in [true, true, false, true, true, true, false] {
            tokio::time::advance(FULL_DISK_DELAY / 2).await;
            timer.record(is_full);
            stalls.push(timer.is_stalled());
        }
        assert_eq!(stalls, [false, false, false, false, false, true, false]);
    }
}
