//! Promises of a deleted replica that the next replica on the same node must keep.
//!
//! A node that deleted its replica of a group may get one again later, with an empty log. Voters that missed the
//! membership changes in between still count it as a voter: one of them could win an election with its vote, and lose
//! entries that a majority had. So a small file beside the snapshots keeps the end of the deleted log and the last term
//! in which the replica voted. Until the new log reaches that end, the replica neither votes nor starts an election; in
//! terms up to that one it never votes.
//!
//! A leader that missed its own replacement counts on the node too. So the new replica starts with a vote that is at least
//! as high as the deleted one's, and rejects the same leaders.

use std::io;

use serde::{Deserialize, Serialize};
use wal::disk::Disk;
use wal::{GroupLog, LogState, SavedVote};

/// Name of the file.
pub(crate) const FILE: &str = "promises";
/// Name of the file while it is written.
const TEMPORARY: &str = "promises.tmp";
/// The file holds four numbers; a longer one is damaged.
const BYTES_MAX: u64 = 64;

/// The promises to keep in one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct VotePromises {
    /// The deleted replica voted in no later term.
    term: u64,
    /// Last entry of the deleted replica: term, node and index.
    last: Option<(u64, u64, u64)>,
}

impl VotePromises {
    /// Returns the promises of a log that is about to be deleted, including those it still had to keep.
    pub(crate) fn from_log(state: &LogState, earlier: Self) -> Self {
        let term = state.vote.map_or(0, |vote| vote.term).max(earlier.term);
        let last = state.last.map(|id| (id.term, id.node, id.index)).max(earlier.last);
        let promises = Self { term, last };
        // Votes of one term are ordered by node, and the file names only the node of the last entry.
        let is_covered = state.vote.is_none_or(|vote| rank(vote) <= rank(promises.lowest_vote()));
        Self { term: term + u64::from(!is_covered), last }
    }

    /// Returns the vote that a log must save before its replica answers any leader.
    pub(crate) fn missing_vote(&self, state: &LogState) -> Option<SavedVote> {
        Some(self.lowest_vote()).filter(|lowest| rank(*lowest) > state.vote.map(rank).unwrap_or_default())
    }

    fn lowest_vote(&self) -> SavedVote {
        let (term, node, _) = self.last.unwrap_or_default().max((self.term, 0, 0));
        SavedVote { term, node, committed: false }
    }

    /// Returns whether no deleted replica has promised anything.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether a log has everything promised: its replica may start elections.
    pub(crate) fn are_kept_by(&self, log: &GroupLog) -> bool {
        log.state().last.map(|id| (id.term, id.node, id.index)) >= self.last
    }

    /// Returns whether the replica may vote in a term.
    pub(crate) fn allow_vote(&self, log: &GroupLog, term: u64) -> bool {
        self.is_empty() || (term > self.term && self.are_kept_by(log))
    }

    /// Reads the file of a group; without a file there are no promises.
    ///
    /// # Errors
    /// Errors of the disk; [`io::ErrorKind::InvalidData`] if the file is damaged.
    pub(crate) fn read(directory: &dyn Disk) -> io::Result<Self> {
        let file = match directory.open(FILE) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(error),
        };
        let length = file.length()?.min(BYTES_MAX) as usize;
        let mut bytes = vec![0; length];
        file.read_at(&mut bytes, 0)?;
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the promises file is damaged");
        let (sum, content) = bytes.split_first_chunk::<4>().ok_or_else(damaged)?;
        if crc32c::crc32c(content) != u32::from_le_bytes(*sum) {
            return Err(damaged());
        }
        postcard::from_bytes(content).map_err(|_| damaged())
    }

    /// Writes the file durably.
    ///
    /// # Errors
    /// Errors of the disk.
    pub(crate) fn write(&self, directory: &dyn Disk) -> io::Result<()> {
        let content = postcard::to_vec(self).map_err(io::Error::other)?;
        let bytes = [&crc32c::crc32c(&content).to_le_bytes()[..], &content].concat();
        let file = directory.create(TEMPORARY, bytes.len() as u64)?;
        file.write_at(&bytes, 0)?;
        file.sync()?;
        directory.rename(TEMPORARY, FILE)
    }
}

fn rank(vote: SavedVote) -> (u64, u64) {
    (vote.term, vote.node)
}

#[cfg(test)]
mod tests {
    use wal::LogId;
    use wal::memory::MemoryDisk;

    use super::*;

    #[test]
    fn the_next_replica_starts_with_no_lower_vote() {
        let last = Some(LogId { term: 5, node: 2, index: 90 });
        let empty = LogState::default();
        assert_eq!(VotePromises::default().missing_vote(&empty), None);
        for ((term, node), expected) in [((5, 2), (5, 2)), ((5, 3), (6, 0)), ((7, 1), (8, 0))] {
            let deleted = LogState { vote: Some(SavedVote { term, node, committed: true }), last, ..empty };
            let promises = VotePromises::from_log(&deleted, VotePromises::default());
            let next = LogState { vote: promises.missing_vote(&empty), ..empty };
            assert_eq!(next.vote.map(rank), Some(expected));
            assert_eq!(promises.missing_vote(&next), None);
            assert_eq!(VotePromises::from_log(&next, promises), promises);
        }
    }

    #[test]
    fn promises_are_remembered_and_only_grow() {
        let disk = MemoryDisk::default();
        assert_eq!(VotePromises::read(&disk).expect("a disk"), VotePromises::default());
        let state = LogState {
            vote: Some(SavedVote { term: 7, node: 2, committed: true }),
            last: Some(LogId { term: 5, node: 1, index: 90 }),
            ..LogState::default()
        };
        let first = VotePromises::from_log(&state, VotePromises::default());
        first.write(&disk).expect("a disk");
        assert_eq!(VotePromises::read(&disk).expect("as written"), first);
        let short =
            LogState { vote: Some(SavedVote { term: 3, node: 2, committed: true }), ..LogState::default() };
        assert_eq!(VotePromises::from_log(&short, first), first, "a shorter log still has to keep them");
        let mut bytes = disk.bytes(FILE).expect("it is there");
        bytes[5] ^= 1;
        disk.insert(FILE, bytes);
        assert!(VotePromises::read(&disk).is_err());
    }
}
