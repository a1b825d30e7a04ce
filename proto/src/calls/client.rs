//! The client's side of a call.

use std::ops::{Deref, DerefMut};

use http::Uri;
use http::uri::PathAndQuery;
use prost::Message;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::CompressionEncoding;
use tonic::codegen::{Body, StdError};
use tonic::{Request, Response, Status, Streaming};

use super::{BoxedCodec, ReceivedMessage, outgoing};
use crate::codec::{WeighedCodec, decode};

/// Has the methods of [`Grpc`] that generated clients call.
#[derive(Clone, Debug)]
pub(crate) struct CallSender<T>(Grpc<T>);

impl<T> CallSender<T> {
    pub(crate) fn new(service: T) -> Self {
        Self(Grpc::new(service))
    }

    pub(crate) fn with_origin(service: T, origin: Uri) -> Self {
        Self(Grpc::with_origin(service, origin))
    }

    pub(crate) fn send_compressed(self, encoding: CompressionEncoding) -> Self {
        Self(self.0.send_compressed(encoding))
    }

    pub(crate) fn accept_compressed(self, encoding: CompressionEncoding) -> Self {
        Self(self.0.accept_compressed(encoding))
    }

    pub(crate) fn max_decoding_message_size(self, bytes: usize) -> Self {
        Self(self.0.max_decoding_message_size(bytes))
    }

    pub(crate) fn max_encoding_message_size(self, bytes: usize) -> Self {
        Self(self.0.max_encoding_message_size(bytes))
    }
}

impl<T> CallSender<T>
where
    T: GrpcService<tonic::body::Body>,
    T::ResponseBody: Body + Send + 'static,
    <T::ResponseBody as Body>::Error: Into<StdError>,
{
    pub(crate) async fn unary<Q: Message + 'static, A: Message + Default + 'static>(
        &mut self,
        request: Request<Q>,
        path: PathAndQuery,
        _: WeighedCodec<Q, A>,
    ) -> Result<Response<A>, Status> {
        let response = self.0.unary(request.map(outgoing), path, BoxedCodec::boxing::<A>()).await?;
        Ok(response.map(ReceivedMessage::into_inner))
    }

    pub(crate) async fn server_streaming<Q: Message + 'static, A: Message + Default + 'static>(
        &mut self,
        request: Request<Q>,
        path: PathAndQuery,
        _: WeighedCodec<Q, A>,
    ) -> Result<Response<Streaming<A>>, Status> {
        self.0.server_streaming(request.map(outgoing), path, BoxedCodec(decode::<A>)).await
    }
}

impl<T> Deref for CallSender<T> {
    type Target = Grpc<T>;

    fn deref(&self) -> &Grpc<T> {
        &self.0
    }
}

impl<T> DerefMut for CallSender<T> {
    fn deref_mut(&mut self) -> &mut Grpc<T> {
        &mut self.0
    }
}
