//! Measures how long the disk takes to make a batch durable, so that a slow or hung one can be told from a fast one.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time is the median of this many syncs, so that two slow ones do not count.
const SYNCS_KEPT: usize = 5;
/// Older syncs say nothing about the disk now.
const SYNC_AGE_MAX: Duration = Duration::from_secs(60);

/// The times of the last syncs, each with its write.
#[derive(Default)]
pub(crate) struct SyncTimes(Mutex<RecentSyncs>);

#[derive(Default)]
struct RecentSyncs {
    /// Since when the writer has worked without finishing a sync; `None` while it waits for commands.
    busy_since: Option<Instant>,
    /// When each sync ended, and how long it took.
    finished: VecDeque<(Instant, Duration)>,
}

impl SyncTimes {
    /// Notes that the writer has taken commands.
    pub(crate) fn begin(&self) {
        self.0.lock().busy_since = Some(Instant::now());
    }

    /// Notes that what the writer has written is durable.
    pub(crate) fn synced(&self) {
        let now = Instant::now();
        let mut recent = self.0.lock();
        let Some(began) = recent.busy_since.replace(now) else { return };
        if recent.finished.len() == SYNCS_KEPT {
            recent.finished.pop_front();
        }
        recent.finished.push_back((now, now - began));
    }

    /// Notes that the writer waits for commands.
    pub(crate) fn rest(&self) {
        self.0.lock().busy_since = None;
    }

    pub(crate) fn current(&self) -> Duration {
        let recent = self.0.lock();
        let young = recent.finished.iter().filter(|(ended, _)| ended.elapsed() < SYNC_AGE_MAX);
        let mut times: Vec<Duration> = young.map(|(_, time)| *time).collect();
        times.sort_unstable();
        let median = times.get(times.len().saturating_sub(1) / 2).copied();
        median.max(recent.busy_since.map(|since| since.elapsed())).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_or_hung_disk_shows_and_a_single_slow_sync_does_not() {
        let times = SyncTimes::default();
        for (sync_ms, expected_ms) in [(2, 2), (2, 2), (900, 2), (800, 2), (700, 700)] {
            times.begin();
            tokio::time::advance(Duration::from_millis(sync_ms)).await;
            times.synced();
            times.rest();
            assert_eq!(times.current().as_millis(), expected_ms);
        }
        tokio::time::advance(SYNC_AGE_MAX).await;
        assert_eq!(times.current(), Duration::ZERO);
        times.begin();
        tokio::time::advance(Duration::from_secs(7)).await;
        assert_eq!(times.current(), Duration::from_secs(7));
    }
}
