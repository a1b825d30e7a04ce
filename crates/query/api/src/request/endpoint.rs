//! From a request to a response: parameters in, Prometheus's envelope out, compressed when the caller accepts gzip.
//!
//! Large results are written and compressed off the async threads, and long arrays as the caller reads them (`response_body`).
//! When the caller goes away, the handler's future is dropped, and the query with it.

use std::collections::BTreeMap;
use std::future::Future;
use std::io::Write as _;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::future::BoxFuture;
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use response_body::{ResponseBody, compress_parts, stream_parts};
use route_table::{Handlers, Reply, on};
use serde::Serialize;
use storage::WorkPool;

use crate::ApiError;
use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::reads::query::arrow::ResultTable;
use crate::reads::query::read_scope;
use crate::request::origin::RequestOrigin;
use crate::request::params::Params;
use crate::sources::Completeness;

/// Results of more elements than this (points, names) are written off the async threads.
pub(crate) const INLINE_WEIGHT_MAX: usize = 2048;
/// Smaller bodies are not worth compressing.
const GZIP_BYTES_MIN: usize = 1400;
/// About how many bytes an element takes, to reserve the buffer in one piece.
pub(crate) const BYTES_PER_ELEMENT: usize = 32;
/// The request headers that choose the form of a response.
pub(crate) const VARY: &str = "Accept, Accept-Encoding";

type WriteData = Box<dyn FnOnce(&mut JsonWriter) -> BoxFuture<'_, ()> + Send>;

/// A handler of any type, so that the code around it is compiled once for all routes.
type BoxedHandler = Arc<dyn Fn(Params) -> BoxFuture<'static, Result<ApiResponse, ApiError>> + Send + Sync>;

/// A result that is not yet written.
pub(crate) struct ApiResponse {
    data: ResponseData,
    warnings: Vec<String>,
    infos: Vec<String>,
}

enum ResponseData {
    Json { weight: usize, write: WriteData },
    Arrow(Box<ResultTable>),
}

impl ApiResponse {
    /// Creates a response from a closure that writes its `data`; `weight` is about how many elements that has.
    pub(crate) fn new(weight: usize, write: impl FnOnce(&mut JsonWriter) + Send + 'static) -> Self {
        Self::in_parts(weight, move |json| Box::pin(async move { write(json) }))
    }

    /// Creates a response whose `data` may be too large to hold as text. `write` awaits only its [`JsonWriter`].
    pub(crate) fn in_parts(
        weight: usize,
        write: impl FnOnce(&mut JsonWriter) -> BoxFuture<'_, ()> + Send + 'static,
    ) -> Self {
        let data = ResponseData::Json { weight, write: Box::new(write) };
        Self { data, warnings: Vec::new(), infos: Vec::new() }
    }

    /// Creates a response whose `data` serde writes; `weight` is about how many elements that has.
    pub(crate) fn from_data(weight: usize, data: impl Serialize + Send + 'static) -> Self {
        Self::new(weight, move |json| json.serialize(&data))
    }

    /// Creates a response whose `data` is an object with one member.
    pub(crate) fn from_member(
        weight: usize,
        name: &'static str,
        value: impl Serialize + Send + 'static,
    ) -> Self {
        Self::from_data(weight, BTreeMap::from([(name, value)]))
    }

    /// Creates a response that is an Arrow stream, without the envelope.
    pub(crate) fn from_table(table: ResultTable) -> Self {
        Self { data: ResponseData::Arrow(Box::new(table)), warnings: Vec::new(), infos: Vec::new() }
    }

    /// Adds warnings and infos to the response.
    pub(crate) fn with_notices(self, warnings: Vec<String>, infos: Vec<String>) -> Self {
        Self { warnings, infos, ..self }
    }

    /// Adds a warning, if there is one.
    pub(crate) fn with_warning(mut self, warning: Option<String>) -> Self {
        self.warnings.extend(warning);
        self
    }
}

async fn write_envelope(
    mut json: JsonWriter,
    write: WriteData,
    warnings: Vec<String>,
    infos: Vec<String>,
) -> Vec<u8> {
    json.raw("{\"status\":\"success\",\"data\":");
    write(&mut json).await;
    for (key, notices) in [("warnings", warnings), ("infos", infos)] {
        if !notices.is_empty() {
            json.key(1, key);
            json.texts(&notices);
        }
    }
    json.raw("}");
    json.finish()
}

/// Serves a handler for GET and POST alike.
pub(crate) fn route<H, F>(api: &Arc<QueryApi>, handler: H, reply: Reply) -> Handlers
where
    H: Fn(Arc<QueryApi>, Params) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<ApiResponse, ApiError>> + Send + 'static,
{
    route_on(&[Method::GET, Method::POST], api, handler).replying(reply)
}

/// Serves a handler that changes something, for POST only.
pub(crate) fn post_route<H, F>(api: &Arc<QueryApi>, handler: H, reply: Reply) -> Handlers
where
    H: Fn(Arc<QueryApi>, Params) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<ApiResponse, ApiError>> + Send + 'static,
{
    route_on(&[Method::POST], api, handler).replying(reply)
}

/// Serves a handler that changes stored data and returns no body, for POST and PUT.
pub(crate) fn admin_route<H, F>(api: &Arc<QueryApi>, handler: H) -> Handlers
where
    H: Fn(Arc<QueryApi>, Params) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<(), ApiError>> + Send + 'static,
{
    let api = Arc::clone(api);
    let serve = move |request: Request| async move {
        let done = match Params::read(request).await {
            Ok(params) => handler(api, params).await,
            Err(error) => Err(error),
        };
        match done {
            Ok(()) => StatusCode::NO_CONTENT.into_response(),
            Err(error) => refuse(&error),
        }
    };
    on(&[Method::POST, Method::PUT], serve).replying(Reply::Nothing)
}

fn route_on<H, F>(methods: &[Method], api: &Arc<QueryApi>, handler: H) -> Handlers
where
    H: Fn(Arc<QueryApi>, Params) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<ApiResponse, ApiError>> + Send + 'static,
{
    let api = Arc::clone(api);
    answering(methods, Arc::new(move |params| Box::pin(handler(Arc::clone(&api), api.with_defaults(params)))))
}

fn answering(methods: &[Method], handler: BoxedHandler) -> Handlers {
    let serve = move |request: Request| async move {
        let takes_gzip = takes_gzip(request.headers());
        let origin = RequestOrigin::from_request(&request);
        let params = match Params::read(request).await {
            Ok(params) => params,
            Err(error) => return refuse(&error),
        };
        let allows_partial = read_scope(&params).completeness == Completeness::Partial;
        let reply = match origin.around(handler(params)).await {
            Ok(reply) => reply,
            Err(error) => return refuse(&error),
        };
        let may_be_partial = allows_partial || !reply.warnings.is_empty();
        let mut response = respond(reply, takes_gzip).await;
        if may_be_partial {
            // A cache in front, such as Thanos's Query Frontend, would keep the hole after the cluster is back.
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        response
    };
    on(methods, serve)
}

async fn respond(reply: ApiResponse, takes_gzip: bool) -> Response {
    let ApiResponse { data, warnings, infos } = reply;
    let (weight, write) = match data {
        ResponseData::Json { weight, write } => (weight, write),
        ResponseData::Arrow(table) => {
            return table.respond(warnings, infos, takes_gzip).await.unwrap_or_else(|error| refuse(&error));
        }
    };
    let encode = move || {
        let body = ResponseBody::begin(|sender| {
            let json = JsonWriter::for_response(256 + weight * BYTES_PER_ELEMENT, sender);
            write_envelope(json, write, warnings, infos)
        });
        match body {
            ResponseBody::Whole(body) if takes_gzip && body.len() >= GZIP_BYTES_MIN => {
                (Body::from(compress(&body)), true)
            }
            ResponseBody::Whole(body) => (Body::from(body), false),
            ResponseBody::Parts(parts) if takes_gzip => (stream_parts(compress_parts(parts)), true),
            ResponseBody::Parts(parts) => (stream_parts(parts), false),
        }
    };
    let encoded = if weight <= INLINE_WEIGHT_MAX { Ok(encode()) } else { WorkPool::People.run(encode).await };
    match encoded {
        Ok((body, is_gzip)) => {
            let mut response = json_response(StatusCode::OK, body);
            if is_gzip {
                let headers = response.headers_mut();
                headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            }
            response
        }
        Err(error) => refuse(&ApiError::Internal(format!("the result could not be written: {error}"))),
    }
}

pub(crate) fn compress(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(body.len() / 4), Compression::fast());
    encoder.write_all(body).expect("writing to memory cannot fail");
    encoder.finish().expect("writing to memory cannot fail")
}

/// Returns the response for an error.
pub(crate) fn refuse(error: &ApiError) -> Response {
    let (status, error_type) = error.status();
    if status == 500 && !matches!(error, ApiError::AdminDisabled) {
        tracing::error!(error = error as &dyn std::error::Error, "a query failed");
    }
    let mut json = JsonWriter::default();
    json.raw("{\"status\":\"error\"");
    for (key, text) in [("errorType", error_type), ("error", &error.to_string())] {
        json.key(1, key);
        json.text(text);
    }
    json.raw("}");
    let status = StatusCode::from_u16(status).expect("the error table holds HTTP statuses");
    json_response(status, json.finish())
}

fn json_response(status: StatusCode, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(header::VARY, HeaderValue::from_static(VARY));
    response
}

/// Returns whether a caller accepts compressed responses.
pub(crate) fn takes_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    accepted.flat_map(|value| value.split(',')).any(|part| {
        let (coding, quality) = part.split_once(';').unwrap_or((part, ""));
        let is_refused = matches!(quality.trim(), "q=0" | "q=0.0" | "q=0.00" | "q=0.000");
        coding.trim().eq_ignore_ascii_case("gzip") && !is_refused
    })
}
