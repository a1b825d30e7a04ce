//! Applies the changes that remove stored samples or bring them back.

use super::{ControlState, StateError};
use crate::{ClusterRetention, ControlResponse, HistoryChange};

impl ControlState {
    pub(super) fn change_history(&mut self, change: HistoryChange) -> Result<ControlResponse, StateError> {
        match change {
            HistoryChange::SetRetention { rules, undo_ms, at_ms, fence } => {
                self.check(&fence)?;
                let old = self.retention.unwrap_or(ClusterRetention { rules, undo_ms, change: None });
                self.retention = Some(old.changed(rules, undo_ms, at_ms));
                Ok(ControlResponse::Done)
            }
            HistoryChange::SetSelectorRules { rules, labels, from_ms, fence } => self
                .edit_under(&fence, |all, version| all.set_selector_rules(rules, labels, from_ms, version)),
            HistoryChange::StartSelectorRules { version, at_ms } => {
                self.try_edit(|all, _| all.start_selector_rules(version, at_ms))
            }
            HistoryChange::CountSeries { block, version, series } => {
                self.edit(|all, _| all.count_series(block, version, series))
            }
            HistoryChange::OpenDelete { order, at_ms } => {
                self.try_edit(|all, _| all.open_delete(order, at_ms))
            }
            HistoryChange::OpenReplacement { order, replaced_by, at_ms } => {
                self.try_edit(|all, _| all.open_replacement(order, replaced_by, at_ms))
            }
            HistoryChange::ReserveCopy { block, at_ms } => {
                self.try_edit(|all, _| all.reserve_copy(block, at_ms))
            }
            HistoryChange::KeepCopy { delete, meta, at_ms } => {
                self.try_edit(|all, version| all.keep_copy(delete, *meta, at_ms, version))
            }
            HistoryChange::CancelDelete { delete, at_ms } => {
                self.try_edit(|all, version| all.cancel_delete(delete, at_ms, version))
            }
            HistoryChange::FinalizeDeletes { deletes, at_ms, fence } => {
                self.edit_under(&fence, |all, version| all.expire_deletes(&deletes, at_ms, version))
            }
            HistoryChange::ForgetDeletes { deletes, fence } => {
                self.edit_under(&fence, |all, _| all.forget_past_deletes(&deletes))
            }
            HistoryChange::ForgetBlocks { ids, at_ms } => {
                self.try_edit(|all, version| all.forget(&ids, at_ms, version))
            }
            HistoryChange::UnforgetBlocks { ids } => self.try_edit(|all, _| all.unforget(&ids)),
            HistoryChange::Quarantine { bad, fence } => self.edit_under(&fence, |all, _| all.quarantine(bad)),
        }
    }
}
