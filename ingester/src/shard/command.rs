//! The entries of a shard's log. Little endian; documented in `docs/formats/shard-log.md`.

use batch::{BaseSamples, PACKED_BYTES};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use cluster::ShardLimits;
use model::{ShardId, TimestampMs};

use super::positions::PositionChange;

/// The version of the encoding; the first byte of each entry.
const FORMAT: u8 = 1;
/// The version of an append whose batches are compressed. Only stored logs of cluster levels 1 and 2 have it.
const FORMAT_COMPRESSED: u8 = 2;
/// The version of an append whose batches are packed, then compressed.
const FORMAT_PACKED: u8 = 3;
/// The maximum uncompressed size of an entry's batches: more than one shard's queue holds.
const RAW_BYTES_MAX: usize = 64 << 20;
/// The maximum number of batches per entry.
pub(crate) const BATCHES_MAX: usize = 4096;

const KIND_APPEND: u8 = 1;
const KIND_CUT: u8 = 2;
const KIND_DROP: u8 = 3;
const KIND_DELETE: u8 = 4;
const KIND_DIGEST: u8 = 5;
const KIND_HAND_OVER: u8 = 6;
const KIND_LIMIT: u8 = 7;
const KIND_LATE_WINDOW: u8 = 8;
/// A late cut, or with a version after it a late drop.
const KIND_LATE_HEAD: u8 = 9;
const KIND_STRICT_RULES: u8 = 10;
const KIND_REMOVE_DELETED: u8 = 11;
const KIND_REMOVE_METADATA: u8 = 12;
const KIND_POSITION: u8 = 13;

/// Version, kind and clock of an append; what follows may be compressed.
const APPEND_HEAD_BYTES: usize = 10;

/// Command in the log of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ShardCommand {
    /// Batches of several writers, in this order.
    Append {
        /// The leader's clock, ms: the only "now" that apply knows.
        stamp_ms: TimestampMs,
        /// Batches in their own encoding.
        batches: Vec<Bytes>,
        /// The newest shard that all their writers knew.
        newest: ShardId,
    },
    /// An append whose values are differences to samples of the head, so that only apply can unpack it.
    PackedAppend {
        /// The leader's clock, ms.
        stamp_ms: TimestampMs,
        /// The size of the batches before they were packed.
        unpacked_bytes: u32,
        /// The newest shard that all their writers knew.
        newest: ShardId,
        /// The output of [`batch::pack_entry`].
        packed: Bytes,
    },
    /// Freezes everything before `end_ms`, so that it can become a block.
    Cut {
        /// A window's end, exclusive.
        end_ms: TimestampMs,
        /// The leader's clock, ms. A group that was recovered from one survivor may reuse an index; the block's name must differ.
        stamp_ms: TimestampMs,
    },
    /// Everything before `end_ms` is published: forgets what is older than `keep_from_ms`.
    Drop {
        /// The published range's end, exclusive.
        end_ms: TimestampMs,
        /// The time from which samples stay in the head although blocks hold them; `end_ms` if none stay.
        keep_from_ms: TimestampMs,
    },
    /// Sets how old a sample may be from here on, also one from before the last cut.
    LateWindow {
        /// Counted from the newest sample, ms.
        window_ms: i64,
    },
    /// Switches on the strict rules of appends from here on; see [`head::Head::enable_strict_rules`].
    StrictRules,
    /// Freezes the late head, so that it can become blocks.
    LateCut {
        /// The leader's clock, ms.
        stamp_ms: TimestampMs,
    },
    /// The frozen late head is published: forgets it.
    LateDrop {
        /// When it was cut, ms.
        cut_at_ms: TimestampMs,
        /// A version of the control state that has its blocks.
        version: u64,
    },
    /// Deletes samples that the head holds.
    Delete {
        /// The leader's clock, ms.
        stamp_ms: TimestampMs,
        /// What is deleted: a [`cluster::DeleteOrder`], encoded as in the control commands.
        order: Bytes,
    },
    /// Removes the series whose samples are all deleted, to free their memory.
    RemoveDeleted {
        /// The leader's clock, ms.
        stamp_ms: TimestampMs,
    },
    /// Removes metadata that no writer has repeated.
    RemoveMetadata {
        /// The leader's clock, ms.
        stamp_ms: TimestampMs,
        /// From [`head::Head::find_unsent_metadata`].
        fingerprints: Vec<u64>,
    },
    /// Has every replica compute a digest of the head as it is here, so that they can be compared.
    Digest {
        /// The leader's clock, ms.
        stamp_ms: TimestampMs,
    },
    /// Refuses samples of slots that another shard gets, from a time on.
    HandOver {
        /// The first ms, where a window begins.
        from_ms: TimestampMs,
        /// Shard that receives the slots.
        to: ShardId,
    },
    /// Changes the position of a receiver of remote write.
    Position { receiver: String, change: PositionChange },
    /// Limits the series that are added from here on.
    Limit {
        /// The leader's clock, ms.
        stamp_ms: TimestampMs,
        /// The new limits.
        limits: ShardLimits,
    },
}

/// A log entry that cannot be decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a shard command that this release does not know (it begins with {start:?}): start the release that wrote it"
)]
pub(crate) struct UnknownCommand {
    start: Vec<u8>,
}

impl ShardCommand {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(if matches!(self, Self::PackedAppend { .. }) { FORMAT_PACKED } else { FORMAT });
        match self {
            Self::Append { stamp_ms, batches, newest } => {
                out.reserve(batches.iter().map(|batch| batch.len() + 4).sum::<usize>() + 16);
                put_kind_and_time(&mut out, KIND_APPEND, stamp_ms.0);
                put_list(&mut out, batches);
                out.put_u32_le(newest.0);
            }
            Self::PackedAppend { stamp_ms, unpacked_bytes, newest, packed } => {
                put_kind_and_time(&mut out, KIND_APPEND, stamp_ms.0);
                out.put_u32_le(*unpacked_bytes);
                out.put_u32_le(newest.0);
                out.extend_from_slice(packed);
            }
            Self::Cut { end_ms, stamp_ms } => {
                put_kind_and_time(&mut out, KIND_CUT, end_ms.0);
                out.put_i64_le(stamp_ms.0);
            }
            Self::Drop { end_ms, keep_from_ms } => {
                put_kind_and_time(&mut out, KIND_DROP, end_ms.0);
                if keep_from_ms < end_ms {
                    out.put_i64_le(keep_from_ms.0);
                }
            }
            Self::LateWindow { window_ms } => {
                put_kind_and_time(&mut out, KIND_LATE_WINDOW, *window_ms);
            }
            Self::StrictRules => {
                put_kind_and_time(&mut out, KIND_STRICT_RULES, 0);
            }
            Self::LateCut { stamp_ms } => {
                put_kind_and_time(&mut out, KIND_LATE_HEAD, stamp_ms.0);
            }
            Self::LateDrop { cut_at_ms, version } => {
                put_kind_and_time(&mut out, KIND_LATE_HEAD, cut_at_ms.0);
                out.put_u64_le(*version);
            }
            Self::Delete { stamp_ms, order } => {
                put_kind_and_time(&mut out, KIND_DELETE, stamp_ms.0);
                out.extend_from_slice(order);
            }
            Self::RemoveDeleted { stamp_ms } => {
                put_kind_and_time(&mut out, KIND_REMOVE_DELETED, stamp_ms.0);
            }
            Self::RemoveMetadata { stamp_ms, fingerprints } => {
                put_kind_and_time(&mut out, KIND_REMOVE_METADATA, stamp_ms.0);
                fingerprints.iter().for_each(|fingerprint| out.put_u64_le(*fingerprint));
            }
            Self::Digest { stamp_ms } => {
                put_kind_and_time(&mut out, KIND_DIGEST, stamp_ms.0);
            }
            Self::HandOver { from_ms, to } => {
                put_kind_and_time(&mut out, KIND_HAND_OVER, from_ms.0);
                out.put_u32_le(to.0);
            }
            Self::Position { receiver, change } => {
                put_kind_and_time(&mut out, KIND_POSITION, 0);
                out.extend(serde_json::to_vec(&(receiver, change)).expect("texts and numbers are JSON"));
            }
            Self::Limit { stamp_ms, limits } => {
                put_kind_and_time(&mut out, KIND_LIMIT, stamp_ms.0);
                out.extend_from_slice(&limits.encode());
            }
        }
        out.freeze()
    }

    /// Encodes an entry, and packs an append if that makes it smaller. `head` is the leader's.
    pub(crate) fn encode_packed(&self, head: &dyn BaseSamples) -> Bytes {
        let Self::Append { stamp_ms, ref batches, newest } = *self else { return self.encode() };
        let size_bytes: usize = batches.iter().map(Bytes::len).sum();
        if !PACKED_BYTES.contains(&size_bytes) {
            return self.encode();
        }
        let packed = batch::pack_entry(batches, head);
        let entry =
            Self::PackedAppend { stamp_ms, unpacked_bytes: size_bytes as u32, newest, packed }.encode();
        if entry.len() < size_bytes { entry } else { self.encode() }
    }

    /// Returns the size that an entry had before it was compressed, without reading it.
    pub(crate) fn uncompressed_bytes(bytes: &[u8]) -> usize {
        let size = bytes.get(APPEND_HEAD_BYTES..).and_then(<[u8]>::first_chunk);
        let size = size.filter(|_| matches!(bytes[0], FORMAT_COMPRESSED | FORMAT_PACKED));
        size.map_or(bytes.len(), |size| u32::from_le_bytes(*size) as usize)
    }

    /// Returns the leader's clock of an entry that appends samples, without reading them.
    pub(crate) fn appended_at(bytes: &[u8]) -> Option<TimestampMs> {
        let (head, rest) = bytes.split_first_chunk::<2>()?;
        let is_append = matches!(*head, [FORMAT | FORMAT_COMPRESSED | FORMAT_PACKED, KIND_APPEND]);
        let stamp = rest.first_chunk::<8>().filter(|_| is_append)?;
        Some(TimestampMs(i64::from_le_bytes(*stamp)))
    }

    /// Decodes an entry of any version.
    ///
    /// # Errors
    /// When a newer release wrote it, or the bytes are damaged.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, UnknownCommand> {
        let known = match bytes.first() {
            Some(&FORMAT) => Self::decode_plain(Bytes::copy_from_slice(bytes)),
            Some(&FORMAT_COMPRESSED) => as_plain(bytes).and_then(Self::decode_plain),
            Some(&FORMAT_PACKED) => Self::decode_packed(bytes),
            _ => None,
        };
        known.ok_or_else(|| UnknownCommand { start: bytes[..bytes.len().min(2)].to_vec() })
    }

    fn decode_packed(bytes: &[u8]) -> Option<Self> {
        let stamp_ms = Self::appended_at(bytes)?;
        let (mut numbers, packed) = bytes[APPEND_HEAD_BYTES..].split_at_checked(8)?;
        let unpacked_bytes = numbers.get_u32_le();
        let newest = ShardId(numbers.get_u32_le());
        Some(Self::PackedAppend { stamp_ms, unpacked_bytes, newest, packed: Bytes::copy_from_slice(packed) })
    }

    fn decode_plain(mut input: Bytes) -> Option<Self> {
        if input.len() < 10 || input.get_u8() != FORMAT {
            return None;
        }
        let kind = input.get_u8();
        let time_ms = TimestampMs(input.get_i64_le());
        match kind {
            KIND_APPEND => {
                let batches = take_list(&mut input)?;
                // Entries written before splits existed end here.
                let newest = if input.is_empty() { Some(ShardId(0)) } else { take_shard(&input) };
                Some(Self::Append { stamp_ms: time_ms, batches, newest: newest? })
            }
            KIND_HAND_OVER => Some(Self::HandOver { from_ms: time_ms, to: take_shard(&input)? }),
            KIND_CUT if input.len() == 8 => {
                Some(Self::Cut { end_ms: time_ms, stamp_ms: TimestampMs(input.get_i64_le()) })
            }
            KIND_DROP if input.is_empty() => Some(Self::Drop { end_ms: time_ms, keep_from_ms: time_ms }),
            KIND_DROP if input.len() == 8 => {
                Some(Self::Drop { end_ms: time_ms, keep_from_ms: TimestampMs(input.get_i64_le()) })
            }
            KIND_LATE_WINDOW if input.is_empty() => Some(Self::LateWindow { window_ms: time_ms.0 }),
            KIND_STRICT_RULES if input.is_empty() && time_ms == TimestampMs::ZERO => Some(Self::StrictRules),
            KIND_LATE_HEAD if input.is_empty() => Some(Self::LateCut { stamp_ms: time_ms }),
            KIND_LATE_HEAD if input.len() == 8 => {
                Some(Self::LateDrop { cut_at_ms: time_ms, version: input.get_u64_le() })
            }
            KIND_DIGEST if input.is_empty() => Some(Self::Digest { stamp_ms: time_ms }),
            KIND_REMOVE_DELETED if input.is_empty() => Some(Self::RemoveDeleted { stamp_ms: time_ms }),
            KIND_REMOVE_METADATA => {
                let (numbers, rest) = input.as_chunks();
                let fingerprints = numbers.iter().copied().map(u64::from_le_bytes).collect();
                rest.is_empty().then_some(Self::RemoveMetadata { stamp_ms: time_ms, fingerprints })
            }
            KIND_DELETE => Some(Self::Delete { stamp_ms: time_ms, order: input }),
            KIND_POSITION if time_ms == TimestampMs::ZERO => {
                let (receiver, change) = serde_json::from_slice(&input).ok()?;
                Some(Self::Position { receiver, change })
            }
            KIND_LIMIT => {
                let limits = ShardLimits::decode(&input).ok()?;
                Some(Self::Limit { stamp_ms: time_ms, limits })
            }
            _ => None,
        }
    }
}

/// Appends what every entry has after its version.
fn put_kind_and_time(out: &mut BytesMut, kind: u8, time_ms: i64) {
    out.put_u8(kind);
    out.put_i64_le(time_ms);
}

/// Reads a length and the zstd frame of that many bytes; `None` when it is damaged or too long.
fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let (length, frame) = bytes.split_first_chunk::<4>()?;
    let length = Some(u32::from_le_bytes(*length) as usize).filter(|length| *length <= RAW_BYTES_MAX)?;
    zstd::bulk::decompress(frame, length).ok().filter(|bytes| bytes.len() == length)
}

/// Returns a compressed append as a plain one; `None` when it is damaged.
fn as_plain(bytes: &[u8]) -> Option<Bytes> {
    let (head, rest) =
        bytes.split_at_checked(APPEND_HEAD_BYTES).filter(|(head, _)| head[1] == KIND_APPEND)?;
    let body = decompress(rest)?;
    let mut out = BytesMut::with_capacity(head.len() + body.len());
    out.put_u8(FORMAT);
    out.put_slice(&head[1..]);
    out.put_slice(&body);
    Some(out.freeze())
}

pub(super) fn take_shard(bytes: &[u8]) -> Option<ShardId> {
    bytes.try_into().ok().map(|shard| ShardId(u32::from_le_bytes(shard)))
}

pub(super) fn put_list(out: &mut BytesMut, items: &[Bytes]) {
    out.put_u32_le(items.len() as u32);
    for item in items {
        out.put_u32_le(item.len() as u32);
        out.extend_from_slice(item);
    }
}

pub(super) fn take_list(input: &mut Bytes) -> Option<Vec<Bytes>> {
    let count =
        (input.len() >= 4).then(|| input.get_u32_le() as usize).filter(|count| *count <= BATCHES_MAX)?;
    let take = |_| {
        let length = (input.len() >= 4).then(|| input.get_u32_le() as usize)?;
        (input.len() >= length).then(|| input.split_to(length))
    };
    (0..count).map(take).collect()
}

#[cfg(test)]
mod tests;
