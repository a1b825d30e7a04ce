//! Serves the digests by which the replicas of a shard are compared.

use std::sync::Arc;

use control::consensus_status;
use model::{ErrorKind, ShardId};
use proto::control::digests_server::Digests;
use proto::control::{GetDigestRequest, GetDigestResponse, TakeDigestRequest, TakeDigestResponse};
use proto::error::{not_leader, status};
use tonic::{Request, Response, Status};

use crate::shard::HostedShards;
use crate::shard::command::ShardCommand;
use peers::PeerAddresses;

/// gRPC service that returns digests of heads.
pub(crate) struct DigestService {
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) addresses: Arc<PeerAddresses>,
}

#[tonic::async_trait]
impl Digests for DigestService {
    async fn take(
        &self,
        request: Request<TakeDigestRequest>,
    ) -> Result<Response<TakeDigestResponse>, Status> {
        let replica = self.shards.get(ShardId(request.get_ref().shard)).ok_or_else(|| not_leader(None))?;
        let refusal = |error| consensus_status(&error, |node| self.addresses.get(node));
        let stamp_ms = replica.group.now_ms().await.map_err(refusal)?;
        let entry = ShardCommand::Digest { stamp_ms }.encode();
        let applied = replica.group.propose(entry).await.map_err(refusal)?;
        Ok(Response::new(TakeDigestResponse { index: applied.index }))
    }

    async fn get(&self, request: Request<GetDigestRequest>) -> Result<Response<GetDigestResponse>, Status> {
        let GetDigestRequest { shard, index } = request.into_inner();
        let unknown = || status(ErrorKind::NotFound, format!("shard {shard} has no replica here"));
        let replica = self.shards.get(ShardId(shard)).ok_or_else(unknown)?;
        let none = || status(ErrorKind::NotFound, format!("no digest of entry {index} is kept here"));
        let digest = replica.digests().at(index).await.ok_or_else(none)?;
        let digest = digest.map_err(|error| status(ErrorKind::Unavailable, error.to_string()))?;
        let head::HeadDigest { hash, series, samples } = digest;
        let hash = hash.to_be_bytes().to_vec().into();
        Ok(Response::new(GetDigestResponse { hash, series, samples }))
    }
}
