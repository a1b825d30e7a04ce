//! Jobs: one compactor at a time merges or downsamples blocks.
//!
//! Life cycle:
//! 1. a claim names the inputs; the state reserves the outputs' ids and an epoch, so that every object is known before
//!    it is written, and no two attempts write the same object;
//! 2. a commit activates the outputs and tombstones the inputs in one command (a downsampling keeps its inputs), or
//! 3. an abort, or the end of the claimant's membership, frees the inputs; the outputs' ids become orphans, whose
//!    objects garbage collection deletes.
//!
//! Not here: which blocks to merge (the compactor's planner), and the work itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use model::{BlockId, BlockRange, Epoch, TimestampMs};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::delete::DeleteId;
use crate::lease::Lease;
use crate::selector_retention::ExpiryOrder;

/// Maximum number of inputs; jobs are part of every snapshot of the control state.
pub const JOB_INPUTS_MAX: usize = 1000;
/// Maximum number of outputs.
pub const JOB_OUTPUTS_MAX: usize = 64;
/// Maximum number of jobs in progress.
pub const JOBS_MAX: usize = 1000;
/// Maximum number of orphans that wait for deletion; further claims are refused.
pub const ORPHANS_MAX: usize = 100_000;
/// Position of the end time in a block's name: the bits from this one on.
const TIME_SHIFT: u32 = 80;

/// Id of a job, derived from its inputs, level and resolution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct JobId(pub u64);

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl JobId {
    pub(crate) fn from_order(order: &JobOrder) -> Self {
        let inputs: String = order.inputs.iter().map(|id| format!(" {id}")).collect();
        let does = match (order.downsample, order.expiry) {
            (None, None) => "merge".to_owned(),
            (None, Some(ExpiryOrder { version, keep_ms })) => format!("expire {version} {keep_ms}"),
            (Some(DownsamplingOrder { resolution_ms, window }), _) => {
                format!("downsample {resolution_ms} {} {}", window.start, window.end)
            }
        };
        Self::from_text(&format!("{does} {} {}{inputs}", order.level, order.outputs))
    }

    pub(crate) fn from_text(text: &str) -> Self {
        Self(xxh3_64(text.as_bytes()))
    }

    /// Returns the name of one attempt's output. Epochs are unique, so no other attempt has this name.
    pub(crate) fn mint(self, range: BlockRange, epoch: Epoch, output: u32) -> BlockId {
        let below = (1u128 << TIME_SHIFT) - 1;
        let hash = xxh3_128(format!("{self} {epoch} {output}").as_bytes());
        BlockId((range.end.0.max(0) as u128) << TIME_SHIFT | hash & below)
    }
}

/// Description of a merge or downsampling.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobOrder {
    /// Active blocks of one shard, ascending and distinct.
    pub inputs: Vec<BlockId>,
    /// Compaction level of the outputs.
    pub level: u8,
    /// Maximum number of outputs.
    pub outputs: u32,
    /// Set for a downsampling, which adds samples of a coarser resolution and keeps the inputs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub downsample: Option<DownsamplingOrder>,
    /// Set for a rewrite that removes series for retention rules. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<ExpiryOrder>,
}

/// Parameters of a downsampling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DownsamplingOrder {
    /// Resolution of the output in ms; a multiple of the inputs' resolution.
    pub resolution_ms: i64,
    /// Time range to read from the inputs, and range of the output; both ends are multiples of the resolution.
    pub window: BlockRange,
}

impl DownsamplingOrder {
    fn check(&self) -> Result<(), String> {
        let Self { resolution_ms, window } = *self;
        let is_aligned = |time_ms: TimestampMs| time_ms.phase_ms(resolution_ms) == 0;
        if resolution_ms <= 0 || !is_aligned(window.start) || !is_aligned(window.end) {
            return Err(format!(
                "{} to {} is not aligned to the resolution of {resolution_ms} ms",
                window.start, window.end
            ));
        }
        Ok(())
    }
}

impl JobOrder {
    /// Checks the order itself.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.inputs.is_empty() || self.inputs.len() > JOB_INPUTS_MAX {
            return Err(format!("a job has {} inputs; 1 to {JOB_INPUTS_MAX} are allowed", self.inputs.len()));
        }
        if !self.inputs.is_sorted_by(|a, b| a < b) {
            return Err("the inputs of a job are not in ascending order".to_owned());
        }
        if self.outputs == 0 || self.outputs as usize > JOB_OUTPUTS_MAX {
            return Err(format!("a job has {} outputs; 1 to {JOB_OUTPUTS_MAX} are allowed", self.outputs));
        }
        self.downsample.map_or(Ok(()), |downsample| downsample.check())
    }
}

/// A job in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactionJob {
    /// Work to do.
    pub order: JobOrder,
    /// Reserved ids of the outputs.
    pub outputs: Vec<BlockId>,
    /// Claim of the compactor; ends with its membership.
    pub lease: Lease,
    /// Deletes to apply to each input: those requested before the claim.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deletes: BTreeMap<BlockId, BTreeSet<DeleteId>>,
}

impl CompactionJob {
    /// Returns whether these ids are distinct and were reserved by the claim.
    pub(crate) fn minted(&self, ids: impl Iterator<Item = BlockId>) -> bool {
        let mut seen = BTreeSet::new();
        ids.into_iter().all(|id| self.outputs.contains(&id) && seen.insert(id))
    }
}

/// A damaged block that a job could not read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BadBlock {
    /// Id of the block.
    pub id: BlockId,
    /// The reason, for operators.
    pub reason: String,
}
