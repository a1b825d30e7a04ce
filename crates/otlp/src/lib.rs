//! OpenTelemetry's protocol (OTLP): the metrics that others send, in Prometheus's terms, and the spans that Norn sends.
//!
//! 1. [`wire`] has the messages and the gRPC service; the same messages are read from JSON (`json`).
//! 2. [`translate()`] turns a request into a write: names and units (`names`), attributes as labels (`labels`),
//!    points as samples (`points`, `histograms`), and one `target_info` series per resource.
//! 3. [`TraceRequest`] goes in the other direction: spans of this process for a collector.
//!
//! Names, labels and refusals match Prometheus's receiver, so that the same sender makes the same series at
//! both. Not here: sockets, compression, and conversion from delta to cumulative temporality.
//!
//! Source: the OTLP specification 1.x; Prometheus `storage/remote/otlptranslator` and its library `otlptranslator`.

mod attributes;
mod codec;
mod histograms;
mod json;
mod labels;
mod names;
mod points;
mod spans;
mod translate;
mod weight;

pub use spans::TraceRequest;
pub use translate::{TranslatedRequest, translate};

/// Generated from `proto/metrics.proto`.
#[allow(missing_docs, clippy::all, reason = "generated")]
pub mod wire {
    include!(concat!(env!("OUT_DIR"), "/opentelemetry.proto.collector.metrics.v1.rs"));
}

/// Reads a request from its protobuf form.
///
/// # Errors
/// A message when the bytes are malformed, or would take too much memory.
pub fn from_protobuf(bytes: &[u8]) -> Result<wire::ExportMetricsServiceRequest, String> {
    weight::check_protobuf(bytes)?;
    prost::Message::decode(bytes)
        .map_err(|error| format!("not a protobuf of ExportMetricsServiceRequest: {error}"))
}

/// Reads a request from its JSON form.
///
/// # Errors
/// A message when the text is not a valid request, with line and column, or would take too much memory.
pub fn from_json(bytes: &[u8]) -> Result<wire::ExportMetricsServiceRequest, String> {
    weight::check_json(bytes)?;
    serde_json::from_slice(bytes)
        .map_err(|error| format!("not a JSON of ExportMetricsServiceRequest: {error}"))
}
