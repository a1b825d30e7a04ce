//! The sealed wide encoding: a stream for each bucket, across time.
//!
//! A bucket of a counter changes by little from sample to sample, so that its stream takes a few bits per
//! sample, and a bucket that does not change takes three bytes for all of them.

use std::ops::Range;
use std::sync::Arc;

use model::varint::{ByteCursor, push_unsigned};
use model::{FloatHistogram, Samples, TimeRange, TimestampMs};

use super::{FIELDS, FORM_HISTOGRAMS, cells_of, counts, has_room, histogram_of, mark_of, stale_of, starts};
use crate::container::ChunkExtent;
use crate::{ChunkError, ints, sealed};

/// Appends the payload of samples that fit one chunk.
pub(crate) fn write_samples(samples: &Samples, range: Range<usize>, out: &mut Vec<u8>) {
    let timestamps = &samples.timestamps[range.clone()];
    push_unsigned(out, timestamps.len() as u64);
    let form = out.len();
    out.push(0);
    ints::write(timestamps, out);
    if !samples.start_timestamps.is_empty() {
        out[form] |= starts::write(timestamps, &samples.start_timestamps[range.clone()], out);
    }
    if samples.histogram(range.start).is_none() {
        return sealed::write_values(&samples.floats[range], out);
    }
    out[form] |= FORM_HISTOGRAMS;
    let from = samples.histograms.partition_point(|(at, _)| (*at as usize) < range.start);
    write_histograms(&samples.histograms[from..from + timestamps.len()], out);
}

fn write_histograms(histograms: &[(u32, Arc<FloatHistogram>)], out: &mut Vec<u8>) {
    let marks: Vec<i64> = histograms.iter().map(|(_, histogram)| mark_of(histogram).into()).collect();
    ints::write(&marks, out);
    // A marker takes the counts of its predecessor, so that it does not disturb the streams.
    let first = histograms.iter().find(|(_, histogram)| !histogram.is_plain_stale());
    let none = FloatHistogram::default();
    let first = first.map_or(&none, |(_, histogram)| histogram);
    first.write_layout(out);
    let mut last: Vec<f64> = counts(first).collect();
    let mut cells = vec![0.0; last.len() * histograms.len()];
    for (at, (_, histogram)) in histograms.iter().enumerate() {
        if !histogram.is_plain_stale() {
            last.clear();
            last.extend(counts(histogram));
        }
        last.iter().enumerate().for_each(|(column, count)| cells[column * histograms.len() + at] = *count);
    }
    cells.chunks(histograms.len()).for_each(|column| sealed::write_counts(column, out));
}

/// Appends the samples within a range, from a payload after the number of samples.
pub(crate) fn read_samples(
    mut cursor: ByteCursor<'_>,
    count: usize,
    range: TimeRange,
    out: &mut Samples,
) -> Result<ChunkExtent, ChunkError> {
    let before = out.len();
    let form = cursor.byte()?;
    if form & !(FORM_HISTOGRAMS | starts::FORM_MASK) != 0 {
        return Err(cursor.malformed("the form of a wide chunk is unknown").into());
    }
    // A start may depend on the time of the sample before it, so all times are read.
    let (extent, _) = sealed::read_timestamps(&mut cursor, count, TimeRange::ALL, &mut out.timestamps)?;
    let starts = starts::read(form, &mut cursor, &out.timestamps[before..])?;
    let wanted = sealed::find_positions(&out.timestamps[before..], range);
    sealed::keep_positions(&mut out.timestamps, before, wanted.clone());
    if form & FORM_HISTOGRAMS == 0 {
        sealed::read_values(&mut cursor, count, wanted.clone(), &mut out.floats)?;
    } else {
        out.floats.resize(before + wanted.len(), 0.0);
        read_histograms(&mut cursor, count, wanted.clone(), before as u32, out)?;
    }
    let starts = starts.get(wanted).unwrap_or_default();
    if starts.iter().any(|start_ms| *start_ms != TimestampMs::ZERO) {
        out.start_timestamps.resize(before, TimestampMs::ZERO);
        out.start_timestamps.extend(starts);
    }
    cursor.finish()?;
    Ok(extent)
}

fn read_histograms(
    cursor: &mut ByteCursor<'_>,
    count: usize,
    wanted: Range<usize>,
    before: u32,
    out: &mut Samples,
) -> Result<(), ChunkError> {
    let mut marks: Vec<i64> = Vec::new();
    ints::read(cursor, count, &mut marks)?;
    let (layout, [positive, negative]) = FloatHistogram::read_layout(cursor)?;
    let columns = FIELDS + positive + negative;
    if !has_room(count, cells_of(&layout, positive + negative)) {
        return Err(cursor.malformed("a chunk holds too many counts").into());
    }
    let mut cells = Vec::with_capacity(columns * wanted.len() + count);
    for _ in 0..columns {
        sealed::read_values(cursor, count, wanted.clone(), &mut cells)?;
    }
    for (at, mark) in marks[wanted.clone()].iter().enumerate() {
        let mark = u8::try_from(*mark).ok().filter(|mark| *mark < 8);
        let mark = mark.ok_or_else(|| cursor.malformed("the mark of a histogram is unknown"))?;
        let histogram = stale_of(mark).unwrap_or_else(|| {
            histogram_of(&layout, mark, cells[at..].iter().step_by(wanted.len()).copied(), positive)
        });
        out.histograms.push((before + at as u32, Arc::new(histogram)));
    }
    Ok(())
}
