//! OpenTelemetry's metrics by gRPC.
//!
//! A generated server would buffer and decompress each message on the async threads, before its memory can be counted.
//! This one reads a call like an HTTP body.
//!
//! Source: gRPC's `PROTOCOL-HTTP2.md` and `compression.md`.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::{HeaderValue, Request, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::future::BoxFuture;
use intake::{OtlpReceiver, PushVerdict};
use model::ErrorKind;
use otlp::wire::ExportMetricsServiceResponse;
use proto::connect::MESSAGE_BYTES_MAX;
use proto::guard::{OTLP_SERVICE, otlp_method};
use request_body::{BodyError, Compression};
use session::ClusterSession;
use storage::{RequestMemory, RequestPool, StorageError};
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::Service;

use super::startup::check_started;

/// Before a message, one byte says whether it is compressed, and four give its length.
const PREFIX_BYTES: usize = 5;

/// gRPC service to which OpenTelemetry exporters send metrics.
#[derive(Clone)]
pub(crate) struct OtlpService {
    pub(crate) receiver: OtlpReceiver,
    pub(crate) pool: Arc<RequestPool>,
    pub(crate) session: Arc<ClusterSession>,
}

#[derive(Debug, PartialEq, Eq)]
struct EncodedMessage {
    bytes: Bytes,
    compression: Compression,
}

impl NamedService for OtlpService {
    const NAME: &'static str = OTLP_SERVICE;
}

impl Service<Request<tonic::body::Body>> for OtlpService {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            let mut response =
                service.export(request.map(Body::new)).await.map_or_else(Status::into_http, respond);
            response
                .headers_mut()
                .insert("grpc-accept-encoding", HeaderValue::from_static("gzip,deflate,identity"));
            Ok(response)
        })
    }
}

impl OtlpService {
    async fn export(&self, request: Request<Body>) -> Result<ExportMetricsServiceResponse, Status> {
        if otlp_method(request.uri().path()) != Some("Export") {
            return Err(Status::unimplemented("unknown method: this service has only Export"));
        }
        if let Err(error) = check_started(&self.session) {
            self.receiver.count_unread(&error);
            return Err(Status::unavailable(error.to_string()));
        }
        let caller = access::Caller::from_request(request.extensions());
        let memory = self.pool.request();
        let message = read_message(request, &memory).await.inspect_err(|status| {
            let kind = match status.code() {
                Code::Unavailable | Code::DeadlineExceeded => ErrorKind::Unavailable,
                _ => ErrorKind::Invalid,
            };
            self.receiver.count_unread(&StorageError::new(kind, status.message()));
        })?;
        let received = self.receiver.receive_grpc(&caller, message.bytes, message.compression, &memory).await;
        received.map_err(|outcome| match outcome.verdict {
            // Exporters retry on this status.
            PushVerdict::Later(reason) => Status::unavailable(reason),
            PushVerdict::Refused(reason) => Status::invalid_argument(reason),
            PushVerdict::Stored | PushVerdict::PassedOver(_) | PushVerdict::Failed(_) => {
                Status::internal(format!("{:?}", outcome.verdict))
            }
        })
    }
}

async fn read_message(request: Request<Body>, memory: &RequestMemory) -> Result<EncodedMessage, Status> {
    let encoding =
        request.headers().get("grpc-encoding").map_or("", |value| value.to_str().unwrap_or("unreadable"));
    let announced =
        Compression::from_name(encoding).map_err(|error| Status::unimplemented(error.to_string()))?;
    let bytes_max = PREFIX_BYTES + MESSAGE_BYTES_MAX;
    let body =
        request_body::read_prefixed_body(request.into_body(), announced_bytes, bytes_max, memory).await;
    let body = body.map_err(|error| match error {
        // Exporters retry on this status only if it comes with a delay.
        BodyError::TooLarge(_) => Status::resource_exhausted(error.to_string()),
        BodyError::Unreadable(reason) => Status::invalid_argument(reason),
        BodyError::Late => Status::deadline_exceeded(error.to_string()),
        BodyError::Memory(_) => Status::unavailable(error.to_string()),
    })?;
    let is_compressed = match body.first() {
        Some(&flag @ (0 | 1)) if announced_bytes(&body) == Some(body.len()) => flag == 1,
        _ => return Err(Status::internal("the call must consist of one whole gRPC message")),
    };
    if is_compressed && announced == Compression::Identity {
        return Err(Status::internal("the message is compressed, but grpc-encoding does not say how"));
    }
    let compression = if is_compressed { announced } else { Compression::Identity };
    Ok(EncodedMessage { bytes: body.slice(PREFIX_BYTES..), compression })
}

/// Returns the length of a message with its prefix, once the prefix has arrived.
fn announced_bytes(arrived: &[u8]) -> Option<usize> {
    let [_, length @ ..] = *arrived.first_chunk::<PREFIX_BYTES>()?;
    Some(PREFIX_BYTES.saturating_add(u32::from_be_bytes(length) as usize))
}

fn respond(message: ExportMetricsServiceResponse) -> Response {
    ([(header::CONTENT_TYPE, "application/grpc")], Body::new(otlp::grpc_body(message))).into_response()
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, StreamExt as _, stream};

    use super::*;

    async fn read(encoding: &str, body: Body, memory: RequestMemory) -> Result<EncodedMessage, Code> {
        let request = Request::builder().header("grpc-encoding", encoding).body(body).unwrap();
        read_message(request, &memory).await.map_err(|status| status.code())
    }

    fn stalled_after(bytes: Vec<u8>) -> Body {
        Body::from_stream(stream::iter([Ok::<_, Infallible>(bytes)]).chain(stream::pending()))
    }

    #[tokio::test]
    async fn a_call_is_one_message_however_it_arrives() {
        let message =
            |text: &'static str, compression| Ok(EncodedMessage { bytes: text.into(), compression });
        for (encoding, body, expected) in [
            ("identity", "\0\0\0\0\0", message("", Compression::Identity)),
            ("identity", "\0\0\0\0\x02hi", message("hi", Compression::Identity)),
            ("gzip", "\x01\0\0\0\x02hi", message("hi", Compression::Gzip)),
            ("deflate", "\x01\0\0\0\x02hi", message("hi", Compression::Deflate)),
            ("gzip", "\0\0\0\0\x02hi", message("hi", Compression::Identity)),
            ("zstd", "\x01\0\0\0\x02hi", Err(Code::Unimplemented)),
            ("identity", "\x01\0\0\0\x02hi", Err(Code::Internal)),
            ("gzip", "\x02\0\0\0\x02hi", Err(Code::Internal)),
            ("identity", "\0\0\0\0\x03hi", Err(Code::Internal)),
            ("identity", "\0\0\0\0\x01hi", Err(Code::Internal)),
            ("identity", "\0\0\0\0", Err(Code::Internal)),
            ("identity", "", Err(Code::Internal)),
        ] {
            let single_bytes = stream::iter(body.as_bytes().chunks(1).map(Ok::<_, Infallible>));
            for arriving in [Body::from(body), Body::from_stream(single_bytes)] {
                assert_eq!(
                    read(encoding, arriving, RequestMemory::default()).await,
                    expected,
                    "{encoding} {body:?}"
                );
            }
        }
    }

    #[tokio::test]
    async fn stalled_calls_hold_only_what_they_sent() {
        let pool = RequestPool::new(1000);
        let start = |bytes| read("identity", stalled_after(vec![0; bytes]), pool.request()).boxed();
        let mut stalled: Vec<_> = [1; 100].into_iter().chain([2000]).map(start).collect();
        assert!(stalled.iter_mut().all(|call| call.now_or_never().is_none()));
        assert_eq!(pool.usage().pooled_bytes, 100);
        assert_eq!(start(2000).await, Err(Code::Unavailable));
        assert!(read("identity", "\0\0\0\0\x02hi".into(), pool.request()).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_call_is_refused_at_once_if_too_large_and_otherwise_when_its_time_is_up() {
        let prefix = |bytes: usize| [&[0][..], &(bytes as u32).to_be_bytes()].concat();
        for (sent, expected) in [
            (Vec::new(), Code::DeadlineExceeded),
            (prefix(MESSAGE_BYTES_MAX), Code::DeadlineExceeded),
            (prefix(MESSAGE_BYTES_MAX + 1), Code::ResourceExhausted),
            (vec![0; PREFIX_BYTES + MESSAGE_BYTES_MAX + 1], Code::ResourceExhausted),
        ] {
            assert_eq!(read("identity", stalled_after(sent), RequestMemory::default()).await, Err(expected));
        }
    }
}
