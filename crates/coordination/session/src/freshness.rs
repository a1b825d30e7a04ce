//! How old this process's copy of the control state is.
//!
//! The control leader answers each heartbeat with the version of its state. Once the copy has that version, it holds all that
//! was committed before the heartbeat was sent. Only this process's monotonic clock is used.

use std::collections::VecDeque;
use std::time::Instant;

use tokio::sync::watch;

/// How many versions are awaited at once. The oldest says since when the copy is behind, the newest how fresh it will be.
const AWAITED_MAX: usize = 8;

/// What heartbeats have shown about the copy.
#[derive(Default)]
pub(crate) struct StateFreshness(watch::Sender<LeaderVersions>);

#[derive(Default)]
struct LeaderVersions {
    current_at: Option<Instant>,
    /// Versions that the copy lacks, oldest first, each with the time at which its heartbeat was sent.
    awaited: VecDeque<(u64, Instant)>,
}

impl StateFreshness {
    /// Notes the leader's response to a heartbeat.
    pub(crate) fn note_leader(&self, version: u64, sent: Instant) {
        self.0.send_modify(|versions| {
            versions.awaited.truncate(AWAITED_MAX - 1);
            versions.awaited.push_back((version, sent));
        });
    }

    /// Notes the version of the copy.
    pub(crate) fn note_copy(&self, version: u64) {
        self.0.send_if_modified(|versions| {
            let reached = versions.awaited.iter().take_while(|(awaited, _)| *awaited <= version).count();
            let newest = versions.awaited.drain(..reached).next_back();
            versions.current_at = versions.current_at.max(newest.map(|(_, sent)| sent));
            newest.is_some()
        });
    }

    /// Returns the last time at which the copy is known to have had all that was committed.
    pub(crate) fn current_at(&self) -> Option<Instant> {
        self.0.borrow().current_at
    }

    /// Waits until a condition holds, which is checked whenever the copy has become fresher. Cancel-safe.
    pub(crate) async fn wait_until(&self, holds: impl Fn() -> bool) {
        let mut versions = self.0.subscribe();
        while !holds() {
            versions.changed().await.expect("the sender is borrowed");
        }
    }

    /// Waits until the copy lacks a version that the leader had at some time, and `deadline` of that time has passed. Cancel-safe.
    pub(crate) async fn behind_until(&self, deadline: impl Fn(Instant) -> Instant) {
        let mut versions = self.0.subscribe();
        loop {
            let since = versions.borrow_and_update().awaited.front().map(|(_, sent)| *sent);
            let left = since.map(|since| deadline(since).saturating_duration_since(Instant::now()));
            tokio::select! {
                biased;
                _ = versions.changed() => {}
                () = tokio::time::sleep(left.unwrap_or_default()), if left.is_some() => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_copy_is_as_fresh_as_the_last_heartbeat_whose_version_it_has() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let freshness = StateFreshness::default();
        for version in 1..=100 {
            freshness.note_leader(version * 10, at(version));
        }
        for (copy, expected) in [(9, None), (10, Some(1)), (39, Some(3)), (999, Some(7)), (1000, Some(100))] {
            freshness.note_copy(copy);
            assert_eq!(freshness.current_at(), expected.map(at), "at version {copy}");
        }
    }
}
