//! Delivers one batch to the leader of its shard, and repeats it until a leader acknowledges it or the deadline passes.
//!
//! The first attempt goes to the last known leader. When that leader fails, the writer notices it in one of four ways:
//! 1. Its process has died, so the append stream breaks. The replicas are then tried in turn, with a short pause, until one of
//!    them leads or names the new leader (`session::GroupLeaders`).
//! 2. It has lost its leadership, and says so. A redirect is followed at once.
//! 3. It hangs or is cut off, and the stream stays open. The other replicas are polled until they name its `successor`.
//! 4. None of these happens within the timeout of the attempt. The batch is sent again, with twice the time.
//!
//! The writer cannot know whether the old leader has committed the batch, and need not know: a shard counts a sample that it
//! already has as a duplicate, which is a success. For the same reason, an error does not mean that nothing was stored.

use std::time::Duration;

use batch::{BatchBuilder, BatchOutcome};
use bytes::Bytes;
use model::{ErrorKind, ErrorReason, ShardId};
use parking_lot::Mutex;
use proto::append::AppendError;
use proto::ingest::append_response::Result as Response;
use proto::ingest::{AppendRequest, AppendResponse};
use proto::timers::{FAILOVER_MAX, fits};
use service::spans;
use session::{KnownSession, LeaderAttempt, LeaderError, PeerPath};
use storage::{LimitRefusal, StorageError};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{Instrument as _, Span, field, info_span};

use super::{ShardWriter, writer_stopped};
use crate::append_stream::{AppendStream, BUNDLED_BYTES_MAX};
use crate::successor::wait_for_successor;

/// Timeout of the first attempt, after which another replica is asked. It doubles each time that it is reached, so that a
/// batch is acknowledged however slow the disks are.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const _: () = assert!(
    fits(&[ATTEMPT_TIMEOUT, ATTEMPT_TIMEOUT.saturating_mul(2)], FAILOVER_MAX),
    "two attempts may fail"
);
/// What each full MiB of a batch adds to the timeout. A leader keeps working on a batch whose attempt has timed out, so
/// a retry doubles its work.
const ATTEMPT_TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);

/// Response of a shard to a batch.
#[expect(clippy::large_enum_variant, reason = "it is returned and never stored")]
pub(super) enum BatchResponse {
    /// The batch is committed and applied. The outcome says which of its samples were stored.
    Applied(BatchOutcome, Vec<LimitRefusal>),
    /// Refused as a whole: some samples belong to another shard. Contains the newest shard, which the sender must know.
    Misplaced(ShardId),
}

/// Who made the samples of a batch, and when it is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SampleOrigin {
    /// A scraper, which has no queue on disk. It sends at write ticks.
    Scraped,
    /// A sender that can be asked to retry, and is answered as soon as possible.
    Pushed,
    /// A push that has waited for the write tick.
    PushedOnTick,
    /// Several pushes that have waited for the write tick.
    JoinedPushes,
}

/// Where a batch goes, and what the writer knew of the cluster when it made the batch.
#[derive(Clone, Copy)]
pub(super) struct BatchHeader {
    pub(super) shard: ShardId,
    /// The newest shard in the map by which the samples were divided. It shows the shard whether the writer has missed a split.
    pub(super) newest_shard: ShardId,
    /// How often the cluster had been restored from its bucket. Series references hold only until the next time.
    pub(super) recoveries: u32,
    pub(super) origin: SampleOrigin,
}

/// Result of one attempt to send a batch.
type SendAttempt = LeaderAttempt<BatchResponse, StorageError>;

impl ShardWriter {
    /// Sends a batch until a leader responds or the deadline passes.
    pub(super) async fn send_batch(
        &self,
        session: &KnownSession,
        header: BatchHeader,
        batch: Bytes,
        deadline: Instant,
    ) -> Result<BatchResponse, StorageError> {
        let shard = header.shard;
        let span = info_span!(
            target: spans::TARGET,
            "append",
            otel.kind = "client",
            otel.status_description = field::Empty,
            shard = i64::from(shard.0),
            bytes = batch.len() as i64,
        );
        // The batch keeps its room through all attempts, so a shard without a leader slows its senders down.
        let shard_count = session.state().shard_map.shards.len();
        let room = timeout_at(deadline, self.budget.take(shard, shard_count, batch.len())).await;
        let _room = room.map_err(|_| record_error(&span, buffers_full(shard)))?;
        let timeout = Mutex::new(ATTEMPT_TIMEOUT + ATTEMPT_TIMEOUT_PER_MIB * (batch.len() >> 20) as u32);
        let attempt = |address: String| self.try_replica(session, address, header, batch.clone(), &timeout);
        let delivery = self.leaders.call(shard, || replicas_of(session, shard), deadline, attempt);
        let error = match delivery.instrument(span.clone()).await {
            Ok(response) => return Ok(response),
            Err(LeaderError::Final(error)) => error,
            Err(LeaderError::NoLeader(reason)) => StorageError::new(
                ErrorKind::Unavailable,
                format!("shard {shard} has no leader that answers (last: {reason})"),
            ),
        };
        Err(record_error(&span, error))
    }

    /// Makes one attempt at the presumed leader. All attempts of a batch share `next_timeout`.
    async fn try_replica(
        &self,
        session: &KnownSession,
        address: String,
        header: BatchHeader,
        batch: Bytes,
        next_timeout: &Mutex<Duration>,
    ) -> SendAttempt {
        // After a recovery the batch's references would name other series, so the caller must encode it again.
        if session.state().recoveries() != header.recoveries {
            return LeaderAttempt::Done(BatchResponse::Misplaced(header.shard));
        }
        let timeout = *next_timeout.lock();
        let attempt = tokio::select! {
            attempt = self.call_replica(session, &address, header, batch) => attempt,
            // The replica is silent, and the others have elected a new leader.
            leader = self.find_successor(session, header.shard, &address) => LeaderAttempt::Redirect(leader),
            // Nobody names another leader, so this one may only be slow.
            () = sleep(timeout) => {
                *next_timeout.lock() = timeout * 2;
                LeaderAttempt::Retry("timeout".to_owned())
            }
        };
        if matches!(attempt, LeaderAttempt::Redirect(_) | LeaderAttempt::Retry(_)) {
            self.metrics.retries.inc();
        }
        attempt
    }

    /// Sends a batch to one replica, and waits for its response without a timeout.
    async fn call_replica(
        &self,
        session: &KnownSession,
        address: &str,
        header: BatchHeader,
        batch: Bytes,
    ) -> SendAttempt {
        let BatchHeader { shard, newest_shard, recoveries, origin } = header;
        // With these, the leader refuses a writer whose work has been given to another member.
        let membership = session.membership();
        let (node, epoch) = membership.map_or((0, 0), |membership| (membership.node.0, membership.epoch.0));
        // Only a shard with several replicas spans zones, where bytes cost money.
        let may_compress = has_replicas(session, shard);
        let may_bundle = may_compress && batch.len() <= BUNDLED_BYTES_MAX;
        let is_packed = may_compress && !may_bundle && batch::PACKED_BYTES.contains(&batch.len());
        let batch = if is_packed { batch::pack(&batch) } else { batch };
        let request = AppendRequest {
            // The stream numbers its requests.
            sequence: 0,
            shard: shard.0,
            node,
            epoch,
            batch,
            newest_shard: newest_shard.0,
            is_packed,
            recoveries: Some(recoveries),
            is_scraped: origin == SampleOrigin::Scraped,
            is_on_tick: origin != SampleOrigin::Pushed,
            is_joined: origin == SampleOrigin::JoinedPushes,
            trace_context: spans::trace_context(),
            bundled: Vec::new(),
        };
        let paths = session.paths();
        let path = paths.to(address);
        let append_stream = match self.open_stream(address, &path) {
            Ok(append_stream) => append_stream,
            Err(error) => return LeaderAttempt::Final(error),
        };
        let response = tokio::select! {
            biased;
            response = append_stream.call(request, may_bundle) => response,
            // The session has found another path to the replica, such as a relay. No response is likely on this one.
            () = paths.replaced(&path) => None,
        };
        let Some(response) = response else {
            // The replica may be dead, or only the link to it. The session finds out which.
            paths.suspect(address);
            return LeaderAttempt::Retry("connection broke".to_owned());
        };
        let attempt = classify_response(address, shard, response);
        let is_dead_end = match &attempt {
            LeaderAttempt::Redirect(leader) => leader == address,
            LeaderAttempt::Retry(_) => true,
            LeaderAttempt::Done(_) | LeaderAttempt::Final(_) => false,
        };
        if is_dead_end {
            // Another ingester may answer at this address, and would refuse for as long as the stream lasts.
            paths.suspect(address);
        }
        attempt
    }

    /// Completes with the address of the new leader once the replica at `address` is silent and no longer leads.
    async fn find_successor(&self, session: &KnownSession, shard: ShardId, address: &str) -> String {
        wait_for_successor(
            address,
            || replicas_of(session, shard),
            |replica| self.probe_leader(session, shard, replica),
        )
        .await
    }

    /// Returns the leader that a replica follows, or its own address if it leads.
    async fn probe_leader(&self, session: &KnownSession, shard: ShardId, replica: String) -> Option<String> {
        let newest_shard = session.state().shard_map.newest();
        let recoveries = session.state().recoveries();
        let header = BatchHeader { shard, newest_shard, recoveries, origin: SampleOrigin::Pushed };
        // Only a leader with a majority accepts an empty batch, and other replicas name their leader.
        let empty_batch = BatchBuilder::new().finish();
        match self.call_replica(session, &replica, header, empty_batch).await {
            LeaderAttempt::Done(_) => Some(replica),
            LeaderAttempt::Redirect(leader) => Some(leader),
            LeaderAttempt::Retry(_) | LeaderAttempt::Final(_) => None,
        }
    }

    /// Returns the stream to an ingester, and opens a new one if the last has broken or takes another path.
    fn open_stream(&self, address: &str, path: &PeerPath) -> Result<AppendStream, StorageError> {
        let mut streams = self.streams.lock();
        if let Some((stream_path, append_stream)) = streams.get(address)
            && stream_path == path
            && !append_stream.is_dead()
        {
            return Ok(append_stream.clone());
        }
        streams.retain(|_, (_, append_stream)| !append_stream.is_dead());
        let channel = self.session.paths().channel(path);
        let channel = channel.map_err(|error| {
            StorageError::from_reason(ErrorKind::Internal, ErrorReason::new(service::chain(&error), error))
        })?;
        let (append_stream, task) = AppendStream::new(address.to_owned(), channel);
        self.stream_tasks.send(task).map_err(|_| writer_stopped())?;
        streams.insert(address.to_owned(), (path.clone(), append_stream.clone()));
        Ok(append_stream)
    }
}

/// Returns whether a shard has more than one replica.
fn has_replicas(session: &KnownSession, shard: ShardId) -> bool {
    session.state().shard_map.shards.get(&shard).is_some_and(|placed| placed.replicas.len() > 1)
}

/// Returns the addresses of a shard's replicas.
fn replicas_of(session: &KnownSession, shard: ShardId) -> Vec<String> {
    let state = session.state();
    let nodes = state.shard_map.shards.get(&shard).map_or(&[][..], |placed| &placed.replicas);
    nodes.iter().filter_map(|node| state.grpc_address(*node)).map(str::to_owned).collect()
}

/// Decides what follows from a replica's response.
fn classify_response(address: &str, shard: ShardId, response: AppendResponse) -> SendAttempt {
    match response.result {
        Some(Response::Outcome(bytes)) => match BatchOutcome::decode(&bytes) {
            Ok(outcome) => {
                let refusals = response.refusals.into_iter().map(limit_refusal_from_wire).collect();
                LeaderAttempt::Done(BatchResponse::Applied(outcome, refusals))
            }
            Err(error) => {
                let text = format!("{address} sent a malformed outcome");
                LeaderAttempt::Final(StorageError::with_source(ErrorKind::Internal, text, error))
            }
        },
        Some(Response::Failure(failure)) => classify_refusal(shard, failure.into()),
        None => LeaderAttempt::Retry("empty response".to_owned()),
    }
}

fn limit_refusal_from_wire(refusal: proto::ingest::LimitRefusal) -> LimitRefusal {
    LimitRefusal { label: refusal.label, value: refusal.value, reason: refusal.reason }
}

/// Decides what follows from a shard's refusal of a whole batch.
fn classify_refusal(shard: ShardId, error: AppendError) -> SendAttempt {
    use ErrorKind::{LimitExceeded, Timeout, Unavailable};
    match error {
        // The shard has split. Every replica would refuse these bytes, so the caller must divide the samples again.
        AppendError::Misplaced(newest) => LeaderAttempt::Done(BatchResponse::Misplaced(newest)),
        // Retrying here would hold the buffers that up-to-date senders need.
        AppendError::NoRoom(message) => LeaderAttempt::Final(StorageError::new(Unavailable, message)),
        AppendError::NotLeader { leader_address: Some(leader), .. } => LeaderAttempt::Redirect(leader),
        // An election, a node that is stopping and a full queue usually pass before the deadline.
        AppendError::NotLeader { message, .. }
        | AppendError::Failed { kind: Unavailable | Timeout | LimitExceeded, message } => {
            LeaderAttempt::Retry(message)
        }
        // No retry changes an invalid batch, or a membership that has ended.
        AppendError::Failed { kind, message } => {
            LeaderAttempt::Final(StorageError::new(kind, format!("shard {shard}: {message}")))
        }
    }
}

/// Marks the span of an append as failed, and returns the error.
fn record_error(span: &Span, error: StorageError) -> StorageError {
    span.record("otel.status_description", &error.message);
    error
}

fn buffers_full(shard: ShardId) -> StorageError {
    StorageError::new(
        ErrorKind::LimitExceeded,
        format!("too many bytes in flight to shard {shard}: retry later"),
    )
}
