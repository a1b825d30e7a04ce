//! Publishes and removes blocks, and deletes samples from them.

use std::sync::Arc;

use model::{BlockId, BlockMeta, TimestampMs};

use super::{ControlState, StateError};
use crate::{ControlResponse, DeleteOrder, LeaseFence, ShardDelete};

impl ControlState {
    pub(super) fn publish(&mut self, meta: BlockMeta) -> Result<ControlResponse, StateError> {
        let published = Arc::make_mut(&mut self.catalogue).publish(meta);
        published.map(|_| ControlResponse::Done).map_err(StateError::Conflict)
    }

    pub(super) fn publish_late(
        &mut self,
        meta: BlockMeta,
        cut_at_ms: TimestampMs,
    ) -> Result<ControlResponse, StateError> {
        self.edit(|blocks, version| blocks.publish_late(meta, cut_at_ms, version))
    }

    pub(super) fn tombstone(
        &mut self,
        ids: &[BlockId],
        at_ms: TimestampMs,
        reason: &str,
        fence: &LeaseFence,
    ) -> Result<ControlResponse, StateError> {
        self.edit_under(fence, |blocks, version| blocks.discard(ids, at_ms, reason, version))
    }

    pub(super) fn retire(
        &mut self,
        ids: &[BlockId],
        at_ms: TimestampMs,
        reason: &str,
        fence: &LeaseFence,
    ) -> Result<ControlResponse, StateError> {
        self.edit_under(fence, |blocks, version| blocks.retire(ids, at_ms, reason, version))
    }

    pub(super) fn request_delete(
        &mut self,
        order: DeleteOrder,
        shards: &[ShardDelete],
        at_ms: TimestampMs,
    ) -> Result<ControlResponse, StateError> {
        if let Some(missing) = self.shard_ids().find(|id| shards.iter().all(|taken| taken.shard != *id)) {
            return Err(StateError::Conflict(format!("the delete is missing in the log of shard {missing}")));
        }
        let catalogue = Arc::make_mut(&mut self.catalogue);
        let opened = catalogue.delete(order.id).filter(|request| request.is_open).cloned();
        catalogue.request_delete(order, shards, at_ms)?;
        if let Some(request) = opened.filter(|_| self.level >= crate::ClusterLevel::PAST_DELETES) {
            catalogue.remember_delete(&request);
        }
        Ok(ControlResponse::Done)
    }
}
