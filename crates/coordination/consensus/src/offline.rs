//! Inspects the groups of a stopped node and, after the permanent loss of a quorum, rebuilds one.
//!
//! Nothing here happens automatically. Rebuilding a group loses what only the lost replicas had, and is right only if
//! they never return: with two of three disks gone, the remaining one has all that is left. The operator first runs
//! [`describe`] on all survivors and picks the one with the longest log ([`StoredGroup::last`]).
//!
//! 1. [`describe`] reads logs and snapshots; it changes nothing except cutting a torn tail, as a start would.
//! 2. [`rebuild`] appends an entry that makes this node the only voter, in a term in which no replica voted.
//! 3. The node starts normally: it elects itself, commits its whole log, and accepts new members.

use std::io;
use std::path::Path;
use std::sync::Arc;

use model::NodeId;
use openraft::{EntryPayload, Membership};
use tokio::sync::oneshot;
use wal::disk::{Disk, LockedDirectory};
use wal::{GroupId, GroupLog, Wal, WalConfig, WalError};

use crate::api::GroupMembers;
use crate::error::ConsensusError;
use crate::host::{snapshots_of, wal_of};
use crate::members::members_in;
use crate::promises;
use crate::snapshot::SnapshotStore;
use crate::types::{StoredMembership, decode_payload, encode_payload, from_wal_id};

/// Bytes of payload read at once when searching for the newest membership.
const READ_BYTES: u64 = 4 << 20;

/// A replica on the disk of a stopped node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredGroup {
    /// Id of the Raft group.
    pub group: GroupId,
    /// Last term in which the replica voted.
    pub term: Option<u64>,
    /// Term and index of the last entry. Of two replicas, the one with the higher pair is more recent.
    pub last: Option<(u64, u64)>,
    /// Index of the last entry known to be committed; later ones may be, too.
    pub committed_index: Option<u64>,
    /// Index of the last entry covered by the newest usable snapshot.
    pub snapshot_index: Option<u64>,
    /// Members according to the newest membership entry.
    pub members: GroupMembers,
}

/// Receives the commands of a group's log, in order.
pub type CommandVisitor<'a> = &'a mut (dyn FnMut(GroupId, &[u8]) + Send);

/// Describes all groups in the directory [`crate::HostConfig::dir`] and passes the commands in their logs to `visit`.
///
/// # Errors
/// [`ConsensusError::Log`] if the node is still running or its log is damaged; [`ConsensusError::Snapshot`].
pub async fn describe(
    directory: &Path,
    visit: CommandVisitor<'_>,
) -> Result<Vec<StoredGroup>, ConsensusError> {
    describe_on(open(directory)?, WalConfig::default(), visit).await
}

/// Like [`describe`], on a disk given by the caller.
///
/// # Errors
/// As for [`describe`].
pub async fn describe_on(
    disk: Arc<dyn Disk>,
    config: WalConfig,
    visit: CommandVisitor<'_>,
) -> Result<Vec<StoredGroup>, ConsensusError> {
    let wal = wal_of(&*disk, config).map_err(ConsensusError::Log)?;
    let logs = wal.group_ids().into_iter().filter_map(|group| wal.group(group));
    let described = logs.map(|log| describe_group(&*disk, &log, visit)).collect();
    wal.close().await;
    described
}

/// Makes this node the only voter of the group, so that it continues from the data of this replica.
///
/// The other members must never return: they could still form a majority.
///
/// # Errors
/// [`ConsensusError::UnknownGroup`] if there is no replica, [`ConsensusError::Log`], [`ConsensusError::Snapshot`].
pub async fn rebuild(directory: &Path, group: GroupId, node: NodeId) -> Result<(), ConsensusError> {
    rebuild_on(open(directory)?, WalConfig::default(), group, node).await
}

/// Like [`rebuild`], on a disk given by the caller.
///
/// # Errors
/// As for [`rebuild`].
pub async fn rebuild_on(
    disk: Arc<dyn Disk>,
    config: WalConfig,
    group: GroupId,
    node: NodeId,
) -> Result<(), ConsensusError> {
    let wal = wal_of(&*disk, config).map_err(ConsensusError::Log)?;
    let rebuilt = match wal.group(group) {
        Some(log) => append_membership(&wal, &log, node).await.map_err(ConsensusError::Log),
        None => Err(ConsensusError::UnknownGroup { group }),
    };
    wal.close().await;
    rebuilt?;
    // Promises of an earlier replica of this node concern only members that are gone.
    match snapshots_of(&*disk, group).and_then(|directory| directory.remove(promises::FILE)) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(ConsensusError::Snapshot { group, action: "free", source })
        }
        _ => Ok(()),
    }
}

fn open(directory: &Path) -> Result<Arc<dyn Disk>, ConsensusError> {
    Ok(Arc::new(LockedDirectory::open(directory).map_err(ConsensusError::Log)?))
}

fn describe_group(
    disk: &dyn Disk,
    log: &GroupLog,
    visit: CommandVisitor<'_>,
) -> Result<StoredGroup, ConsensusError> {
    let group = log.id();
    let failed = |source| ConsensusError::Snapshot { group, action: "read", source };
    let (_, newest) = snapshots_of(disk, group).and_then(SnapshotStore::open).map_err(failed)?;
    let in_log = newest_membership(log, visit).map_err(ConsensusError::Log)?;
    let in_snapshot = newest.as_ref().map(|snapshot| snapshot.meta.last_membership.clone());
    let members = in_log.or(in_snapshot).map(|newest| members_in(&newest)).unwrap_or_default();
    let state = log.state();
    let snapshot_index = newest.and_then(|snapshot| snapshot.meta.last_log_id).map(|id| id.index);
    Ok(StoredGroup {
        group,
        term: state.vote.map(|vote| vote.term),
        last: state.last.map(|last| (last.term, last.index)),
        committed_index: state.committed.map(|committed| committed.index),
        snapshot_index,
        members,
    })
}

/// Finds the newest membership in the log and passes the commands to `visit`.
fn newest_membership(
    log: &GroupLog,
    visit: CommandVisitor<'_>,
) -> Result<Option<StoredMembership>, WalError> {
    let mut newest = None;
    let mut next = 0;
    loop {
        let entries = log.read(next..u64::MAX, READ_BYTES).load()?;
        let Some(last) = entries.last() else { return Ok(newest) };
        next = last.id.index + 1;
        for entry in entries {
            match decode_payload(entry.payload) {
                Ok(EntryPayload::Membership(membership)) => {
                    newest = Some(StoredMembership::new(Some(from_wal_id(entry.id)), membership));
                }
                Ok(EntryPayload::Normal(command)) => visit(log.id(), command.as_bytes()),
                _ => {}
            }
        }
    }
}

async fn append_membership(wal: &Wal, log: &GroupLog, node: NodeId) -> Result<(), WalError> {
    let state = log.state();
    // Higher than every term this replica has seen. Votes of the lost replicas no longer matter.
    let seen = state.vote.map(|vote| vote.term).max(state.last.map(|last| last.term));
    let term = seen.map_or(1, |term| term + 1);
    let index = state.last.map_or(0, |last| last.index + 1);
    let membership = Membership::new_with_defaults(vec![[node.0].into()], []);
    let id = wal::LogId { term, node: node.0, index };
    let entry = wal::LogEntry { id, payload: encode_payload(&EntryPayload::Membership(membership)) };
    wal.room(entry.payload.len() as u64).await;
    let (done, durable) = oneshot::channel();
    // The vote is written first: no entry may have a later term than the stored vote.
    log.save_vote(wal::SavedVote { term, node: node.0, committed: true }, Box::new(drop))?;
    log.append(vec![entry], Box::new(move |outcome| drop(done.send(outcome))))?;
    durable.await.unwrap_or(Err(WalError::Closed))
}
