//! The result of a whole query as frames, sent by an evaluator that has all of the data.
//!
//! The first frame holds warnings, infos, statistics, the type of the value and how many series there are;
//! scalars and texts are stored in it. Series follow in frames of bounded size.

use std::sync::Arc;

use bytes::Bytes;
use model::varint::{ByteCursor, ReadError, push_bytes, push_signed, push_unsigned};
use model::{FloatHistogram, LabelSet, TimestampMs};
use storage::{MemoryReservation, QueryMemory};

use super::frame::{FRAME_BYTES, FrameError};
use super::histogram;
use crate::value::{MatrixSeries, QueryResult, QueryValue, VectorSample};

const SCALAR: u8 = 0;
const TEXT: u8 = 1;
const VECTOR: u8 = 2;
const MATRIX: u8 = 3;

/// The result of a query that another process evaluated.
#[derive(Debug)]
pub(crate) struct RemoteResult {
    pub(crate) value: QueryValue,
    /// The warnings of the storage, then those of the query.
    pub(crate) warnings: [Vec<String>; 2],
    pub(crate) infos: Vec<String>,
    pub(crate) series: u64,
    pub(crate) samples_read: u64,
    pub(crate) memory: MemoryReservation,
}

fn push_texts(out: &mut Vec<u8>, texts: &[String]) {
    push_unsigned(out, texts.len() as u64);
    texts.iter().for_each(|text| push_bytes(out, text.as_bytes()));
}

fn push_float(out: &mut Vec<u8>, value: f64) {
    out.extend_from_slice(&value.to_bits().to_le_bytes());
}

/// Returns the frames of a result.
pub(crate) fn encode_whole(result: &QueryResult) -> Vec<Bytes> {
    let mut out = Vec::new();
    let own = result.warnings.iter().position(|text| text.starts_with("PromQL warning: "));
    let (storage, own) = result.warnings.split_at(own.unwrap_or(result.warnings.len()));
    [storage, own, &result.infos].iter().for_each(|texts| push_texts(&mut out, texts));
    push_unsigned(&mut out, result.stats.series);
    push_unsigned(&mut out, result.stats.samples_read);
    match &result.value {
        QueryValue::Scalar { time_ms, value } => {
            out.push(SCALAR);
            push_signed(&mut out, time_ms.0);
            push_float(&mut out, *value);
            vec![out.into()]
        }
        QueryValue::String { time_ms, value } => {
            out.push(TEXT);
            push_signed(&mut out, time_ms.0);
            push_bytes(&mut out, value.as_bytes());
            vec![out.into()]
        }
        QueryValue::Vector(samples) => with_series(out, VECTOR, samples, push_sample),
        QueryValue::Matrix(series) => with_series(out, MATRIX, series, push_series),
    }
}

fn with_series<T>(mut head: Vec<u8>, kind: u8, series: &[T], push: fn(&mut Vec<u8>, &T)) -> Vec<Bytes> {
    head.push(kind);
    push_unsigned(&mut head, series.len() as u64);
    let mut frames = vec![Bytes::from(head)];
    let mut open = Vec::new();
    for one in series {
        push(&mut open, one);
        if open.len() >= FRAME_BYTES {
            frames.push(std::mem::take(&mut open).into());
        }
    }
    frames.extend((!open.is_empty()).then(|| open.into()));
    frames
}

fn push_sample(out: &mut Vec<u8>, sample: &VectorSample) {
    push_bytes(out, sample.labels.as_bytes());
    push_signed(out, sample.time_ms.0);
    out.push(u8::from(sample.histogram.is_some()));
    match &sample.histogram {
        Some(held) => histogram::push(out, held),
        None => push_float(out, sample.value),
    }
}

/// Times are written as deltas, all of them before the values: so they compress to next to nothing.
fn push_times(out: &mut Vec<u8>, times: impl ExactSizeIterator<Item = TimestampMs>) {
    push_unsigned(out, times.len() as u64);
    let mut last = TimestampMs::ZERO;
    for time_ms in times {
        push_signed(out, time_ms.wrapping_delta(last));
        last = time_ms;
    }
}

fn push_series(out: &mut Vec<u8>, series: &MatrixSeries) {
    push_bytes(out, series.labels.as_bytes());
    push_times(out, series.points.iter().map(|(time_ms, _)| *time_ms));
    series.points.iter().for_each(|(_, value)| push_float(out, *value));
    push_times(out, series.histograms.iter().map(|(time_ms, _)| *time_ms));
    series.histograms.iter().for_each(|(_, held)| histogram::push(out, held));
}

/// Reads a result.
///
/// # Errors
/// [`FrameError`] when the frames are damaged or incomplete, and when there is no memory for the value.
pub(crate) fn decode_whole(frames: &[Bytes], memory: &QueryMemory) -> Result<RemoteResult, FrameError> {
    let (head, rest) = frames.split_first().ok_or(FrameError::Unfinished)?;
    let mut cursor = ByteCursor::new(head);
    let mut held = memory.empty();
    let warnings = [texts(&mut cursor)?, texts(&mut cursor)?];
    let infos = texts(&mut cursor)?;
    let series = cursor.unsigned()?;
    let samples_read = cursor.unsigned()?;
    let value = match cursor.byte()? {
        SCALAR => QueryValue::Scalar { time_ms: TimestampMs(cursor.signed()?), value: float(&mut cursor)? },
        TEXT => {
            QueryValue::String { time_ms: TimestampMs(cursor.signed()?), value: cursor.text()?.to_owned() }
        }
        VECTOR => QueryValue::Vector(read_all(&mut cursor, rest, &mut held, sample)?),
        MATRIX => QueryValue::Matrix(read_all(&mut cursor, rest, &mut held, matrix_series)?),
        _ => return Err(cursor.malformed("an unknown type of value").into()),
    };
    if !cursor.is_at_end() {
        return Err(cursor.malformed("a frame is longer than what it holds").into());
    }
    held.resize(value.size_bytes())?;
    Ok(RemoteResult { value, warnings, infos, series, samples_read, memory: held })
}

fn texts(cursor: &mut ByteCursor<'_>) -> Result<Vec<String>, ReadError> {
    (0..cursor.count(1)?).map(|_| cursor.text().map(str::to_owned)).collect()
}

fn float(cursor: &mut ByteCursor<'_>) -> Result<f64, ReadError> {
    cursor.word().map(f64::from_bits)
}

/// Reads as many series as the first frame says.
fn read_all<T>(
    head: &mut ByteCursor<'_>,
    frames: &[Bytes],
    held: &mut MemoryReservation,
    read: fn(&mut ByteCursor<'_>) -> Result<T, ReadError>,
) -> Result<Vec<T>, FrameError> {
    let count = head.unsigned()?;
    let mut all = Vec::new();
    for frame in frames {
        // A point takes 16 bytes, and at least 9 of a frame.
        held.grow(2 * frame.len() as u64)?;
        let mut cursor = ByteCursor::new(frame);
        while !cursor.is_at_end() {
            all.push(read(&mut cursor)?);
        }
    }
    if all.len() as u64 == count { Ok(all) } else { Err(FrameError::Unfinished) }
}

fn labels(cursor: &mut ByteCursor<'_>) -> Result<LabelSet, ReadError> {
    let labels = LabelSet::from_bytes(cursor.bytes()?);
    labels.map_err(|_| cursor.malformed("invalid label set"))
}

fn sample(cursor: &mut ByteCursor<'_>) -> Result<VectorSample, ReadError> {
    let labels = labels(cursor)?;
    let time_ms = TimestampMs(cursor.signed()?);
    let histogram = if cursor.byte()? == 0 { None } else { Some(Arc::new(histogram::read(cursor)?)) };
    let value = if histogram.is_some() { 0.0 } else { float(cursor)? };
    Ok(VectorSample { labels, time_ms, value, histogram })
}

fn times(cursor: &mut ByteCursor<'_>) -> Result<Vec<TimestampMs>, ReadError> {
    let count = cursor.count(1)?;
    let mut last = TimestampMs::ZERO;
    let mut times = Vec::with_capacity(count);
    for _ in 0..count {
        last = last.wrapping_add(cursor.signed()?);
        times.push(last);
    }
    Ok(times)
}

fn matrix_series(cursor: &mut ByteCursor<'_>) -> Result<MatrixSeries, ReadError> {
    let labels = labels(cursor)?;
    let times_ms = times(cursor)?;
    let point = |time_ms| Ok((time_ms, float(cursor)?));
    let points = times_ms.into_iter().map(point).collect::<Result<_, ReadError>>()?;
    let times_ms = times(cursor)?;
    let held = |time_ms| Ok((time_ms, Arc::<FloatHistogram>::new(histogram::read(cursor)?)));
    let histograms = times_ms.into_iter().map(held).collect::<Result<_, ReadError>>()?;
    Ok(MatrixSeries { labels, points, histograms })
}
