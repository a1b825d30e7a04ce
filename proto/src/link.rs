//! A connection between two processes, encrypted or not, and the identity of the peer.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use service::connection_limit::{ConnectionActivity, ConnectionSlot};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::transport::server::Connected;

/// Identity of the peer of an accepted connection; stored in the extensions of its requests.
#[derive(Clone, Debug)]
pub(crate) struct PeerIdentity {
    pub(crate) address: Option<SocketAddr>,
    /// Role in the peer's certificate, empty if it has none; `None` without a certificate.
    pub(crate) role: Option<&'static str>,
    pub(crate) activity: Option<Arc<ConnectionActivity>>,
    /// The alternative names in the peer's verified certificate; `None` without one.
    names: Option<Arc<[String]>>,
}

/// Returns the names in the client certificate of a call; `None` if it came without one.
pub fn certificate_names(extensions: &http::Extensions) -> Option<Arc<[String]>> {
    extensions.get::<PeerIdentity>()?.names.clone()
}

/// Receives the result of the first read: no bytes if the peer closed the connection.
type FirstRead = Box<dyn FnOnce(Result<&[u8], &io::Error>) + Send>;

/// A connection to a peer, plain or encrypted.
pub(crate) struct PeerConnection {
    stream: Either<TcpStream, Box<TlsStream<BufReader<TcpStream>>>>,
    role: Option<&'static str>,
    first_read: Option<FirstRead>,
    /// The slot at the listener, and its eviction; `None` at the calling side.
    slot: Option<(ConnectionSlot, Pin<Box<WaitForCancellationFutureOwned>>)>,
}

impl PeerConnection {
    pub(crate) fn plain(stream: TcpStream) -> Self {
        Self { stream: Either::Left(stream), role: None, first_read: None, slot: None }
    }

    pub(crate) fn encrypted(stream: TlsStream<BufReader<TcpStream>>, role: Option<&'static str>) -> Self {
        Self { stream: Either::Right(Box::new(stream)), role, first_read: None, slot: None }
    }

    /// Holds a slot until the connection ends, and ends when it is evicted.
    pub(crate) fn with_slot(self, slot: ConnectionSlot) -> Self {
        let evicted = Box::pin(slot.activity().evicted());
        Self { slot: Some((slot, evicted)), ..self }
    }

    /// Reports the result of the first read to a callback.
    pub(crate) fn noticing(self, callback: impl FnOnce(Result<&[u8], &io::Error>) + Send + 'static) -> Self {
        Self { first_read: Some(Box::new(callback)), ..self }
    }

    /// Passes on the result of a write. If it failed before the first read, the peer may have sent its reason for closing.
    fn written<T>(&mut self, context: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if matches!(written, Poll::Ready(Err(_))) && self.first_read.is_some() {
            let mut byte = [0];
            // The read only serves to call the callback; the connection is lost.
            let _ = Pin::new(self).poll_read(context, &mut ReadBuf::new(&mut byte));
        }
        written
    }
}

impl Connected for PeerConnection {
    type ConnectInfo = PeerIdentity;

    fn connect_info(&self) -> PeerIdentity {
        let (stream, certificates) = match &self.stream {
            Either::Left(stream) => (stream, None),
            Either::Right(stream) => (stream.get_ref().0.get_ref(), stream.get_ref().1.peer_certificates()),
        };
        let names =
            certificates.and_then(<[_]>::first).map(|own| service::tls::alternative_names(own).into());
        let activity = self.slot.as_ref().map(|(slot, _)| slot.activity());
        PeerIdentity { address: stream.peer_addr().ok(), role: self.role, activity, names }
    }
}

impl AsyncRead for PeerConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.slot.as_mut().is_some_and(|(_, evicted)| evicted.as_mut().poll(context).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let known = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if let Poll::Ready(read) = &read
            && let Some(callback) = self.first_read.take()
        {
            callback(read.as_ref().map(|()| &buffer.filled()[known..]));
        }
        read
    }
}

impl AsyncWrite for PeerConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.written(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.written(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.written(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
