//! The client side of messages: openraft calls it to reach another replica.
//!
//! Entries are sent as a stream (`pipeline`), heartbeats and votes apart from it, so that they never wait behind
//! entries.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use model::NodeId;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use wal::{ExecutionMode, GroupId};

use crate::api::{RaftTransport, TransportError};
use crate::commits::CommitNotices;
use crate::contact::FollowerReports;
use crate::pipeline::{silent, unanswered};
use crate::probes::PeerProbes;
use crate::quorum_guard::QuorumGuard;
use crate::send::{SnapshotRateLimit, SnapshotReceivers};
use crate::snapshot::SnapshotFile;
use crate::types::{RaftSnapshot, RaftVote, TypeConfig};
use crate::wire;
use crate::wire::votes::{TransferOrder, VoteReply, encode_vote, from_transfer_reply};

/// How many election timeouts a replica with a fast disk has for a response that must be durable.
const DURABLE_RESPONSE_TIMEOUTS: u32 = 3;
/// How many election timeouts a slow disk adds to that at most.
const SLOW_DISK_TIMEOUTS_MAX: u32 = 10;

pub(crate) type RpcResult<T> = Result<T, RPCError<TypeConfig>>;
/// Responses to a stream of append messages.
type AppendResultStream<'s> = BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>;

/// Creates clients for the other replicas of a group.
#[derive(Clone)]
pub(crate) struct GroupNetwork {
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) group: GroupId,
    pub(crate) me: NodeId,
    pub(crate) quorum_guard: Arc<QuorumGuard>,
    pub(crate) election_timeout: Duration,
    pub(crate) probes: Arc<PeerProbes>,
    pub(crate) snapshot_timeout: Duration,
    pub(crate) execution: ExecutionMode,
    pub(crate) snapshot_rate: Arc<SnapshotRateLimit>,
    pub(crate) snapshot_receivers: Arc<SnapshotReceivers>,
    pub(crate) follower_reports: Arc<FollowerReports>,
    pub(crate) commit_notices: CommitNotices,
}

/// Client of one replica.
pub(crate) struct PeerClient {
    pub(crate) network: GroupNetwork,
    pub(crate) target: NodeId,
}

impl RaftNetworkFactory<TypeConfig> for GroupNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> PeerClient {
        PeerClient { network: self.clone(), target: NodeId(target) }
    }
}

impl PeerClient {
    /// Returns how long to wait for a response that the replica gives after a sync. It may first wait for an earlier one.
    pub(crate) fn durable_response_timeout(&self) -> Duration {
        let GroupNetwork { election_timeout, probes, .. } = &self.network;
        let syncs = probes.sync_time(self.target).saturating_mul(2);
        *election_timeout * DURABLE_RESPONSE_TIMEOUTS + syncs.min(*election_timeout * SLOW_DISK_TIMEOUTS_MAX)
    }

    async fn request_vote(
        &self,
        kind: u32,
        request: &VoteRequest<TypeConfig>,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let timeout = self.durable_response_timeout();
        let reply: VoteReply = self.call(RPCTypes::Vote, kind, encode_vote(request), timeout).await?;
        Ok(reply.into())
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        action: RPCTypes,
        kind: u32,
        body: Bytes,
        timeout: Duration,
    ) -> RpcResult<T> {
        let GroupNetwork { transport, group, me, .. } = &self.network;
        if kind == wire::SNAPSHOT && self.network.quorum_guard.is_paused() {
            return Err(silent());
        }
        // The transport should observe the timeout, but is not trusted to.
        let call = transport.call(self.target, *group, kind, body, timeout);
        let response = match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => response,
            Err(_) | Ok(Err(TransportError::Timeout { .. })) => {
                let id = me.0;
                let target = self.target.0;
                return Err(RPCError::Timeout(Timeout { action, id, target, timeout }));
            }
            // Both errors make openraft wait before the next attempt: a replica that refuses is starting or stopping.
            Ok(Err(error)) => return Err(RPCError::Unreachable(Unreachable::new(&error))),
        };
        let decoded = wire::decode(&response).map(|(response, _)| response);
        decoded.map_err(|reason| RPCError::Unreachable(Unreachable::from_string(reason)))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let mut responses = self.pipeline(stream::iter([request])).await?.boxed();
        responses.next().await.unwrap_or_else(|| Err(unanswered()))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, RpcResult<AppendResultStream<'s>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move { Ok(self.pipeline(input).await?.boxed()) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(wire::VOTE, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(wire::PRE_VOTE, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, &snapshot) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let body = wire::encode(&TransferOrder::from(request));
        let timeout = self.durable_response_timeout();
        self.call(RPCTypes::TransferLeader, wire::TRANSFER_LEADER, body, timeout)
            .await
            .map(from_transfer_reply)
    }
}
