//! Errors of starting a compactor, and of its rounds and jobs.

use std::path::PathBuf;

use block::BlockError;
use cluster::{DeleteId, InvalidDelete, JobId};
use model::{BlockId, ErrorKind, ErrorReason};
use session::SessionError;

/// Why a compactor cannot start, or why a round or job failed.
#[derive(Debug, thiserror::Error)]
pub enum CompactorError {
    /// A mistake would destroy samples before anyone notices it.
    #[error(
        "the undo window is shorter than 1d: correct --retention.undo-window or norn.storage.undo_window"
    )]
    UndoWindow,
    /// Blocks would be deleted with series that a rule keeps.
    #[error(
        "norn.storage.retention_rules[{index}].keep: {keep} is longer than the retention of {retention}, which limits all rules: \
         set norn.storage.retention_time to {keep} or more"
    )]
    RuleTooLong {
        /// Position of the rule.
        index: usize,
        /// How long the rule keeps series.
        keep: String,
        /// The longest retention of any resolution.
        retention: String,
    },
    /// Rounds would follow one another without a pause.
    #[error("the interval between rounds is zero")]
    Interval,
    /// A command was not committed.
    #[error("{step} failed")]
    Commit {
        /// Operation that needed the command.
        step: &'static str,
        /// Cause of the failure.
        #[source]
        source: SessionError,
    },
    /// The object store did not take an output.
    #[error("cannot upload an output of job {job}")]
    Upload {
        /// The job that made the output.
        job: JobId,
        /// Cause of the failure.
        #[source]
        source: BlockError,
    },
    /// The directory for merged blocks cannot be created.
    #[error("cannot create directory {}", dir.display())]
    SpoolDir {
        /// Path of the directory.
        dir: PathBuf,
        /// Cause of the failure.
        #[source]
        source: std::io::Error,
    },
    /// The response to a claim has an unexpected type.
    #[error("unexpected response to a claim")]
    Claim,
    /// A block was tombstoned after its job was claimed.
    #[error("block {block} is no longer active")]
    InputGone {
        /// Id of the block.
        block: BlockId,
    },
    /// The catalogue has a delete that this version cannot read.
    #[error("cannot read delete {id}: {reason}")]
    Delete {
        /// Id of the delete.
        id: DeleteId,
        /// Cause, for logs.
        #[source]
        reason: ErrorReason,
    },
    /// The catalogue has a retention rule that this version cannot read.
    #[error("cannot read retention rule {index}")]
    Rule {
        /// Position of the rule.
        index: usize,
        /// Cause of the failure.
        #[source]
        source: InvalidDelete,
    },
    /// The retention rules changed after a job for them was claimed.
    #[error("the retention rules have changed")]
    RulesChanged,
    /// A block could not be read to count its deleted samples, or to verify it.
    #[error("cannot read block {block}")]
    Assess {
        /// Id of the block.
        block: BlockId,
        /// Cause of the failure.
        #[source]
        source: Box<BlockError>,
    },
    /// Blocks could not be merged, or the result could not be uploaded.
    #[error("job {job} failed")]
    Merge {
        /// Id of the job.
        job: JobId,
        /// Cause of the failure.
        #[source]
        source: BlockError,
    },
}

impl CompactorError {
    /// Returns whether a service that every job needs is unavailable.
    pub(crate) fn is_unavailable(&self) -> bool {
        match self {
            Self::Merge { source, .. } | Self::Upload { source, .. } => {
                source.kind() == ErrorKind::Unavailable
            }
            Self::Commit { source, .. } => source.kind() == ErrorKind::Unavailable,
            _ => false,
        }
    }
}
