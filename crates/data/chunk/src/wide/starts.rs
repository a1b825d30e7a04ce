//! The column of start timestamps in a sealed chunk: as they are, or from the time of the sample before.
//!
//! A cumulative series keeps its start for a long time, so the column is constant. In a delta series each sample starts
//! where the one before ended, jitter included, so the column is constant only as the difference from that time.

use model::TimestampMs;
use model::varint::ByteCursor;

use crate::{ChunkError, ints};

/// How the column is written: bits 1 and 2 of a wide chunk's form.
const SHIFT: u32 = 1;
const NONE: u8 = 0;
const ABSOLUTE: u8 = 1;
const RELATIVE: u8 = 2;
pub(super) const FORM_MASK: u8 = 0b11 << SHIFT;

/// Appends the column, unless no start is known, and returns its part of the form.
pub(super) fn write(timestamps: &[TimestampMs], starts: &[TimestampMs], out: &mut Vec<u8>) -> u8 {
    if starts.iter().all(|start_ms| *start_ms == TimestampMs::ZERO) {
        return NONE << SHIFT;
    }
    let mut absolute = Vec::new();
    let mut relative = Vec::new();
    ints::write(starts, &mut absolute);
    let distances =
        starts.iter().zip(bases(timestamps)).map(|(start_ms, base)| start_ms.wrapping_delta(base));
    ints::write(&distances.collect::<Vec<_>>(), &mut relative);
    let (form, column) =
        if relative.len() < absolute.len() { (RELATIVE, relative) } else { (ABSOLUTE, absolute) };
    out.extend_from_slice(&column);
    form << SHIFT
}

/// Returns the times that starts are relative to: the time of the sample before; for the first one its own.
fn bases(timestamps: &[TimestampMs]) -> impl Iterator<Item = TimestampMs> + '_ {
    timestamps.first().copied().into_iter().chain(timestamps.iter().copied())
}

/// Reads the column of this many samples; empty when there is none.
pub(super) fn read(
    form: u8,
    cursor: &mut ByteCursor<'_>,
    timestamps: &[TimestampMs],
) -> Result<Vec<TimestampMs>, ChunkError> {
    let mut starts = Vec::new();
    match (form & FORM_MASK) >> SHIFT {
        NONE => {}
        ABSOLUTE => ints::read(cursor, timestamps.len(), &mut starts)?,
        RELATIVE => {
            let mut distances: Vec<i64> = Vec::new();
            ints::read(cursor, timestamps.len(), &mut distances)?;
            starts
                .extend(bases(timestamps).zip(distances).map(|(base, distance)| base.wrapping_add(distance)));
        }
        _ => return Err(cursor.malformed("the form of the start timestamps is unknown").into()),
    }
    Ok(starts)
}
