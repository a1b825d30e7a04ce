//! Remote write 1.0 and 2.0: `POST` to one of [`REMOTE_WRITE_ENDPOINTS`], a snappy-compressed message that the content type names.
//!
//! Answers 204 when every sample is stored (or was already), 400 with counts and reasons when some can never be (the others are
//! stored), 415 for other messages and encodings, 503 with `Retry-After` when the same request may succeed later. 429 is not
//! used: senders drop samples on it by default. Answers to 2.0 say how much was written, by kind.
//!
//! Source: the remote write specifications 1.0 and 2.0, and the texts of Prometheus `storage/remote/write_handler.go`.

mod decode;
mod histogram;
pub(crate) mod labels;
mod points;
mod v1;
mod v2;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use request_body::{read_body, request_memory};
use route_table::{Access, Endpoint, RouteTable, post};
use storage::StorageError;

use crate::body_error;
use crate::intake::{Intake, Protocol, PushOutcome, decode_off_thread, respond_with};
use decode::{DecodedWrite, Message, decode};

/// Served by ingesters, and forwarded by queriers.
pub const REMOTE_WRITE_ENDPOINTS: [Endpoint; 3] = [
    Endpoint::new(Access::Write, "/api/v1/write", "Prometheus remote write 1.0 and 2.0"),
    Endpoint::new(Access::Write, "/api/v1/push", "Remote write, at Mimir's path"),
    Endpoint::new(Access::Write, "/api/v1/receive", "Remote write, at Thanos's path"),
];

/// The largest body, compressed and decompressed alike.
pub(crate) const BODY_BYTES_MAX: usize = 32 << 20;
/// Larger bodies are decoded off the async threads.
const INLINE_BYTES_MAX: usize = 16 << 10;

const MEDIA_TYPE: &str = "application/x-protobuf";
const VMAGENT_ENCODING_HEADER: &str = "x-victoriametrics-remote-write-version";
const MESSAGE_V1: &str = "prometheus.WriteRequest";
const MESSAGE_V2: &str = "io.prometheus.write.v2.Request";

/// Why the headers of a request name nothing that can be decoded here.
#[derive(Debug, thiserror::Error)]
enum UnsupportedContent {
    #[error("expected {MEDIA_TYPE} as the first (media) part, got {0} content-type")]
    MediaType(String),
    #[error("unknown remote write protobuf message {0}, supported: {MESSAGE_V1}, {MESSAGE_V2}")]
    Message(String),
    #[error("{0} encoding (compression) is not accepted by this server; only snappy is acceptable")]
    Encoding(String),
}

/// Returns the routes of remote write.
pub(crate) fn routes(intake: Arc<Intake>) -> RouteTable {
    RouteTable::with_state(intake, REMOTE_WRITE_ENDPOINTS.map(|endpoint| endpoint.serve(post(handle_write))))
}

async fn handle_write(State(intake): State<Arc<Intake>>, request: Request) -> Response {
    let message = match negotiate(request.headers()) {
        Ok(message) => message,
        Err(error) => {
            let reason = error.to_string();
            // vmagent tries its own encoding first, and then sends the same samples again.
            if !request.headers().contains_key(VMAGENT_ENCODING_HEADER) {
                intake.count_bad_request(Protocol::RemoteWrite1, &reason);
            }
            return respond_with(StatusCode::UNSUPPORTED_MEDIA_TYPE, &reason);
        }
    };
    let outcome = decode_and_push(&intake, message, request).await;
    let outcome = outcome.unwrap_or_else(|error| intake.refuse(message.protocol(), &error));
    let mut response = outcome.respond(StatusCode::NO_CONTENT);
    if message == Message::V2 {
        set_written_headers(&outcome, response.headers_mut());
    }
    response
}

/// Sets the headers with the written counts; without them, 2.0 senders assume that nothing was written.
fn set_written_headers(outcome: &PushOutcome, headers: &mut HeaderMap) {
    for (name, count) in [
        ("x-prometheus-remote-write-samples-written", outcome.samples),
        ("x-prometheus-remote-write-histograms-written", outcome.histograms),
        ("x-prometheus-remote-write-exemplars-written", outcome.exemplars),
    ] {
        headers.insert(name, HeaderValue::from(count));
    }
}

async fn decode_and_push(
    intake: &Intake,
    message: Message,
    request: Request,
) -> Result<PushOutcome, StorageError> {
    let memory = request_memory(request.extensions());
    let caller = access::Caller::from_request(request.extensions());
    let body = read_body(request.into_body(), BODY_BYTES_MAX, &memory).await.map_err(body_error)?;
    // The slot is taken after the body has arrived, so that slow senders cannot occupy all of them.
    let _slot = intake.acquire_slot().await;
    let DecodedWrite { request, invalid } = if body.len() <= INLINE_BYTES_MAX {
        decode(message, &body, &memory)?
    } else {
        let memory = memory.clone();
        decode_off_thread(move || Ok(decode(message, &body, &memory)?)).await?
    };
    Ok(intake.push(message.protocol(), &caller, request, Vec::from_iter(invalid)).await)
}

/// Decodes an uncompressed message of either version.
#[cfg(feature = "fuzzing")]
pub fn decoded_for_fuzzing(is_v2: bool, message: &[u8]) -> Option<storage::WriteRequest> {
    let body = snap::raw::Encoder::new().compress_vec(message).ok()?;
    let decoded =
        decode(if is_v2 { Message::V2 } else { Message::V1 }, &body, &storage::RequestMemory::default());
    decoded.ok().map(|decoded| decoded.request)
}

/// Reads media type and encoding, which old senders leave out.
fn negotiate(headers: &HeaderMap) -> Result<Message, UnsupportedContent> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("unreadable"));
    let content_type = text(header::CONTENT_TYPE).unwrap_or(MEDIA_TYPE).trim();
    let mut parts = content_type.split(';').map(str::trim);
    if parts.next() != Some(MEDIA_TYPE) {
        return Err(UnsupportedContent::MediaType(content_type.to_owned()));
    }
    let message_name = parts.find_map(|part| part.strip_prefix("proto=")).map(|name| name.trim_matches('"'));
    let message = match message_name {
        None | Some(MESSAGE_V1) => Message::V1,
        Some(MESSAGE_V2) => Message::V2,
        Some(other) => return Err(UnsupportedContent::Message(other.to_owned())),
    };
    match text(header::CONTENT_ENCODING) {
        Some(encoding) if !encoding.eq_ignore_ascii_case("snappy") => {
            Err(UnsupportedContent::Encoding(encoding.to_owned()))
        }
        _ => Ok(message),
    }
}
