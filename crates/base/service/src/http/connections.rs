//! The connections of an HTTP listener, with a maximum number and an idle timeout.
//!
//! The defaults are those of Prometheus's `--web.max-connections` and `--web.read-timeout`.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::serve::Listener;
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, Sleep};

use crate::connection_limit::{ConnectionActivity, ConnectionLimit, ConnectionSlot};

/// The default maximum number of connections.
pub const CONNECTIONS_MAX: usize = 512;
/// Time without data in either direction after which a connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(300);

/// A listener with a connection limit.
pub(super) struct LimitedListener {
    listener: TcpListener,
    limit: Arc<ConnectionLimit>,
    open: Gauge,
}

impl LimitedListener {
    pub(super) fn new(listener: TcpListener, limit: Arc<ConnectionLimit>, open: Gauge) -> Self {
        Self { listener, limit, open }
    }

    /// Waits for the next connection, and for a free slot.
    pub(super) async fn accept(&mut self) -> HttpConnection {
        // Axum's own accept tries again after the errors of single connections.
        let (stream, _) = Listener::accept(&mut self.listener).await;
        // Responses are written in one piece; connections also work without the option.
        let _ = stream.set_nodelay(true);
        let slot = self.limit.admit().await;
        self.open.inc();
        let open = OpenConnection { gauge: self.open.clone(), slot };
        HttpConnection { stream, idle: Box::pin(tokio::time::sleep(IDLE_MAX)), open }
    }
}

/// Counts a connection until it is closed.
struct OpenConnection {
    gauge: Gauge,
    slot: ConnectionSlot,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

/// A connection that holds its slot, and fails reads and writes after the idle timeout.
pub(super) struct HttpConnection {
    stream: TcpStream,
    idle: Pin<Box<Sleep>>,
    open: OpenConnection,
}

impl HttpConnection {
    pub(super) fn activity(&self) -> Arc<ConnectionActivity> {
        self.open.slot.activity()
    }

    /// Returns the address at the other end; `None` when it is closed already.
    pub(super) fn peer(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }

    /// Returns the first byte that the client sends, which is read again later; `None` when it sends nothing.
    ///
    /// # Errors
    /// When the connection breaks.
    pub(super) async fn first_byte(&self) -> io::Result<Option<u8>> {
        let mut first = [0];
        let found = self.stream.peek(&mut first).await?;
        Ok((found > 0).then_some(first[0]))
    }

    /// Restarts the idle timeout after progress, and fails an operation that still waits at its end.
    fn in_time<T>(&mut self, result: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        if result.is_pending() {
            ready!(self.idle.as_mut().poll(context));
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        self.idle.as_mut().reset(Instant::now() + IDLE_MAX);
        result
    }
}

impl AsyncRead for HttpConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.in_time(result, context)
    }
}

impl AsyncWrite for HttpConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.in_time(result, context)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write_vectored(context, bytes);
        self.in_time(result, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn limited(connections_max: usize) -> (LimitedListener, SocketAddr, Gauge) {
        let open = Gauge::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let limit = ConnectionLimit::new(String::new(), connections_max, Default::default());
        (LimitedListener::new(listener, limit, open.clone()), address, open)
    }

    #[tokio::test]
    async fn one_beyond_the_limit_waits_for_a_permit() {
        let (mut listener, address, open) = limited(1).await;
        let _clients =
            (TcpStream::connect(address).await.unwrap(), TcpStream::connect(address).await.unwrap());
        let first = listener.accept().await;
        assert_eq!(open.get(), 1);
        let mut second = Box::pin(listener.accept());
        assert!(futures::poll!(&mut second).is_pending());
        drop(first);
        let _second = second.await;
        assert_eq!(open.get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_ends_and_a_busy_one_does_not() {
        let (mut listener, address, _) = limited(9).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        let mut server = listener.accept().await;
        let began = Instant::now();
        tokio::time::advance(IDLE_MAX / 2).await;
        client.write_all(b"x").await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), b'x');
        let error = server.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(began.elapsed() >= IDLE_MAX + IDLE_MAX / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_does_not_read_loses_its_connection() {
        let (mut listener, address, _) = limited(9).await;
        let _client = TcpStream::connect(address).await.unwrap();
        let mut server = listener.accept().await;
        let error = tokio::io::copy(&mut tokio::io::repeat(0), &mut server).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
