//! Delivers one batch to the leader of its shard: finds the leader, retries during elections, and reads its response.

use std::time::Duration;

use batch::{BatchBuilder, BatchOutcome};
use cluster::ClusterLevel;
use model::{ErrorKind, ShardId};
use parking_lot::Mutex;
use proto::append::AppendError;
use proto::ingest::append_response::Result as Response;
use proto::ingest::{AppendRequest, AppendResponse};
use service::spans;
use session::{LeaderAttempt, LeaderError, PeerPath};
use storage::{LimitRefusal, StorageError};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{Instrument as _, field, info_span};

use super::ShardWriter;
use crate::append_stream::{AppendStream, BUNDLED_BYTES_MAX};
use crate::successor::successor;

/// Timeout of the first attempt, after which another replica is asked. It doubles each time that it is reached, so that a
/// batch is acknowledged however slow the disks are.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// What each full MiB of a batch adds to it. A leader goes on with a batch whose attempt has ended, so a retry doubles its work.
const ATTEMPT_TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);

/// Response of a shard to a batch.
pub(super) enum BatchResponse {
    /// The shard accepted it, except for series over a limit.
    Taken(BatchOutcome, Vec<LimitRefusal>),
    /// Refused as a whole: some samples belong to another shard. Contains the newest shard, which the sender must know.
    Misplaced(ShardId),
}

/// Who made the samples of a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SampleOrigin {
    /// A scraper, which has no queue on disk.
    Scraped,
    /// A sender that can be asked to retry.
    Pushed,
}

/// Result of one attempt to send a batch.
type SendAttempt = LeaderAttempt<BatchResponse, StorageError>;

impl ShardWriter {
    /// Sends a batch until a leader responds or the deadline passes. Its references hold for `recoveries`.
    pub(super) async fn send(
        &self,
        shard: ShardId,
        newest: ShardId,
        recoveries: u32,
        batch: bytes::Bytes,
        origin: SampleOrigin,
        deadline: Instant,
    ) -> Result<BatchResponse, StorageError> {
        let span = info_span!(
            target: spans::TARGET,
            "append",
            otel.kind = "client",
            otel.status_description = field::Empty,
            shard = i64::from(shard.0),
            bytes = batch.len() as i64,
        );
        let fail = |error: &StorageError| {
            span.record("otel.status_description", &error.message);
        };
        let shards = self.session.state().shard_map.shards.len();
        let room = timeout_at(deadline, self.budget.take(shard, shards, batch.len())).await;
        let _room = room.map_err(|_| buffers_full(shard)).inspect_err(fail)?;
        let attempt_timeout =
            &Mutex::new(ATTEMPT_TIMEOUT + ATTEMPT_TIMEOUT_PER_MIB * (batch.len() >> 20) as u32);
        let attempt = |address: String| {
            let batch = batch.clone();
            let timeout = *attempt_timeout.lock();
            async move {
                if self.recoveries() != recoveries {
                    return LeaderAttempt::Done(BatchResponse::Misplaced(shard));
                }
                let response = tokio::select! {
                    response = self.attempt(&address, shard, newest, recoveries, batch, origin) => response,
                    leader = self.successor(shard, &address) => LeaderAttempt::Redirect(leader),
                    () = sleep(timeout) => {
                        *attempt_timeout.lock() = timeout * 2;
                        LeaderAttempt::Retry("timeout".to_owned())
                    }
                };
                if matches!(response, LeaderAttempt::Redirect(_) | LeaderAttempt::Retry(_)) {
                    self.metrics.retries.inc();
                }
                response
            }
        };
        let sent = self.leaders.call(shard, || self.replicas_of(shard), deadline, attempt);
        let sent = sent.instrument(span.clone()).await.map_err(|error| match error {
            LeaderError::Final(error) => error,
            LeaderError::NoLeader(last) => StorageError::new(
                ErrorKind::Unavailable,
                format!("shard {shard} has no leader that answers (last: {last})"),
            ),
        });
        sent.inspect_err(fail)
    }

    /// Makes one attempt to send a batch to one replica.
    async fn attempt(
        &self,
        address: &str,
        shard: ShardId,
        newest: ShardId,
        recoveries: u32,
        batch: bytes::Bytes,
        origin: SampleOrigin,
    ) -> SendAttempt {
        let membership = self.session.membership();
        let (node, epoch) = membership.map_or((0, 0), |m| (m.node.0, m.epoch.0));
        let level = self.packing_level(shard);
        let may_bundle = level >= ClusterLevel::CALLS_BY_NODE && batch.len() <= BUNDLED_BYTES_MAX;
        let is_packed = !may_bundle
            && level >= ClusterLevel::PACKED_APPENDS
            && batch::PACKED_BYTES.contains(&batch.len());
        let batch = if is_packed { batch::pack(&batch) } else { batch };
        let request = AppendRequest {
            sequence: 0,
            shard: shard.0,
            node,
            epoch,
            batch,
            newest_shard: newest.0,
            is_packed,
            recoveries: Some(recoveries),
            is_scraped: origin == SampleOrigin::Scraped,
            trace_context: spans::trace_context(),
            bundled: Vec::new(),
        };
        let paths = self.session.paths();
        let path = paths.to(address);
        let append_stream = match self.stream_to(address, &path) {
            Ok(append_stream) => append_stream,
            Err(error) => return LeaderAttempt::Final(error),
        };
        let response = tokio::select! {
            biased;
            response = append_stream.call(request, may_bundle) => response,
            () = paths.replaced(&path) => None,
        };
        let Some(response) = response else {
            paths.suspect(address);
            return LeaderAttempt::Retry("connection broke".to_owned());
        };
        read_response(address, shard, response)
    }

    /// Returns the level whose compression a batch gets. Only a shard with replicas spans zones, where bytes cost money.
    fn packing_level(&self, shard: ShardId) -> ClusterLevel {
        let state = self.session.state();
        let has_replicas = state.shard_map.shards.get(&shard).is_some_and(|placed| placed.replicas.len() > 1);
        if has_replicas { state.level } else { ClusterLevel::FIRST }
    }

    /// Returns the new leader if `asked` stops responding and no longer leads. See [`successor`].
    async fn successor(&self, shard: ShardId, asked: &str) -> String {
        // An empty append: only a leader with a majority accepts it, and other replicas name their leader.
        let ask = |replica: String| {
            let nothing = BatchBuilder::new().finish();
            let newest = self.session.state().shard_map.newest();
            async move {
                match self
                    .attempt(&replica, shard, newest, self.recoveries(), nothing, SampleOrigin::Pushed)
                    .await
                {
                    LeaderAttempt::Done(_) => Some(replica),
                    LeaderAttempt::Redirect(leader) => Some(leader),
                    LeaderAttempt::Retry(_) | LeaderAttempt::Final(_) => None,
                }
            }
        };
        successor(asked, || self.replicas_of(shard), ask).await
    }

    /// Returns the addresses of a shard's replicas.
    fn replicas_of(&self, shard: ShardId) -> Vec<String> {
        let state = self.session.state();
        let nodes = state.shard_map.shards.get(&shard).map_or(&[][..], |placed| &placed.replicas);
        nodes.iter().filter_map(|node| state.grpc_address(*node)).map(str::to_owned).collect()
    }

    fn stream_to(&self, address: &str, path: &PeerPath) -> Result<AppendStream, StorageError> {
        let mut streams = self.streams.lock();
        if let Some((known, append_stream)) = streams.get(address)
            && known == path
            && !append_stream.is_dead()
        {
            return Ok(append_stream.clone());
        }
        streams.retain(|_, (_, append_stream)| !append_stream.is_dead());
        let invalid = |error| StorageError::new(ErrorKind::Internal, error);
        let channel = self.session.paths().channel(path).map_err(invalid)?;
        let (append_stream, drive) = AppendStream::new(address.to_owned(), channel);
        self.drives
            .send(drive)
            .map_err(|_| StorageError::new(ErrorKind::Cancelled, "the writer has stopped"))?;
        streams.insert(address.to_owned(), (path.clone(), append_stream.clone()));
        Ok(append_stream)
    }
}

/// Decides what follows from a replica's response.
fn read_response(address: &str, shard: ShardId, response: AppendResponse) -> SendAttempt {
    let refusal = |one: proto::ingest::LimitRefusal| LimitRefusal {
        label: one.label,
        value: one.value,
        reason: one.reason,
    };
    match response.result {
        Some(Response::Outcome(bytes)) => match BatchOutcome::decode(&bytes) {
            Ok(outcome) => {
                let refusals = response.refusals.into_iter().map(refusal).collect();
                LeaderAttempt::Done(BatchResponse::Taken(outcome, refusals))
            }
            Err(error) => {
                let text = format!("{address} sent a malformed outcome");
                LeaderAttempt::Final(StorageError::with_source(ErrorKind::Internal, text, error))
            }
        },
        Some(Response::Failure(failure)) => judge(shard, failure.into()),
        None => LeaderAttempt::Retry("empty response".to_owned()),
    }
}

/// Decides what follows from a shard's refusal of a whole batch.
fn judge(shard: ShardId, error: AppendError) -> SendAttempt {
    use ErrorKind::{LimitExceeded, Timeout, Unavailable};
    match error {
        AppendError::Misplaced(newest) => LeaderAttempt::Done(BatchResponse::Misplaced(newest)),
        // Retrying here would hold the buffers that up-to-date senders need.
        AppendError::NoRoom(message) => LeaderAttempt::Final(StorageError::new(Unavailable, message)),
        AppendError::NotLeader { leader_address: Some(leader), .. } => LeaderAttempt::Redirect(leader),
        AppendError::NotLeader { message, .. }
        | AppendError::Failed { kind: Unavailable | Timeout | LimitExceeded, message } => {
            LeaderAttempt::Retry(message)
        }
        AppendError::Failed { kind, message } => {
            LeaderAttempt::Final(StorageError::new(kind, format!("shard {shard}: {message}")))
        }
    }
}

fn buffers_full(shard: ShardId) -> StorageError {
    StorageError::new(
        ErrorKind::LimitExceeded,
        format!("too many bytes in flight to shard {shard}: retry later"),
    )
}
