//! Remote read's answer in chunks: the encoding that Prometheus stores, series after series, never all at once in memory.
//!
//! Each message has its length before it, as a varint, and its CRC-32C, big endian. Source: Prometheus
//! `storage/remote/chunked.go`.

use std::io;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Response};
use http::header;
use model::varint::push_unsigned;
use model::{Samples, TimeRange};
use prost::Message as _;
use proto::prometheus::{Chunk, ChunkedReadResponse, ChunkedSeries};
use storage::{QuerySeries, SeriesSet, StorageError};
use tokio::sync::mpsc;

use super::encode_labels;

const MEDIA_TYPE: &str = "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
/// A message is sent once it has this many bytes of chunks; Prometheus's default.
const FRAME_BYTES: usize = 1 << 20;
/// How many messages wait for a slow caller.
const FRAMES_MAX: usize = 4;
/// How many samples a chunk has, as in Prometheus.
const CHUNK_SAMPLES: usize = 120;

type Frames = mpsc::Sender<Result<Bytes, io::Error>>;

/// Streams the series that each query selected.
pub(super) fn respond(selected: Vec<(TimeRange, SeriesSet)>) -> Response {
    let (frames, mut received) = mpsc::channel(FRAMES_MAX);
    // The task ends with its last message, or when the caller goes away.
    tokio::task::spawn_blocking(move || {
        for (index, (range, set)) in selected.iter().enumerate() {
            for series in &set.series {
                match send(series, *range, index as i64, &frames) {
                    Ok(true) => {}
                    Ok(false) => return,
                    // The response breaks off, which the client notices.
                    Err(error) => return drop(frames.blocking_send(Err(io::Error::other(error)))),
                }
            }
        }
    });
    let body = futures::stream::poll_fn(move |context| received.poll_recv(context));
    ([(header::CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(body)).into_response()
}

/// Sends one series; returns whether the client is still connected.
fn send(
    series: &QuerySeries,
    range: TimeRange,
    query_index: i64,
    frames: &Frames,
) -> Result<bool, StorageError> {
    let mut samples = Samples::default();
    series.samples.read(range, &mut samples)?;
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
            let frame = frame(&ChunkedReadResponse { chunked_series, query_index });
            if frames.blocking_send(Ok(frame)).is_err() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn frame(message: &ChunkedReadResponse) -> Bytes {
    let message = message.encode_to_vec();
    let mut frame = Vec::with_capacity(message.len() + 16);
    push_unsigned(&mut frame, message.len() as u64);
    frame.extend_from_slice(&crc32c::crc32c(&message).to_be_bytes());
    frame.extend_from_slice(&message);
    frame.into()
}
