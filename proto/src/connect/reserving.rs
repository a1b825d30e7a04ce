//! Reserves the memory for a response before it is read, so that memory limits its size and no fixed number does.
//!
//! A gRPC message begins with its length. The channel reads that before the client allocates anything, and fails the call if
//! the process has no room. The server needs to know nothing of this.
//!
//! The reservation travels with the response. A caller that still has to convert the message keeps it by [`keep_reserved`].

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::StreamExt as _;
use http_body::Frame;
use http_body_util::{BodyStream, StreamBody};
use memory::{MemoryPool, MemoryReservation, QueryMemory, ReaderClass};
use model::ErrorKind;
use prost::Message;
use tonic::body::Body;
use tonic::{Response, Status};
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use super::Channel;
use crate::error::status;

/// The largest message that a client accepts on a [`reserving()`] channel: the most that gRPC can carry.
pub const RESERVED_MESSAGE_BYTES_MAX: usize = u32::MAX as usize;
/// What comes before a message: one byte of flags, and its length in four.
const PREFIX_BYTES: usize = 5;
/// The message itself, and about twice its size once it is decoded.
const COPIES: u64 = 3;
/// Smaller responses are never refused. The empty result of a rule, for example, frees memory.
const UNRESERVED_BYTES_MAX: u32 = 64 << 10;

/// The memory of a response from a [`reserving()`] channel; released when the last clone is dropped.
#[derive(Clone, Debug, Default)]
pub struct ResponseReservation(Arc<OnceLock<MemoryReservation>>);

/// Returns a channel for calls with one response, which reserves the memory for that response until it is unwrapped or dropped.
///
/// A call without room fails with kind `LimitExceeded`. Its message names this process by its `role`, and its source is the
/// [`memory::MemoryError`].
pub fn reserving(
    channel: Channel,
    pool: &Arc<MemoryPool>,
    reader: ReaderClass,
    role: &'static str,
) -> Channel {
    let pool = Arc::clone(pool);
    BoxCloneSyncService::new(channel.map_response(move |mut response: http::Response<Body>| {
        let mut memory = ResponseMemory::new(pool.query_for(reader, u64::MAX, None), role);
        response.extensions_mut().insert(memory.reservation.clone());
        let admit = move |frame: Result<Frame<Bytes>, Status>| -> Result<Frame<Bytes>, Status> {
            let frame = frame?;
            memory.admit(frame.data_ref().map_or(&[], |data| data))?;
            Ok(frame)
        };
        response.map(|body| Body::new(StreamBody::new(BodyStream::new(body).map(admit))))
    }))
}

/// Returns the message of a response, and the memory that a [`reserving()`] channel has reserved for it.
pub fn keep_reserved<T>(response: Response<T>) -> (T, ResponseReservation) {
    let (_, message, mut extensions) = response.into_parts();
    (message, extensions.remove().unwrap_or_default())
}

/// Returns the memory that a response takes while it exists both encoded and decoded, in its sender or its receiver.
pub fn response_memory_bytes(message: &impl Message) -> u64 {
    COPIES * message.encoded_len() as u64
}

/// Watches the bytes of one response for its length.
struct ResponseMemory {
    /// As much of the prefix as has arrived.
    prefix: Vec<u8>,
    memory: QueryMemory,
    reservation: ResponseReservation,
    role: &'static str,
}

impl ResponseMemory {
    fn new(memory: QueryMemory, role: &'static str) -> Self {
        Self { prefix: Vec::new(), memory, reservation: ResponseReservation::default(), role }
    }

    /// Looks at the next bytes of the response, and reserves its memory if they complete its length.
    fn admit(&mut self, bytes: &[u8]) -> Result<(), Status> {
        let missing = PREFIX_BYTES - self.prefix.len();
        if missing == 0 {
            return Ok(());
        }
        self.prefix.extend(bytes.iter().take(missing));
        let [_flags, first, second, third, fourth] = self.prefix[..] else { return Ok(()) };
        let length = u32::from_be_bytes([first, second, third, fourth]);
        if length <= UNRESERVED_BYTES_MAX {
            return Ok(());
        }
        let needed = COPIES * u64::from(length);
        let reservation = self.memory.reserve(needed).map_err(|error| {
            let role = self.role;
            let text = format!("the {role} has no memory for a response that needs {needed} bytes: {error}");
            let mut refusal = status(ErrorKind::LimitExceeded, text);
            refusal.set_source(Arc::new(error));
            refusal
        })?;
        self.reservation.0.set(reservation).expect("the length is complete only once");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use memory::{MemoryAccount, MemoryError};
    use tonic::Request;
    use tonic::service::Routes;

    use super::*;
    use crate::connect::{Connector, MESSAGE_BYTES_MAX};
    use crate::error::{is_unreachable, kind_of_status};
    use crate::query::query_client::QueryClient;
    use crate::query::query_server::{Query, QueryServer};
    use crate::query::{InstantRequest, InstantResponse, ReachRequest, ReachResponse, Sample};

    /// Answers with as many bytes as the time of the request says.
    struct SizedAnswers;

    #[tonic::async_trait]
    impl Query for SizedAnswers {
        async fn instant(
            &self,
            request: Request<InstantRequest>,
        ) -> Result<Response<InstantResponse>, Status> {
            let labels = vec![0; request.get_ref().time_ms as usize].into();
            let samples = vec![Sample { labels, ..Sample::default() }];
            Ok(Response::new(InstantResponse { samples, ..InstantResponse::default() }))
        }

        async fn reach(&self, _: Request<ReachRequest>) -> Result<Response<ReachResponse>, Status> {
            Err(status(ErrorKind::Conflict, "it is behind"))
        }
    }

    fn connect(memory_bytes: usize) -> (QueryClient<Channel>, Arc<MemoryPool>) {
        let connector = Connector::default();
        connector.serve_in_process("querier", Routes::new(QueryServer::new(SizedAnswers)));
        let pool = MemoryPool::within(u64::MAX, &MemoryAccount::new(memory_bytes as u64, || 0));
        let channel = reserving(connector.channel("querier").unwrap(), &pool, ReaderClass::Rule, "ruler");
        (QueryClient::new(channel).max_decoding_message_size(RESERVED_MESSAGE_BYTES_MAX), pool)
    }

    #[tokio::test]
    async fn memory_alone_limits_a_response() {
        let large = MESSAGE_BYTES_MAX + 1;
        let small = UNRESERVED_BYTES_MAX as usize - 100;
        for (bytes, memory_bytes, fits) in
            [(large, 4 * large, true), (large, 3 * large, false), (small, 0, true)]
        {
            let (mut client, pool) = connect(memory_bytes);
            let request = InstantRequest { time_ms: bytes as i64, ..InstantRequest::default() };
            let response = client.instant(request).await.map(Response::into_inner);
            assert_eq!((response.is_ok(), pool.used()), (fits, 0), "{bytes} bytes in {memory_bytes}");
            match response {
                Ok(response) => assert_eq!(response.samples[0].labels.len(), bytes),
                Err(status) => {
                    assert_eq!(kind_of_status(&status), ErrorKind::LimitExceeded);
                    assert!(!is_unreachable(&status), "the server is not to blame");
                    assert!(MemoryError::caused(&status), "{status}");
                    for part in ["the ruler has", &format!("of its {memory_bytes} bytes"), "more memory"] {
                        assert!(status.message().contains(part), "{status}");
                    }
                }
            }
        }
    }

    #[tokio::test]
    async fn the_caller_can_keep_the_reservation() {
        let (mut client, pool) = connect(4 << 20);
        let request = InstantRequest { time_ms: 1 << 20, ..InstantRequest::default() };
        let (message, reservation) = keep_reserved(client.instant(request).await.unwrap());
        assert_eq!(pool.used(), response_memory_bytes(&message));
        drop(reservation);
        assert_eq!(pool.used(), 0);
    }

    #[tokio::test]
    async fn an_error_of_the_server_passes() {
        let status = connect(0).0.reach(ReachRequest::default()).await.unwrap_err();
        assert_eq!((kind_of_status(&status), status.message()), (ErrorKind::Conflict, "it is behind"));
    }

    #[test]
    fn the_memory_is_reserved_once_however_the_length_is_divided() {
        let bytes = [0, 0, 0x10, 0, 0, 9, 9, 9, 9, 9, 9];
        for piece_bytes in 1..=bytes.len() {
            let mut memory = ResponseMemory::new(QueryMemory::unlimited(), "ruler");
            bytes.chunks(piece_bytes).for_each(|piece| memory.admit(piece).unwrap());
            assert_eq!(memory.reservation.0.get().map(MemoryReservation::bytes), Some(COPIES << 20));
        }
    }
}
