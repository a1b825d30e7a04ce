//! Sends Raft messages.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use consensus::{GroupId, MessageStream, RaftTransport, ResponseStream, TransportError};
use futures::stream::{Stream, StreamExt};
use model::{ErrorKind, NodeId};
use proto::connect::{Channel, Connector, MESSAGE_BYTES_MAX};
use proto::error::kind_of_status;
use proto::raft::CallRequest;
use proto::raft::raft_client::RaftClient;
use tokio::time::error::Elapsed;
use tonic::{Response, Status};

use crate::PeerAddresses;

/// Implements the transport of the consensus crate over gRPC.
pub struct GrpcTransport {
    founding: u64,
    connector: Connector,
    addresses: Arc<PeerAddresses>,
}

/// Client for a node at one of its addresses.
struct RaftPeer {
    node: NodeId,
    address: String,
    client: RaftClient<Channel>,
    addresses: Arc<PeerAddresses>,
}

impl GrpcTransport {
    /// Creates the transport to the nodes at these addresses. The `founding` hash identifies the cluster: other nodes refuse
    /// messages with a different one.
    pub fn new(founding: u64, connector: Connector, addresses: Arc<PeerAddresses>) -> Self {
        Self { founding, connector, addresses }
    }

    fn peer(&self, node: NodeId) -> Result<RaftPeer, TransportError> {
        let unreachable = |reason: String| TransportError::Unreachable { node, reason };
        let address = self.addresses.get(node);
        let address = address.ok_or_else(|| unreachable("its address is not known".to_owned()))?;
        let channel = self.connector.channel(&address).map_err(|error| unreachable(error.into()))?;
        let client = RaftClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Ok(RaftPeer { node, address, client, addresses: Arc::clone(&self.addresses) })
    }
}

impl RaftPeer {
    /// Converts the result of a call, including a timeout.
    fn outcome<T>(&self, outcome: Result<Result<Response<T>, Status>, Elapsed>) -> Result<T, TransportError> {
        match outcome {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.failure(&status)),
            Err(_) => {
                self.addresses.failed(self.node);
                Err(TransportError::Timeout { node: self.node })
            }
        }
    }

    fn failure(&self, status: &Status) -> TransportError {
        let node = self.node;
        let kind = kind_of_status(status);
        // An invalid message means that the address now belongs to another node or cluster.
        if matches!(kind, ErrorKind::Unavailable | ErrorKind::Invalid) {
            self.addresses.failed(node);
        }
        if kind == ErrorKind::Unavailable {
            let reason = format!("{}: {}", self.address, status.message());
            return TransportError::Unreachable { node, reason };
        }
        TransportError::Refused { node, reason: status.message().to_owned() }
    }
}

/// A stream of outgoing messages; the first one names the group.
struct OutgoingStream {
    /// Empty after the first.
    head: CallRequest,
    messages: MessageStream,
}

impl Stream for OutgoingStream {
    type Item = CallRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<CallRequest>> {
        let body = ready!(self.messages.poll_next_unpin(context));
        Poll::Ready(body.map(|body| CallRequest { body, ..std::mem::take(&mut self.head) }))
    }
}

#[async_trait]
impl RaftTransport for GrpcTransport {
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        kind: u32,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, TransportError> {
        let mut peer = self.peer(to)?;
        let request = CallRequest { founding: self.founding, to_node: to.0, group: group.0, kind, body };
        let answer = tokio::time::timeout(timeout, peer.client.call(request)).await;
        Ok(peer.outcome(answer)?.body)
    }

    async fn stream(
        &self,
        to: NodeId,
        group: GroupId,
        messages: MessageStream,
        timeout: Duration,
    ) -> Result<ResponseStream, TransportError> {
        let mut peer = self.peer(to)?;
        let head =
            CallRequest { founding: self.founding, to_node: to.0, group: group.0, ..CallRequest::default() };
        let requests = OutgoingStream { head, messages };
        let answers = tokio::time::timeout(timeout, peer.client.stream(requests)).await;
        let answers = peer.outcome(answers)?;
        Ok(answers
            .map(move |answer| answer.map(|answer| answer.body).map_err(|status| peer.failure(&status)))
            .boxed())
    }
}
