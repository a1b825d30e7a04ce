//! The server's side of a call.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use prost::Message;
use tonic::body::Body;
use tonic::codec::{Codec, EnabledCompressionEncodings};
use tonic::codegen::{self, BoxFuture, BoxStream, StdError};
use tonic::server::{Grpc, ServerStreamingService, StreamingService, UnaryService};
use tonic::{Request, Response, Status};

use super::{BoxedCodec, OutgoingMessage, ReceivedMessage, outgoing};
use crate::codec::WeighedCodec;

/// Has the methods of [`Grpc`] that generated servers call, for a method with requests `Q` and answers `A`.
pub(crate) struct CallReceiver<A, Q> {
    settings: CallSettings,
    messages: PhantomData<fn(Q) -> A>,
}

#[derive(Clone, Copy, Default)]
struct CallSettings {
    accepted: EnabledCompressionEncodings,
    sent: EnabledCompressionEncodings,
    request_bytes_max: Option<usize>,
    answer_bytes_max: Option<usize>,
}

/// A method of a service, which answers with a message or a stream of them.
struct BoxedMethod<R>(Box<dyn FnMut(Request<ReceivedMessage>) -> PendingAnswer<R> + Send>);

type PendingAnswer<R> = BoxFuture<Response<R>, Status>;

impl<A: Message + 'static, Q: Message + Default + 'static> CallReceiver<A, Q> {
    pub(crate) fn new(_: WeighedCodec<A, Q>) -> Self {
        Self { settings: CallSettings::default(), messages: PhantomData }
    }

    pub(crate) fn apply_compression_config(
        self,
        accepted: EnabledCompressionEncodings,
        sent: EnabledCompressionEncodings,
    ) -> Self {
        Self { settings: CallSettings { accepted, sent, ..self.settings }, ..self }
    }

    pub(crate) fn apply_max_message_size_config(
        self,
        request_bytes_max: Option<usize>,
        answer_bytes_max: Option<usize>,
    ) -> Self {
        Self { settings: CallSettings { request_bytes_max, answer_bytes_max, ..self.settings }, ..self }
    }

    pub(crate) fn unary<M>(
        &mut self,
        mut method: M,
        request: http::Request<impl RequestBody>,
    ) -> PendingResponse
    where
        M: UnaryService<Q, Response = A, Future: Send + 'static> + Send + 'static,
    {
        let method = BoxedMethod(Box::new(move |request| {
            Box::pin(
                method.call(request.map(ReceivedMessage::into_inner)).map_ok(|answer| answer.map(outgoing)),
            )
        }));
        unary(self.settings.with(BoxedCodec::boxing::<Q>()), method, request)
    }

    pub(crate) fn server_streaming<M>(
        &mut self,
        mut method: M,
        request: http::Request<impl RequestBody>,
    ) -> PendingResponse
    where
        M: ServerStreamingService<Q, Response = A, Future: Send + 'static, ResponseStream: Send + 'static>
            + Send
            + 'static,
    {
        let method =
            BoxedMethod(Box::new(move |request| {
                let answers = method.call(request.map(ReceivedMessage::into_inner));
                Box::pin(answers.map_ok(|answers| {
                    answers.map(|answers| OutgoingStream(answers.map_ok(outgoing).boxed()))
                }))
            }));
        server_streaming(self.settings.with(BoxedCodec::boxing::<Q>()), method, request)
    }

    pub(crate) async fn streaming<M>(
        &mut self,
        method: M,
        request: http::Request<impl RequestBody>,
    ) -> http::Response<Body>
    where
        M: StreamingService<Q, Response = A, ResponseStream: Send + 'static> + Send,
    {
        self.settings.with(WeighedCodec::<A, Q>::default()).streaming(method, request).await
    }
}

type PendingResponse = futures::future::BoxFuture<'static, http::Response<Body>>;

fn unary(
    mut grpc: Grpc<BoxedCodec<ReceivedMessage>>,
    method: BoxedMethod<OutgoingMessage>,
    request: http::Request<impl RequestBody>,
) -> PendingResponse {
    Box::pin(async move { grpc.unary(method, request).await })
}

fn server_streaming(
    mut grpc: Grpc<BoxedCodec<ReceivedMessage>>,
    method: BoxedMethod<OutgoingStream>,
    request: http::Request<impl RequestBody>,
) -> PendingResponse {
    Box::pin(async move { grpc.server_streaming(method, request).await })
}

impl CallSettings {
    fn with<C: Codec>(self, codec: C) -> Grpc<C> {
        Grpc::new(codec)
            .apply_compression_config(self.accepted, self.sent)
            .apply_max_message_size_config(self.request_bytes_max, self.answer_bytes_max)
    }
}

/// Answers of any type that are to be sent.
struct OutgoingStream(BoxStream<OutgoingMessage>);

impl Stream for OutgoingStream {
    type Item = Result<OutgoingMessage, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

/// The bodies that generated servers take.
pub(crate) trait RequestBody: codegen::Body<Error: Into<StdError> + Send> + Send + 'static {}

impl<B: codegen::Body<Error: Into<StdError> + Send> + Send + 'static> RequestBody for B {}

impl UnaryService<ReceivedMessage> for BoxedMethod<OutgoingMessage> {
    type Response = OutgoingMessage;
    type Future = PendingAnswer<OutgoingMessage>;

    fn call(&mut self, request: Request<ReceivedMessage>) -> Self::Future {
        self.0(request)
    }
}

impl ServerStreamingService<ReceivedMessage> for BoxedMethod<OutgoingStream> {
    type Response = OutgoingMessage;
    type ResponseStream = OutgoingStream;
    type Future = PendingAnswer<OutgoingStream>;

    fn call(&mut self, request: Request<ReceivedMessage>) -> Self::Future {
        self.0(request)
    }
}
