//! Replays records in order to rebuild the state of every group.
//!
//! While the records of a log whose oldest segments are gone are replayed, a group may have holes, which rewritten
//! entries fill later. Only the end state must have none.

use std::collections::BTreeMap;

use crate::format::{RecordHeader, RecordKind};
use crate::index::{EntrySlot, GroupIndex};
use crate::segment::RecordLocation;
use crate::types::{LogId, SavedVote};

/// A gap in the log of a group.
#[derive(Debug, thiserror::Error)]
#[error("group {group}: entry {index} is missing")]
pub(crate) struct MissingEntry {
    group: u32,
    index: u64,
}

/// The groups so far.
#[derive(Default)]
pub(crate) struct LogReplay {
    groups: BTreeMap<u32, ReplayedGroup>,
}

#[derive(Default)]
struct ReplayedGroup {
    vote: Option<SavedVote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, (LogId, u32, RecordLocation)>,
}

impl LogReplay {
    /// Applies the next record.
    pub(crate) fn apply(&mut self, record: &RecordHeader, payload_bytes: usize, location: RecordLocation) {
        if record.kind == RecordKind::Destroy {
            self.groups.remove(&record.group);
            return;
        }
        let group = self.groups.entry(record.group).or_default();
        let id = record.id;
        let flag = record.flag != 0;
        match record.kind {
            RecordKind::Create | RecordKind::Destroy => {}
            RecordKind::Vote => {
                group.vote = Some(SavedVote { term: id.term, node: id.node, committed: flag })
            }
            RecordKind::Committed => group.committed = flag.then_some(id),
            RecordKind::Truncate if flag => drop(group.entries.split_off(&id.index.saturating_add(1))),
            RecordKind::Truncate => group.entries.clear(),
            RecordKind::Purge => group.purge(id),
            RecordKind::Entry => {
                group.entries.split_off(&id.index);
                group.insert(id, payload_bytes, location);
            }
            RecordKind::Rewrite => group.insert(id, payload_bytes, location),
        }
    }

    /// Returns the logs of all groups.
    ///
    /// # Errors
    /// The error names the group and the entry that is missing.
    pub(crate) fn finish(self) -> Result<BTreeMap<u32, GroupIndex>, MissingEntry> {
        self.groups.into_iter().map(|(id, group)| Ok((id, group.finish(id)?))).collect()
    }
}

impl ReplayedGroup {
    fn purge(&mut self, upto: LogId) {
        if self.purged.is_none_or(|purged| purged.index < upto.index) {
            self.purged = Some(upto);
            self.entries = self.entries.split_off(&upto.index.saturating_add(1));
        }
    }

    fn insert(&mut self, id: LogId, payload_bytes: usize, location: RecordLocation) {
        if self.purged.is_some_and(|purged| purged.index >= id.index) {
            return;
        }
        let payload_bytes = u32::try_from(payload_bytes).expect("a record holds its length as u32");
        self.entries.insert(id.index, (id, payload_bytes, location));
    }

    fn finish(self, group: u32) -> Result<GroupIndex, MissingEntry> {
        let mut expected = self.purged.map(|purged| purged.index + 1);
        for index in self.entries.keys() {
            if expected.is_some_and(|expected| expected != *index) {
                return Err(MissingEntry { group, index: expected.unwrap_or_default() });
            }
            expected = Some(index + 1);
        }
        let slots = self.entries.into_values().map(|(id, payload_bytes, location)| EntrySlot {
            id,
            payload_bytes,
            command: 0,
            location: Some(location),
            payload: None,
        });
        let vote = self.vote;
        let committed = self.committed;
        let purged = self.purged;
        let mut index = GroupIndex { vote, committed, purged, slots: slots.collect(), destroyed: false };
        // A truncated entry cannot stay committed: another entry may take its index.
        index.committed = index.state().committed;
        Ok(index)
    }
}
