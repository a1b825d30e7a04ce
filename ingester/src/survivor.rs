//! Inspects a stopped ingester's disk, for an operator who must decide whether to recover a group from it.

use std::collections::BTreeMap;

use consensus::offline;
use consensus::{ConsensusError, GroupId};
use model::{NodeId, TimestampMs};

use crate::shard::command::ShardCommand;
use crate::{DataDir, IngesterError};

/// A group as it is stored on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivingGroup {
    /// 0 for the control group, else the shard's number.
    pub group: u32,
    /// The last entry: term and index. Of several survivors, the one with the highest pair is the most up to date.
    pub last: Option<(u64, u64)>,
    /// The voters, as recorded on this disk.
    pub voters: Vec<NodeId>,
    /// When samples last came, by the leader's clock then (ms): later ones are not on this disk. `None` when none came since the last
    /// snapshot, and for the control group.
    pub samples_until_ms: Option<TimestampMs>,
}

/// Describes all groups on the disk.
///
/// # Errors
/// [`IngesterError::Consensus`] when the log is damaged.
pub async fn describe(data: &DataDir) -> Result<Vec<SurvivingGroup>, IngesterError> {
    let mut until = BTreeMap::new();
    let mut visit = |group: GroupId, command: &[u8]| {
        if let Some(stamp_ms) = ShardCommand::appended_at(command).filter(|_| group.0 != 0) {
            until.insert(group, stamp_ms);
        }
    };
    let groups = offline::describe(&data.raft_dir(), &mut visit).await?;
    let survivor = |stored: offline::StoredGroup| SurvivingGroup {
        group: stored.group.0,
        last: stored.last,
        voters: stored.members.voters.into_iter().collect(),
        samples_until_ms: until.get(&stored.group).copied(),
    };
    Ok(groups.into_iter().map(survivor).collect())
}

/// Makes this node the only voter of a group, which then continues from what this disk holds, and grows again by itself.
///
/// The other voters must be lost for good.
///
/// # Errors
/// [`IngesterError::Consensus`]: there is no such group here, or the log cannot be written.
pub async fn rebuild(data: &DataDir, group: u32) -> Result<(), IngesterError> {
    let group = GroupId(group);
    let node = data.node().ok_or(ConsensusError::UnknownGroup { group })?;
    Ok(offline::rebuild(&data.raft_dir(), group, node).await?)
}
