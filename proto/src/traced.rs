//! Gives a gRPC call a span at both ends, and carries the trace from one to the other.
//!
//! A span lasts until the response's body ends, since streaming methods do their work while it is read.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use service::spans::{self, HeaderExtractor};
use tonic::body::Body;
use tonic::{Code, Status};
use tower::Service;
use tracing::{Instrument as _, Span, field, info_span};

/// Which end of its calls a service is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallEnd {
    /// Traces calls that are made within a trace.
    Client,
    /// Continues the traces of members, and begins none: most of their calls are heartbeats.
    Server,
    /// Also begins traces, for callers from outside the cluster.
    PublicServer,
}

/// A channel or a server with spans. Calls outside a trace pass through as they are.
#[derive(Clone)]
pub(crate) struct TracedService<S> {
    end: CallEnd,
    inner: S,
}

struct TracedBody {
    span: Span,
    inner: Body,
}

impl CallEnd {
    pub(crate) fn traced<S>(self, inner: S) -> TracedService<S> {
        TracedService { end: self, inner }
    }

    fn span(self, request: &mut Request<Body>) -> Option<Span> {
        let is_traced = match self {
            Self::Client => spans::is_in_trace(),
            Self::Server => spans::is_on() && request.headers().contains_key("traceparent"),
            Self::PublicServer => spans::is_on(),
        };
        if !is_traced {
            return None;
        }
        let span = info_span!(
            target: spans::TARGET,
            "call",
            otel.name = request.uri().path().trim_start_matches('/'),
            otel.kind = if self == Self::Client { "client" } else { "server" },
            otel.status_description = field::Empty,
            rpc.system = "grpc",
        );
        if self == Self::Client {
            span.in_scope(|| spans::propagate(request.headers_mut()));
        } else {
            spans::continue_trace(&span, &HeaderExtractor(request.headers()));
        }
        Some(span)
    }
}

impl<S> Service<Request<Body>> for TracedService<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Error: std::fmt::Display,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Some(span) = self.end.span(&mut request) else { return Either::Left(self.inner.call(request)) };
        let response = self.inner.call(request).instrument(span.clone());
        Either::Right(Box::pin(async move {
            let response = response.await.inspect_err(|error| fail(&span, &error.to_string()))?;
            note_status(&span, response.headers());
            Ok(response.map(|inner| Body::new(TracedBody { span, inner })))
        }))
    }
}

impl http_body::Body for TracedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Self { span, inner } = self.get_mut();
        let frame = ready!(span.in_scope(|| Pin::new(inner).poll_frame(context)));
        match frame.as_ref().map(|frame| frame.as_ref().map(Frame::trailers_ref)) {
            Some(Ok(Some(trailers))) => note_status(span, trailers),
            Some(Err(status)) => fail(span, status.message()),
            _ => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }
}

fn note_status(span: &Span, headers: &HeaderMap) {
    if let Some(status) = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok) {
        fail(span, status.message());
    }
}

fn fail(span: &Span, reason: &str) {
    span.record("otel.status_description", reason);
}
