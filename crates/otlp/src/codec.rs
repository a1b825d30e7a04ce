//! A gRPC codec that checks the decoded size of a request before decoding it.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic_prost::ProstCodec;

use crate::weight;
use crate::wire::{ExportMetricsServiceRequest, ExportMetricsServiceResponse};

/// A message whose decoded size is checked before decoding.
pub(crate) trait SizeChecked {
    /// Checks that the decoded message would not be too large.
    ///
    /// # Errors
    /// A message for the sender when the request is too large.
    fn check(bytes: &[u8]) -> Result<(), String>;
}

impl SizeChecked for ExportMetricsServiceRequest {
    fn check(bytes: &[u8]) -> Result<(), String> {
        weight::check_protobuf(bytes)
    }
}

impl SizeChecked for ExportMetricsServiceResponse {
    fn check(_: &[u8]) -> Result<(), String> {
        Ok(())
    }
}

/// Protobuf codec that checks the decoded size first.
#[derive(Debug)]
pub(crate) struct WeighedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for WeighedCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for WeighedCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + SizeChecked + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as Codec>::Encoder;
    type Decoder = WeighedDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::default().encoder()
    }

    fn decoder(&mut self) -> Self::Decoder {
        WeighedDecoder(PhantomData)
    }
}

/// Reads one message.
#[derive(Debug)]
pub(crate) struct WeighedDecoder<U>(PhantomData<U>);

impl<U: Message + SizeChecked + Default> Decoder for WeighedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let bytes: Bytes = buffer.copy_to_bytes(buffer.remaining());
        U::check(&bytes).map_err(Status::invalid_argument)?;
        U::decode(bytes).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}
