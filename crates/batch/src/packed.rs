//! Compresses batches for the network and the log: see "Packed batches" in `docs/formats/batch.md`.
//!
//! Values are nearly all of a compressed batch. Most are whole numbers or short decimals, whose digits a float spreads over
//! eight bytes. Here each becomes a tag, which repeats from target to target, and the few bytes of its digits, which do not.
//! The two go into streams of their own, so that each is compressed by its own statistics.
//!
//! Invariants: any bytes come back as they were, batch or not; each stream, and what is unpacked, has at most [`BATCH_BYTES_MAX`].

use bytes::Bytes;
use model::varint::{ByteCursor, ReadError, push_bytes, push_unsigned};

use crate::{BATCH_BYTES_MAX, BatchError};

/// Sizes that are worth packing. Fewer bytes gain nothing; of more, a stream might exceed what [`unpack`] accepts.
pub const PACKED_BYTES: std::ops::RangeInclusive<usize> = 256..=BATCH_BYTES_MAX / 2;
/// Every sample passes here, and higher levels find little more in digits.
const ZSTD_LEVEL: i32 = 1;

/// What digits are divided by; the high three bits of a tag choose one.
const DIVISORS: [f64; 6] = [1.0, 1e1, 1e2, 1e3, 1e6, 1e9];
const DIVISOR_SHIFT: u32 = 5;
/// The low three bits of a tag: how many bytes its number takes.
const LENGTH_MASK: u8 = 0b111;
/// The number is subtracted, not added.
const NEGATIVE: u8 = 0b1000;
/// The number counts from the digits of the last decimal, not from zero: buckets of a histogram lie close together.
const RELATIVE: u8 = 0b1_0000;
/// The tag of a value that keeps its eight bytes.
const RAW: u8 = 0xff;
/// Digits below this are exact in a float, and fit into seven bytes.
const DIGITS_MAX: f64 = (1u64 << 52) as f64;

/// Compresses encoded batches. CPU-bound.
pub fn pack(batches: &[Bytes]) -> Bytes {
    let BatchStreams { structure, numbers } = BatchStreams::new(batches);
    let mut zstd = zstd::bulk::Compressor::new(ZSTD_LEVEL).expect("the level is valid");
    let mut out = Vec::new();
    for stream in [structure, numbers] {
        push_unsigned(&mut out, stream.len() as u64);
        push_bytes(&mut out, &zstd.compress(&stream).expect("memory takes whatever zstd writes"));
    }
    out.into()
}

/// Returns the batches that [`pack`] compressed.
///
/// # Errors
/// [`BatchError`] when the bytes are malformed, or hold more than `batches_max` batches or [`BATCH_BYTES_MAX`] bytes.
pub fn unpack(bytes: &[u8], batches_max: usize) -> Result<Vec<Bytes>, BatchError> {
    let mut cursor = ByteCursor::new(bytes);
    let mut zstd = zstd::bulk::Decompressor::default();
    let mut stream = || {
        let size_bytes = cursor.u32()? as usize;
        if size_bytes > BATCH_BYTES_MAX {
            return Err(BatchError::TooLarge { size_bytes, max_bytes: BATCH_BYTES_MAX });
        }
        let stream =
            zstd.decompress(cursor.bytes()?, size_bytes).ok().filter(|stream| stream.len() == size_bytes);
        stream.ok_or_else(|| cursor.malformed("a compressed stream is damaged").into())
    };
    let packed = BatchStreams { structure: stream()?, numbers: stream()? };
    cursor.finish()?;
    packed.unpack(batches_max, BATCH_BYTES_MAX)
}

/// Some batches as two streams.
#[derive(Default)]
struct BatchStreams {
    /// For each batch: what precedes its values, then a tag for each value.
    structure: Vec<u8>,
    /// The bytes that the tags ask for.
    numbers: Vec<u8>,
}

impl BatchStreams {
    fn new(batches: &[Bytes]) -> Self {
        let mut packed = Self::default();
        for batch in batches {
            let (front, values) = batch.split_at(batch.len() - 8 * sample_count(batch).unwrap_or(0));
            packed.numbers.reserve(values.len());
            let mut previous = 0;
            let pack =
                |value: &[u8; 8]| pack_value(f64::from_le_bytes(*value), &mut previous, &mut packed.numbers);
            let tags: Vec<u8> = values.as_chunks().0.iter().map(pack).collect();
            push_bytes(&mut packed.structure, front);
            push_bytes(&mut packed.structure, &tags);
        }
        packed
    }

    fn unpack(&self, batches_max: usize, bytes_max: usize) -> Result<Vec<Bytes>, BatchError> {
        let mut structure = ByteCursor::new(&self.structure);
        let mut numbers = ByteCursor::new(&self.numbers);
        let mut batches = Vec::new();
        let mut size_bytes = 0;
        while !structure.is_at_end() && batches.len() < batches_max {
            let front = structure.bytes()?;
            let tags = structure.bytes()?;
            let length = front.len() + 8 * tags.len();
            size_bytes += length;
            if size_bytes > bytes_max {
                return Err(BatchError::TooLarge { size_bytes, max_bytes: bytes_max });
            }
            let mut batch = Vec::with_capacity(length);
            batch.extend_from_slice(front);
            let mut previous = 0;
            for tag in tags {
                batch.extend_from_slice(&unpack_value(*tag, &mut previous, &mut numbers)?.to_le_bytes());
            }
            batches.push(batch.into());
        }
        structure.finish()?;
        numbers.finish()?;
        Ok(batches)
    }
}

/// Returns how many values end a batch: the third number after its version.
fn sample_count(batch: &[u8]) -> Result<usize, ReadError> {
    let mut cursor = ByteCursor::new(batch);
    cursor.byte()?;
    cursor.unsigned()?;
    cursor.unsigned()?;
    cursor.count(8)
}

/// Returns the first divisor, by its position, and the digits that give a value back bit for bit.
fn as_decimal(value: f64) -> Option<(u8, i64)> {
    (0..).zip(DIVISORS).find_map(|(position, divisor)| {
        let scaled = value * divisor;
        let digits = (scaled + 0.5f64.copysign(scaled)) as i64;
        let is_exact = scaled.abs() < DIGITS_MAX && (digits as f64 / divisor).to_bits() == value.to_bits();
        is_exact.then_some((position, digits))
    })
}

/// Appends the number of a value, and returns its tag.
fn pack_value(value: f64, previous: &mut i64, numbers: &mut Vec<u8>) -> u8 {
    let Some((divisor, digits)) = as_decimal(value) else {
        numbers.extend_from_slice(&value.to_le_bytes());
        return RAW;
    };
    let length = |number: i64| 8 - number.unsigned_abs().leading_zeros() as u8 / 8;
    let change = digits - std::mem::replace(previous, digits);
    let (base, number) = if length(change) < length(digits) { (RELATIVE, change) } else { (0, digits) };
    let end = numbers.len() + usize::from(length(number));
    numbers.extend_from_slice(&number.unsigned_abs().to_le_bytes());
    numbers.truncate(end);
    divisor << DIVISOR_SHIFT | base | if number < 0 { NEGATIVE } else { 0 } | length(number)
}

fn unpack_value(tag: u8, previous: &mut i64, numbers: &mut ByteCursor<'_>) -> Result<f64, ReadError> {
    if tag == RAW {
        return numbers.word().map(f64::from_bits);
    }
    let divisor = DIVISORS.get(usize::from(tag >> DIVISOR_SHIFT));
    let divisor = divisor.ok_or_else(|| numbers.malformed("the tag of a value is unknown"))?;
    let bytes = numbers.take(usize::from(tag & LENGTH_MASK))?;
    let number = bytes.iter().rev().fold(0, |number, byte| number << 8 | i64::from(*byte));
    let base = if tag & RELATIVE == 0 { 0 } else { *previous };
    *previous = base.wrapping_add(if tag & NEGATIVE == 0 { number } else { -number });
    Ok(*previous as f64 / divisor)
}

#[cfg(test)]
mod tests {
    use model::{SeriesRef, TimestampMs};
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::BatchBuilder;

    fn batch(values: &[f64]) -> Bytes {
        let mut builder = BatchBuilder::new();
        values.iter().for_each(|value| builder.push_ref(SeriesRef(0), TimestampMs(1), *value));
        builder.finish()
    }

    #[test]
    fn golden_bytes() {
        let batches = [batch(&[0.0, 1000.0, 1003.0, 1003.0, -0.25, -0.0])];
        let packed = BatchStreams::new(&batches);
        let front = [15, 1, 0, 0, 6, 1, 6, 12, 0, 0, 0, 0, 0, 0, 0, 2];
        assert_eq!(packed.structure, [&front[..], &[6, 0x00, 0x02, 0x11, 0x10, 0x49, 0xff]].concat());
        assert_eq!(packed.numbers, [0xe8, 0x03, 3, 25, 0, 0, 0, 0, 0, 0, 0, 0x80]);
        assert_eq!(packed.unpack(1, 63).unwrap(), batches);
        assert!(packed.unpack(1, 62).is_err() && packed.unpack(0, 63).is_err());
    }

    #[test]
    fn a_stream_past_the_limit_is_refused_by_its_length() {
        let mut bytes = Vec::new();
        push_unsigned(&mut bytes, BATCH_BYTES_MAX as u64 + 1);
        assert!(matches!(unpack(&bytes, 1), Err(BatchError::TooLarge { .. })));
    }

    fn any_batch() -> impl Strategy<Value = Bytes> {
        let decimal = (any::<i64>(), 0..64, 0..11)
            .prop_map(|(digits, shift, power): (i64, i32, i32)| (digits >> shift) as f64 / 10f64.powi(power));
        let value = prop_oneof![decimal, any::<u64>().prop_map(f64::from_bits), Just(model::stale_nan())];
        prop_oneof![
            vec(value, 0..50).prop_map(|values| batch(&values)),
            vec(0u8..5, 0..40).prop_map(Bytes::from)
        ]
    }

    proptest! {
        #[test]
        fn every_bit_comes_back(batches in vec(any_batch(), 0..4)) {
            prop_assert_eq!(unpack(&pack(&batches), 4)?, batches);
        }

        #[test]
        fn damage_is_refused_or_stays_within_the_limit(batch in any_batch(), at: prop::sample::Index, byte: u8) {
            let mut packed = BatchStreams::new(&[batch]);
            *at.get_mut(&mut packed.structure) = byte;
            let batches = packed.unpack(4, 300).unwrap_or_default();
            prop_assert!(batches.iter().map(Bytes::len).sum::<usize>() <= 300);
        }
    }
}
