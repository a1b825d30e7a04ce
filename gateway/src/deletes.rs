//! Deletes that apply to the blocks of a request, with selectors compiled once.

use std::collections::BTreeMap;
use std::sync::Arc;

use block::BlockDeletions;
use cluster::{ControlState, DeleteId, DeleteOrder};
use model::{BlockId, BlockMeta, BlockRange, ErrorKind, LabelSet, TimeRanges};
use parking_lot::Mutex;
use proto::error::status;
use selection::{DeleteSet, SeriesDelete};
use tonic::Status;

/// A requested block and the deletes that apply to it.
#[derive(Clone)]
pub(crate) struct RequestedBlock {
    pub(crate) meta: BlockMeta,
    pub(crate) deletes: DeleteSet,
    /// See [`cluster::Catalogue::only_copy`].
    pub(crate) only_copy: Option<BlockRange>,
}

impl BlockDeletions for BlockDeletes {
    fn erased(&self, _block: BlockId, labels: &LabelSet) -> TimeRanges {
        self.0.for_series(labels)
    }

    fn is_nothing(&self) -> bool {
        self.0.is_empty()
    }
}

/// Adapts the deletes of one block to the block crate.
pub(crate) struct BlockDeletes(pub(crate) DeleteSet);

/// Compiled selectors of the catalogue's deletes; bounded by their number in the catalogue.
#[derive(Default)]
pub(crate) struct CompiledDeletes {
    compiled: Mutex<BTreeMap<DeleteId, Arc<SeriesDelete>>>,
}

impl CompiledDeletes {
    /// Combines a block with its deletes.
    ///
    /// # Errors
    /// Kind `Internal` if this version cannot read a selector.
    #[allow(clippy::result_large_err, reason = "tonic's own error type")]
    pub(crate) fn requested(&self, state: &ControlState, meta: &BlockMeta) -> Result<RequestedBlock, Status> {
        let catalogue = &state.catalogue;
        let mut deletes = Vec::new();
        for order in catalogue.deletes_of(meta.id) {
            deletes.push(self.compiled(state, order)?.with_range(catalogue.deleted_range(meta, order)));
        }
        Ok(RequestedBlock {
            meta: meta.clone(),
            deletes: DeleteSet::new(deletes),
            only_copy: catalogue.only_copy(meta),
        })
    }

    #[allow(clippy::result_large_err, reason = "tonic's own error type")]
    fn compiled(&self, state: &ControlState, order: &DeleteOrder) -> Result<Arc<SeriesDelete>, Status> {
        if let Some(known) = self.compiled.lock().get(&order.id) {
            return Ok(Arc::clone(known));
        }
        let to_error = |reason| status(ErrorKind::Internal, format!("delete {}: {reason}", order.id));
        let delete = Arc::new(session::compile_delete(state, order).map_err(to_error)?);
        let mut compiled = self.compiled.lock();
        compiled.retain(|id, _| state.catalogue.delete(*id).is_some());
        compiled.insert(order.id, Arc::clone(&delete));
        Ok(delete)
    }
}
