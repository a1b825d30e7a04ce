//! The client side of messages: openraft calls it to reach another replica.
//!
//! Entries are sent as a stream (`pipeline`), heartbeats and votes apart from it, so that they never wait behind
//! entries.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use model::NodeId;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::{EmptyNode, OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use wal::{ExecutionMode, GroupId, GroupLog};

use crate::api::{RaftTransport, TransportError};
use crate::commits::CommitNotices;
use crate::contact::FollowerReports;
use crate::pipeline::silent;
use crate::quorum_guard::QuorumGuard;
use crate::send::{SnapshotRateLimit, SnapshotReceivers};
use crate::snapshot::SnapshotFile;
use crate::types::{RaftVote, TypeConfig};
use crate::wire;

pub(crate) type RpcResult<T> = Result<T, RPCError<TypeConfig>>;
/// Responses to a stream of append messages.
type AppendResultStream<'s> = BoxStream<'s, RpcResult<StreamAppendResult<TypeConfig>>>;
pub(crate) type RaftSnapshot =
    Snapshot<openraft::impls::leader_id_adv::LeaderId<u64, u64>, u64, EmptyNode, SnapshotFile>;

/// Creates clients for the other replicas of a group.
#[derive(Clone)]
pub(crate) struct GroupNetwork {
    pub(crate) transport: Arc<dyn RaftTransport>,
    pub(crate) group: GroupId,
    pub(crate) me: NodeId,
    pub(crate) log: GroupLog,
    pub(crate) quorum_guard: Arc<QuorumGuard>,
    pub(crate) append_timeout: Duration,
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
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        action: RPCTypes,
        kind: u32,
        body: Bytes,
        timeout: Duration,
    ) -> RpcResult<T> {
        let GroupNetwork { transport, group, me, .. } = &self.network;
        if matches!(kind, wire::APPEND | wire::SNAPSHOT) && self.network.quorum_guard.is_paused() {
            return Err(silent());
        }
        // The transport should observe the timeout, but is not trusted to.
        let call = transport.call(self.target, *group, kind, body, timeout);
        let answer = match tokio::time::timeout(timeout, call).await {
            Ok(Ok(answer)) => answer,
            Err(_) | Ok(Err(TransportError::Timeout { .. })) => {
                let id = me.0;
                let target = self.target.0;
                return Err(RPCError::Timeout(Timeout { action, id, target, timeout }));
            }
            // Both errors make openraft wait before the next attempt: a replica that refuses is starting or stopping.
            Ok(Err(error)) => return Err(RPCError::Unreachable(Unreachable::new(&error))),
        };
        let decoded = wire::decode(&answer).map(|(answer, _)| answer);
        decoded.map_err(|reason| RPCError::Unreachable(Unreachable::from_string(reason)))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<TypeConfig>> {
        // openraft's timeout is one heartbeat, too short for entries and their sync.
        let timeout =
            if request.entries.is_empty() { option.soft_ttl() } else { self.network.append_timeout };
        let GroupNetwork { follower_reports, .. } = &self.network;
        let body = wire::encode_append(&request, follower_reports.report_for(self.target.0));
        let sent = Instant::now();
        let (answer, report) = self.call(RPCTypes::AppendEntries, wire::APPEND, body, timeout).await?;
        follower_reports.record_report(self.target.0, report);
        if !matches!(answer, AppendEntriesResponse::HigherVote(_)) {
            follower_reports.accepted(self.target.0, request.vote, sent);
        }
        Ok(answer)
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
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.call(RPCTypes::Vote, wire::VOTE, wire::encode(&request), option.soft_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.call(RPCTypes::Vote, wire::PRE_VOTE, wire::encode(&request), option.soft_ttl()).await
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
        option: RPCOption,
    ) -> RpcResult<openraft::raft::TransferLeaderResponse<TypeConfig>> {
        let body = wire::encode(&request);
        self.call(RPCTypes::TransferLeader, wire::TRANSFER_LEADER, body, option.soft_ttl()).await
    }
}
