//! Gathers waiting batches into log entries and proposes them.
//!
//! Small batches gather while an entry is in flight, and for as long as `pace` expects more.
//! Entries are proposed in the order in which batches were received.

use std::sync::Arc;

use super::outcomes::{decode_misplaced, decode_outcomes};
use batch::{BatchOutcome, KnownRefs};
use bytes::Bytes;
use cluster::ClusterLevel;
use consensus::{AppliedCommand, ConsensusError};
use control::ControlFeed;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use model::{ShardId, TimestampMs};
use proto::append::AppendError;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{Span, info_span};

use super::command::{BATCHES_MAX, ShardCommand};
use super::pace::{AnsweredEntry, ENOUGH_BYTES, EntryPace};
use super::replica::{BatchSubmission, ShardReplica};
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
    mut submissions: mpsc::Receiver<BatchSubmission>,
    shutdown: CancellationToken,
) -> Result<(), crate::IngesterError> {
    let mut pace = EntryPace::new(replica.group.ticks(), Instant::now());
    let mut in_progress = EntriesInFlight::new();
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            Some(entry) = in_progress.next() => pace.note_answer(entry, submissions.len()),
            first = submissions.recv(), if in_progress.len() < ENTRIES_IN_FLIGHT_MAX => {
                let Some(first) = first else { return Ok(()) };
                let gathered = gather(first, &mut submissions, &mut in_progress, &mut pace).await;
                // Awaited here, not concurrently with other entries, so that batches keep their order when a new leader has to
                // ask for the time.
                let now_ms = tokio::select! {
                    () = shutdown.cancelled() => return Ok(()),
                    now_ms = prepare(&replica, &feed) => now_ms,
                };
                let proposal = PendingProposal { replica: replica.clone(), feed: feed.clone(), gathered };
                in_progress.push(Box::pin(proposal.run(now_ms, addresses.clone())));
            }
        }
    }
}

/// Brings the log's late window and rules in line with the control state, and returns the time for the next entry.
async fn prepare(replica: &ShardReplica, feed: &ControlFeed) -> Result<TimestampMs, ConsensusError> {
    let state = feed.state();
    let settings = state.settings.as_ref().filter(|_| state.level >= ClusterLevel::LATE_SAMPLES);
    if let Some(window_ms) = settings.map(|settings| settings.late_window_ms())
        && replica.late().window_ms != Some(window_ms)
    {
        replica.group.propose(ShardCommand::LateWindow { window_ms }.encode()).await?;
    }
    // After the late window: the snapshot format of the strict rules includes it.
    if settings.is_some() && state.level >= ClusterLevel::STRICT_APPENDS && !replica.head().is_strict() {
        replica.group.propose(ShardCommand::StrictRules.encode()).await?;
    }
    replica.group.now_ms().await
}

/// Returns the batches of the next entry, by the deadline of its pace.
async fn gather(
    first: BatchSubmission,
    submissions: &mut mpsc::Receiver<BatchSubmission>,
    in_flight: &mut EntriesInFlight,
    pace: &mut EntryPace,
) -> Vec<BatchSubmission> {
    let waits = pace.waits(Instant::now());
    let deadline = pace.deadline(Instant::now());
    let mut has_waited = false;
    let mut bytes = first.batch.len();
    let mut gathered = vec![first];
    while bytes < ENTRY_BYTES_MAX && gathered.len() < BATCHES_MAX {
        if let Ok(next) = submissions.try_recv() {
            bytes += next.batch.len();
            gathered.push(next);
            continue;
        }
        let until = match pace.wait_for_sender(gathered.len()) {
            _ if bytes >= ENOUGH_BYTES => break,
            _ if waits || !in_flight.is_empty() => deadline,
            Some(wait) => deadline.min(Instant::now() + wait),
            None => break,
        };
        tokio::select! {
            biased;
            Some(entry) = in_flight.next() => pace.note_answer(entry, gathered.len() + submissions.len()),
            Some(next) = submissions.recv() => {
                bytes += next.batch.len();
                gathered.push(next);
            }
            () = sleep_until(until) => {
                has_waited = waits;
                break;
            }
        }
    }
    pace.note_entry(gathered.len(), has_waited, Instant::now());
    gathered
}

/// An entry in flight.
struct PendingProposal {
    replica: Arc<ShardReplica>,
    feed: Arc<ControlFeed>,
    gathered: Vec<BatchSubmission>,
}

impl PendingProposal {
    /// Proposes it at this time, ms, and answers its writers.
    async fn run(
        mut self,
        now_ms: Result<TimestampMs, ConsensusError>,
        addresses: Arc<PeerAddresses>,
    ) -> AnsweredEntry {
        let began = Instant::now();
        let batches = self.gathered.len();
        let spans = self.commit_spans();
        let known = self.replace_known_labels();
        let proposed = async { self.propose(now_ms?).await }.await;
        drop(spans);
        match proposed {
            Ok(applied) => respond_to_all(self.gathered, known, decode_outcomes(applied.response)),
            Err(error) => {
                let refusal = append_error(&error, &addresses);
                for submission in self.gathered {
                    // The receiver is gone if the client's stream broke.
                    drop(submission.response.send(Err(refusal.clone())));
                }
            }
        }
        AnsweredEntry { batches, commit_time: began.elapsed() }
    }

    /// Names the series that the head has by their refs: a writer that has restarted, or has too many series to remember, sends their
    /// labels again. If such a series is dropped before the entry is applied, the outcome asks for its samples once more.
    fn replace_known_labels(&mut self) -> Vec<Option<KnownRefs>> {
        let head = self.replica.head();
        let replace = |submission: &mut BatchSubmission| {
            let batch = submission.declaring.take()?;
            let known = KnownRefs(head.refs_of(batch.declared()));
            known.0.iter().find(|known| known.is_some())?;
            submission.batch = known.shorten(&batch);
            Some(known)
        };
        self.gathered.iter_mut().map(replace).collect()
    }

    /// Begins a span in the trace of each batch that has one.
    fn commit_spans(&self) -> Vec<Span> {
        let batches = self.gathered.len() as i64;
        let traced = self.gathered.iter().filter(|submission| !submission.span.is_disabled());
        traced.map(|one| info_span!(target: "spans", parent: &one.span, "commit", batches)).collect()
    }

    async fn propose(&self, stamp_ms: TimestampMs) -> Result<AppliedCommand, ConsensusError> {
        self.replica.group.check_room()?;
        self.begin_behind_blocks(stamp_ms).await?;
        let batches = self.gathered.iter().map(|submission| submission.batch.clone()).collect();
        let newest = self.gathered.iter().map(|submission| submission.newest).min().unwrap_or(ShardId(0));
        let entry = ShardCommand::Append { stamp_ms, batches, newest };
        let entry = entry.encode_at(self.feed.state().level, &*self.replica.head());
        self.replica.group.propose(entry).await
    }

    /// Ensures that a head accepts no samples from before the end of the published blocks. A head that was restored on the
    /// blocks of a lost cluster does not know of them.
    async fn begin_behind_blocks(&self, stamp_ms: TimestampMs) -> Result<(), ConsensusError> {
        let end_ms = self.feed.state().catalogue.published_until_ms(self.replica.shard);
        if self.replica.head().sealed_until_ms() < end_ms {
            self.replica.group.propose(ShardCommand::Cut { end_ms, stamp_ms }.encode()).await?;
        }
        Ok(())
    }
}

fn respond_to_all(
    gathered: Vec<BatchSubmission>,
    known: Vec<Option<KnownRefs>>,
    outcomes: Option<Vec<Bytes>>,
) {
    let outcomes = outcomes.filter(|outcomes| outcomes.len() == gathered.len());
    let outcomes = outcomes.expect("apply answers an append with one outcome a batch");
    for ((submission, known), outcome) in gathered.into_iter().zip(known).zip(outcomes) {
        let response = match (decode_misplaced(&outcome), known) {
            (Some(shard), _) => Err(AppendError::Misplaced(shard)),
            (None, None) => Ok(outcome),
            (None, Some(known)) => {
                let mut outcome = BatchOutcome::decode(&outcome).expect("apply has just encoded it");
                known.restore(&mut outcome);
                Ok(outcome.encode())
            }
        };
        drop(submission.response.send(response));
    }
}

/// Converts a consensus error, and names the leader when it is known.
fn append_error(error: &ConsensusError, addresses: &PeerAddresses) -> AppendError {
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
