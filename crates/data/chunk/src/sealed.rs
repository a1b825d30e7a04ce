//! The sealed encoding: timestamps and values as two streams of their own, each in the cheapest of a few forms.
//!
//! Timestamps are integers as they are. Values become integers where they are decimals, with the few that are not kept
//! raw; else they are one constant, or XORed. See "Sealed encoding" in `docs/formats/chunk.md`.

use std::ops::Range;

use model::varint::{ByteCursor, push_unsigned};
use model::{Samples, TimeRange, TimestampMs};

use crate::bits::BitReader;
use crate::container::ChunkExtent;
use crate::ints::StreamReader;
use crate::{ChunkError, decimal, ints, xor};

/// The low four bits of a value stream's first byte; the high four hold the decimal exponent, else zero.
const VALUES_CONSTANT: u8 = 0;
const VALUES_DECIMAL: u8 = 1;
const VALUES_XOR: u8 = 2;
/// Used only for the counts of histograms.
const VALUES_WHOLE: u8 = 3;

/// Above this many bytes per sample the XOR form is tried besides the decimal form: long mantissas may be
/// smaller in it.
const DECIMAL_BYTES_DOUBTFUL: usize = 4;

/// Appends the payload of a sealed chunk.
pub(crate) fn write_samples(timestamps: &[TimestampMs], values: &[f64], out: &mut Vec<u8>) {
    push_unsigned(out, timestamps.len() as u64);
    ints::write(timestamps, out);
    write_values(values, out);
}

/// Appends a stream of counts, which mostly are whole numbers.
pub(crate) fn write_counts(counts: &[f64], out: &mut Vec<u8>) {
    let integers: Option<Vec<i64>> = counts.iter().map(|count| decimal::scale(*count, 0)).collect();
    match integers {
        Some(integers) => {
            out.push(VALUES_WHOLE);
            ints::write(&integers, out);
        }
        None => write_values(counts, out),
    }
}

/// Appends a stream of at least one value.
pub(crate) fn write_values(values: &[f64], out: &mut Vec<u8>) {
    let start = out.len();
    let first = values[0].to_bits();
    let is_constant = values.iter().all(|value| value.to_bits() == first);
    if is_constant && decimal::scale_any(values[0]).is_none() {
        out.push(VALUES_CONSTANT);
        out.extend_from_slice(&first.to_le_bytes());
        return;
    }
    let exponent = decimal::choose_exponent(values);
    if let Some(exponent) = exponent {
        out.push(VALUES_DECIMAL | exponent << 4);
        write_decimals(values, exponent, out);
    }
    let decimal_bytes = out.len() - start;
    if exponent.is_some() && decimal_bytes <= values.len() * DECIMAL_BYTES_DOUBTFUL {
        return;
    }
    let bits = xor::write_values(values);
    if exponent.is_none() || bits.len_bytes() < decimal_bytes {
        out.truncate(start);
        out.push(VALUES_XOR);
        push_unsigned(out, bits.len_bytes() as u64);
        bits.write_to(out);
    }
}

/// Appends the integers of decimal values, then the exceptions with their positions.
///
/// An exception takes its predecessor's integer, so that it does not disturb the stream.
fn write_decimals(values: &[f64], exponent: u8, out: &mut Vec<u8>) {
    let scaled: Vec<Option<i64>> = values.iter().map(|value| decimal::scale(*value, exponent)).collect();
    let mut filler = scaled.iter().flatten().next().copied().unwrap_or(0);
    let integers: Vec<i64> = scaled
        .iter()
        .map(|integer| {
            filler = integer.unwrap_or(filler);
            filler
        })
        .collect();
    ints::write(&integers, out);
    let exceptions = scaled.iter().enumerate().filter(|(_, integer)| integer.is_none());
    push_unsigned(out, exceptions.clone().count() as u64);
    let mut next = 0;
    for (position, _) in exceptions {
        push_unsigned(out, (position - next) as u64);
        out.extend_from_slice(&values[position].to_bits().to_le_bytes());
        next = position + 1;
    }
}

/// Appends the samples within a range, from a sealed chunk's payload after the number of samples.
pub(crate) fn read_samples(
    mut cursor: ByteCursor<'_>,
    samples: usize,
    range: TimeRange,
    out: &mut Samples,
) -> Result<ChunkExtent, ChunkError> {
    let (extent, wanted) = read_timestamps(&mut cursor, samples, range, &mut out.timestamps)?;
    read_values(&mut cursor, samples, wanted, &mut out.floats)?;
    cursor.finish()?;
    Ok(extent)
}

/// Appends those of this many ascending timestamps that are within a range. Returns the extent of all, and the positions of those.
pub(crate) fn read_timestamps(
    cursor: &mut ByteCursor<'_>,
    samples: usize,
    range: TimeRange,
    timestamps: &mut Vec<TimestampMs>,
) -> Result<(ChunkExtent, Range<usize>), ChunkError> {
    let stream = StreamReader::open(cursor, samples)?;
    if let Some((first, step @ 1..)) = stream.as_progression()
        && let Some(last) = step.checked_mul(samples as i64 - 1).and_then(|length| first.checked_add(length))
    {
        // The positions follow from the step, so no other timestamp is computed.
        let steps_to = |time: i64| ((time.min(last) - first) / step) as usize;
        let before = if range.start.0 <= first { 0 } else { steps_to(range.start.0 - 1) + 1 };
        let end = if range.end.0 < first { 0 } else { steps_to(range.end.0) + 1 };
        let wanted = before.min(end)..end;
        stream.read(cursor, wanted.clone(), timestamps)?;
        return Ok((ChunkExtent { samples, times: TimeRange::from_ms(first, last) }, wanted));
    }
    let start = timestamps.len();
    stream.read(cursor, 0..samples, timestamps)?;
    let all = &timestamps[start..];
    // No early exit, so that several are compared at a time.
    if !all.windows(2).fold(true, |ascend, pair| ascend & (pair[0] < pair[1])) {
        return Err(cursor.malformed("timestamps are not ascending").into());
    }
    let extent = ChunkExtent::from_timestamps(all);
    let wanted = find_positions(all, range);
    keep_positions(timestamps, start, wanted.clone());
    Ok((extent, wanted))
}

/// Returns where those of some ascending timestamps are that lie within a range.
pub(crate) fn find_positions(timestamps: &[TimestampMs], range: TimeRange) -> Range<usize> {
    let end = timestamps.partition_point(|time_ms| *time_ms <= range.end);
    timestamps[..end].partition_point(|time_ms| *time_ms < range.start)..end
}

/// Keeps only some positions of what was appended to a column from `start` on.
pub(crate) fn keep_positions<T>(column: &mut Vec<T>, start: usize, wanted: Range<usize>) {
    column.truncate(start + wanted.end);
    column.drain(start..start + wanted.start);
}

/// Appends the values at some positions of a stream that has `samples`.
pub(crate) fn read_values(
    cursor: &mut ByteCursor<'_>,
    samples: usize,
    wanted: Range<usize>,
    values: &mut Vec<f64>,
) -> Result<(), ChunkError> {
    let start = values.len();
    let form = cursor.byte()?;
    match (form & 0xf, form >> 4) {
        (VALUES_CONSTANT, 0) => {
            let value = f64::from_bits(cursor.word()?);
            values.resize(start + wanted.len(), value);
        }
        (VALUES_DECIMAL, exponent) if exponent <= decimal::EXPONENT_MAX => {
            read_decimals(cursor, samples, wanted, exponent, values)?;
        }
        (VALUES_XOR, 0) => {
            let length = cursor.unsigned()?;
            let length =
                usize::try_from(length).map_err(|_| cursor.malformed("a stream is longer than memory"))?;
            let origin = cursor.offset();
            let bits = BitReader::new(cursor.take(length)?, origin);
            xor::read_values(bits, samples, values)?;
            keep_positions(values, start, wanted);
        }
        (VALUES_WHOLE, 0) => {
            StreamReader::open(cursor, samples)?.read(cursor, wanted, values)?;
            decimal::unscale(&mut values[start..], 0);
        }
        _ => return Err(cursor.malformed("the form of the values is unknown").into()),
    }
    Ok(())
}

fn read_decimals(
    cursor: &mut ByteCursor<'_>,
    samples: usize,
    wanted: Range<usize>,
    exponent: u8,
    values: &mut Vec<f64>,
) -> Result<(), ChunkError> {
    let start = values.len();
    StreamReader::open(cursor, samples)?.read(cursor, wanted.clone(), values)?;
    decimal::unscale(&mut values[start..], exponent);
    let exceptions = cursor.unsigned()?;
    let mut next = 0u64;
    for _ in 0..exceptions {
        let position = next.checked_add(cursor.unsigned()?).filter(|position| *position < samples as u64);
        let position = position.ok_or_else(|| cursor.malformed("an exception is past the last sample"))?;
        let value = f64::from_bits(cursor.word()?);
        if wanted.contains(&(position as usize)) {
            values[start + position as usize - wanted.start] = value;
        }
        next = position + 1;
    }
    Ok(())
}
