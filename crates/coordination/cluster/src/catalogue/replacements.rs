//! Replacements: deletes whose samples give way to imported ones.
//!
//! While a delete can be cancelled, no job mixes samples that it masks with later ones. So the old samples are in the blocks with its
//! note and in its copies, and the new ones in all other blocks. A cancel therefore puts the note of an *inverse* delete on those others,
//! in the same command. The inverse is a replacement too, so cancelling it brings the new samples back.

use super::*;
use crate::delete::DeleteOrder;
use crate::import::{IMPORT_SOURCE_BYTES_MAX, ImportUnit};
use crate::state::StateError;

/// The distance from the id of a replacement to that of its inverse. A querier counts its deletes in the bits below.
const INVERSE_ID_STEP: u128 = 1 << 48;

impl Catalogue {
    /// Records a replacement before the shards apply it.
    pub(crate) fn open_replacement(
        &mut self,
        order: DeleteOrder,
        replaced_by: String,
        at_ms: TimestampMs,
    ) -> Result<(), StateError> {
        if replaced_by.len() > IMPORT_SOURCE_BYTES_MAX {
            let text = format!("the name of a replacement has more than {IMPORT_SOURCE_BYTES_MAX} bytes");
            return Err(StateError::Conflict(text));
        }
        let id = order.id;
        self.open_delete(order, at_ms)?;
        self.deletes.entry(id).and_modify(|request| request.replaced_by = Some(replaced_by));
        Ok(())
    }

    /// Deletes what took the place of a request's samples, if anything can have. The request's notes must still be there.
    pub(super) fn invert_replacement(&mut self, request: DeleteRequest, at_ms: TimestampMs) {
        if request.replaced_by.is_none() || request.is_open {
            return;
        }
        let cancelled = request.order.id;
        let id = DeleteId(cancelled.0.wrapping_add(INVERSE_ID_STEP));
        let range = request.order.range();
        let is_newer = |entry: &BlockEntry| {
            entry.meta.range.overlaps(&range)
                && !entry.deletes.contains_key(&cancelled)
                && entry.kept_for != Some(KeepReason::Delete(cancelled))
        };
        for entry in self.blocks.matching_mut(is_newer) {
            Arc::make_mut(entry).deletes.insert(id, None);
        }
        let inverse = DeleteRequest {
            is_undoable: true,
            replaced_by: Some(format!("undo of {cancelled}")),
            ..DeleteRequest::new(DeleteOrder { id, ..request.order }, at_ms)
        };
        self.deletes.insert(id, inverse);
        self.outdate_cut_intervals(id);
    }

    /// Refuses a unit of a replacement that was cancelled: its samples would lie beside those that came back.
    pub(super) fn check_replacement(&self, unit: &ImportUnit) -> Result<(), StateError> {
        match unit.replaced_delete().filter(|id| self.is_cancelled(*id)) {
            Some(id) => Err(StateError::Conflict(format!("the replacement {id} was cancelled"))),
            None => Ok(()),
        }
    }
}
