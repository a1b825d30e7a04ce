//! Remote read's response in chunks: the encoding that Prometheus stores, series after series, never all at once in memory.
//!
//! Each message has its length before it, as a varint, and its CRC-32C, big endian. Source: Prometheus
//! `storage/remote/chunked.go`.

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use http::header;
use model::varint::push_unsigned;
use model::{Samples, TimeRange};
use prost::Message as _;
use proto::prometheus::{Chunk, ChunkedReadResponse, ChunkedSeries};
use response_body::streamed;
use storage::{QuerySeries, SeriesSet, StorageError};

use super::encode_labels;

const MEDIA_TYPE: &str = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
/// A message is sent once it has this many bytes of chunks; Prometheus's default.
const FRAME_BYTES: usize = 1 << 20;
/// How many samples a chunk has, as in Prometheus.
const CHUNK_SAMPLES: usize = 120;

/// Streams the series that each query selected. After an error the response breaks off, which the client notices.
pub(super) fn respond(selected: Vec<(TimeRange, SeriesSet)>) -> Response {
    let parts = selected.into_iter().zip(0..).flat_map(|((range, set), query_index)| {
        (0..set.series.len()).map(move |at| {
            // Moves the whole set into the closure, with its reserved memory.
            let set = &set;
            frames(&set.series[at], range, query_index)
        })
    });
    ([(header::CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(streamed(parts, Bytes::len))).into_response()
}

fn frames(series: &QuerySeries, range: TimeRange, query_index: i64) -> Result<Vec<Bytes>, StorageError> {
    let mut frames = Vec::new();
    let mut samples = Samples::default();
    series.samples.read(range, &mut samples)?;
    samples.remove_previous_totals();
    let mut chunks = Vec::new();
    let mut bytes = 0;
    let runs = tsdb::runs(&samples, CHUNK_SAMPLES);
    let last = runs.len();
    for (at, run) in runs.into_iter().enumerate() {
        let encoded = tsdb::encode(&samples, run);
        bytes += encoded.data.len();
        chunks.push(Chunk {
            min_time_ms: encoded.range_ms.0.0,
            max_time_ms: encoded.range_ms.1.0,
            r#type: i32::from(encoded.encoding.code()),
            data: encoded.data,
        });
        if bytes >= FRAME_BYTES || at + 1 == last {
            bytes = 0;
            let labels = encode_labels(&series.labels);
            let chunked_series = vec![ChunkedSeries { labels, chunks: std::mem::take(&mut chunks) }];
            frames.push(frame(&ChunkedReadResponse { chunked_series, query_index }));
        }
    }
    Ok(frames)
}

fn frame(message: &ChunkedReadResponse) -> Bytes {
    let message = message.encode_to_vec();
    let mut frame = Vec::with_capacity(message.len() + 16);
    push_unsigned(&mut frame, message.len() as u64);
    frame.extend_from_slice(&crc32c::crc32c(&message).to_be_bytes());
    frame.extend_from_slice(&message);
    frame.into()
}
