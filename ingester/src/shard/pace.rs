//! Decides how long a leader lets small batches gather before it proposes them. A log entry costs as much as a thousand samples.
//!
//! - Current samples are sent by all writers at the same [`storage::WRITE_TICK`]. The leader holds the first of them briefly, until
//!   the others are there too.
//! - Other senders wait for each answer, and come back soon after their entry. The leader waits only for them, and only while they
//!   keep coming. This wait grows with the time that a commit takes, so an overloaded cluster makes fewer entries.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::replica::BatchSubmission;

/// How far apart the batches of one write tick may arrive, because the clocks and the work of their writers differ.
const TICK_SPREAD: Duration = Duration::from_millis(20);
/// How long batches wait for the next sender, when commits are faster than this. Independent senders come at random times, and with
/// a shorter wait nearly each of them would get an entry of its own.
const SENDER_WAIT_MIN: Duration = Duration::from_millis(10);
/// The longest that a batch waits for an entry in flight or for other senders, when commits are fast.
const WAIT_MAX: Duration = Duration::from_millis(40);
/// The most that slow commits add to that.
const SLOW_COMMIT_WAIT_MAX: Duration = Duration::from_millis(120);
/// Batches of this size together are worth an entry at once.
pub(super) const ENOUGH_BYTES: usize = 64 << 10;

/// Passes the batches of each write tick on to the proposer together, until either queue is closed.
///
/// No other batch takes them along earlier: a rule's result would then show the next rule a scrape in one shard and not in the others.
pub(super) async fn hold_tick_batches(
    mut on_tick: mpsc::Receiver<BatchSubmission>,
    ready: mpsc::Sender<BatchSubmission>,
) {
    while let Some(first) = on_tick.recv().await {
        sleep(TICK_SPREAD).await;
        let mut next = Some(first);
        while let Some(submission) = next {
            if ready.send(submission).await.is_err() {
                return;
            }
            next = on_tick.try_recv().ok();
        }
    }
}

/// An entry whose writers were answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnsweredEntry {
    /// Its batches that were not sent at a write tick. Their senders may be back at once.
    pub(super) senders: usize,
    /// From its proposal to its answers.
    pub(super) commit_time: Duration,
}

/// Counts the batches that were not sent at a write tick.
pub(super) fn count_senders(submissions: &[BatchSubmission]) -> usize {
    submissions.iter().filter(|submission| !submission.is_on_tick).count()
}

/// The pace of one shard.
#[derive(Debug, Default)]
pub(super) struct EntryPace {
    /// The time of the last commit.
    commit_time: Duration,
    /// The senders of the last answered entry, and those that were waiting then.
    senders: usize,
}

impl EntryPace {
    /// Returns when a batch that comes now is proposed at the latest.
    pub(super) fn deadline(&self, now: Instant) -> Instant {
        now + WAIT_MAX + self.commit_time.min(SLOW_COMMIT_WAIT_MAX)
    }

    /// Returns how long these batches wait for another one; `None` if no other sender is expected.
    pub(super) fn wait_for_sender(&self, batches: usize) -> Option<Duration> {
        (batches < self.senders).then_some(self.commit_time.max(SENDER_WAIT_MIN))
    }

    /// Records that an entry was answered while other senders were waiting.
    pub(super) fn record_answer(&mut self, entry: AnsweredEntry, waiting_senders: usize) {
        self.commit_time = entry.commit_time;
        self.senders = entry.senders + waiting_senders;
    }
}
