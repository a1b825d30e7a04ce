//! The response of apply to an append: an outcome for each batch. The bytes are specified in `docs/formats/shard-log.md`.

use bytes::{BufMut, Bytes, BytesMut};
use model::ShardId;

use super::command::{put_list, take_list, take_shard};

/// The first byte of a misplaced batch's outcome; other outcomes begin with their version.
const MISPLACED: u8 = 0xff;

/// Encodes the responses to an append, in the order of its batches.
pub(crate) fn encode_outcomes(outcomes: &[Bytes]) -> Bytes {
    let mut out = BytesMut::new();
    put_list(&mut out, outcomes);
    out.freeze()
}

/// Reads the responses to an append; `None` when the bytes are malformed.
pub(crate) fn decode_outcomes(mut bytes: Bytes) -> Option<Vec<Bytes>> {
    take_list(&mut bytes).filter(|_| bytes.is_empty())
}

/// Encodes the outcome of a batch with samples that belong to another shard by now.
pub(crate) fn encode_misplaced(shard: ShardId) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(MISPLACED);
    out.put_u32_le(shard.0);
    out.freeze()
}

/// Returns the shard that an outcome names in place of counts.
pub(crate) fn decode_misplaced(outcome: &[u8]) -> Option<ShardId> {
    outcome.strip_prefix(&[MISPLACED]).and_then(take_shard)
}
