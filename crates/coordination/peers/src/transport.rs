//! Sends Raft messages.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use consensus::{GroupId, MessageStream, RaftTransport, ResponseStream, TransportError};
use futures::stream::{self, Stream, StreamExt};
use model::{ErrorKind, NodeId};
use parking_lot::Mutex;
use proto::connect::{Channel, Connector, MESSAGE_BYTES_MAX};
use proto::error::kind_of_status;
use proto::raft::raft_client::RaftClient;
use proto::raft::{CallRequest, HeartbeatRequests};
use tokio::time::error::Elapsed;
use tonic::{Response, Status};

use crate::PeerAddresses;
use crate::heartbeats::HeartbeatLink;
use crate::wrong_node::is_from_wrong_node;

type HeartbeatLinks = Mutex<BTreeMap<NodeId, Arc<HeartbeatLink>>>;

/// Implements the transport of the consensus crate over gRPC.
pub struct GrpcTransport {
    bootstrap_id: u64,
    connector: Connector,
    addresses: Arc<PeerAddresses>,
    links: Arc<HeartbeatLinks>,
}

/// Removes a link when it is dropped before the response came. The caller's own timeout just drops the call.
struct UnansweredHeartbeat<'a> {
    links: &'a HeartbeatLinks,
    node: NodeId,
    link: Option<Arc<HeartbeatLink>>,
}

impl Drop for UnansweredHeartbeat<'_> {
    fn drop(&mut self) {
        let Some(link) = &self.link else { return };
        let mut links = self.links.lock();
        if links.get(&self.node).is_some_and(|known| Arc::ptr_eq(known, link)) {
            links.remove(&self.node);
        }
    }
}

/// Client for a node at one of its addresses.
struct RaftPeer {
    node: NodeId,
    address: String,
    client: RaftClient<Channel>,
    connector: Connector,
    addresses: Arc<PeerAddresses>,
}

impl GrpcTransport {
    /// Creates the transport to the nodes at these addresses. The `bootstrap_id` hash identifies the cluster: other nodes refuse
    /// messages with a different one.
    pub fn new(bootstrap_id: u64, connector: Connector, addresses: Arc<PeerAddresses>) -> Self {
        Self { bootstrap_id, connector, addresses, links: Arc::default() }
    }

    fn peer(&self, node: NodeId) -> Result<RaftPeer, TransportError> {
        let unreachable = |reason: String| TransportError::Unreachable { node, reason };
        let address = self.addresses.get(node);
        let address = address.ok_or_else(|| unreachable("its address is not known".to_owned()))?;
        let channel =
            self.connector.channel(&address).map_err(|error| unreachable(service::chain(&error)))?;
        let client = RaftClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let connector = self.connector.clone();
        Ok(RaftPeer { node, address, client, connector, addresses: Arc::clone(&self.addresses) })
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
        // A status has a source only if it arose in this process: the connection broke, and the node has said nothing.
        let is_broken = std::error::Error::source(status).is_some();
        // The other address is often the same name, so only a new connection finds the node.
        let is_wrong_node = is_from_wrong_node(status);
        if is_wrong_node {
            self.connector.drop_wrong_channel(&self.address, status.message());
        }
        if is_broken || is_wrong_node || kind_of_status(status) == ErrorKind::Unavailable {
            self.addresses.failed(node);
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
        let request = CallRequest { founding: self.bootstrap_id, to_node: to.0, group: group.0, kind, body };
        let response = tokio::time::timeout(timeout, peer.client.call(request)).await;
        Ok(peer.outcome(response)?.body)
    }

    async fn stream(
        &self,
        to: NodeId,
        group: GroupId,
        messages: MessageStream,
        timeout: Duration,
    ) -> Result<ResponseStream, TransportError> {
        let mut peer = self.peer(to)?;
        let head = CallRequest {
            founding: self.bootstrap_id,
            to_node: to.0,
            group: group.0,
            ..CallRequest::default()
        };
        let requests = OutgoingStream { head, messages };
        let responses = tokio::time::timeout(timeout, peer.client.stream(requests)).await;
        let responses = peer.outcome(responses)?;
        let links = Arc::clone(&self.links);
        let head = HeartbeatRequests { founding: self.bootstrap_id, to_node: to.0, heartbeats: Vec::new() };
        let responses = responses.map(move |response| {
            let response = response.map_err(|status| peer.failure(&status))?;
            let open = || Arc::new(HeartbeatLink::open(peer.client.clone(), head.clone()));
            links.lock().entry(to).or_insert_with(open);
            Ok(response.body)
        });
        Ok(responses.boxed())
    }

    async fn heartbeat(
        &self,
        to: NodeId,
        group: GroupId,
        mut message: MessageStream,
        timeout: Duration,
    ) -> Result<ResponseStream, TransportError> {
        let link = self.links.lock().get(&to).cloned();
        let Some(link) = link else { return self.stream(to, group, message, timeout).await };
        let Some(body) = message.next().await else { return Ok(stream::empty().boxed()) };
        let mut unanswered =
            UnansweredHeartbeat { links: &self.links, node: to, link: Some(Arc::clone(&link)) };
        let response = tokio::time::timeout(timeout, link.send(group, body.clone())).await;
        let Some(response) = response.map_err(|_| TransportError::Timeout { node: to })? else {
            drop(unanswered);
            return self.stream(to, group, stream::iter([body]).boxed(), timeout).await;
        };
        unanswered.link = None;
        match response.refusal {
            Some(reason) => Err(TransportError::Refused { node: to, reason }),
            None => Ok(stream::iter([Ok(response.body)]).boxed()),
        }
    }
}
