//! Receives Raft messages.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use consensus::{ConsensusError, GroupId, RaftHost};
use futures::stream::{self, BoxStream, StreamExt};
use model::{ErrorKind, NodeId};
use proto::error::status;
use proto::raft::raft_server::Raft;
use proto::raft::{CallRequest, CallResponse, Heartbeat, HeartbeatRequests, HeartbeatResponses};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::heartbeats::{HEARTBEATS_MAX, gathered};
use crate::wrong_node::WrongNode;

/// Passes messages to the groups of this node.
#[derive(Clone)]
pub struct RaftService {
    bootstrap_id: u64,
    node: NodeId,
    host: Arc<RaftHost>,
    shutdown: CancellationToken,
}

#[tonic::async_trait]
impl Raft for RaftService {
    type StreamStream = BoxStream<'static, Result<CallResponse, Status>>;
    type HeartbeatsStream = BoxStream<'static, Result<HeartbeatResponses, Status>>;

    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallResponse>, Status> {
        let request = request.into_inner();
        self.check(request.founding, request.to_node)?;
        let response = self.host.handle(GroupId(request.group), request.kind, request.body).await;
        answered(response).map(Response::new)
    }

    async fn stream(
        &self,
        request: Request<Streaming<CallRequest>>,
    ) -> Result<Response<Self::StreamStream>, Status> {
        let mut requests = request.into_inner();
        // The sender opens a stream only when its first message is ready.
        let first = requests.message().await?;
        let first = first.ok_or_else(|| status(ErrorKind::Invalid, "the stream has no messages"))?;
        self.check(first.founding, first.to_node)?;
        // A broken stream is treated as an ended one: the sender knows which messages were answered.
        let others = requests.scan((), |(), request| ready(request.ok().map(|request| request.body)));
        let others = others.take_until(self.shutdown.clone().cancelled_owned());
        let messages = stream::iter([first.body]).chain(others).boxed();
        let responses = self.host.handle_stream(GroupId(first.group), messages).await;
        let responses = responses.map_err(|error| status(error.kind(), error.to_string()))?;
        let shutdown = self.shutdown.clone();
        let stopping = stream::iter([Err(status(ErrorKind::Unavailable, "this node is stopping"))]);
        let stopping = stopping.filter(move |_| ready(shutdown.is_cancelled()));
        Ok(Response::new(responses.map(answered).chain(stopping).boxed()))
    }

    async fn heartbeats(
        &self,
        request: Request<Streaming<HeartbeatRequests>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        let service = self.clone();
        // When the stream ends, the sender goes back to `stream`, which names the reason.
        let requests = request.into_inner().scan((), move |(), request| {
            ready(request.ok().filter(|request| service.check(request.founding, request.to_node).is_ok()))
        });
        let host = Arc::clone(&self.host);
        let responses = requests
            .flat_map(|request| stream::iter(request.heartbeats))
            .map(move |heartbeat| respond_to_heartbeat(Arc::clone(&host), heartbeat))
            .buffer_unordered(HEARTBEATS_MAX)
            .take_until(self.shutdown.clone().cancelled_owned());
        Ok(Response::new(
            gathered(responses).map(|responses| Ok(HeartbeatResponses { answers: responses })).boxed(),
        ))
    }
}

impl RaftService {
    /// Creates the service of a node. Messages with another `bootstrap_id` hash come from another cluster, and are refused.
    ///
    /// Streams end at `shutdown`: a leader never closes its own, and the server would wait for them.
    pub fn new(bootstrap_id: u64, node: NodeId, host: Arc<RaftHost>, shutdown: CancellationToken) -> Self {
        Self { bootstrap_id, node, host, shutdown }
    }

    fn check(&self, bootstrap_id: u64, other: u64) -> Result<(), Status> {
        if bootstrap_id != self.bootstrap_id {
            return Err(WrongNode::OtherCluster.into());
        }
        if other != self.node.0 {
            return Err(WrongNode::OtherNode { reached: self.node, meant: NodeId(other) }.into());
        }
        Ok(())
    }
}

fn answered(response: Result<Bytes, ConsensusError>) -> Result<CallResponse, Status> {
    let body = response.map_err(|error| status(error.kind(), error.to_string()))?;
    Ok(CallResponse { body, serves_heartbeats: true })
}

async fn respond_to_heartbeat(host: Arc<RaftHost>, heartbeat: Heartbeat) -> Heartbeat {
    let Heartbeat { sequence, group, body, .. } = heartbeat;
    let response = match host.handle_stream(GroupId(group), stream::iter([body]).boxed()).await {
        Ok(mut responses) => responses.next().await,
        Err(error) => Some(Err(error)),
    };
    let (body, refusal) = match response {
        Some(Ok(body)) => (body, None),
        Some(Err(error)) => (Bytes::new(), Some(error.to_string())),
        None => (Bytes::new(), Some("the group has stopped".to_owned())),
    };
    Heartbeat { sequence, group, body, refusal }
}
