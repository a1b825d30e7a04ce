//! The append streams' receiving end, and deletes.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use batch::{AppendBatch, BatchError, BatchOutcome};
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
use crate::shard::deletes::{TakenDelete, decode_response};
use crate::shard::late_budget::LateBudget;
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
    pub(crate) batch_pool: Arc<RequestPool>,
    pub(crate) shutdown: CancellationToken,
}

/// A batch that waits for the log.
struct QueuedBatch {
    /// As it was queued, without what was screened out.
    bytes: Bytes,
    screened_out: Option<ScreenedOut>,
    outcome: oneshot::Receiver<Result<Bytes, AppendError>>,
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
        tokio::spawn(self.clone().serve(request.into_inner(), responses));
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        // In a task of its own: once samples are masked, their copy is finished even if the caller has gone.
        let deleted = tokio::spawn(self.clone().delete_from_head(request.into_inner())).await;
        let TakenDelete { index, frozen_until_ms } = deleted
            .map_err(|error| status(ErrorKind::Internal, format!("the delete was aborted: {error}")))??;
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
fn unpack(mut message: AppendRequest) -> Vec<(AppendRequest, Result<Bytes, AppendError>)> {
    let invalid =
        |error: &BatchError| AppendError::failed(ErrorKind::Invalid, format!("packed batch: {error}"));
    let bytes = std::mem::take(&mut message.batch);
    if message.bundled.is_empty() {
        let batch = if message.is_packed {
            batch::unpack(&bytes).map_err(|error| invalid(&error))
        } else {
            Ok(bytes)
        };
        return vec![(message, batch)];
    }
    let requests = message.bundled.into_iter();
    match batch::unpack_all(&bytes, requests.len()) {
        Ok(batches) => requests.zip(batches.into_iter().map(Ok)).collect(),
        Err(error) => requests.map(|request| (request, Err(invalid(&error)))).collect(),
    }
}

fn decode(batch: &[u8]) -> Result<AppendBatch, AppendError> {
    AppendBatch::decode(batch).map_err(|error| AppendError::failed(ErrorKind::Invalid, error.to_string()))
}

impl IngestService {
    async fn delete_from_head(self, request: DeleteRequest) -> Result<TakenDelete, Status> {
        let DeleteRequest { shard, order, is_undoable } = request;
        let decoded =
            DeleteOrder::decode(&order).map_err(|error| status(ErrorKind::Invalid, error.to_string()))?;
        decoded.check().map_err(|error| status(ErrorKind::Invalid, error.to_string()))?;
        let replica = self.shards.get(ShardId(shard)).ok_or_else(|| not_leader(None))?;
        let refusal = |error| consensus_status(&error, |node| self.addresses.get(node));
        if !replica.group.is_leader() {
            let leader = replica.group.leader().and_then(|node| self.addresses.get(node));
            return Err(not_leader(leader.as_deref()));
        }
        let not_copied = |error: CopyError| {
            let error = service::chain(&error);
            tracing::warn!(shard, error, "samples not copied for undoing a delete");
            status(
                ErrorKind::LimitExceeded,
                format!("shard {shard} cannot copy the samples for an undo: {error}"),
            )
        };
        let stamp_ms = replica.group.now_ms().await.map_err(refusal)?;
        let mut copy = self.copier.begin(&replica, decoded).await;
        if is_undoable {
            copy.save().await.map_err(not_copied)?;
        }
        let entry = ShardCommand::Delete { stamp_ms, order }.encode();
        let applied = replica.group.propose(entry).await.map_err(refusal)?;
        let unknown = || status(ErrorKind::Internal, "unexpected response to a delete");
        let taken = decode_response(&applied.response).ok_or_else(unknown)?;
        let taken = taken.map_err(|reason| status(ErrorKind::LimitExceeded, reason))?;
        if is_undoable {
            copy.save().await.map_err(not_copied)?;
        }
        drop(copy);
        // The catalogue notes a delete only at the late blocks that it has already.
        let published =
            tokio::time::timeout(LATE_PUBLISH_TIMEOUT, replica.late_published_before(taken.index));
        published.await.map_err(|_| {
            let text =
                format!("the delete waits for late samples of shard {shard} to reach the bucket: try again");
            status(ErrorKind::Unavailable, text)
        })?;
        Ok(taken)
    }

    async fn serve(
        self,
        mut requests: Streaming<AppendRequest>,
        responses: mpsc::Sender<Result<AppendResponse, Status>>,
    ) {
        let mut in_progress = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                Some(response) = in_progress.next() => if responses.send(Ok(response)).await.is_err() { return },
                message = requests.message(), if in_progress.len() < STREAM_IN_FLIGHT_MAX => {
                    // A broken stream and an ended one are the same: its writer is gone.
                    let Ok(Some(message)) = message else { return };
                    for (request, batch) in unpack(message) {
                        let span = append_span(&request);
                        let submitted = match batch {
                            Ok(batch) => self.submit(&request, batch, span.clone()).await,
                            Err(refusal) => Err(refusal),
                        };
                        in_progress.push(self.respond(request.sequence, ShardId(request.shard), submitted, span));
                    }
                }
            }
        }
    }

    /// Checks a request and queues its batch, in the order of the stream.
    async fn submit(
        &self,
        request: &AppendRequest,
        batch: Bytes,
        span: Span,
    ) -> Result<QueuedBatch, AppendError> {
        // Its series references would name other series here. The writer encodes the batch again once it has caught up.
        if request.recoveries.is_some_and(|known| known < self.feed.state().recoveries()) {
            let text = "the batch was made before the cluster was restored from its bucket".to_owned();
            return Err(AppendError::failed(ErrorKind::Unavailable, text));
        }
        if let Some(reason) = self.shards.refusal() {
            return Err(AppendError::failed(ErrorKind::Unavailable, reason));
        }
        let node = NodeId(request.node);
        let epoch = Epoch(request.epoch);
        if self.is_deposed(node, epoch) {
            return Err(AppendError::failed(
                ErrorKind::Conflict,
                format!("membership of node {node} with epoch {epoch} has ended"),
            ));
        }
        let shard = ShardId(request.shard);
        let Some(replica) = self.shards.get(shard) else {
            let message = format!("shard {shard} has no replica here");
            return Err(AppendError::NotLeader { message, leader_address: None });
        };
        if !replica.group.is_leader() {
            let leader_address = replica.group.leader().and_then(|node| self.addresses.get(node));
            let message = format!("this node is not the leader of shard {shard}");
            return Err(AppendError::NotLeader { message, leader_address });
        }
        let memory = self.batch_pool.request();
        memory
            .reserve(BATCH_COPIES * batch.len())
            .map_err(|error| AppendError::NoRoom(format!("shard {shard}: {error}")))?;
        let decoded = decode(&batch)?;
        if !request.is_scraped {
            self.late_budget.admit(&replica, &decoded)?;
        }
        let pressure = self.screen.room.pressure(&replica);
        self.screen.check_ceiling(&replica, pressure, &decoded)?;
        let (decoded, bytes, screened_out) = match self.screen.screen(&replica, pressure, &decoded) {
            Some((rest, screened_out)) => (decode(&rest)?, rest, Some(screened_out)),
            None => (decoded, batch, None),
        };
        let outcome = replica.submit(bytes.clone(), decoded, ShardId(request.newest_shard), span).await?;
        Ok(QueuedBatch { bytes, screened_out, outcome, _memory: memory })
    }

    /// Returns whether a member's rights have surely ended. A membership that this node has not heard of yet is a newer one.
    fn is_deposed(&self, node: NodeId, epoch: Epoch) -> bool {
        let state = self.feed.state();
        let member = state.members.get(&node).filter(|_| node.0 != 0);
        member.is_some_and(|member| member.epoch > epoch || (member.epoch == epoch && !member.live))
    }

    async fn respond(
        &self,
        sequence: u64,
        shard: ShardId,
        submitted: Result<QueuedBatch, AppendError>,
        span: Span,
    ) -> AppendResponse {
        let (result, refusals) = match async { self.await_outcome(shard, submitted?).await }.await {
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
        queued: QueuedBatch,
    ) -> Result<(Bytes, Vec<LimitRefusal>), AppendError> {
        let stopping = "this node is stopping; the batch's outcome is unknown";
        let mut bytes =
            queued.outcome.await.map_err(|_| AppendError::failed(ErrorKind::Unavailable, stopping))??;
        let mut outcome = BatchOutcome::decode(&bytes).expect("apply has just encoded it");
        let mut refusals = Vec::new();
        if outcome.over_limit > 0 {
            refusals = self.series_use.refusals(shard, &queued.bytes, &outcome);
        }
        if let Some(ScreenedOut { screened, reasons }) = queued.screened_out {
            screened.restore(&mut outcome);
            bytes = outcome.encode();
            // A writer shows the first reason that concerns a series, and these are the more specific ones.
            refusals = reasons.into_iter().chain(refusals).take(LIMIT_REFUSALS_MAX).collect();
        }
        self.metrics.count(&outcome);
        Ok((bytes, refusals))
    }
}
