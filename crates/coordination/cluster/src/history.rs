//! Changes that remove stored samples or bring them back. All need level 4, unless they name another.
//!
//! Invariant: none of them alone makes a removal final. That takes the end of the undo window, or
//! [`crate::ControlCommand::CleanDeletes`].

use model::{BlockId, BlockMeta, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::command::LeaseFence;
use crate::delete::{DeleteId, DeleteLabels, DeleteOrder};
use crate::job::BadBlock;
use crate::retention::RetentionRules;
use crate::selector_retention::SelectorRule;

/// The content of [`crate::ControlCommand::ChangeHistory`]. Times are the proposer's wall clock, ms. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HistoryChange {
    /// Sets the retention in force.
    SetRetention {
        /// The new limits.
        rules: RetentionRules,
        /// The new undo window, ms.
        undo_ms: i64,
        /// When it was proposed.
        at_ms: TimestampMs,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
    /// Forgets deletes that were remembered for imports. Level 11.
    ForgetDeletes {
        /// Their ids.
        deletes: Vec<DeleteId>,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
    /// Sets the retention rules. If they differ from those in force, what those removed comes back.
    SetSelectorRules {
        /// The new rules; may be empty.
        rules: Vec<SelectorRule>,
        /// As [`DeleteOrder::labels`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        labels: Option<DeleteLabels>,
        /// When they begin to remove series.
        from_ms: TimestampMs,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
    /// Lets the retention rules remove series without further wait.
    StartSelectorRules {
        /// Refused unless the rules in force have this version.
        version: u64,
        /// When it was proposed.
        at_ms: TimestampMs,
    },
    /// Reports how many series of a block belong to each retention rule.
    CountSeries {
        /// The block that was read.
        block: BlockId,
        /// Ignored unless the rules in force have this version.
        version: u64,
        /// In the order of the rules.
        series: Vec<u64>,
    },
    /// Records a delete that can be cancelled, before any shard applies it.
    OpenDelete {
        /// Samples to delete.
        order: DeleteOrder,
        /// Start of its undo window.
        at_ms: TimestampMs,
    },
    /// Like [`HistoryChange::OpenDelete`], for samples whose place imported ones will take.
    OpenReplacement {
        /// Samples to delete.
        order: DeleteOrder,
        /// See [`crate::DeleteRequest::replaced_by`].
        replaced_by: String,
        /// Start of its undo window.
        at_ms: TimestampMs,
    },
    /// Reserves the name for a copy of deleted samples: an orphan until [`HistoryChange::KeepCopy`].
    ReserveCopy {
        /// Name of the block to write.
        block: BlockId,
        /// When it was proposed.
        at_ms: TimestampMs,
    },
    /// Adds a copy of the samples that a delete masks in a head. Queries read it only if the delete is cancelled.
    KeepCopy {
        /// The delete that masks them.
        delete: DeleteId,
        /// The uploaded block.
        meta: Box<BlockMeta>,
        /// When it was proposed.
        at_ms: TimestampMs,
    },
    /// Takes a delete back.
    CancelDelete {
        /// A delete that is not final.
        delete: DeleteId,
        /// When it was proposed.
        at_ms: TimestampMs,
    },
    /// Ends the undo window of deletes: from now on jobs remove their samples.
    FinalizeDeletes {
        /// Deletes whose time is up.
        deletes: Vec<DeleteId>,
        /// When it was proposed.
        at_ms: TimestampMs,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
    /// Gives up active blocks that are lost. What is left of their objects stays for the undo window.
    ForgetBlocks {
        /// Blocks that queries no longer read.
        ids: Vec<BlockId>,
        /// Start of their undo window.
        at_ms: TimestampMs,
    },
    /// Takes [`HistoryChange::ForgetBlocks`] back.
    UnforgetBlocks {
        /// Blocks that queries read again.
        ids: Vec<BlockId>,
    },
    /// Quarantines an active block in which the scrub found damage.
    #[serde(rename = "set_aside")]
    Quarantine {
        /// The block and its fault.
        bad: BadBlock,
        /// Lease of the proposer.
        fence: LeaseFence,
    },
}
