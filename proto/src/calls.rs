//! What generated clients and servers use in place of tonic's `Grpc` types.
//!
//! tonic's code for a call is generic over both of its messages, and would be compiled for each method on both sides. Here messages
//! are boxed on their way through it. Calls that stream in both directions carry samples and Raft, and keep their types.

mod client;
mod server;

use std::any::Any;

use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

pub(crate) use self::client::CallSender;
pub(crate) use self::server::CallReceiver;
use crate::codec::decode;

/// [`Message::encode`] for trait objects.
trait Outgoing: Send + Sync {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>);
}

impl<M: Message> Outgoing for M {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) {
        self.encode(buffer).expect("tonic's buffer grows");
    }
}

/// A message of any type that is to be sent.
struct OutgoingMessage(Box<dyn Outgoing>);

fn outgoing(message: impl Message + 'static) -> OutgoingMessage {
    OutgoingMessage(Box::new(message))
}

/// A message of any type that was received.
struct ReceivedMessage(Box<dyn Any + Send + Sync>);

impl ReceivedMessage {
    /// Returns the message, which a decoder for this type has read.
    fn into_inner<M: 'static>(self) -> M {
        *self.0.downcast().expect("a call decodes the type that it returns")
    }
}

/// Sends messages of any type, and reads messages with a function.
struct BoxedCodec<D>(fn(&mut DecodeBuf<'_>) -> Result<D, Status>);

impl BoxedCodec<ReceivedMessage> {
    /// Returns the codec that reads messages of one type into boxes.
    fn boxing<M: Message + Default + 'static>() -> Self {
        Self(|buffer| Ok(ReceivedMessage(Box::new(decode::<M>(buffer)?))))
    }
}

impl<D: Send + 'static> Codec for BoxedCodec<D> {
    type Encode = OutgoingMessage;
    type Decode = D;
    type Encoder = BoxedEncoder;
    type Decoder = Self;

    fn encoder(&mut self) -> BoxedEncoder {
        BoxedEncoder
    }

    fn decoder(&mut self) -> Self {
        Self(self.0)
    }
}

impl<D> Decoder for BoxedCodec<D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        self.0(buffer).map(Some)
    }
}

struct BoxedEncoder;

impl Encoder for BoxedEncoder {
    type Item = OutgoingMessage;
    type Error = Status;

    fn encode(&mut self, message: OutgoingMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0.encode_into(buffer);
        Ok(())
    }
}
