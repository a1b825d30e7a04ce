//! Spans as a collector accepts them: `ExportTraceServiceRequest`, as bytes or by gRPC.
//!
//! Source of the numbers: `opentelemetry/proto/trace/v1/trace.proto`.

use prost::Message;
use service::spans::{AttributeValue, EndedSpan, SpanKind};
use tonic::codec::CompressionEncoding;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// The method of a collector.
const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// Spans of this process, for a collector.
#[derive(Clone, PartialEq, Message)]
pub struct TraceRequest {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

/// A collector's response; partial success is ignored, since the collector logs it.
#[derive(Clone, PartialEq, Message)]
struct TraceResponse {}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<WireResource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct WireResource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<WireSpan>,
}

#[derive(Clone, PartialEq, Message)]
struct WireSpan {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<SpanStatus>,
}

#[derive(Clone, PartialEq, Message)]
struct SpanStatus {
    #[prost(string, tag = "2")]
    message: String,
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(oneof = "WireValue", tags = "1, 2, 3, 4")]
    value: Option<WireValue>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum WireValue {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(bool, tag = "2")]
    Flag(bool),
    #[prost(int64, tag = "3")]
    Whole(i64),
    #[prost(double, tag = "4")]
    Float(f64),
}

impl TraceRequest {
    /// Creates a request from spans and the attributes of the process.
    pub fn new(spans: Vec<EndedSpan>, process: &[(&str, &str)]) -> Self {
        let text = |(key, value): &(&str, &str)| key_value(key, AttributeValue::Text((*value).to_owned()));
        let resource = Some(WireResource { attributes: process.iter().map(text).collect() });
        let scope_spans = vec![ScopeSpans { spans: spans.into_iter().map(to_wire).collect() }];
        Self { resource_spans: vec![ResourceSpans { resource, scope_spans }] }
    }

    /// Returns the bytes that are sent over HTTP.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// Sends the request by gRPC.
    ///
    /// # Errors
    /// The collector's error, or why it cannot be reached.
    pub async fn export(
        self,
        channel: Channel,
        headers: &MetadataMap,
        compression: Option<CompressionEncoding>,
    ) -> Result<(), Status> {
        let mut client = tonic::client::Grpc::new(channel);
        if let Some(encoding) = compression {
            client = client.send_compressed(encoding);
        }
        client.ready().await.map_err(|error| Status::unavailable(service::chain(&error)))?;
        let mut request = Request::new(self);
        *request.metadata_mut() = headers.clone();
        let codec = ProstCodec::<Self, TraceResponse>::default();
        client.unary(request, PathAndQuery::from_static(EXPORT), codec).await.map(drop)
    }
}

fn to_wire(span: EndedSpan) -> WireSpan {
    let parent = (span.parent_id != 0).then(|| span.parent_id.to_be_bytes().to_vec());
    WireSpan {
        trace_id: span.trace_id.to_be_bytes().to_vec(),
        span_id: span.span_id.to_be_bytes().to_vec(),
        parent_span_id: parent.unwrap_or_default(),
        name: span.name,
        kind: match span.kind {
            SpanKind::Internal => 1,
            SpanKind::Server => 2,
            SpanKind::Client => 3,
        },
        start_time_unix_nano: span.start_ns,
        end_time_unix_nano: span.end_ns,
        attributes: span.attributes.into_iter().map(|(key, value)| key_value(key, value)).collect(),
        status: span.error.map(|message| SpanStatus { message, code: 2 }),
    }
}

fn key_value(key: &str, value: AttributeValue) -> KeyValue {
    let value = match value {
        AttributeValue::Text(text) => WireValue::Text(text),
        AttributeValue::Whole(number) => WireValue::Whole(number),
        AttributeValue::Float(number) => WireValue::Float(number),
        AttributeValue::Flag(flag) => WireValue::Flag(flag),
    };
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_of_the_specification() {
        let span = EndedSpan {
            trace_id: 1,
            span_id: 2,
            parent_id: 0,
            name: "s".to_owned(),
            kind: SpanKind::Server,
            start_ns: 3,
            end_ns: 4,
            attributes: vec![("a", AttributeValue::Whole(5))],
            error: Some("e".to_owned()),
        };
        let expected = [
            "0a56",                                 // Everything, of one process,
            "0a0d0a0b0a016e12060a046e6f726e",       // which has an attribute.
            "12451243",                             // Its only span:
            "0a1000000000000000000000000000000001", // trace,
            "12080000000000000002",                 // id,
            "2a01733002",                           // name and kind,
            "390300000000000000410400000000000000", // times,
            "4a070a016112021805",                   // an attribute,
            "7a051201651802",                       // and why it failed.
        ];
        let bytes = TraceRequest::new(vec![span], &[("n", "norn")]).to_bytes();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, expected.concat());
    }
}
