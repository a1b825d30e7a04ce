//! The time of a group: the median of its voters' wall clocks.
//!
//! A leader that trusted only its own clock would refuse current samples if the clock is slow, and close windows too
//! early if it is fast. So each response to an append message carries the wall clock of its node, and the leader
//! extrapolates with its monotonic clock.

use model::TimestampMs;
use openraft::async_runtime::watch::WatchReceiver;

use crate::error::ConsensusError;
use crate::group::RaftGroup;

/// Returns the median; the later of two, since refusing a sample for good is worse than accepting one from the future.
fn median(mut clocks: Vec<TimestampMs>) -> TimestampMs {
    clocks.sort_unstable();
    clocks[clocks.len() / 2]
}

impl RaftGroup {
    /// Returns the median of the voters' wall clocks in milliseconds since the epoch.
    ///
    /// A new leader waits until a majority has responded; after that this sends no message. Other replicas know only
    /// their own clock.
    ///
    /// # Errors
    /// As [`Self::read_barrier`].
    pub async fn now_ms(&self) -> Result<TimestampMs, ConsensusError> {
        let running = &self.inner.running;
        let known = || {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            let voters = metrics.membership_config.membership().voter_ids();
            let others: Vec<u64> = voters.filter(|voter| *voter != metrics.id).collect();
            let mut clocks = running.follower_reports.wall_clocks(others.iter().copied());
            clocks.push(TimestampMs::now());
            let is_enough = clocks.len() > others.len().div_ceil(2);
            (clocks, is_enough)
        };
        let (mut clocks, is_enough) = known();
        if !is_enough && self.is_leader() {
            self.read_barrier().await?;
            (clocks, _) = known();
        }
        Ok(median(clocks))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::contact::{FollowerReport, FollowerReports, LeaderContact};

    #[test]
    fn one_wrong_clock_of_three_does_not_count() {
        for (clocks, now_ms) in [
            (vec![7], 7),
            (vec![-3_600_000, 7], 7),
            (vec![9, -3_600_000, 7], 7),
            (vec![9, 3_600_000, 7], 9),
            (vec![1, 2, 3, 4, 5], 3),
        ] {
            assert_eq!(
                median(clocks.iter().copied().map(TimestampMs).collect()),
                TimestampMs(now_ms),
                "{clocks:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clocks_go_on_between_two_answers() {
        let follower_reports = FollowerReports::default();
        let contact = LeaderContact::new(7);
        let heard = |node, wall_ms| {
            follower_reports.record_report(node, FollowerReport { wall_ms, ..contact.report(false) })
        };
        heard(2, TimestampMs(1000));
        tokio::time::advance(Duration::from_millis(50)).await;
        heard(3, TimestampMs(500));
        tokio::time::advance(Duration::from_millis(5)).await;
        assert_eq!(
            follower_reports.wall_clocks([2, 3, 4].into_iter()),
            [1055, 505].map(TimestampMs),
            "node 4 never responded"
        );
    }
}
