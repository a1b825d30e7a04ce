//! The messages of elections and of leadership transfers.

use bytes::Bytes;
use openraft::raft::{
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use super::MalformedReason;
use crate::layout::Layout;
use crate::types::{LogId, RaftVote, TypeConfig};

/// Head of a request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
struct VoteHead {
    #[serde(with = "crate::layout")]
    vote: RaftVote,
    #[serde(with = "crate::layout")]
    last_log_id: Option<LogId>,
    /// Whether a leader has told the candidate to take over. The rest is then a message with that leader's vote.
    is_transfer: bool,
}

/// Response to a request for a vote or a pre-vote.
#[derive(Serialize, Deserialize)]
pub(crate) struct VoteReply {
    #[serde(with = "crate::layout")]
    vote: RaftVote,
    is_granted: bool,
    #[serde(with = "crate::layout")]
    last_log_id: Option<LogId>,
}

/// A leader's order that another node take over.
#[derive(Serialize, Deserialize)]
pub(crate) struct TransferOrder {
    #[serde(with = "crate::layout")]
    leader: RaftVote,
    successor: u64,
    #[serde(with = "crate::layout")]
    last_log_id: Option<LogId>,
}

/// Response to a [`TransferOrder`].
pub(crate) type TransferReply = Result<(), TransferRefusal>;

/// Why a successor does not take over.
#[derive(Serialize, Deserialize)]
pub(crate) enum TransferRefusal {
    VoteChanged {
        #[serde(with = "crate::layout")]
        expected: RaftVote,
        #[serde(with = "crate::layout")]
        actual: RaftVote,
    },
    LogNotFlushed {
        #[serde(with = "crate::layout")]
        expected: Option<LogId>,
        #[serde(with = "crate::layout")]
        actual: Option<LogId>,
    },
}

/// Encodes a request for a vote or a pre-vote.
pub(crate) fn encode_vote(request: &VoteRequest<TypeConfig>) -> Bytes {
    let leader = request.leadership_transfer_from;
    let head =
        VoteHead { vote: request.vote, last_log_id: request.last_log_id, is_transfer: leader.is_some() };
    let rest = leader.map(|leader| super::encode(&leader.to_form())).unwrap_or_default();
    super::encode_with_rest(&head, &rest)
}

/// Decodes a request for a vote or a pre-vote.
pub(crate) fn decode_vote(body: &Bytes) -> Result<VoteRequest<TypeConfig>, MalformedReason> {
    let (VoteHead { vote, last_log_id, is_transfer }, rest) = super::decode(body)?;
    let leadership_transfer_from =
        if is_transfer { Some(RaftVote::from_form(super::decode(&rest)?.0)) } else { None };
    Ok(VoteRequest { vote, last_log_id, leadership_transfer_from })
}

impl From<VoteResponse<TypeConfig>> for VoteReply {
    fn from(response: VoteResponse<TypeConfig>) -> Self {
        Self { vote: response.vote, is_granted: response.vote_granted, last_log_id: response.last_log_id }
    }
}

impl From<VoteReply> for VoteResponse<TypeConfig> {
    fn from(reply: VoteReply) -> Self {
        Self::new(reply.vote, reply.last_log_id, reply.is_granted)
    }
}

impl From<TransferLeaderRequest<TypeConfig>> for TransferOrder {
    fn from(request: TransferLeaderRequest<TypeConfig>) -> Self {
        Self {
            leader: *request.from_leader(),
            successor: *request.to_node_id(),
            last_log_id: request.last_log_id().copied(),
        }
    }
}

impl From<TransferOrder> for TransferLeaderRequest<TypeConfig> {
    fn from(order: TransferOrder) -> Self {
        Self::new(order.leader, order.successor, order.last_log_id)
    }
}

pub(crate) fn to_transfer_reply(response: TransferLeaderResponse<TypeConfig>) -> TransferReply {
    response.map_err(|error| match error {
        TransferLeaderError::VoteChanged { expected, actual } => {
            TransferRefusal::VoteChanged { expected, actual }
        }
        TransferLeaderError::LogNotFlushed { expected, actual } => {
            TransferRefusal::LogNotFlushed { expected, actual }
        }
    })
}

pub(crate) fn from_transfer_reply(reply: TransferReply) -> TransferLeaderResponse<TypeConfig> {
    reply.map_err(|refusal| match refusal {
        TransferRefusal::VoteChanged { expected, actual } => {
            TransferLeaderError::VoteChanged { expected, actual }
        }
        TransferRefusal::LogNotFlushed { expected, actual } => {
            TransferLeaderError::LogNotFlushed { expected, actual }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::encode;

    fn vote(term: u64, node: u64, committed: bool) -> RaftVote {
        RaftVote::from_form((term, node, committed))
    }

    fn request(leadership_transfer_from: Option<RaftVote>) -> VoteRequest<TypeConfig> {
        let last_log_id = Some(LogId::from_form((7, 1, 9)));
        VoteRequest { vote: vote(8, 2, false), last_log_id, leadership_transfer_from }
    }

    #[test]
    fn messages_have_the_bytes_of_earlier_releases() {
        let entry = Some(LogId::from_form((7, 1, 9)));
        assert_eq!(encode_vote(&request(None))[..], [8, 0, 0, 0, 8, 2, 0, 1, 7, 1, 9, 0]);
        let reply = VoteReply { vote: vote(8, 2, false), is_granted: true, last_log_id: entry };
        assert_eq!(encode(&reply)[4..], [8, 2, 0, 1, 1, 7, 1, 9]);
        let order = TransferOrder { leader: vote(7, 1, true), successor: 2, last_log_id: entry };
        assert_eq!(encode(&order)[4..], [7, 1, 1, 2, 1, 7, 1, 9]);
        assert_eq!(encode(&to_transfer_reply(Ok(())))[4..], [0]);
        let refusal = TransferLeaderError::LogNotFlushed { expected: entry, actual: None };
        assert_eq!(encode(&to_transfer_reply(Err(refusal)))[4..], [1, 1, 1, 7, 1, 9, 0]);
    }

    #[test]
    fn a_successor_names_its_leader_after_the_head() {
        let sent = request(Some(vote(7, 1, true)));
        let bytes = encode_vote(&sent);
        assert_eq!(bytes[..12], [8, 0, 0, 0, 8, 2, 0, 1, 7, 1, 9, 1]);
        assert_eq!(decode_vote(&bytes), Ok(sent));
    }
}
