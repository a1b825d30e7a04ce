//! Asks a shard for the metadata of metric families that its head has.

use std::sync::Arc;

use model::{MetricMetadata, ShardId, TimestampMs};
use proto::connect::{RESERVED_MESSAGE_BYTES_MAX, reserving};
use proto::convert::metadata_from_wire;
use proto::store::store_client::StoreClient;
use proto::store::{Consistency, MetadataRequest, Scope, ShardScope, scope};
use storage::{MemoryPool, ReaderClass};

use crate::KnownSession;
use crate::error::ReplicaError;

impl KnownSession {
    /// Returns the metadata of all families in a shard; `None` if no replica answers, or `memory` has no room for the response.
    pub async fn shard_metadata(
        &self,
        shard: ShardId,
        memory: &Arc<MemoryPool>,
    ) -> Option<Vec<MetricMetadata>> {
        let of = ShardScope {
            shard: shard.0,
            // It reads no samples, so no block and no split concerns it.
            from_ms: TimestampMs::MAX.0,
            consistency: Consistency::Replica.into(),
            ..ShardScope::default()
        };
        let scope = Scope { of: Some(scope::Of::Shard(of)), ..Scope::default() };
        let call = |channel| {
            let request = MetadataRequest { scope: Some(scope.clone()), family: String::new() };
            let client = StoreClient::new(reserving(channel, memory, ReaderClass::Rule, "process"));
            async move {
                let mut client = client.max_decoding_message_size(RESERVED_MESSAGE_BYTES_MAX);
                client.metadata(request).await.map_err(ReplicaError::Status)
            }
        };
        let (_, response) = self.read_any_replica(shard, None, call).await.ok()?;
        Some(response.into_inner().metadata.into_iter().map(metadata_from_wire).collect())
    }
}
