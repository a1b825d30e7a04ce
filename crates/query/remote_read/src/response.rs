//! Decodes the two forms of responses: all samples in one message, or chunks in many.
//!
//! Each message of the second form has its length before it, as a varint, and its CRC-32C, big endian (Prometheus
//! `storage/remote/chunked.go`).

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http_client::HttpResponse;
use model::histogram::{CounterResetHint, HistogramError, HistogramSpan, SentHistogram, SentSide};
use model::protobuf::{FieldValue, MessageFields};
use model::varint::ByteCursor;
use model::{FloatHistogram, LabelSet, SampleValue, Samples, TimeRange, TimestampMs};
use prost::Message as _;
use proto::prometheus::histogram::{Count, ResetHint, ZeroCount};
use proto::prometheus::{
    BucketSpan, ChunkedReadResponse, ChunkedSeries, Histogram, Label, ReadResponse, TimeSeries,
};
use storage::{MemoryReservation, QueryMemory};
use tsdb::ChunkEncoding;

use crate::samples::{ReadChunk, ReadSamples};
use crate::server::ReadFailure;

/// The longest form of a length.
const LENGTH_BYTES_MAX: usize = 10;
/// Maximum number of labels of a series.
const LABELS_MAX: usize = 1024;
/// How many bytes a checksum has.
const CHECKSUM_BYTES: usize = 4;

/// A response that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("malformed remote-read response: {0}")]
pub struct MalformedResponse(DecodeError);

/// What is wrong with the bytes of a response.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error(transparent)]
    Snappy(#[from] snap::Error),
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    #[error("{length} bytes, at most {bytes_max} are allowed")]
    TooLong { length: usize, bytes_max: usize },
    #[error("a message length is an unterminated varint")]
    MessageLength,
    #[error("a message of {length} bytes, chunked_read_limit allows {bytes_max}")]
    MessageTooLong { length: u64, bytes_max: u64 },
    #[error("a message is damaged: its checksum is wrong")]
    Checksum,
    #[error(transparent)]
    Chunk(#[from] tsdb::ChunkDecodeError),
    #[error("a series with {0} labels, more than the {LABELS_MAX} allowed")]
    TooManyLabels(usize),
    #[error("a histogram at {time_ms}: its spans do not match its buckets")]
    Spans { time_ms: i64 },
    #[error("a histogram at {time_ms}: {cause}")]
    Histogram { time_ms: i64, cause: HistogramError },
}

impl From<DecodeError> for ReadFailure {
    /// The text becomes a warning in the result of the query.
    fn from(error: DecodeError) -> Self {
        Self::Response(error.to_string())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Query,
    /// Keeps float histograms that no sender may write, such as a rule's result with negative counts.
    Export,
}

/// Series of a response, and the memory reserved for them.
pub(crate) struct RemoteSeries {
    pub(crate) series: Vec<(LabelSet, ReadSamples)>,
    pub(crate) memory: MemoryReservation,
}

/// Reads a response with status 200 to its end.
pub(crate) async fn read(
    response: &mut HttpResponse,
    message_bytes_max: u64,
    memory: &QueryMemory,
) -> Result<RemoteSeries, ReadFailure> {
    let mut answered = RemoteSeries { series: Vec::new(), memory: memory.empty() };
    let media_type = response.header(CONTENT_TYPE).to_owned();
    if media_type.starts_with("application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse") {
        read_chunks(response, message_bytes_max, &mut answered).await?;
    } else if media_type.starts_with("application/x-protobuf") {
        read_samples(response, &mut answered).await?;
    } else {
        return Err(format!("unsupported content type: {media_type}").into());
    }
    Ok(answered)
}

async fn read_samples(response: &mut HttpResponse, answered: &mut RemoteSeries) -> Result<(), ReadFailure> {
    let mut body = Vec::new();
    let mut held = answered.memory.beside(0)?;
    while let Some(data) = response.chunk().await.map_err(|error| error.to_string())? {
        held.grow(data.len() as u64)?;
        body.extend_from_slice(&data);
    }
    let length = snap::raw::decompress_len(&body).map_err(|error| format!("snappy: {error}"))? as u64;
    // The text, and the samples that are made of it.
    held.grow(length)?;
    answered.memory.grow(2 * length)?;
    let decoded = held.work_pool().run(move || decode_for_query(&body, &mut held)).await;
    answered.series = decoded.map_err(|error| format!("the answer cannot be read: {error}"))??;
    Ok(())
}

/// Returns the decoded size of the messages in a response of either form. An empty message takes only two bytes
/// on the wire.
fn decoded_bytes(response: &[u8], depth_of_series: u32) -> u64 {
    let mut fields = MessageFields::new("an answer", response);
    let mut total = 0;
    while let Ok(Some((number, value))) = fields.next() {
        let FieldValue::Bytes(message) = value else { continue };
        total += match (depth_of_series, number) {
            (1.., _) => decoded_bytes(message, depth_of_series - 1),
            // The parts of a series: labels, samples or chunks, exemplars, and histograms.
            (0, 4) => size_of::<Histogram>() as u64,
            (0, _) => size_of::<Label>() as u64,
        };
    }
    total + size_of::<TimeSeries>() as u64
}

fn decode_for_query(
    body: &[u8],
    held: &mut MemoryReservation,
) -> Result<Vec<(LabelSet, ReadSamples)>, ReadFailure> {
    let bytes = snap::raw::Decoder::new().decompress_vec(body).map_err(|error| format!("snappy: {error}"))?;
    held.grow(decoded_bytes(&bytes, 2))?;
    let response = ReadResponse::decode(bytes.as_slice()).map_err(|error| error.to_string())?;
    let [result] = &response.results[..] else {
        return Err(format!("responses: want 1, got {}", response.results.len()).into());
    };
    let read = |series: &TimeSeries| {
        Ok((labels(&series.labels)?, ReadSamples::Decoded(samples(series, Purpose::Query)?)))
    };
    result.timeseries.iter().map(read).collect()
}

/// Decodes a whole response of samples, for an export: the series of each selector.
///
/// # Errors
/// When the body is no such response, or is longer than `bytes_max` once decompressed.
pub fn decode_samples(
    body: &[u8],
    bytes_max: usize,
) -> Result<Vec<Vec<(LabelSet, Samples)>>, MalformedResponse> {
    decode_for_export(body, bytes_max).map_err(MalformedResponse)
}

fn decode_for_export(body: &[u8], bytes_max: usize) -> Result<Vec<Vec<(LabelSet, Samples)>>, DecodeError> {
    let length = snap::raw::decompress_len(body)?;
    if length > bytes_max {
        return Err(DecodeError::TooLong { length, bytes_max });
    }
    let bytes = snap::raw::Decoder::new().decompress_vec(body)?;
    let response = ReadResponse::decode(bytes.as_slice())?;
    let read = |series: TimeSeries| Ok((labels(&series.labels)?, samples(&series, Purpose::Export)?));
    let results =
        response.results.into_iter().map(|result| result.timeseries.into_iter().map(read).collect());
    results.collect()
}

async fn read_chunks(
    response: &mut HttpResponse,
    message_bytes_max: u64,
    answered: &mut RemoteSeries,
) -> Result<(), ReadFailure> {
    let mut waiting: Vec<u8> = Vec::new();
    while let Some(data) = response.chunk().await.map_err(|error| error.to_string())? {
        // Most of the data is chunks, which are kept as they are.
        answered.memory.grow(data.len() as u64)?;
        waiting.extend_from_slice(&data);
        let mut used = 0;
        while let Some((message, length)) = message(&waiting[used..], message_bytes_max)? {
            let _held = answered.memory.beside(decoded_bytes(message, 1))?;
            let message = ChunkedReadResponse::decode(message).map_err(|error| error.to_string())?;
            for series in message.chunked_series {
                add_chunks(series, &mut answered.series)?;
            }
            used += length;
        }
        waiting.drain(..used);
    }
    if waiting.is_empty() { Ok(()) } else { Err("the response is truncated".to_owned().into()) }
}

/// Returns the first message, and how many bytes it takes with its length and checksum; `None` while it is not whole.
fn message(bytes: &[u8], bytes_max: u64) -> Result<Option<(&[u8], usize)>, DecodeError> {
    let mut cursor = ByteCursor::new(bytes);
    let Ok(length) = cursor.unsigned() else {
        return if bytes.len() < LENGTH_BYTES_MAX { Ok(None) } else { Err(DecodeError::MessageLength) };
    };
    if length > bytes_max {
        return Err(DecodeError::MessageTooLong { length, bytes_max });
    }
    let Ok(checksum) = cursor.take(CHECKSUM_BYTES) else {
        return Ok(None);
    };
    let Ok(message) = cursor.take(length as usize) else {
        return Ok(None);
    };
    if crc32c::crc32c(message).to_be_bytes() != *checksum {
        return Err(DecodeError::Checksum);
    }
    Ok(Some((message, cursor.offset())))
}

/// Adds the chunks of a series, which may have begun in the message before.
fn add_chunks(series: ChunkedSeries, all: &mut Vec<(LabelSet, ReadSamples)>) -> Result<(), DecodeError> {
    let labels = labels(&series.labels)?;
    if all.last().is_none_or(|(known, _)| *known != labels) {
        all.push((labels, ReadSamples::Chunks(Vec::new())));
    }
    let Some((_, ReadSamples::Chunks(chunks))) = all.last_mut() else {
        unreachable!("all series of this form have chunks");
    };
    for chunk in series.chunks {
        let code = u8::try_from(chunk.r#type).unwrap_or(u8::MAX);
        chunks.push(ReadChunk {
            encoding: ChunkEncoding::from_code(code)?,
            range: TimeRange::from_ms(chunk.min_time_ms, chunk.max_time_ms),
            data: chunk.data,
        });
    }
    Ok(())
}

fn labels(labels: &[Label]) -> Result<LabelSet, DecodeError> {
    if labels.len() > LABELS_MAX {
        return Err(DecodeError::TooManyLabels(labels.len()));
    }
    Ok(LabelSet::from_pairs(labels.iter().map(|label| (label.name.as_str(), label.value.as_str()))))
}

/// Puts floats and histograms into one run in time order; on equal timestamps the first one wins.
fn samples(series: &TimeSeries, purpose: Purpose) -> Result<Samples, DecodeError> {
    let mut points: Vec<(TimestampMs, SampleValue)> = series
        .samples
        .iter()
        .map(|sample| (TimestampMs(sample.timestamp), SampleValue::Float(sample.value)))
        .collect();
    for sent in &series.histograms {
        points
            .push((TimestampMs(sent.timestamp), SampleValue::Histogram(Arc::new(histogram(sent, purpose)?))));
    }
    points.sort_by_key(|(time_ms, _)| *time_ms);
    points.dedup_by_key(|(time_ms, _)| *time_ms);
    let mut samples = Samples::default();
    points.into_iter().for_each(|(time_ms, value)| samples.push_value(time_ms, TimestampMs::ZERO, value));
    Ok(samples)
}

fn histogram(sent: &Histogram, purpose: Purpose) -> Result<FloatHistogram, DecodeError> {
    let side = |spans: &[BucketSpan], deltas: &[i64], counts: &[f64]| SentSide {
        spans: spans.iter().map(|span| HistogramSpan { offset: span.offset, length: span.length }).collect(),
        deltas: deltas.to_vec(),
        counts: counts.to_vec(),
    };
    let mut read = SentHistogram {
        sum: sent.sum,
        schema: sent.schema,
        zero_threshold: sent.zero_threshold,
        reset_hint: match sent.reset_hint() {
            ResetHint::Unknown => CounterResetHint::Unknown,
            ResetHint::Yes => CounterResetHint::Reset,
            ResetHint::No => CounterResetHint::NotReset,
            ResetHint::Gauge => CounterResetHint::Gauge,
        },
        positive: side(&sent.positive_spans, &sent.positive_deltas, &sent.positive_counts),
        negative: side(&sent.negative_spans, &sent.negative_deltas, &sent.negative_counts),
        custom_bounds: sent.custom_values.clone(),
        ..SentHistogram::default()
    };
    match sent.count {
        Some(Count::CountFloat(count)) => (read.float_count, read.is_float) = (count, true),
        Some(Count::CountInt(count)) => read.count = count,
        None => {}
    }
    match sent.zero_count {
        Some(ZeroCount::ZeroCountFloat(count)) => read.float_zero_count = count,
        Some(ZeroCount::ZeroCountInt(count)) => read.zero_count = count,
        None => {}
    }
    if purpose == Purpose::Export && read.is_float {
        let stored = FloatHistogram {
            reset_hint: read.reset_hint,
            schema: read.schema,
            zero_threshold: read.zero_threshold,
            zero_count: read.float_zero_count,
            count: read.float_count,
            sum: read.sum,
            positive_spans: read.positive.spans,
            negative_spans: read.negative.spans,
            positive_buckets: read.positive.counts,
            negative_buckets: read.negative.counts,
            custom_bounds: read.custom_bounds,
        };
        let mismatch = DecodeError::Spans { time_ms: sent.timestamp };
        return stored.is_storable().then_some(stored).ok_or(mismatch);
    }
    read.check().map_err(|cause| DecodeError::Histogram { time_ms: sent.timestamp, cause })
}
