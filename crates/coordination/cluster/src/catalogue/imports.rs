//! Imports in the catalogue: claiming a unit, committing its blocks.

use model::TimestampMs;

use super::*;
use crate::import::{IMPORT_NOTES_MAX, IMPORTS_MAX, ImportState, ImportUnit};
use crate::job::ORPHANS_MAX;
use crate::lease::Lease;
use crate::state::StateError;

impl Catalogue {
    /// Returns the state of an import; `None` if it was never started.
    pub fn import(&self, unit: &ImportUnit) -> Option<&ImportState> {
        self.imports.get(&unit.to_string())
    }

    /// Returns the number of finished imports. It only grows.
    pub fn imports_done(&self) -> usize {
        self.imports.values().filter(|import| **import == ImportState::Done).count() + self.imports_forgotten
    }

    /// Drops the notes of finished units; ignores others.
    pub(crate) fn forget_imports(&mut self, units: &[ImportUnit]) {
        units.iter().for_each(|unit| self.forget_import(&unit.to_string()));
    }

    fn forget_import(&mut self, text: &str) {
        if self.imports.get(text) == Some(&ImportState::Done) {
            self.imports.remove(text);
            self.imports_forgotten += 1;
        }
    }

    /// Drops the notes of the oldest finished units beyond a limit.
    fn forget_oldest_imports(&mut self, notes_max: usize) {
        let excess = self.imports.len().saturating_sub(notes_max);
        if excess == 0 {
            return;
        }
        let done = self.imports.iter().filter(|(_, import)| **import == ImportState::Done);
        let mut texts: Vec<String> = done.map(|(text, _)| text.clone()).collect();
        texts.sort_by_key(|text| ImportUnit::end_of(text));
        texts.iter().take(excess).for_each(|text| self.forget_import(text));
    }

    /// Checks whether a unit can be claimed; returns `Some` if it is done, or already claimed by this member.
    ///
    /// # Errors
    /// [`StateError::Conflict`] if another member has claimed it or the unit is invalid; [`StateError::Limit`].
    pub(crate) fn import_of(
        &self,
        unit: &ImportUnit,
        outputs: u32,
        node: NodeId,
    ) -> Result<Option<&ImportState>, StateError> {
        unit.check(outputs).map_err(StateError::Conflict)?;
        match self.import(unit) {
            Some(ImportState::Open { lease, outputs: minted })
                if lease.holder != node || minted.len() != outputs as usize =>
            {
                return Err(StateError::Conflict(format!(
                    "import {unit} already claimed by node {}",
                    lease.holder
                )));
            }
            Some(_) => {}
            None if self.imports.len() >= IMPORTS_MAX => {
                return Err(StateError::Limit(format!("the limit of {IMPORTS_MAX} imports is reached")));
            }
            None if self.orphans.len() + outputs as usize > ORPHANS_MAX => {
                return Err(StateError::Limit(format!(
                    "{ORPHANS_MAX} orphaned blocks are awaiting deletion"
                )));
            }
            None => {}
        }
        Ok(self.import(unit))
    }

    /// Claims a unit that passed [`Catalogue::import_of`]; returns the names of the blocks to write.
    pub(crate) fn open_import(&mut self, unit: &ImportUnit, outputs: u32, lease: Lease) -> Vec<BlockId> {
        let outputs = unit.mint(lease.epoch, outputs);
        let open = ImportState::Open { outputs: outputs.clone(), lease };
        self.imports.insert(unit.to_string(), open);
        outputs
    }

    /// Activates a unit's blocks and records that it is done. Does not change `published_until`: for later times,
    /// queries read both the blocks and the head. Intervals of the same time are made again. Repeating it changes nothing.
    /// `version` is the state's version from this command on.
    ///
    /// # Errors
    /// [`StateError::Fenced`] if the claim with this epoch has ended; [`StateError::Conflict`] if the blocks cannot be
    /// those of the unit.
    pub(crate) fn commit_import(
        &mut self,
        unit: &ImportUnit,
        epoch: Epoch,
        blocks: Vec<BlockMeta>,
        at_ms: TimestampMs,
        version: u64,
        level: ClusterLevel,
    ) -> Result<(), StateError> {
        let minted = match self.import(unit) {
            Some(ImportState::Done) => return Ok(()),
            Some(ImportState::Open { outputs, lease }) if lease.epoch == epoch => outputs.clone(),
            _ => {
                let text = format!("import {unit} is no longer held with epoch {epoch}");
                return Err(StateError::Fenced(text));
            }
        };
        self.check_replacement(unit)?;
        for (at, block) in blocks.iter().enumerate() {
            let named = minted.contains(&block.id) && blocks[..at].iter().all(|other| other.id != block.id);
            let within = unit.range.start <= block.range.start && block.range.end <= unit.range.end;
            let interval_ms = block.resolution_ms;
            let is_whole = interval_ms == 0
                || interval_ms > 0
                    && block.range.closed().whole_intervals(interval_ms) == block.range.closed();
            if !named || !within || !is_whole {
                let text = format!("block {} has another name or range than its import", block.id);
                return Err(StateError::Conflict(text));
            }
        }
        let unused = minted.into_iter().filter(|id| blocks.iter().all(|block| block.id != *id));
        self.orphans.extend(unused.map(|id| (id, None)));
        if level >= ClusterLevel::IMPORTED_INTERVALS {
            self.forget_oldest_imports(IMPORT_NOTES_MAX);
        }
        self.imports.insert(unit.to_string(), ImportState::Done);
        for meta in blocks {
            let is_late = match meta.resolution_ms {
                0 => self.outdate_intervals(&meta, at_ms, version, level),
                _ => self.admit_intervals(&meta),
            };
            // Earlier deletes concern only what existed then.
            let only_copy = (self.notes_only_copies && meta.resolution_ms > 0).then_some(meta.range);
            let entry = BlockEntry { is_late, only_copy, ..BlockEntry::active(meta) };
            self.blocks.insert(entry.meta.id, Arc::new(entry));
        }
        Ok(())
    }

    /// Prepares for imported intervals; returns whether they are late. No raw samples are behind them, so they must never be
    /// ended to be made again, and they lack the samples of the finer blocks of their time.
    fn admit_intervals(&mut self, intervals: &BlockMeta) -> bool {
        let until_ms = self.retired_until_ms(intervals.shard).max(intervals.range.end);
        self.retired_until_ms.insert(intervals.shard, until_ms);
        let finer = self
            .meeting(intervals.range, intervals)
            .filter(|other| other.resolution_ms < intervals.resolution_ms);
        let finer: Vec<BlockId> = finer.map(|other| other.id).collect();
        self.set_late(&finer, true);
        self.has_coarser(intervals)
    }

    /// Returns whether a member has an import in progress.
    pub(crate) fn imports_of(&self, node: NodeId) -> bool {
        self.imports.values().any(|import| is_open_by(import, node))
    }

    /// Aborts all imports of a member.
    pub(crate) fn abort_imports_of(&mut self, node: NodeId) {
        let ended = self.imports.extract_if(.., |_, import| is_open_by(import, node));
        let outputs = ended.flat_map(|(_, import)| match import {
            ImportState::Open { outputs, .. } => outputs,
            ImportState::Done => Vec::new(),
        });
        self.orphans.extend(outputs.map(|id| (id, None)));
    }
}

fn is_open_by(import: &ImportState, node: NodeId) -> bool {
    matches!(import, ImportState::Open { lease, .. } if lease.holder == node)
}

pub(super) fn is_zero(count: &usize) -> bool {
    *count == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notes_of_the_oldest_samples_go_first_and_still_count() {
        let unit = |end_ms| ImportUnit { source: "a b".to_owned(), range: BlockRange::from_ms(-9, end_ms) };
        let mut catalogue = Catalogue::default();
        catalogue
            .imports
            .extend([100, 9, -5, 20].map(|end_ms| (unit(end_ms).to_string(), ImportState::Done)));
        catalogue.forget_oldest_imports(2);
        let is_noted = [100, 9, -5, 20].map(|end_ms| catalogue.import(&unit(end_ms)).is_some());
        assert_eq!((is_noted, catalogue.imports_done()), ([true, false, false, true], 4));
    }
}
