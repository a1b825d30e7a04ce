//! The gRPC codec of all generated clients and servers: protobuf, with lists weighed before they are decoded.

use std::marker::PhantomData;

use bytes::Buf as _;
use model::ErrorKind;
use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic_prost::{ProstCodec, ProstEncoder};

use crate::error::status;
use crate::weight::{WeightError, check_list};

/// Protobuf codec that checks the decoded size of a list first.
pub(crate) struct WeighedCodec<T, U>(ProstCodec<T, U>);

/// Reads one message.
pub(crate) struct WeighedDecoder<U>(PhantomData<U>);

impl<T, U> Default for WeighedCodec<T, U> {
    fn default() -> Self {
        Self(ProstCodec::default())
    }
}

impl<T, U> Codec for WeighedCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = WeighedDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        self.0.encoder()
    }

    fn decoder(&mut self) -> Self::Decoder {
        WeighedDecoder(PhantomData)
    }
}

impl<U: Message + Default + 'static> Decoder for WeighedDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        decode(buffer).map(Some)
    }
}

/// Reads one message, unless it would take too much memory.
fn decode<M: Message + Default + 'static>(buffer: &mut DecodeBuf<'_>) -> Result<M, Status> {
    assert_eq!(buffer.chunk().len(), buffer.remaining(), "tonic keeps a message in one piece");
    check_list::<M>(buffer.chunk()).map_err(|error| match error {
        WeightError::TooLarge => status(ErrorKind::LimitExceeded, error.to_string()),
        WeightError::Malformed(_) => Status::internal(error.to_string()),
    })?;
    M::decode(buffer).map_err(|error| Status::internal(error.to_string()))
}
