//! Gathers the small writes of a connection into one packet.
//!
//! HTTP/2 writes the headers, the message and the end of a call separately. Each write costs a system call here and wakes the peer,
//! which together is more than the work of a small call. So a flush first lets other ready tasks run, as gRPC for Go does. Calls that
//! are made together then share their packets too. Nothing waits for a timer.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// How many bytes are gathered at most. Larger writes are not copied.
const GATHERED_BYTES_MAX: usize = 16 << 10;
/// How often one flush lets other tasks run, while they keep writing. One call takes three turns, and each further one another.
const YIELDS_MAX: u8 = 8;

/// A stream whose writes reach the peer when they are flushed.
pub(super) struct GatheredWrites<S> {
    stream: BufWriter<S>,
    /// How many bytes were gathered when the flush last yielded.
    seen_bytes: usize,
    yields: u8,
    /// Wakes the flushing task again.
    yielding: Option<BoxFuture<'static, ()>>,
}

impl<S: AsyncWrite> GatheredWrites<S> {
    pub(super) fn new(stream: S) -> Self {
        let stream = BufWriter::with_capacity(GATHERED_BYTES_MAX, stream);
        Self { stream, seen_bytes: 0, yields: 0, yielding: None }
    }

    pub(super) fn get_ref(&self) -> &S {
        self.stream.get_ref()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for GatheredWrites<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for GatheredWrites<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let gathered_bytes = self.stream.buffer().len();
        if gathered_bytes > self.seen_bytes && self.yields < YIELDS_MAX {
            self.seen_bytes = gathered_bytes;
            self.yields += 1;
            ready!(self.yielding.insert(tokio::task::yield_now().boxed()).poll_unpin(context));
        }
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.seen_bytes = 0;
        self.yields = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use futures::future::join_all;
    use hyper_util::rt::TokioIo;
    use tokio::net::{TcpListener, TcpStream};
    use tokio_util::io::InspectWriter;
    use tonic::service::Routes;

    use super::*;
    use crate::connect::{endpoint, serve};
    use crate::guard::CallGuard;
    use crate::query::InstantRequest;
    use crate::query::query_client::QueryClient;

    #[tokio::test]
    async fn calls_that_are_made_together_are_one_write() {
        const HEADERS: u8 = 1;
        const CALLS: usize = 4;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(serve(listener, Routes::default(), CallGuard::open(), std::future::pending()));
        let writes: Arc<Mutex<Vec<Vec<u8>>>> = Arc::default();
        let noted = Arc::clone(&writes);
        let connector = tower::service_fn(move |_| {
            let noted = Arc::clone(&noted);
            async move {
                let stream = TcpStream::connect(address).await?;
                let stream = InspectWriter::new(stream, move |bytes: &[u8]| {
                    noted.lock().unwrap().push(bytes.to_vec())
                });
                io::Result::Ok(TokioIo::new(GatheredWrites::new(stream)))
            }
        });
        let channel =
            endpoint(&address.to_string()).expect("an address").connect_with_connector_lazy(connector);
        let call = async |query: String| {
            let request = InstantRequest { query, ..InstantRequest::default() };
            QueryClient::new(channel.clone())
                .instant(request)
                .await
                .expect_err("the server has no such method");
        };
        call(String::new()).await;
        join_all((0..CALLS).map(|_| call("x".repeat(1000)))).await;
        let writes = writes.lock().unwrap();
        let write = writes.iter().find(|write| write.len() > 1000).expect("the calls were sent");
        let mut frames = write.as_slice();
        let mut calls = 0;
        while let [_, high, low, kind, ..] = *frames {
            calls += usize::from(kind == HEADERS);
            frames = &frames[9 + usize::from(u16::from_be_bytes([high, low]))..];
        }
        assert_eq!((calls, write.len() / 1000), (CALLS, CALLS));
    }
}
