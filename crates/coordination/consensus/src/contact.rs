//! How stale a replica's state may be, without assuming synchronised clocks.
//!
//! 1. Each response to an append message carries the time of the follower's clock.
//! 2. The leader's next message returns the newest such time, and says how long ago a majority last confirmed the
//!    leader: up to then it knew every entry that was acknowledged as committed.
//! 3. So once the follower has applied what the message calls committed, its state holds everything acknowledged before
//!    that time minus that age. Delayed messages only make the state look older.
//!
//! All times count a suspend of the machine ([`UptimeClock`]). Those in messages are microseconds since the follower started the group, together with a number that identifies this
//! start: times from before a restart are ignored.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::OnceLock;
use std::time::Duration;

use model::TimestampMs;
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::types::{RaftVote, TypeConfig};
use crate::uptime::UptimeClock;

/// Maximum number of remembered times whose commits may not be applied yet.
const PENDING_MAX: usize = 32;
/// Minimum distance between them.
const PENDING_SPACING: Duration = Duration::from_millis(10);
/// A follower that answers after a silence of this length has been away.
const ABSENCE_MIN: Duration = Duration::from_secs(1);

/// Time of a follower's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FollowerClock {
    /// Identifies the start of the group, from which the time counts.
    start: u64,
    time_us: u64,
}

/// Sent with each response to an append message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FollowerReport {
    pub(crate) clock: FollowerClock,
    /// Wall clock in milliseconds since the epoch.
    pub(crate) wall_ms: TimestampMs,
    /// Whether the follower's disk is full.
    pub(crate) disk_is_full: bool,
}

/// Sent with each append message: how recent the leader's knowledge is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderReport {
    /// Newest time of the receiver's clock that the leader has seen.
    echo: FollowerClock,
    confirmation: Option<LeaderConfirmation>,
}

impl LeaderReport {
    /// Returns whether the leader has committed an entry of its own.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.confirmation.is_some()
    }
}

/// When a majority last confirmed this leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaderConfirmation {
    /// Time since the last confirmation.
    unconfirmed_us: u64,
    /// Last entry committed by then, or later.
    committed: u64,
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// The leader's side: the latest reports of the followers, and when they arrived.
#[derive(Default)]
pub(crate) struct FollowerReports {
    newest: Mutex<BTreeMap<u64, (FollowerReport, Instant)>>,
    /// Which leader each node last confirmed, and when the confirmed message was sent.
    confirmations: Mutex<BTreeMap<u64, (RaftVote, Duration)>>,
    pub(crate) clock: UptimeClock,
    /// Wakes when a follower answers that has been away.
    pub(crate) returned: Notify,
    metrics: OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>,
}

impl FollowerReports {
    /// Sets the metrics of the group, which are created after this.
    pub(crate) fn watch(&self, metrics: WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>) {
        assert!(self.metrics.set(metrics).is_ok(), "metrics are set once");
    }

    /// Records the report in a follower's response.
    pub(crate) fn record_report(&self, node: u64, report: FollowerReport) {
        let mut newest = self.newest.lock();
        if newest.get(&node).is_none_or(|(_, heard)| heard.elapsed() >= ABSENCE_MIN) {
            self.returned.notify_one();
        }
        let before = newest.get(&node).map(|(before, _)| before.clock);
        if before
            .is_none_or(|before| before.start != report.clock.start || before.time_us < report.clock.time_us)
        {
            newest.insert(node, (report, Instant::now()));
        }
    }

    /// Records that a node accepted a message that the leader with this vote sent at `sent`, a time of [`Self::clock`].
    pub(crate) fn accepted(&self, node: u64, vote: RaftVote, sent: Duration) {
        self.confirmations.lock().insert(node, (vote, sent));
    }

    /// Returns how long ago a majority last followed this leader: until then no other node can have been elected.
    ///
    /// openraft has such a time too (`last_quorum_acked`), but on a clock that stands still while the machine is suspended.
    pub(crate) fn unconfirmed_for(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
        let now = self.clock.now();
        let confirmations = self.confirmations.lock();
        let time = |voter: &u64| {
            let confirmation = confirmations.get(voter).filter(|(vote, _)| *vote == metrics.vote);
            if *voter == metrics.id { Some(now) } else { confirmation.map(|(_, sent)| *sent) }
        };
        let of_majority = |voters: &BTreeSet<u64>| {
            let mut times: Vec<Option<Duration>> = voters.iter().map(time).collect();
            times.sort_unstable();
            times.get(times.len().saturating_sub(1) / 2).copied().flatten()
        };
        let confirmed =
            metrics.membership_config.membership().get_joint_config().iter().map(of_majority).min();
        Some(now.saturating_sub(confirmed.flatten()?))
    }

    /// Returns when this leader was last confirmed; `None` if this node does not lead, or may not know yet what its
    /// predecessors committed.
    pub(crate) fn confirmation(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<LeaderConfirmation> {
        // One term may have several leaders in turn, so compare leader ids, not terms.
        let committed = metrics.cluster_committed.filter(|id| id.leader_id == metrics.vote.leader_id)?;
        let unconfirmed = self.unconfirmed_for(metrics).filter(|_| metrics.state.is_leader())?;
        Some(LeaderConfirmation { unconfirmed_us: micros(unconfirmed), committed: committed.index })
    }

    /// Returns the index of the last entry that a node has confirmed to this leader.
    pub(crate) fn matched_index(&self, node: u64) -> Option<u64> {
        self.metrics.get()?.borrow_watched().replication.as_ref()?.get(&node)?.map(|id| id.index)
    }

    /// Returns the current wall clocks of these nodes, as far as known.
    pub(crate) fn wall_clocks(&self, nodes: impl Iterator<Item = u64>) -> Vec<TimestampMs> {
        let newest = self.newest.lock();
        let now = |(report, heard): &(FollowerReport, Instant)| {
            report.wall_ms.saturating_add(i64::try_from(heard.elapsed().as_millis()).unwrap_or(i64::MAX))
        };
        nodes.filter_map(|node| newest.get(&node)).map(now).collect()
    }

    /// Returns whether the last report of a node said that its disk is full.
    pub(crate) fn disk_is_full(&self, node: u64) -> bool {
        self.newest.lock().get(&node).is_some_and(|(report, _)| report.disk_is_full)
    }

    /// Returns whether the last report of any node said that its disk is full.
    pub(crate) fn any_disk_is_full(&self) -> bool {
        self.newest.lock().values().any(|(report, _)| report.disk_is_full)
    }

    /// Returns the report for the next message to a node.
    pub(crate) fn report_for(&self, node: u64) -> LeaderReport {
        let echo = self.newest.lock().get(&node).map(|(report, _)| report.clock).unwrap_or_default();
        // Read after the echo, so that it includes what was committed when the echo arrived.
        let confirmation =
            self.metrics.get().and_then(|metrics| self.confirmation(&metrics.borrow_watched()));
        LeaderReport { echo, confirmation }
    }
}

/// The follower's side: when it last heard from a leader, and how stale its state is.
pub(crate) struct LeaderContact {
    start: u64,
    uptime: UptimeClock,
    seen: Mutex<ContactTimes>,
}

#[derive(Default)]
struct ContactTimes {
    /// When a leader's message was last accepted.
    heard: Option<Instant>,
    /// Everything acknowledged before this time is applied.
    fresh: Option<Duration>,
    /// Times that become `fresh` once the entry with this index is applied.
    pending: VecDeque<(Duration, u64)>,
}

impl LeaderContact {
    /// Starts a clock; `start` is unique among all starts of this replica.
    pub(crate) fn new(start: u64) -> Self {
        Self { start, uptime: UptimeClock::default(), seen: Mutex::default() }
    }

    /// Records the report in a leader's message.
    pub(crate) fn record_leader_report(&self, leader_report: LeaderReport) {
        let Some(confirmation) =
            leader_report.confirmation.filter(|_| leader_report.echo.start == self.start)
        else {
            return;
        };
        let time =
            Duration::from_micros(leader_report.echo.time_us.saturating_sub(confirmation.unconfirmed_us));
        let pending = &mut self.seen.lock().pending;
        if pending.back().is_some_and(|(last, _)| time < *last + PENDING_SPACING) {
            return;
        }
        if pending.len() == PENDING_MAX {
            // Half of them still cover the whole time by which applying may lag.
            let mut position = 0;
            pending.retain(|_| {
                position += 1;
                position % 2 == 0
            });
        }
        pending.push_back((time, confirmation.committed));
    }

    /// Records that a leader's message was accepted.
    pub(crate) fn accepted(&self) {
        self.seen.lock().heard = Some(Instant::now());
    }

    /// Returns the report for the next response.
    pub(crate) fn report(&self, disk_is_full: bool) -> FollowerReport {
        FollowerReport { clock: self.clock(), wall_ms: TimestampMs::now(), disk_is_full }
    }

    fn clock(&self) -> FollowerClock {
        FollowerClock { start: self.start, time_us: micros(self.uptime.now()) }
    }

    /// Returns the time since a leader's message was last accepted.
    pub(crate) fn silence(&self) -> Option<Duration> {
        self.seen.lock().heard.map(|heard| heard.elapsed())
    }

    /// Returns the maximum staleness of a leader's state, given the last applied entry.
    pub(crate) fn leader_staleness(
        &self,
        confirmation: LeaderConfirmation,
        applied: Option<u64>,
    ) -> Option<Duration> {
        self.record_leader_report(LeaderReport { echo: self.clock(), confirmation: Some(confirmation) });
        self.staleness(applied)
    }

    /// Returns the maximum staleness of the state, given the last applied entry.
    pub(crate) fn staleness(&self, applied: Option<u64>) -> Option<Duration> {
        let ContactTimes { fresh, pending, .. } = &mut *self.seen.lock();
        while let Some((time, _)) = pending.front().filter(|(_, committed)| applied >= Some(*committed)) {
            *fresh = (*fresh).max(Some(*time));
            pending.pop_front();
        }
        fresh.map(|fresh| self.uptime.since(fresh))
    }
}

#[cfg(test)]
mod tests {
    use openraft::{Membership, ServerState, StoredMembership};

    use super::*;
    use crate::types::{from_wal_id, from_wal_vote};

    /// Returns the metrics of node 7, which leads in term 3.
    fn metrics_of_leader(voters: Vec<BTreeSet<u64>>) -> RaftMetrics<TypeConfig> {
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(7);
        metrics.state = ServerState::Leader;
        metrics.current_term = 3;
        metrics.vote = from_wal_vote(wal::SavedVote { term: 3, node: 7, committed: true });
        let membership = Membership::new_with_defaults(voters, []);
        metrics.membership_config = StoredMembership::new(None, membership).into();
        metrics
    }

    #[test]
    fn a_leader_knows_the_committed_index_once_its_own_entry_is_committed() {
        let mut metrics = metrics_of_leader(vec![BTreeSet::from([7])]);
        let mut confirmation = |node| {
            metrics.cluster_committed = Some(from_wal_id(wal::LogId { term: 3, node, index: 9 }));
            FollowerReports::default().confirmation(&metrics).map(|confirmation| confirmation.committed)
        };
        assert_eq!(confirmation(2), None, "another node led earlier in the same term");
        assert_eq!(confirmation(7), Some(9));
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_confirmed_by_a_majority_of_each_set_of_voters() {
        let follower_reports = FollowerReports::default();
        let confirmed_seconds = |voters: &[&[u64]]| {
            let voters = voters.iter().map(|set| set.iter().copied().collect()).collect();
            let age = follower_reports.unconfirmed_for(&metrics_of_leader(voters));
            age.map(|age| (follower_reports.clock.now() - age).as_secs())
        };
        let vote = from_wal_vote(wal::SavedVote { term: 3, node: 7, committed: true });
        for (node, seconds) in [(1, 10), (2, 20), (3, 30)] {
            follower_reports.accepted(node, vote, Duration::from_secs(seconds));
        }
        follower_reports.accepted(
            4,
            from_wal_vote(wal::SavedVote { term: 2, node: 7, committed: true }),
            Duration::ZERO,
        );
        tokio::time::advance(Duration::from_secs(50)).await;
        assert_eq!(confirmed_seconds(&[&[7]]), Some(50), "alone");
        assert_eq!(confirmed_seconds(&[&[1, 7]]), Some(10));
        assert_eq!(confirmed_seconds(&[&[1, 2, 7]]), Some(20));
        assert_eq!(confirmed_seconds(&[&[1, 2, 3]]), Some(20), "node 7 no longer votes");
        assert_eq!(confirmed_seconds(&[&[1, 2, 3, 7]]), Some(20));
        assert_eq!(confirmed_seconds(&[&[2, 3, 7], &[1, 7]]), Some(10), "joint membership");
        assert_eq!(confirmed_seconds(&[&[4, 7]]), None, "confirmed in another term");
    }
}
