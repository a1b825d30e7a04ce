//! The rows that describe a series' sealed chunks. A head has several for each series, so usual ones are packed into 16 bytes.

use std::ops::Range;

use bytes::Bytes;
use model::TimestampMs;

use crate::series::spool::{ChunkSpool, SpoolLocation};

/// Bits of a packed row's fields: its start, until the year 2527; its span, 18 hours; segment and offset; and its size, which
/// leaves 1 KiB for the length.
const FIELD_BITS: [u32; 5] = [44, 26, 20, 20, 18];

/// One chunk of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SealedChunk {
    pub(crate) start_ms: TimestampMs,
    /// From the first sample to the last.
    pub(crate) span_ms: u32,
    pub(crate) location: SpoolLocation,
    /// Length in bytes, and the number of samples in the lowest 8 bits.
    pub(crate) size: u32,
}

impl SealedChunk {
    /// Returns the last sample's time.
    pub(crate) fn end_ms(&self) -> TimestampMs {
        self.start_ms + i64::from(self.span_ms)
    }

    pub(crate) fn samples(&self) -> u32 {
        self.size & 0xff
    }

    /// Returns the number of its segment, where it begins there, and its length.
    pub(crate) fn extent(&self) -> (u32, Range<usize>) {
        let offset = self.location.offset as usize;
        (self.location.segment, offset..offset + self.length())
    }

    pub(crate) fn length(&self) -> usize {
        (self.size >> 8) as usize
    }

    /// Returns the chunk itself.
    pub(crate) fn data<'a>(&self, spool: &'a ChunkSpool) -> &'a [u8] {
        spool.bytes(self.location, self.length())
    }

    /// Returns the chunk itself, to keep; `None` while it must be copied.
    pub(crate) fn shared(&self, spool: &ChunkSpool) -> Option<Bytes> {
        spool.shared(self.location, self.length())
    }

    /// Returns the packed row; `None` if a field does not fit.
    fn pack(&self) -> Option<u128> {
        let SpoolLocation { segment, offset } = self.location;
        let fields =
            [self.start_ms.0 as u64, self.span_ms.into(), segment.into(), offset.into(), self.size.into()];
        let push = |row: u128, (field, bits): (u64, u32)| {
            (field >> bits == 0).then(|| row << bits | u128::from(field))
        };
        fields.into_iter().zip(FIELD_BITS).try_fold(0, push)
    }

    fn unpack(mut row: u128) -> Self {
        let [start_ms, span_ms, segment, offset, size] = FIELD_BITS.map(|bits| {
            let field = row >> (128 - bits);
            row <<= bits;
            field as u64
        });
        let location = SpoolLocation { segment: segment as u32, offset: offset as u32 };
        Self { start_ms: TimestampMs(start_ms as i64), span_ms: span_ms as u32, location, size: size as u32 }
    }
}

/// A list of chunks without spare capacity.
#[derive(Debug)]
pub(crate) enum ChunkTable {
    Packed(Box<[u128]>),
    /// One of them did not fit.
    #[expect(clippy::box_collection, reason = "so that the table takes two words in every series")]
    Plain(Box<Vec<SealedChunk>>),
}

impl Default for ChunkTable {
    fn default() -> Self {
        Self::Packed(Box::default())
    }
}

impl ChunkTable {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Packed(rows) => rows.len(),
            Self::Plain(rows) => rows.len(),
        }
    }

    pub(crate) fn get(&self, at: usize) -> Option<SealedChunk> {
        match self {
            Self::Packed(rows) => rows.get(at).copied().map(SealedChunk::unpack),
            Self::Plain(rows) => rows.get(at).copied(),
        }
    }

    /// Starts loading the rows into the processor's cache.
    pub(crate) fn prefetch(&self) {
        if let Self::Packed(rows) = self {
            model::prefetch(rows);
        }
    }

    /// Iterates over the chunks from a position on.
    pub(crate) fn iter_from(&self, at: usize) -> impl Iterator<Item = SealedChunk> {
        (at..).map_while(|at| self.get(at))
    }

    /// Returns how many chunks at the start satisfy a condition that all others do not.
    pub(crate) fn partition_point(&self, is_before: impl Fn(&SealedChunk) -> bool) -> usize {
        match self {
            Self::Packed(rows) => rows.partition_point(|row| is_before(&SealedChunk::unpack(*row))),
            Self::Plain(rows) => rows.partition_point(is_before),
        }
    }

    /// Replaces a range of the chunks.
    pub(crate) fn splice(&mut self, range: Range<usize>, chunks: &[SealedChunk]) {
        *self = match std::mem::take(self) {
            Self::Packed(rows) => match chunks.iter().map(SealedChunk::pack).collect::<Option<Vec<_>>>() {
                Some(packed) => Self::Packed(spliced(rows.into_vec(), range, &packed).into_boxed_slice()),
                None => {
                    let rows = rows.into_iter().map(SealedChunk::unpack).collect();
                    Self::Plain(Box::new(spliced(rows, range, chunks)))
                }
            },
            Self::Plain(rows) => Self::Plain(Box::new(spliced(*rows, range, chunks))),
        };
    }

    /// Returns how much heap memory it holds.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Packed(rows) => size_of_val(&**rows),
            Self::Plain(rows) => size_of_val(&**rows) + size_of_val(rows.as_slice()),
        }
    }
}

fn spliced<T: Copy>(mut rows: Vec<T>, range: Range<usize>, new: &[T]) -> Vec<T> {
    rows.reserve_exact(new.len().saturating_sub(range.len()));
    rows.splice(range, new.iter().copied());
    rows.shrink_to_fit();
    rows
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Chunks whose fields are of any width, most of which fit.
    fn chunk() -> impl Strategy<Value = SealedChunk> {
        let field = |bits: u32| prop_oneof![30 => 0..1u64 << bits, 1 => Just(1 << bits), 1 => any::<u64>()];
        FIELD_BITS.map(field).prop_map(|[start_ms, span_ms, segment, offset, size]| SealedChunk {
            start_ms: TimestampMs(start_ms as i64),
            span_ms: span_ms as u32,
            location: SpoolLocation { segment: segment as u32, offset: offset as u32 },
            size: size as u32,
        })
    }

    proptest! {
        #[test]
        fn a_table_holds_what_a_list_does(
            steps in prop::collection::vec((0..5usize, 0..3usize, prop::collection::vec(chunk(), 0..3)), 1..5)
        ) {
            let (mut table, mut list) = (ChunkTable::default(), Vec::new());
            for (at, count, chunks) in steps {
                let range = at.min(list.len())..(at + count).min(list.len());
                table.splice(range.clone(), &chunks);
                list.splice(range, chunks);
                prop_assert_eq!(&table.iter_from(0).collect::<Vec<_>>(), &list);
            }
        }
    }

    #[test]
    fn half_an_hour_of_floats_takes_16_bytes() {
        let location = SpoolLocation { segment: 5000, offset: (1 << 20) - 1000 };
        let start_ms = TimestampMs(1_800_000_000_000);
        let mut table = ChunkTable::default();
        table.splice(0..0, &[SealedChunk { start_ms, span_ms: 1_800_000, location, size: 1000 << 8 | 120 }]);
        assert_eq!(table.size_bytes(), 16);
    }
}
