//! Converts errors of blocks to responses.

use std::sync::Arc;

use block::BlockError;
use cluster::{BlockState, ControlState};
use model::{BlockMeta, ErrorKind};
use proto::error::status;
use tokio::sync::watch;
use tonic::Status;

/// Distinguishes damage from blocks that were deleted meanwhile.
pub(crate) struct BlockErrorMapper {
    pub(crate) catalogue: watch::Receiver<Arc<ControlState>>,
}

impl BlockErrorMapper {
    /// Returns the status for a failed read of a block; the message names the object or the block, and the causes.
    ///
    /// A missing object is damage while the catalogue has the block; otherwise the caller should retry with a new
    /// version of the catalogue. It is never the caller's mistake.
    pub(crate) fn status(&self, meta: &BlockMeta, error: &BlockError) -> Status {
        let message = service::chain(error);
        if error.kind() != ErrorKind::NotFound {
            return status(error.kind(), message);
        }
        let state = self.catalogue.borrow();
        let is_active = state.catalogue.get(meta.id).is_some_and(|entry| entry.state == BlockState::Active);
        let kind = if is_active { ErrorKind::Corrupt } else { ErrorKind::Conflict };
        status(kind, format!("block {}: {message}", meta.id))
    }
}
