//! Gathers the waiting batches of one shard into log entries, proposes them, and answers their writers.
//!
//! 1. Small batches gather while an entry is in flight, and for as long as `pace` expects more.
//! 2. The entry gets the leader's time, so that all replicas judge the age of its samples alike.
//! 3. Raft writes it to a majority of disks, and `machine` applies it. Only then do the writers get their outcomes.
//!
//! Entries are proposed in the order in which their batches were ready. A proposal that fails is not repeated here, since
//! this node may no longer lead. The writers get the error, and send their batches again. If the entry had reached the next
//! leader, it is committed all the same, and the second copy of its samples counts as duplicates.

use std::sync::Arc;

use super::outcomes::{decode_misplaced, decode_outcomes};
use batch::{BatchOutcome, KnownRefs};
use bytes::Bytes;
use consensus::{AppliedCommand, ConsensusError};
use control::ControlFeed;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use head::Head;
use model::{ShardId, TimestampMs};
use proto::append::AppendError;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{Span, info_span};

use super::command::{BATCHES_MAX, ShardCommand};
use super::pace::{AnsweredEntry, ENOUGH_BYTES, EntryPace, count_senders, hold_tick_batches};
use super::replica::{BatchQueues, BatchSubmission, ShardReplica};
use crate::sending::ConfiguredReceivers;
use peers::PeerAddresses;

/// How many bytes of batches one entry gathers at most (a single larger batch is an entry of its own).
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// The maximum number of entries in flight per shard.
const ENTRIES_IN_FLIGHT_MAX: usize = 4;

type EntriesInFlight = FuturesUnordered<BoxFuture<'static, AnsweredEntry>>;

/// Runs until shutdown; batches still queued are then dropped, which fails them.
pub(crate) async fn run(
    replica: Arc<ShardReplica>,
    addresses: Arc<PeerAddresses>,
    feed: Arc<ControlFeed>,
    receivers: ConfiguredReceivers,
    queues: BatchQueues,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    // Both share a task, so that the batches of a tick are all ready when the first is taken.
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        () = hold_tick_batches(queues.on_tick, replica.ready_queue.clone()) => {}
        () = propose_entries(&replica, &addresses, &feed, &receivers, queues.ready) => {}
    }
    Ok(())
}

async fn propose_entries(
    replica: &Arc<ShardReplica>,
    addresses: &Arc<PeerAddresses>,
    feed: &Arc<ControlFeed>,
    receivers: &ConfiguredReceivers,
    mut queue: mpsc::Receiver<BatchSubmission>,
) {
    let mut pace = EntryPace::default();
    let mut in_flight = EntriesInFlight::new();
    loop {
        tokio::select! {
            Some(entry) = in_flight.next() => pace.record_answer(entry, queue.len()),
            // At the limit the queue grows, so a slow shard makes larger entries instead of more.
            first = queue.recv(), if in_flight.len() < ENTRIES_IN_FLIGHT_MAX => {
                let Some(first) = first else { return };
                let submissions = gather_batches(first, &mut queue, &mut in_flight, &mut pace).await;
                // Awaited here, not concurrently with other entries, so that batches keep their order when a new leader has to
                // ask for the time.
                let now_ms = prepare_entry(replica, feed, receivers).await;
                let proposal = PendingProposal { replica: replica.clone(), feed: feed.clone(), submissions };
                in_flight.push(Box::pin(proposal.commit(now_ms, addresses.clone())));
            }
        }
    }
}

/// Brings the log's late window, rules and receivers up to date, and returns the time for the next entry.
pub(crate) async fn prepare_entry(
    replica: &ShardReplica,
    feed: &ControlFeed,
    receivers: &ConfiguredReceivers,
) -> Result<TimestampMs, ConsensusError> {
    if let Some(window_ms) = feed.state().settings.as_ref().map(|settings| settings.late_window_ms()) {
        if replica.late().window_ms != Some(window_ms) {
            replica.group.propose(ShardCommand::LateWindow { window_ms }.encode()).await?;
        }
        // After the late window: the snapshot format of the strict rules includes it.
        if !replica.head().is_strict() {
            replica.group.propose(ShardCommand::StrictRules.encode()).await?;
        }
    }
    receivers.add_positions(replica, &feed.state()).await?;
    replica.group.now_ms().await
}

/// Collects the batches of the next entry, and waits for more while that is worth the delay.
async fn gather_batches(
    first: BatchSubmission,
    queue: &mut mpsc::Receiver<BatchSubmission>,
    in_flight: &mut EntriesInFlight,
    pace: &mut EntryPace,
) -> Vec<BatchSubmission> {
    let deadline = pace.deadline(Instant::now());
    let mut bytes = first.batch.len();
    let mut submissions = vec![first];
    while bytes < ENTRY_BYTES_MAX && submissions.len() < BATCHES_MAX {
        if let Ok(next) = queue.try_recv() {
            bytes += next.batch.len();
            submissions.push(next);
            continue;
        }
        if bytes >= ENOUGH_BYTES {
            break;
        }
        let until = if !in_flight.is_empty() {
            // The shard is busy, so more batches are likely to come.
            deadline
        } else if let Some(wait) = pace.wait_for_sender(submissions.len()) {
            // The senders of the last entry were just answered, and not all of them are back yet.
            deadline.min(Instant::now() + wait)
        } else {
            // Nobody else is expected, so waiting would only add latency.
            break;
        };
        tokio::select! {
            biased;
            // Earlier entries answer their writers only while they are polled.
            Some(entry) = in_flight.next() => pace.record_answer(entry, count_senders(&submissions) + queue.len()),
            Some(next) = queue.recv() => {
                bytes += next.batch.len();
                submissions.push(next);
            }
            () = sleep_until(until) => break,
        }
    }
    submissions
}

/// An entry in flight.
struct PendingProposal {
    replica: Arc<ShardReplica>,
    feed: Arc<ControlFeed>,
    submissions: Vec<BatchSubmission>,
}

impl PendingProposal {
    /// Proposes the entry with the time `now_ms`, and answers all of its writers, whether it succeeds or fails.
    async fn commit(
        mut self,
        now_ms: Result<TimestampMs, ConsensusError>,
        addresses: Arc<PeerAddresses>,
    ) -> AnsweredEntry {
        let started_at = Instant::now();
        let senders = count_senders(&self.submissions);
        let spans = self.begin_commit_spans();
        let known_refs = self.replace_known_labels();
        let result = match now_ms {
            Ok(now_ms) => self.propose(now_ms).await,
            Err(error) => Err(error),
        };
        drop(spans);
        match result {
            Ok(applied) => respond_to_all(self.submissions, known_refs, decode_outcomes(applied.response)),
            // The entry may still be committed, by this leader or the next. The writers' retry is safe either way.
            Err(error) => {
                let refusal = to_append_error(&error, &addresses);
                for submission in self.submissions {
                    // The receiver is gone if the client's stream broke.
                    drop(submission.response.send(Err(refusal.clone())));
                }
            }
        }
        AnsweredEntry { senders, commit_time: started_at.elapsed() }
    }

    /// Names the series that the head has by their refs: a writer that has restarted, or has too many series to remember, sends their
    /// labels again. If such a series is dropped before the entry is applied, the outcome asks for its samples once more.
    fn replace_known_labels(&mut self) -> Vec<Option<KnownRefs>> {
        let head = self.replica.head();
        self.submissions.iter_mut().map(|submission| shorten_batch(&head, submission)).collect()
    }

    /// Begins a span in the trace of each batch that has one.
    fn begin_commit_spans(&self) -> Vec<Span> {
        let batches = self.submissions.len() as i64;
        let traced = self.submissions.iter().filter(|submission| !submission.span.is_disabled());
        traced
            .map(|submission| info_span!(target: "spans", parent: &submission.span, "commit", batches))
            .collect()
    }

    /// Appends the entry to the log, and returns once it is committed and applied on this replica.
    async fn propose(&self, stamp_ms: TimestampMs) -> Result<AppliedCommand, ConsensusError> {
        self.replica.group.check_room()?;
        self.seal_published_time(stamp_ms).await?;
        let batches = self.submissions.iter().map(|submission| submission.batch.clone()).collect();
        // The entry names the oldest shard map among its writers, so that apply checks for every split that one of them missed.
        let newest = self.submissions.iter().map(|submission| submission.newest).min().unwrap_or(ShardId(0));
        let entry = ShardCommand::Append { stamp_ms, batches, newest };
        let entry = entry.encode_packed(&*self.replica.head());
        self.replica.group.propose(entry).await
    }

    /// Ensures that a head accepts no samples from before the end of the published blocks. A head that was restored on the
    /// blocks of a lost cluster does not know of them.
    async fn seal_published_time(&self, stamp_ms: TimestampMs) -> Result<(), ConsensusError> {
        let end_ms = self.feed.state().catalogue.published_until_ms(self.replica.shard);
        if self.replica.head().sealed_until_ms() < end_ms {
            self.replica.group.propose(ShardCommand::Cut { end_ms, stamp_ms }.encode()).await?;
        }
        Ok(())
    }
}

/// Replaces the labels of the series that the head knows by their refs, and returns those; `None` if the batch stays as it is.
fn shorten_batch(head: &Head, submission: &mut BatchSubmission) -> Option<KnownRefs> {
    let batch = submission.declaring.take()?;
    let known_refs = KnownRefs(head.refs_of(batch.declared()));
    if known_refs.0.iter().all(Option::is_none) {
        return None;
    }
    submission.batch = known_refs.shorten(&batch);
    Some(known_refs)
}

/// Gives each writer the outcome of its own batch.
fn respond_to_all(
    submissions: Vec<BatchSubmission>,
    known_refs: Vec<Option<KnownRefs>>,
    outcomes: Option<Vec<Bytes>>,
) {
    let outcomes = outcomes.filter(|outcomes| outcomes.len() == submissions.len());
    let outcomes = outcomes.expect("apply answers an append with one outcome a batch");
    for ((submission, known_refs), outcome) in submissions.into_iter().zip(known_refs).zip(outcomes) {
        let response = match (decode_misplaced(&outcome), known_refs) {
            (Some(shard), _) => Err(AppendError::Misplaced(shard)),
            (None, None) => Ok(outcome),
            // The writer declared these series, and expects their refs in the outcome.
            (None, Some(known_refs)) => {
                let mut outcome = BatchOutcome::decode(&outcome).expect("apply has just encoded it");
                known_refs.restore(&mut outcome);
                Ok(outcome.encode())
            }
        };
        drop(submission.response.send(response));
    }
}

/// Converts a consensus error, and names the leader when it is known.
fn to_append_error(error: &ConsensusError, addresses: &PeerAddresses) -> AppendError {
    let message = error.to_string();
    match error {
        ConsensusError::NotLeader { leader, .. } => {
            AppendError::NotLeader { message, leader_address: leader.and_then(|node| addresses.get(node)) }
        }
        _ => AppendError::Failed { kind: error.kind(), message },
    }
}

#[cfg(test)]
mod tests;
