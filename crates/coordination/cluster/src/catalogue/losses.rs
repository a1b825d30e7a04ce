//! Damaged and lost blocks in the catalogue: quarantining them, giving them up, and taking that back.

use super::*;
use crate::state::StateError;

impl Catalogue {
    /// Removes tombstoned blocks whose objects a copy of the bucket lacks, so that nothing revives them there.
    pub fn leave_out(&mut self, ids: &[BlockId]) {
        self.purge(ids);
    }

    pub(crate) fn quarantine(&mut self, BadBlock { id, reason }: BadBlock) {
        if let Some(entry) = self.blocks.get_mut(&id).filter(|entry| entry.state == BlockState::Active) {
            Arc::make_mut(entry).quarantined = Some(reason);
        }
    }

    /// Takes active blocks away from queries like retention does, but only an operator brings them back.
    pub(crate) fn forget(
        &mut self,
        ids: &[BlockId],
        at_ms: TimestampMs,
        version: u64,
    ) -> Result<(), StateError> {
        self.check_forgettable(ids, "is not active")?;
        self.retire(ids, at_ms, "forgotten by an operator", version);
        for id in ids {
            let entry = Arc::make_mut(self.blocks.get_mut(id).expect("it was just checked"));
            entry.is_retired = false;
            entry.kept_for = Some(KeepReason::Forgotten);
        }
        Ok(())
    }

    pub(crate) fn unforget(&mut self, ids: &[BlockId]) -> Result<(), StateError> {
        self.check_forgettable(ids, "was not forgotten, or its undo window has passed")?;
        for id in ids {
            let entry = Arc::make_mut(self.blocks.get_mut(id).expect("it was just checked"));
            entry.is_retired = entry.kept_for.take().is_some();
        }
        self.revive(ids);
        Ok(())
    }

    /// Checks that all blocks are active or forgotten.
    fn check_forgettable(&self, ids: &[BlockId], error: &str) -> Result<(), StateError> {
        let fits = |entry: &Arc<BlockEntry>| {
            entry.state == BlockState::Active || entry.kept_for == Some(KeepReason::Forgotten)
        };
        match ids.iter().find(|id| !self.get(**id).is_some_and(fits)) {
            Some(id) => Err(StateError::Conflict(format!("block {id} {error}"))),
            None => Ok(()),
        }
    }
}
