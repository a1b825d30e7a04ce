//! openraft's type parameters, and the encoding of log entries.
//!
//! An entry has the same bytes in the log, in messages and in memory: `[tag: u8][content]`, where tag 0 is blank, 1 a
//! command, 2 a membership (postcard). A command gets its tag when it is proposed, and is never copied again.

use std::fmt;
use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::{EmptyNode, Entry, EntryPayload};

use crate::layout::Layout;
use crate::snapshot::SnapshotFile;

const TAG_BLANK: u8 = 0;
const TAG_COMMAND: u8 = 1;
const TAG_MEMBERSHIP: u8 = 2;

/// A proposed command, preceded by its tag.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct TaggedCommand(Bytes);

/// Response of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MachineResponse(pub(crate) Bytes);

mod declared {
    use super::{EmptyNode, MachineResponse, TaggedCommand};
    use crate::runtime::RaftRuntime;

    openraft::declare_raft_types!(
        /// The types of all groups.
        pub(crate) TypeConfig:
            D = TaggedCommand,
            R = MachineResponse,
            NodeId = u64,
            Node = EmptyNode,
            AsyncRuntime = RaftRuntime,
    );
}

pub(crate) use declared::TypeConfig;

pub(crate) type Membership = openraft::Membership<u64, EmptyNode>;
pub(crate) type RaftEntry = Entry<LeaderId<u64, u64>, EntryPayload<TaggedCommand, Membership>>;
pub(crate) type LogId = openraft::LogId<LeaderId<u64, u64>>;
pub(crate) type RaftVote = openraft::Vote<LeaderId<u64, u64>>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId<u64, u64>, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId<u64, u64>, Membership>;
pub(crate) type RaftSnapshot = openraft::Snapshot<LeaderId<u64, u64>, Membership, SnapshotFile>;

impl TaggedCommand {
    /// Prepends the tag to a command.
    pub(crate) fn new(command: &[u8]) -> Self {
        let mut bytes = BytesMut::with_capacity(1 + command.len());
        bytes.put_u8(TAG_COMMAND);
        bytes.put_slice(command);
        Self(bytes.freeze())
    }

    /// Returns the command without its tag.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0[1..]
    }
}

impl fmt::Debug for TaggedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for TaggedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Encodes the payload of an entry.
pub(crate) fn encode_payload(payload: &EntryPayload<TaggedCommand, Membership>) -> Bytes {
    match payload {
        EntryPayload::Blank => Bytes::from_static(&[TAG_BLANK]),
        EntryPayload::Normal(command) => command.0.clone(),
        EntryPayload::Membership(membership) => {
            let mut bytes = vec![TAG_MEMBERSHIP];
            postcard::to_extend(&membership.to_form(), &mut bytes)
                .expect("a membership always encodes into a vector");
            Bytes::from(bytes)
        }
    }
}

/// Decodes the payload of an entry.
pub(crate) fn decode_payload(bytes: Bytes) -> io::Result<EntryPayload<TaggedCommand, Membership>> {
    let malformed = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
    match bytes.first() {
        Some(&TAG_BLANK) if bytes.len() == 1 => Ok(EntryPayload::Blank),
        Some(&TAG_COMMAND) => Ok(EntryPayload::Normal(TaggedCommand(bytes))),
        Some(&TAG_MEMBERSHIP) => postcard::from_bytes(&bytes[1..])
            .map(|form| EntryPayload::Membership(Membership::from_form(form)))
            .map_err(|error| malformed(format!("malformed membership entry: {error}"))),
        tag => Err(malformed(format!("malformed entry of tag {tag:?}"))),
    }
}

pub(crate) fn to_wal_id(id: &LogId) -> wal::LogId {
    wal::LogId { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
}

pub(crate) fn from_wal_id(id: wal::LogId) -> LogId {
    LogId { leader_id: LeaderId { term: id.term, node_id: id.node }, index: id.index }
}

pub(crate) fn to_wal_vote(vote: &RaftVote) -> wal::SavedVote {
    wal::SavedVote { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
}

pub(crate) fn from_wal_vote(vote: wal::SavedVote) -> RaftVote {
    RaftVote { leader_id: LeaderId { term: vote.term, node_id: vote.node }, committed: vote.committed }
}

pub(crate) fn to_wal_entry(entry: &RaftEntry) -> wal::LogEntry {
    wal::LogEntry { id: to_wal_id(&entry.log_id), payload: encode_payload(&entry.payload) }
}

pub(crate) fn from_wal_entry(entry: wal::LogEntry) -> io::Result<RaftEntry> {
    Ok(Entry { log_id: from_wal_id(entry.id), payload: decode_payload(entry.payload)? })
}
