//! Encoding of the messages between the replicas of a group.
//!
//! ```text
//! message = head_bytes u32 (little-endian), head (postcard), rest
//! ```
//! The rest of an append message is the payloads of its entries, as they are in the log; the rest of a snapshot message
//! is a part of one of its files. Neither is copied on decoding. The rest of a response in a stream may be
//! [`RECREATED`]. A request for a vote may have one too, see [`votes`].
//!
//! Heads keep their bytes in all releases. Something new goes into the rest, which earlier releases ignore, or into a new
//! kind of message, which they refuse.

pub(crate) mod votes;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::contact::{FollowerReport, LeaderReport};
use crate::files::FileName;
use crate::layout::Layout;
use crate::types::{LogId, RaftEntry, RaftVote, TypeConfig, decode_payload, encode_payload};

pub(crate) const VOTE: u32 = 1;
pub(crate) const PRE_VOTE: u32 = 2;
/// Sent only in streams.
pub(crate) const APPEND: u32 = 3;
pub(crate) const SNAPSHOT: u32 = 4;
pub(crate) const TRANSFER_LEADER: u32 = 5;
pub(crate) const READ_INDEX: u32 = 6;
/// Asks where a replica's log ends.
pub(crate) const POSITION: u32 = 7;
/// Asks a node how slow it is.
pub(crate) const PROBE: u32 = 8;

/// Says that the follower replaces a deleted replica and keeps its promises.
pub(crate) const RECREATED: &[u8] = &[1];

const LENGTH_BYTES: usize = 4;

/// Why a message is malformed, for logs.
pub(crate) type MalformedReason = String;

/// Head of an append message.
#[derive(Serialize, Deserialize)]
struct AppendHead {
    #[serde(with = "crate::layout")]
    vote: RaftVote,
    #[serde(with = "crate::layout")]
    previous: Option<LogId>,
    #[serde(with = "crate::layout")]
    leader_commit: Option<LogId>,
    leader_report: LeaderReport,
    /// The id of each entry, and the length of its payload.
    entries: Vec<(<LogId as Layout>::Form, u32)>,
}

/// Head of the response to an append message.
#[derive(Serialize, Deserialize)]
pub(crate) struct AppendReply {
    /// The last entry that the follower now shares with the leader.
    matched: Result<<Option<LogId> as Layout>::Form, AppendRefusal>,
    pub(crate) report: FollowerReport,
}

/// Why a follower takes no entries.
#[derive(Serialize, Deserialize)]
enum AppendRefusal {
    /// It lacks the entry that they follow.
    Conflict(#[serde(with = "crate::layout")] LogId),
    /// It has voted for a later leader.
    HigherVote(#[serde(with = "crate::layout")] RaftVote),
}

impl AppendReply {
    pub(crate) fn new(result: &AppendResult<TypeConfig>, report: FollowerReport) -> Self {
        let matched = match result {
            Ok(matched) => Ok(matched.to_form()),
            Err(AppendError::Conflict { log_id, .. }) => Err(AppendRefusal::Conflict(*log_id)),
            Err(AppendError::HigherVote(vote)) => Err(AppendRefusal::HigherVote(*vote)),
        };
        Self { matched, report }
    }

    pub(crate) fn result(&self) -> AppendResult<TypeConfig> {
        match self.matched {
            Ok(matched) => Ok(Layout::from_form(matched)),
            Err(AppendRefusal::Conflict(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            Err(AppendRefusal::HigherVote(vote)) => Err(AppendError::HigherVote(vote)),
        }
    }
}

/// Head of a message with a part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotPart {
    /// Vote of the leader that sends the snapshot.
    #[serde(with = "crate::layout")]
    pub(crate) vote: RaftVote,
    /// Snapshot to which the part belongs.
    pub(crate) snapshot: SnapshotId,
    /// Position of the data that follow; `None` only asks what is needed.
    pub(crate) position: Option<SnapshotPosition>,
    /// Checksum of the data (crc32c).
    pub(crate) crc: u32,
}

/// Identifies a snapshot, even among those of the same state written by different replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotId {
    /// Last entry that it covers.
    #[serde(with = "crate::layout")]
    pub(crate) last_log_id: Option<LogId>,
    /// Length of the snapshot's own file.
    pub(crate) total_bytes: u64,
    pub(crate) crc: u32,
}

/// Position in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotPosition {
    /// A referenced file; `None` is the snapshot's own file.
    pub(crate) file: Option<FileName>,
    pub(crate) offset: u64,
}

/// Response to a part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotReply {
    /// Send the part at this position next.
    Wanted(SnapshotPosition),
    /// A leader with a later term is sending.
    Refused,
    /// Everything is installed; this is the receiver's current vote.
    Installed(#[serde(with = "crate::layout")] RaftVote),
}

/// Encodes a message without a rest.
pub(crate) fn encode(head: &impl Serialize) -> Bytes {
    encode_with(head, 0, |_| {})
}

fn encode_with(head: &impl Serialize, rest_bytes: usize, rest: impl FnOnce(&mut BytesMut)) -> Bytes {
    let head = postcard::to_vec(head).expect("our messages always encode into a vector");
    let head_bytes = u32::try_from(head.len()).expect("a head is small");
    let mut out = BytesMut::with_capacity(LENGTH_BYTES + head.len() + rest_bytes);
    out.put_u32_le(head_bytes);
    out.put_slice(&head);
    rest(&mut out);
    out.freeze()
}

/// Decodes the head of a message; returns also the rest.
pub(crate) fn decode<T: DeserializeOwned>(body: &Bytes) -> Result<(T, Bytes), MalformedReason> {
    let length = body.get(..LENGTH_BYTES).ok_or("too short")?;
    let head_bytes = u32::from_le_bytes(length.try_into().expect("four bytes")) as usize;
    let end = LENGTH_BYTES.checked_add(head_bytes).filter(|end| *end <= body.len());
    let end = end.ok_or("the head is longer than the message")?;
    let head = postcard::from_bytes(&body[LENGTH_BYTES..end]).map_err(|error| error.to_string())?;
    Ok((head, body.slice(end..)))
}

/// Encodes an append message.
pub(crate) fn encode_append(
    request: &AppendEntriesRequest<TypeConfig>,
    leader_report: LeaderReport,
) -> Bytes {
    let payloads: Vec<Bytes> = request.entries.iter().map(|entry| encode_payload(&entry.payload)).collect();
    let length = |payload: &Bytes| u32::try_from(payload.len()).expect("the log takes no larger entry");
    let head = AppendHead {
        vote: request.vote,
        previous: request.prev_log_id,
        leader_commit: request.leader_commit,
        leader_report,
        entries: request
            .entries
            .iter()
            .zip(&payloads)
            .map(|(entry, p)| (entry.log_id.to_form(), length(p)))
            .collect(),
    };
    let rest_bytes = payloads.iter().map(Bytes::len).sum();
    encode_with(&head, rest_bytes, |out| payloads.iter().for_each(|payload| out.put_slice(payload)))
}

/// Decodes an append message; its entries share the message's memory.
pub(crate) fn decode_append(
    body: &Bytes,
) -> Result<(AppendEntriesRequest<TypeConfig>, LeaderReport), MalformedReason> {
    let (head, mut rest): (AppendHead, Bytes) = decode(body)?;
    let mut entries = Vec::with_capacity(head.entries.len());
    for (log_id, length) in head.entries {
        if length as usize > rest.len() {
            return Err("ends within an entry".to_owned());
        }
        let payload = decode_payload(rest.split_to(length as usize)).map_err(|error| error.to_string())?;
        entries.push(RaftEntry { log_id: LogId::from_form(log_id), payload });
    }
    let follows = |pair: &[RaftEntry]| pair[1].log_id.index == pair[0].log_id.index + 1;
    if !rest.is_empty() || !entries.windows(2).all(follows) {
        return Err("the entries do not match their lengths or indices".to_owned());
    }
    let vote = head.vote;
    let prev_log_id = head.previous;
    let leader_commit = head.leader_commit;
    Ok((AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }, head.leader_report))
}

/// Encodes a message with a rest.
pub(crate) fn encode_with_rest(head: &impl Serialize, rest: &[u8]) -> Bytes {
    encode_with(head, rest.len(), |out| out.put_slice(rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::{TaggedCommand, from_wal_id, from_wal_vote};
    use openraft::EntryPayload;

    fn id(index: u64) -> LogId {
        from_wal_id(wal::LogId { term: 3, node: 2, index })
    }

    fn request() -> AppendEntriesRequest<TypeConfig> {
        let entry = |index, payload| RaftEntry { log_id: id(index), payload };
        let membership = openraft::Membership::new_with_defaults(vec![[1, 2, 3].into()], []);
        AppendEntriesRequest {
            vote: from_wal_vote(wal::SavedVote { term: 3, node: 2, committed: true }),
            prev_log_id: Some(id(6)),
            entries: vec![
                entry(7, EntryPayload::Blank),
                entry(8, EntryPayload::Normal(TaggedCommand::new(b"a command"))),
                entry(9, EntryPayload::Membership(membership)),
            ],
            leader_commit: None,
        }
    }

    #[test]
    fn an_append_message_is_read_back_as_it_was() {
        let (read, leader_report) =
            decode_append(&encode_append(&request(), LeaderReport::default())).unwrap();
        assert_eq!(leader_report, LeaderReport::default());
        assert_eq!(format!("{read:?}"), format!("{:?}", request()));
        assert_eq!(read.entries, request().entries);
    }

    #[test]
    fn appends_have_the_bytes_of_earlier_releases() {
        let head = [3, 2, 1, 1, 3, 2, 6, 0, 0, 0, 0, 3, 3, 2, 7, 1, 3, 2, 8, 10, 3, 2, 9, 10];
        let payloads = b"\x00\x01a command\x02\x01\x03\x01\x02\x03\x03\x01\x02\x03";
        let expected = [&[24, 0, 0, 0], &head[..], payloads].concat();
        assert_eq!(encode_append(&request(), LeaderReport::default()), expected);
        for (result, expected) in [
            (Ok(Some(id(9))), [0, 1, 3, 2, 9]),
            (Err(AppendError::Conflict { log_id: id(6), hint: None }), [1, 0, 3, 2, 6]),
            (Err(AppendError::HigherVote(request().vote)), [1, 1, 3, 2, 1]),
        ] {
            let bytes = encode(&AppendReply::new(&result, FollowerReport::default()));
            assert_eq!(bytes, [&[9, 0, 0, 0], &expected[..], &[0; 4]].concat());
            assert_eq!(decode::<AppendReply>(&bytes).unwrap().0.result(), result);
        }
    }

    #[test]
    fn an_append_message_with_a_gap_is_refused() {
        let mut broken = request();
        broken.entries.remove(1);
        assert!(decode_append(&encode_append(&broken, LeaderReport::default())).is_err());
    }

    proptest! {
        #[test]
        fn no_bytes_make_the_decoder_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode_append(&Bytes::from(bytes.clone()));
            let outcome = decode::<SnapshotPart>(&Bytes::from(bytes));
            prop_assert!(outcome.is_err() || outcome.is_ok());
        }

        #[test]
        fn a_damaged_message_never_panics(at in 0..60usize, bit in 0..8u32) {
            let mut bytes = encode_append(&request(), LeaderReport::default()).to_vec();
            let position = at % bytes.len();
            bytes[position] ^= 1 << bit;
            if let Ok((read, _)) = decode_append(&Bytes::from(bytes)) {
                prop_assert!(read.entries.len() <= 3);
            }
        }
    }
}
