//! The leader's end of the writers' append streams, and of deletes.
//!
//! 1. Each batch is checked and put into the queue of its shard, in the order of its stream. One that was sent at a write tick first
//!    waits for the others of that tick (`shard::pace`), and can be overtaken meanwhile.
//! 2. The shard's `proposer` makes log entries of the queue.
//! 3. The batch is answered when its entry is on a majority of disks and applied here. Later batches are read meanwhile.
//!
//! The queue is only in memory, and nothing is acknowledged from it. If this process dies, its streams break, and the writers
//! send all unanswered batches to the next leader. If it only loses the leadership, it answers them with an error, to the same
//! effect. A follower never forwards a batch: it names the leader.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use batch::{AppendBatch, BatchError, BatchOutcome, ScreenedBatch};
use bytes::Bytes;
use cluster::DeleteOrder;
use control::{ControlFeed, consensus_status};
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use model::{Epoch, ErrorKind, NodeId, ShardId};
use proto::append::AppendError;
use proto::error::{not_leader, status};
use proto::ingest::append_response::Result as AppendResult;
use proto::ingest::ingest_server::Ingest;
use proto::ingest::{AppendRequest, AppendResponse, DeleteRequest, DeleteResponse, LimitRefusal};
use service::spans;
use storage::{LIMIT_REFUSALS_MAX, RequestMemory, RequestPool};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use tracing::{Span, field, info_span};

use crate::limits::screen::{BatchScreen, ScreenedOut};
use crate::limits::series_use::SeriesUse;
use crate::metrics::IngesterMetrics;
use crate::shard::HostedShards;
use crate::shard::command::ShardCommand;
use crate::shard::delete_copies::{CopyError, DeleteCopier};
use crate::shard::deletes::{DeleteRefusal, TakenDelete, decode_response};
use crate::shard::late_budget::LateBudget;
use crate::shard::replica::ShardReplica;
use peers::PeerAddresses;

/// The maximum number of batches in flight per stream; at the limit, the stream is not read. Each shard's queue bounds their bytes.
const STREAM_IN_FLIGHT_MAX: usize = 4096;
/// A batch exists this many times until it is applied: decoded, as an entry, in the log, in messages to two followers, and in the head.
const BATCH_COPIES: usize = 6;
/// How long a delete waits for a frozen late head to be published: less than a querier waits for its response.
const LATE_PUBLISH_TIMEOUT: Duration = Duration::from_secs(25);

/// Accepts appends for the shards led here.
#[derive(Clone)]
pub(crate) struct IngestService {
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) copier: Arc<DeleteCopier>,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) addresses: Arc<PeerAddresses>,
    pub(crate) metrics: IngesterMetrics,
    pub(crate) series_use: Arc<SeriesUse>,
    pub(crate) late_budget: LateBudget,
    pub(crate) screen: BatchScreen,
    /// The same screen, with metrics that are not exported.
    pub(crate) uncounted_screen: BatchScreen,
    pub(crate) batch_pool: Arc<RequestPool>,
    pub(crate) shutdown: CancellationToken,
}

/// A batch that waits for the log.
struct QueuedBatch {
    /// As it was queued, without what was screened out.
    bytes: Bytes,
    screened_out: Option<ScreenedOut>,
    /// The samples of standbys that were taken out before that.
    standby_copies: Option<ScreenedBatch>,
    /// Whether it has several pushes, which their writer sends again alone after a refusal.
    is_joined: bool,
    /// `None` if nothing is left for the log, as is usual for a standby.
    outcome: Option<oneshot::Receiver<Result<Bytes, AppendError>>>,
    _memory: RequestMemory,
}

#[tonic::async_trait]
impl Ingest for IngestService {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (responses, stream) = mpsc::channel(STREAM_IN_FLIGHT_MAX);
        // The task ends with its stream, or with the process. The headers go out at once: a writer waits for them.
        tokio::spawn(self.clone().serve_stream(request.into_inner(), responses));
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        // In a task of its own: once samples are masked, their copy is finished even if the caller has gone.
        let task = tokio::spawn(self.clone().delete_from_head(request.into_inner())).await;
        let TakenDelete { index, frozen_until_ms } =
            task.map_err(|error| status(ErrorKind::Internal, format!("the delete was aborted: {error}")))??;
        Ok(Response::new(DeleteResponse { index, frozen_until_ms: frozen_until_ms.map(|time| time.0) }))
    }
}

/// Continues the writer's trace, if it has one. The span is never entered: it lasts until it is dropped.
fn append_span(request: &AppendRequest) -> Span {
    if request.trace_context.is_empty() {
        return Span::none();
    }
    let span = info_span!(
        target: spans::TARGET,
        "shard append",
        otel.kind = "server",
        otel.status_description = field::Empty,
        shard = i64::from(request.shard),
    );
    spans::continue_trace(&span, &request.trace_context);
    span
}

/// Returns the requests of a message, each with its unpacked batch.
fn unpack_message(mut message: AppendRequest) -> Vec<(AppendRequest, Result<Bytes, AppendError>)> {
    let bytes = std::mem::take(&mut message.batch);
    if message.bundled.is_empty() {
        let batch = if message.is_packed {
            batch::unpack(&bytes).map_err(|error| unpack_error(&error))
        } else {
            Ok(bytes)
        };
        return vec![(message, batch)];
    }
    let requests = message.bundled.into_iter();
    match batch::unpack_all(&bytes, requests.len()) {
        Ok(batches) => requests.zip(batches.into_iter().map(Ok)).collect(),
        Err(error) => requests.map(|request| (request, Err(unpack_error(&error)))).collect(),
    }
}

fn unpack_error(error: &BatchError) -> AppendError {
    AppendError::failed(ErrorKind::Invalid, format!("packed batch: {error}"))
}

fn decode_batch(batch: &[u8]) -> Result<AppendBatch, AppendError> {
    AppendBatch::decode(batch).map_err(|error| AppendError::failed(ErrorKind::Invalid, error.to_string()))
}

/// Checks that deltas have an origin. A writer of the last release leaves it out until it hears that the cluster has level 9. It could
/// then repeat a delta without the origin with which it was counted, and the delta would count twice.
fn check_delta_origins(batch: &AppendBatch) -> Result<(), AppendError> {
    if batch.wide().iter().all(|wide| !wide.is_delta || wide.origin.is_some()) {
        return Ok(());
    }
    // The writer would only repeat the same bytes, so the sender must retry.
    Err(AppendError::NoRoom(
        "deltas wait until all ingesters know the new cluster level: retry later".to_owned(),
    ))
}

/// Logs that the samples of a delete could not be copied for an undo, and returns the response to the delete.
fn report_copy_failure(shard: u32, error: &CopyError) -> Status {
    let error = service::chain(error);
    tracing::warn!(shard, error, "samples not copied for undoing a delete");
    status(ErrorKind::LimitExceeded, format!("shard {shard} cannot copy the samples for an undo: {error}"))
}

impl IngestService {
    /// Masks samples in the heads of a shard by a log entry, and returns the position of that entry.
    async fn delete_from_head(self, request: DeleteRequest) -> Result<TakenDelete, Status> {
        let DeleteRequest { shard, order, is_undoable } = request;
        let decoded_order =
            DeleteOrder::decode(&order).map_err(|error| status(ErrorKind::Invalid, error.to_string()))?;
        decoded_order.check().map_err(|error| status(ErrorKind::Invalid, error.to_string()))?;
        let replica = self.shards.get(ShardId(shard)).ok_or_else(|| not_leader(None))?;
        let to_status = |error| consensus_status(&error, |node| self.addresses.get(node));
        if !replica.group.is_leader() {
            let leader = replica.group.leader().and_then(|node| self.addresses.get(node));
            return Err(not_leader(leader.as_deref()));
        }
        let stamp_ms = replica.group.now_ms().await.map_err(to_status)?;
        // The copy is saved before the entry, so that nothing is masked if that fails, and after it, for samples that came between.
        let mut copy = self.copier.begin(&replica, decoded_order).await;
        if is_undoable {
            copy.save().await.map_err(|error| report_copy_failure(shard, &error))?;
        }
        let entry = ShardCommand::Delete { stamp_ms, order }.encode();
        let applied = replica.group.propose(entry).await.map_err(to_status)?;
        let position = match decode_response(&applied.response) {
            Some(Ok(position)) => position,
            Some(Err(DeleteRefusal(reason))) => return Err(status(ErrorKind::LimitExceeded, reason)),
            None => return Err(status(ErrorKind::Internal, "unexpected response to a delete")),
        };
        if is_undoable {
            copy.save().await.map_err(|error| report_copy_failure(shard, &error))?;
        }
        drop(copy);
        // The catalogue notes a delete only at the late blocks that it has already.
        let publication =
            tokio::time::timeout(LATE_PUBLISH_TIMEOUT, replica.late_published_before(position.index));
        publication.await.map_err(|_| {
            let text =
                format!("the delete waits for late samples of shard {shard} to reach the bucket: try again");
            status(ErrorKind::Unavailable, text)
        })?;
        Ok(position)
    }

    /// Serves one writer until it is gone or this process stops. Batches that are queued by then may still be committed.
    async fn serve_stream(
        self,
        mut requests: Streaming<AppendRequest>,
        responses: mpsc::Sender<Result<AppendResponse, Status>>,
    ) {
        let mut pending_responses = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                Some(response) = pending_responses.next() => {
                    if responses.send(Ok(response)).await.is_err() {
                        return;
                    }
                }
                message = requests.message(), if pending_responses.len() < STREAM_IN_FLIGHT_MAX => {
                    // A broken stream and an ended one are the same: its writer is gone.
                    let Ok(Some(message)) = message else { return };
                    for (request, batch) in unpack_message(message) {
                        let span = append_span(&request);
                        let submission = match batch {
                            Ok(batch) => self.queue_batch(&request, batch, span.clone()).await,
                            Err(refusal) => Err(refusal),
                        };
                        let shard = ShardId(request.shard);
                        pending_responses.push(self.respond(request.sequence, shard, submission, span));
                    }
                }
            }
        }
    }

    /// Checks a request and queues its batch. The stream awaits this for one batch after the other, which keeps their order.
    async fn queue_batch(
        &self,
        request: &AppendRequest,
        bytes: Bytes,
        span: Span,
    ) -> Result<QueuedBatch, AppendError> {
        self.check_request(request)?;
        let shard = ShardId(request.shard);
        let replica = self.find_leading_replica(shard)?;
        let memory = self.batch_pool.request();
        memory
            .reserve(BATCH_COPIES * bytes.len())
            .map_err(|error| AppendError::NoRoom(format!("shard {shard}: {error}")))?;
        // A batch that cannot be decoded must not reach the log, where it would stop every replica.
        let batch = decode_batch(&bytes)?;
        check_delta_origins(&batch)?;
        let copies = replica.head().find_standby_copies(&batch);
        let (batch, bytes, standby_copies) = if copies.is_empty() {
            (batch, bytes, None)
        } else {
            let (rest, copies) = ScreenedBatch::without_duplicates(&batch, &copies);
            (decode_batch(&rest)?, rest, Some(copies))
        };
        // Other senders can keep late samples until there is room. A scraper has no queue on disk.
        if !request.is_scraped {
            self.late_budget.admit(&replica, &batch)?;
        }
        let pressure = self.screen.room.pressure(&replica);
        self.screen.check_ceiling(&replica, pressure, &batch)?;
        // The refusals of joined pushes are counted when each comes again alone.
        let screen = if request.is_joined { &self.uncounted_screen } else { &self.screen };
        // What is refused here costs neither the log nor the followers anything.
        let (batch, bytes, screened_out) = match screen.screen(&replica, pressure, &batch) {
            Some((rest, screened_out)) => (decode_batch(&rest)?, rest, Some(screened_out)),
            None => (batch, bytes, None),
        };
        let is_empty = batch.declared().is_empty()
            && batch.samples().is_empty()
            && batch.exemplars().is_empty()
            && batch.metadata().is_empty();
        let outcome = if is_empty && standby_copies.is_some() {
            None
        } else {
            Some(replica.submit(bytes.clone(), batch, request, span).await?)
        };
        Ok(QueuedBatch {
            bytes,
            screened_out,
            standby_copies,
            is_joined: request.is_joined,
            outcome,
            _memory: memory,
        })
    }

    /// Checks that this node may take appends, and that the writer may send them.
    fn check_request(&self, request: &AppendRequest) -> Result<(), AppendError> {
        // Its series references would name other series here. The writer encodes the batch again once it has caught up.
        if request.recoveries.is_some_and(|recoveries| recoveries < self.feed.state().recoveries()) {
            let text = "the batch was made before the cluster was restored from its bucket";
            return Err(AppendError::failed(ErrorKind::Unavailable, text));
        }
        if let Some(reason) = self.shards.refusal() {
            return Err(AppendError::failed(ErrorKind::Unavailable, reason));
        }
        let node = NodeId(request.node);
        let epoch = Epoch(request.epoch);
        // Another member may have the writer's targets or rules by now, and both would write the same series.
        if self.has_membership_ended(node, epoch) {
            let text = format!("membership of node {node} with epoch {epoch} has ended");
            return Err(AppendError::failed(ErrorKind::Conflict, text));
        }
        Ok(())
    }

    /// Returns this node's replica of a shard if it leads, and otherwise the error that sends the writer elsewhere.
    ///
    /// A leader that has been replaced may not know it yet. That is safe, because it finds no majority to commit the batch.
    fn find_leading_replica(&self, shard: ShardId) -> Result<Arc<ShardReplica>, AppendError> {
        let Some(replica) = self.shards.get(shard) else {
            let message = format!("shard {shard} has no replica here");
            return Err(AppendError::NotLeader { message, leader_address: None });
        };
        if !replica.group.is_leader() {
            // During an election there is no address, and the writer tries the next replica after a pause.
            let leader_address = replica.group.leader().and_then(|node| self.addresses.get(node));
            let message = format!("this node is not the leader of shard {shard}");
            return Err(AppendError::NotLeader { message, leader_address });
        }
        Ok(replica)
    }

    /// Returns whether a member's rights have surely ended. A membership that this node has not heard of yet is a newer one.
    fn has_membership_ended(&self, node: NodeId, epoch: Epoch) -> bool {
        let state = self.feed.state();
        let member = state.members.get(&node).filter(|_| node.0 != 0);
        member.is_some_and(|member| member.epoch > epoch || (member.epoch == epoch && !member.live))
    }

    /// Builds the response to a request: at once if it was refused, and otherwise when its entry is applied or has failed.
    async fn respond(
        &self,
        sequence: u64,
        shard: ShardId,
        submission: Result<QueuedBatch, AppendError>,
        span: Span,
    ) -> AppendResponse {
        let outcome = match submission {
            Ok(batch) => self.await_outcome(shard, batch).await,
            Err(refusal) => Err(refusal),
        };
        let (result, refusals) = match outcome {
            Ok((bytes, refusals)) => (AppendResult::Outcome(bytes), refusals),
            Err(refusal) => {
                span.record("otel.status_description", field::display(&refusal));
                (AppendResult::Failure(refusal.into()), Vec::new())
            }
        };
        AppendResponse { sequence, result: Some(result), refusals }
    }

    /// Returns the outcome of a batch as its writer sent it, and why limits refused a part of it.
    async fn await_outcome(
        &self,
        shard: ShardId,
        batch: QueuedBatch,
    ) -> Result<(Bytes, Vec<LimitRefusal>), AppendError> {
        let stopping = "this node is stopping; the batch's outcome is unknown";
        let mut bytes = match batch.outcome {
            Some(outcome) => {
                outcome.await.map_err(|_| AppendError::failed(ErrorKind::Unavailable, stopping))??
            }
            None => BatchOutcome::default().encode(),
        };
        let mut outcome = BatchOutcome::decode(&bytes).expect("apply has just encoded it");
        let mut refusals = Vec::new();
        if outcome.over_limit > 0 && !batch.is_joined {
            refusals = self.series_use.refusals(shard, &batch.bytes, &outcome);
        }
        if let Some(ScreenedOut { screened, reasons }) = batch.screened_out {
            // The writer reads the outcome by the positions in the batch that it sent.
            screened.restore(&mut outcome);
            bytes = outcome.encode();
            // A writer shows the first reason that concerns a series, and these are the more specific ones.
            refusals = reasons.into_iter().chain(refusals).take(LIMIT_REFUSALS_MAX).collect();
        }
        self.metrics.count_stored(&outcome);
        if !batch.is_joined {
            self.metrics.count_refused(&outcome);
        }
        if let Some(copies) = batch.standby_copies {
            copies.restore(&mut outcome);
            bytes = outcome.encode();
        }
        Ok((bytes, refusals))
    }
}
