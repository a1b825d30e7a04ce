//! OpenTelemetry's protocol (OTLP): the metrics that others send, in Prometheus's terms.
//!
//! 1. [`wire`] has the messages and a gRPC client; the same messages are read from JSON (`json`).
//! 2. [`translate()`] turns a request into a write: names and units (`names`), attributes as labels (`labels`),
//!    points as samples (`points`, `histograms`), the origins of deltas (`origin`), and one `target_info` series per resource.
//!
//! Names, labels and refusals match Prometheus's receiver, so that the same sender makes the same series at
//! both. Not here: sockets, compression, and adding up deltas, which shards do.
//!
//! Source: the OTLP specification 1.x; Prometheus `storage/remote/otlptranslator` and its library `otlptranslator`.

mod attributes;
mod error;
mod histograms;
mod json;
mod labels;
mod names;
mod origin;
mod points;
mod translate;
mod weight;

use model::ErrorKind;
use storage::{RequestMemory, StorageError};
use tonic::body::Body;
use tonic::codec::{BufferSettings, EncodeBody};
use tonic_prost::ProstEncoder;

pub use translate::{TranslatedRequest, translate};

/// Generated from `proto/metrics.proto`.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod wire {
    include!(concat!(env!("OUT_DIR"), "/opentelemetry.proto.collector.metrics.v1.rs"));
}

/// Reads a request from its protobuf form.
///
/// # Errors
/// Kind `Invalid` when the bytes are malformed, or too large once decoded; `Unavailable` when `memory` refuses.
pub fn from_protobuf(
    bytes: &[u8],
    memory: &RequestMemory,
) -> Result<wire::ExportMetricsServiceRequest, StorageError> {
    memory.reserve(weight::check_protobuf(bytes)? + bytes.len())?;
    prost::Message::decode(bytes)
        .map_err(|error| invalid(format!("not a protobuf of ExportMetricsServiceRequest: {error}")))
}

/// Reads a request from its JSON form.
///
/// # Errors
/// Fails like [`from_protobuf`]; the message about a malformed text has line and column.
pub fn from_json(
    bytes: &[u8],
    memory: &RequestMemory,
) -> Result<wire::ExportMetricsServiceRequest, StorageError> {
    memory.reserve(weight::check_json(bytes)? + bytes.len())?;
    serde_json::from_slice(bytes)
        .map_err(|error| invalid(format!("not a JSON of ExportMetricsServiceRequest: {error}")))
}

/// Encodes a response as the body of a successful gRPC call, with its trailers.
pub fn grpc_body(response: wire::ExportMetricsServiceResponse) -> Body {
    let encoder = ProstEncoder::new(BufferSettings::default());
    Body::new(EncodeBody::new_server(
        encoder,
        tokio_stream::once(Ok(response)),
        None,
        Default::default(),
        None,
    ))
}

fn invalid(reason: String) -> StorageError {
    StorageError::new(ErrorKind::Invalid, reason)
}
