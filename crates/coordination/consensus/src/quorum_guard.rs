//! Pauses the messages of a leader that no majority answers.
//!
//! A leader that can send but not receive would otherwise prevent a new election for ever: each of its messages renews
//! the lease at its followers, while it commits nothing. openraft can pause such a leader too, but does so as
//! soon as its lease is over: after one stall of the process, and after each election on slow disks. This waits longer.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::group::RunningGroup;

/// Number of leases without a response of a majority before the pause starts.
const LEASES_BEFORE_PAUSE: u32 = 2;

/// Length of the pause in leases: one to expire, the rest to elect another leader.
const LEASES_OF_PAUSE: u32 = 2;

/// Number of leases after a pause in which no other starts. Without this, one pause would follow the other, and no follower
/// could ever answer.
const LEASES_BETWEEN_PAUSES: u32 = 4;

/// Whether this leader currently pauses its messages.
#[derive(Default)]
pub(crate) struct QuorumGuard {
    paused_until: Mutex<Option<Instant>>,
}

impl QuorumGuard {
    pub(crate) fn is_paused(&self) -> bool {
        self.paused_until.lock().is_some_and(|paused_until| Instant::now() < paused_until)
    }

    /// Returns whether the last pause is so recent that followers may not have answered yet.
    fn ended_recently(&self, lease: Duration) -> bool {
        self.paused_until
            .lock()
            .is_some_and(|paused_until| Instant::now() < paused_until + lease * LEASES_BETWEEN_PAUSES)
    }

    fn pause_for(&self, duration: Duration) {
        *self.paused_until.lock() = Some(Instant::now() + duration);
    }
}

/// A term in which this replica leads other voters.
struct LedTerm {
    term: u64,
    /// The age of the last message that a majority has confirmed.
    confirmed_ago: Option<Duration>,
}

/// Returns `None` for a follower and for the only voter, which need no answers.
fn find_led_term(running: &RunningGroup) -> Option<LedTerm> {
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    let leads_others =
        metrics.state.is_leader() && metrics.membership_config.membership().voter_ids().nth(1).is_some();
    leads_others.then(|| LedTerm {
        term: metrics.current_term,
        confirmed_ago: metrics.last_quorum_acked.map(|confirmed| confirmed.into_inner().elapsed()),
    })
}

/// Checks for answers of a majority while the group runs.
pub(crate) async fn watch(running: &RunningGroup, lease: Duration) {
    let mut leading_since: Option<(u64, Instant)> = None;
    loop {
        running.ticks.next(lease / 2).await;
        let Some(LedTerm { term, confirmed_ago }) = find_led_term(running) else {
            leading_since = None;
            continue;
        };
        if leading_since.is_none_or(|(since, _)| since != term) {
            leading_since = Some((term, Instant::now()));
        }
        let since = leading_since.map_or(Duration::ZERO, |(_, since)| since.elapsed());
        let since_confirmed = confirmed_ago.map_or(since, |confirmed| confirmed.min(since));
        let disk_allowance = running.election_timer.disk_allowance(running.majority_sync_time());
        let timeout = lease * LEASES_BEFORE_PAUSE + disk_allowance;
        if since_confirmed > timeout && !running.quorum_guard.ended_recently(lease) {
            tracing::warn!(group = %running.id, term, ?since_confirmed, "no quorum; leader pauses messages");
            running.quorum_guard.pause_for(lease * LEASES_OF_PAUSE);
        }
    }
}
