//! Bootstraps a group whose first state is not empty.
//!
//! Each first voter stores the same state as a snapshot and begins its log after it, as if a leader had sent that snapshot. The
//! snapshot is stored before the log, so a first voter that is killed in between starts over.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use model::NodeId;
use openraft::Membership;
use tokio::sync::oneshot;
use wal::disk::Disk;
use wal::{GroupId, SavedVote, WalError};

use super::{RaftHost, clear, snapshots_of};
use crate::api::StateMachine;
use crate::error::ConsensusError;
use crate::snapshot::SnapshotStore;
use crate::types::{SnapshotMeta, StoredMembership, from_wal_id};

impl RaftHost {
    /// Returns whether a group has entries here, or once had.
    pub fn has_log(&self, group: GroupId) -> bool {
        self.wal.group(group).is_some_and(|log| log.state().last.is_some())
    }

    /// Makes a machine's state that of a new group at `index`, and returns the machine for [`Self::start_group`]. All `voters`
    /// that call this must have equal states; the others must start the group without voters.
    ///
    /// # Errors
    /// [`ConsensusError::AlreadyStarted`] if the group has a log here; [`ConsensusError::Snapshot`], [`ConsensusError::Log`].
    pub async fn seed_group(
        &self,
        group: GroupId,
        mut machine: Box<dyn StateMachine>,
        index: u64,
        voters: &BTreeSet<NodeId>,
    ) -> Result<Box<dyn StateMachine>, ConsensusError> {
        if self.has_log(group) {
            return Err(ConsensusError::AlreadyStarted { group });
        }
        let id = wal::LogId { term: 0, node: 0, index };
        let last_log_id = Some(from_wal_id(id));
        let members = Membership::new_with_defaults(vec![voters.iter().map(|node| node.0).collect()], []);
        let meta = SnapshotMeta { last_log_id, last_membership: StoredMembership::new(last_log_id, members) };
        let disk = Arc::clone(&self.disk);
        let write =
            move || write_snapshot(snapshots_of(&*disk, group)?, &mut *machine, meta).map(|()| machine);
        let written = self.wal.execution().blocking(write).await.flatten();
        let machine =
            written.map_err(|source| ConsensusError::Snapshot { group, action: "write", source })?;
        self.begin_log(group, id).await.map_err(ConsensusError::Log)?;
        Ok(machine)
    }

    async fn begin_log(&self, group: GroupId, after: wal::LogId) -> Result<(), WalError> {
        let log = self.wal.create_group(group)?;
        log.purge(after)?;
        // Saving a vote waits until the purge is durable too.
        let vote = log.state().vote.unwrap_or(SavedVote { term: 0, node: 0, committed: false });
        let (done, durable) = oneshot::channel();
        log.save_vote(vote, Box::new(move |outcome| drop(done.send(outcome))))?;
        durable.await.unwrap_or(Err(WalError::Closed))
    }
}

fn write_snapshot(
    directory: Arc<dyn Disk>,
    machine: &mut dyn StateMachine,
    meta: SnapshotMeta,
) -> io::Result<()> {
    clear(&*directory)?;
    let (snapshots, _) = SnapshotStore::open(directory)?;
    let draft = snapshots.draft()?;
    let mut frozen = machine.freeze(draft.stream())?;
    while frozen.step()? {
        draft.sync_when_due()?;
    }
    snapshots.finish(&draft, meta, &frozen.files()).map(drop)
}
