//! Decides when a replica stands for election.
//!
//! openraft's own timer is off. Its timeout is fixed, so where saving a vote takes longer than that, each election is
//! overtaken by the next. This timer waits for the election timeout after the last message of a leader, and adapts:
//!
//! - It stands still while a vote is saved, and then allows for the disks that a majority needs: as slow as probes found them,
//!   and at least as slow as this replica's.
//! - It doubles with each further term that passes without a working leader.
//!
//! An attempt begins with a pre-vote, so one that comes too early disturbs nobody. Safety does not depend on this timer.

use std::time::Duration;

use model::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::group::RunningGroup;
use crate::types::RaftVote;

/// How often the timeout doubles.
const DOUBLINGS_MAX: u32 = 2;
/// The most that is added for slow disks, in election timeouts. A disk that hung for long says little about the others.
const DISK_ALLOWANCE_TIMEOUTS_MAX: u32 = 10;
/// The random delay that keeps replicas from standing together is at most this many thousandths of the timeout.
const JITTER_PER_MILLE_MAX: u64 = 300;
/// An attempt that has changed no vote is repeated this many times in one timeout, less the random delay.
const ATTEMPTS_PER_TIMEOUT: u32 = 4;

/// The election timer of one replica.
pub(crate) struct ElectionTimer {
    timeout: Duration,
    state: Mutex<TimerState>,
}

struct TimerState {
    /// When a leader was last heard, or a vote was saved.
    restarted: Instant,
    /// The node for which a vote is being saved. The Raft task does nothing else meanwhile.
    saving_for: Option<NodeId>,
    /// How long saving the last vote took; `None` once a leader works.
    save_time: Option<Duration>,
    /// The term of the last saved vote.
    term: u64,
    /// How many terms have begun since a leader worked.
    terms_without_leader: u32,
}

impl ElectionTimer {
    pub(crate) fn new(timeout: Duration) -> Self {
        let state = TimerState {
            restarted: Instant::now(),
            saving_for: None,
            save_time: None,
            term: 0,
            terms_without_leader: 0,
        };
        Self { timeout, state: Mutex::new(state) }
    }

    /// Stops the timer while `saving` makes a vote durable.
    pub(crate) async fn while_saving<T>(&self, vote: &RaftVote, saving: impl Future<Output = T>) -> T {
        let began = Instant::now();
        self.state.lock().saving_for = Some(NodeId(vote.leader_id.node_id));
        let outcome = saving.await;
        let mut state = self.state.lock();
        state.saving_for = None;
        state.restarted = Instant::now();
        state.save_time = Some(began.elapsed());
        state.terms_without_leader += u32::from(vote.leader_id.term > state.term);
        state.term = vote.leader_id.term;
        outcome
    }

    /// Returns the node for which a vote is being saved.
    pub(crate) fn saving_for(&self) -> Option<NodeId> {
        self.state.lock().saving_for
    }

    /// Restarts the timer: this replica leads, or has accepted a message of its leader.
    pub(crate) fn restart(&self) {
        self.state.lock().restarted = Instant::now();
    }

    /// Returns to the usual timeout: the leader has committed an entry of its own.
    pub(crate) fn leader_works(&self) {
        let mut state = self.state.lock();
        state.save_time = None;
        state.terms_without_leader = 0;
    }

    /// Returns how long other replicas may take to save the votes of the current election; zero without one.
    ///
    /// A voter saves twice, for the candidate and for the leader that it became, and each time may wait for an earlier sync.
    pub(crate) fn disk_allowance(&self, majority_sync_time: Duration) -> Duration {
        let Some(save_time) = self.state.lock().save_time else { return Duration::ZERO };
        let allowance = (save_time * 2).max(majority_sync_time.saturating_mul(4));
        allowance.min(self.timeout * DISK_ALLOWANCE_TIMEOUTS_MAX)
    }

    /// Returns the time until an election is due; zero if it is.
    fn remaining(&self, jitter: Duration, majority_sync_time: Duration) -> Duration {
        let disk_allowance = self.disk_allowance(majority_sync_time);
        let state = self.state.lock();
        if state.saving_for.is_some() {
            return self.timeout;
        }
        let doublings = state.terms_without_leader.saturating_sub(1).min(DOUBLINGS_MAX);
        let wait = (self.timeout + jitter) * (1 << doublings) + disk_allowance;
        wait.saturating_sub(state.restarted.elapsed())
    }
}

/// Starts elections when they are due; returns when the group has stopped.
pub(crate) async fn run(running: &RunningGroup) {
    let timer = &running.election_timer;
    for attempt in 0_u64.. {
        let random = running.wal.execution().random(u64::from(running.id.0) << 32 | attempt);
        let jitter = timer.timeout.mul_f64((random % JITTER_PER_MILLE_MAX) as f64 / 1000.0);
        loop {
            if running.raft.is_leader() {
                timer.restart();
            }
            if running.follower_reports.confirmation(&running.raft.metrics().borrow_watched()).is_some() {
                timer.leader_works();
            }
            let remaining = timer.remaining(jitter, running.majority_sync_time());
            if remaining.is_zero() {
                break;
            }
            // The wait shrinks when a leader begins to work. While heartbeats come, a tick is always first.
            let now = Instant::now();
            sleep_until(running.ticks.after(now, timer.timeout / 2).min(now + remaining)).await;
        }
        // A recreated or copied replica stands only once it holds everything that it had before.
        let may_stand = running.promises.are_kept_by(&running.log) && running.vote_guard.is_trusted();
        let pre_vote = true;
        if may_stand && running.raft.trigger().elect(pre_vote).await.is_err() {
            return;
        }
        sleep(timer.timeout / ATTEMPTS_PER_TIMEOUT + jitter).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_timer_allows_for_slow_disks_and_failed_terms_until_a_leader_works() {
        let timer = ElectionTimer::new(Duration::from_secs(1));
        let remaining_ms = || timer.remaining(Duration::ZERO, Duration::ZERO).as_millis();
        assert_eq!(remaining_ms(), 1000);
        for (term, save_ms, expected_ms) in
            [(1, 0, 1000), (1, 800, 2600), (2, 0, 2000), (3, 0, 4000), (4, 0, 4000), (4, 60_000, 14_000)]
        {
            let saving = sleep(Duration::from_millis(save_ms));
            timer.while_saving(&RaftVote::new(term, 1), saving).await;
            assert_eq!(remaining_ms(), expected_ms, "term {term}, saved in {save_ms} ms");
        }
        timer.leader_works();
        assert_eq!(remaining_ms(), 1000);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(remaining_ms(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fast_candidate_waits_for_the_slow_voter_that_it_needs() {
        let timer = ElectionTimer::new(Duration::from_secs(1));
        let remaining_ms = || timer.remaining(Duration::ZERO, Duration::from_secs(1)).as_millis();
        assert_eq!(remaining_ms(), 1000, "a dead leader is missed as early as ever");
        timer.while_saving(&RaftVote::new(1, 1), std::future::ready(())).await;
        assert_eq!(remaining_ms(), 5000);
    }
}
