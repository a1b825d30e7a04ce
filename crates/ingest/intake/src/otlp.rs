//! OpenTelemetry's metrics by HTTP: `POST` to one of [`OTLP_ENDPOINTS`], protobuf or JSON, plain, gzip or deflate.
//!
//! Answers 200 when every point is stored, and also when some can never be: the response then says how many and
//! why, as the protocol specifies. 400 and 415 are for bodies that cannot be read, 503 with `Retry-After` asks
//! to send again, and no other status does. Errors are a `google.rpc.Status`, whose text exporters log.
//!
//! Source: the OTLP specification 1.x, section OTLP/HTTP.

use std::sync::Arc;

use access::Caller;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use config::OtlpConfig;
use http::{HeaderMap, StatusCode, header};
use otlp::wire::{ExportMetricsPartialSuccess, ExportMetricsServiceRequest, ExportMetricsServiceResponse};
use prost::Message as _;
use proto::connect::MESSAGE_BYTES_MAX;
use request_body::{Compression, read_body, request_memory};
use route_table::{Access, Endpoint, RouteTable, post};
use storage::{RequestMemory, StorageError};

use crate::body_error;
use crate::intake::{
    Intake, Protocol, PushOutcome, PushRefusal, PushVerdict, RefusalReason, add_retry_after,
    decode_off_thread, respond_with,
};
use crate::remote_write::BODY_BYTES_MAX;

/// Served by ingesters, and forwarded by queriers.
pub const OTLP_ENDPOINTS: [Endpoint; 3] = [
    Endpoint::new(Access::Write, "/api/v1/otlp/v1/metrics", "OTLP metrics"),
    Endpoint::new(Access::Write, "/v1/metrics", "OTLP metrics, at the protocol's default path"),
    Endpoint::new(Access::Write, "/otlp/v1/metrics", "OTLP metrics, at Mimir's path"),
];

const PROTOBUF: &str = "application/x-protobuf";
const JSON: &str = "application/json";

type DecodeRequest =
    Box<dyn FnOnce(&RequestMemory) -> Result<ExportMetricsServiceRequest, StorageError> + Send>;

/// Receives OpenTelemetry metrics over any transport.
#[derive(Clone)]
pub struct OtlpReceiver {
    intake: Arc<Intake>,
    rules: Arc<OtlpConfig>,
}

/// `google.rpc.Status`: what went wrong.
#[derive(Clone, PartialEq, prost::Message)]
struct RpcStatus {
    /// A gRPC status code.
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
}

/// The two forms of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Protobuf,
    Json,
}

impl OtlpReceiver {
    /// Creates a receiver that names series by these rules.
    pub fn new(intake: Arc<Intake>, rules: OtlpConfig) -> Self {
        Self { intake, rules: Arc::new(rules) }
    }

    /// Returns the routes.
    pub fn routes(&self) -> RouteTable {
        RouteTable::with_state(self.clone(), OTLP_ENDPOINTS.map(|endpoint| endpoint.serve(post(export))))
    }

    /// Stores all points of a gRPC message that can be stored.
    ///
    /// # Errors
    /// The outcome of the push, when it cannot be decoded or is not known to be stored.
    pub async fn receive_grpc(
        &self,
        caller: &Caller,
        message: Bytes,
        compression: Compression,
        memory: &RequestMemory,
    ) -> Result<ExportMetricsServiceResponse, PushOutcome> {
        let decode = move |memory: &RequestMemory| {
            let message = compression.decompress(message, MESSAGE_BYTES_MAX, memory).map_err(body_error)?;
            otlp::from_protobuf(&message, memory)
        };
        self.receive(caller, Box::new(decode), memory).await
    }

    /// Counts a gRPC call whose message was not read.
    pub fn count_unread(&self, error: &StorageError) {
        self.intake.refuse(Protocol::Otlp, error);
    }

    async fn receive(
        &self,
        caller: &Caller,
        decode: DecodeRequest,
        memory: &RequestMemory,
    ) -> Result<ExportMetricsServiceResponse, PushOutcome> {
        let _slot = self.intake.acquire_slot().await;
        let rules = Arc::clone(&self.rules);
        let memory = memory.clone();
        let translated =
            decode_off_thread(move || Ok(otlp::translate(&decode(&memory)?, &rules, &memory)?)).await;
        let mut translated = translated.map_err(|error| self.intake.refuse(Protocol::Otlp, &error))?;
        let invalid =
            |example| PushRefusal { reason: RefusalReason::Invalid, samples: translated.rejected, example };
        let left_out = Vec::from_iter(translated.reason.take().map(invalid));
        let outcome = self.intake.push(Protocol::Otlp, caller, translated.request, left_out).await;
        let partial_success = match &outcome.verdict {
            PushVerdict::Stored | PushVerdict::PassedOver(_) => None,
            PushVerdict::Refused(reason) => Some(ExportMetricsPartialSuccess {
                // Shards count samples, among them each bucket and those of `target_info`.
                rejected_data_points: outcome.lost().min(translated.points) as i64,
                error_message: reason.clone(),
            }),
            PushVerdict::Later(_) | PushVerdict::Failed(_) => return Err(outcome),
        };
        Ok(ExportMetricsServiceResponse { partial_success })
    }
}

async fn export(State(receiver): State<OtlpReceiver>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let (form, compression) = match negotiate(&parts.headers) {
        Ok(negotiated) => negotiated,
        Err(error) => {
            let reason = error.to_string();
            receiver.intake.count_bad_request(Protocol::Otlp, &reason);
            return respond_with(StatusCode::UNSUPPORTED_MEDIA_TYPE, &reason);
        }
    };
    let memory = request_memory(&parts.extensions);
    let body = match read_body(body, BODY_BYTES_MAX, &memory).await {
        Ok(body) => body,
        Err(error) => return refuse(form, &receiver.intake.refuse(Protocol::Otlp, &body_error(error))),
    };
    let decode = move |memory: &RequestMemory| {
        let body = compression.decompress(body, BODY_BYTES_MAX, memory).map_err(body_error)?;
        match form {
            Form::Protobuf => otlp::from_protobuf(&body, memory),
            Form::Json => otlp::from_json(&body, memory),
        }
    };
    match receiver.receive(&Caller::from_request(&parts.extensions), Box::new(decode), &memory).await {
        Ok(response) => respond(form, &response),
        Err(outcome) => refuse(form, &outcome),
    }
}

/// Creates the response to a push that is not known to be stored.
fn refuse(form: Form, outcome: &PushOutcome) -> Response {
    let code = match outcome.verdict {
        PushVerdict::Later(_) => 14,
        PushVerdict::Refused(_) => 3,
        PushVerdict::Stored | PushVerdict::PassedOver(_) | PushVerdict::Failed(_) => 13,
    };
    let message = outcome.reason().unwrap_or_default().to_owned();
    let (content_type, body) = match form {
        Form::Protobuf => (PROTOBUF, RpcStatus { code, message }.encode_to_vec()),
        Form::Json => {
            (JSON, serde_json::json!({ "code": code, "message": message }).to_string().into_bytes())
        }
    };
    add_retry_after(
        (outcome.status(StatusCode::OK), [(header::CONTENT_TYPE, content_type)], body).into_response(),
    )
}

fn respond(form: Form, response: &ExportMetricsServiceResponse) -> Response {
    match form {
        Form::Protobuf => ([(header::CONTENT_TYPE, PROTOBUF)], response.encode_to_vec()).into_response(),
        Form::Json => {
            let partial = response.partial_success.as_ref().map(|partial| {
                // Long numbers are text in this protocol's JSON.
                let rejected = partial.rejected_data_points.to_string();
                serde_json::json!({ "rejectedDataPoints": rejected, "errorMessage": partial.error_message })
            });
            let json = partial.map_or_else(
                || serde_json::json!({}),
                |partial| serde_json::json!({ "partialSuccess": partial }),
            );
            ([(header::CONTENT_TYPE, JSON)], json.to_string()).into_response()
        }
    }
}

/// Why the headers of a request name nothing that can be decoded here.
#[derive(Debug, thiserror::Error)]
enum UnsupportedContent {
    #[error("unsupported content type: {0}, supported: [{JSON}, {PROTOBUF}]")]
    MediaType(String),
    #[error(transparent)]
    Compression(#[from] request_body::UnsupportedCompression),
}

/// Reads the form of the message, and how it is compressed.
fn negotiate(headers: &HeaderMap) -> Result<(Form, Compression), UnsupportedContent> {
    let text = |name| headers.get(name).map_or("", |value| value.to_str().unwrap_or("unreadable"));
    let content_type = text(header::CONTENT_TYPE);
    let form = match content_type.split(';').next().unwrap_or_default().trim() {
        PROTOBUF => Form::Protobuf,
        JSON => Form::Json,
        _ => return Err(UnsupportedContent::MediaType(content_type.to_owned())),
    };
    Ok((form, Compression::from_name(text(header::CONTENT_ENCODING))?))
}
