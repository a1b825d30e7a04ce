//! Imports: blocks made from the blocks of another database.
//!
//! The unit is a time range of one foreign block, or of several that overlap. Life cycle:
//! 1. a claim names the unit; the state reserves block names and an epoch, as for a job (`crate::job`);
//! 2. a commit activates the unit's blocks at once and records the unit as done, or
//! 3. the end of the importer's membership frees the unit, and the names become orphans.
//!
//! Not here: reading foreign blocks, and which parts there are (the command `norn import`).

use std::fmt;

use model::{BlockId, BlockRange, Epoch};
use serde::{Deserialize, Serialize};

use crate::delete::DeleteId;
use crate::job::JobId;
use crate::lease::Lease;

/// Maximum number of blocks per unit: one per shard.
pub const IMPORT_OUTPUTS_MAX: usize = 4096;
/// Maximum number of units in progress or recorded as done; further claims are refused.
pub const IMPORTS_MAX: usize = 200_000;
/// Maximum number of notes that stay from level 4 on; those of the oldest samples are dropped. A cluster of Thanos needs
/// about 30 for a year.
pub const IMPORT_NOTES_MAX: usize = 20_000;
/// Maximum length of a foreign block's name in bytes; those of Prometheus have 26.
pub const IMPORT_SOURCE_BYTES_MAX: usize = 128;

/// One part of an import, which is imported completely or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportUnit {
    /// Unique name of what is imported: a hash of the foreign ULIDs and the added labels; before release 0.3.0, one ULID.
    pub source: String,
    /// Time range that contains all samples of the unit.
    pub range: BlockRange,
}

impl fmt::Display for ImportUnit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.source, self.range.start, self.range.end)
    }
}

impl ImportUnit {
    /// Returns a unit whose samples replace those of a delete. It cannot be committed once that delete is cancelled. Level 6.
    pub fn replacing(delete: DeleteId, name: &str, range: BlockRange) -> Self {
        Self { source: format!("{delete}/{name}"), range }
    }

    pub(crate) fn replaced_delete(&self) -> Option<DeleteId> {
        DeleteId::try_from(self.source.split_once('/')?.0.to_owned()).ok()
    }

    /// Returns the end of the range in a unit's text.
    pub(crate) fn end_of(text: &str) -> Option<i64> {
        text.rsplit(' ').next()?.parse().ok()
    }

    /// Checks the unit itself.
    pub(crate) fn check(&self, outputs: u32) -> Result<(), String> {
        if self.source.is_empty() || self.source.len() > IMPORT_SOURCE_BYTES_MAX {
            let len = self.source.len();
            return Err(format!(
                "a source's name has {len} bytes; 1 to {IMPORT_SOURCE_BYTES_MAX} are allowed"
            ));
        }
        if self.range.start >= self.range.end {
            return Err(format!("import {self}: the range is empty"));
        }
        if outputs == 0 || outputs as usize > IMPORT_OUTPUTS_MAX {
            return Err(format!("an import has {outputs} outputs; 1 to {IMPORT_OUTPUTS_MAX} are allowed"));
        }
        Ok(())
    }

    /// Returns the names of one attempt's outputs. Epochs are unique, so no other attempt or job has these names.
    pub(crate) fn mint(&self, epoch: Epoch, outputs: u32) -> Vec<BlockId> {
        let id = JobId::from_text(&format!("import {self}"));
        (0..outputs).map(|output| id.mint(self.range, epoch, output)).collect()
    }
}

/// Progress of a unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportState {
    /// A member is importing it.
    Open {
        /// Reserved names of the blocks to write.
        outputs: Vec<BlockId>,
        /// Claim of the importer; ends with its membership.
        lease: Lease,
    },
    /// Its samples are in the cluster, or were deleted by retention since.
    Done,
}
