//! A connection on which each request's head is rewritten before hyper reads it (see [`head`]).
//!
//! Bodies pass unchanged and uncopied. A head longer than [`HEAD_BYTES_MAX`] passes as it is: hyper refuses it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::framing::BodyFraming;
use super::head;
use super::tls::HANDSHAKE;

/// The longest request head, URL included: Go's limit.
const HEAD_BYTES_MAX: usize = (1 << 20) + 4096;

/// Rewrites the requests of a connection for hyper; responses pass unchanged.
pub(super) struct RewrittenRequests<T> {
    stream: T,
    framing: BodyFraming,
    /// Start of an incomplete head.
    head: Vec<u8>,
    /// Number of bytes of `head` already searched for its end.
    searched: usize,
    /// Bytes for hyper, and how many it has read.
    ready: Vec<u8>,
    read: usize,
}

impl<T> RewrittenRequests<T> {
    pub(super) fn new(stream: T) -> Self {
        Self { stream, framing: BodyFraming::Head, head: Vec::new(), searched: 0, ready: Vec::new(), read: 0 }
    }

    /// Moves complete heads from `head` to `ready`, with the parts of their bodies.
    fn rewrite_heads(&mut self) {
        let mut rest = self.head.as_slice();
        let mut is_http = true;
        while self.framing == BodyFraming::Head {
            // Empty lines before a request mean nothing. If they were kept, each read would search them again.
            rest = rest.trim_ascii_start();
            // If a client speaks TLS to a plain server, hyper should respond immediately.
            is_http = rest.first() != Some(&HANDSHAKE);
            let Some(length) = head::length(rest, self.searched).filter(|_| is_http) else {
                self.searched = rest.len();
                break;
            };
            let rewritten = head::rewrite(&rest[..length]);
            self.ready.extend_from_slice(&rewritten.bytes);
            self.framing = rewritten.body;
            let body = self.framing.take(&rest[length..]);
            self.ready.extend_from_slice(&rest[length..length + body]);
            rest = &rest[length + body..];
            self.searched = 0;
        }
        self.head.drain(..self.head.len() - rest.len());
        if !is_http || self.head.len() > HEAD_BYTES_MAX {
            self.give_up();
        }
    }

    /// Passes everything unchanged from now on.
    fn give_up(&mut self) {
        self.ready.append(&mut self.head);
        self.framing = BodyFraming::Unknown;
    }

    /// Copies from `ready`; returns whether there was anything.
    fn copy_ready(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let left = &self.ready[self.read..];
        let count = left.len().min(buffer.remaining());
        buffer.put_slice(&left[..count]);
        self.read += count;
        if self.read == self.ready.len() {
            // A long query is rare: its memory is not kept.
            self.ready = Vec::new();
            self.read = 0;
        }
        count > 0
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for RewrittenRequests<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            if self.copy_ready(buffer) || buffer.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
            let received = &buffer.filled()[before..];
            if received.is_empty() {
                // The connection ended within a head.
                self.give_up();
                self.copy_ready(buffer);
                return Poll::Ready(Ok(()));
            }
            let body = self.framing.take(received);
            self.head.extend_from_slice(&received[body..]);
            buffer.set_filled(before + body);
            self.rewrite_heads();
            if body > 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for RewrittenRequests<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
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
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// Returns what hyper would read of bytes that arrive in pieces of `piece` bytes.
#[cfg(feature = "fuzzing")]
pub async fn rewritten(sent: &[u8], piece: usize) -> Vec<u8> {
    use tokio::io::AsyncReadExt as _;

    let mut requests = RewrittenRequests::new(sent);
    let mut all = Vec::new();
    let mut buffer = vec![0; piece];
    while let Ok(count @ 1..) = requests.read(&mut buffer).await {
        all.extend_from_slice(&buffer[..count]);
    }
    all
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Sends `sent` in pieces of `piece` bytes and returns what is read.
    async fn passed(sent: &[u8], piece: usize) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(piece);
        let mut server = RewrittenRequests::new(server);
        let send = async {
            client.write_all(sent).await.expect("the server reads");
            drop(client);
        };
        let mut read = Vec::new();
        let (_, count) = tokio::join!(send, server.read_to_end(&mut read));
        count.expect("the client writes");
        read
    }

    #[tokio::test]
    async fn heads_are_rewritten_and_bodies_are_not() {
        let post = "POST /\" HTTP/1.1\r\nContent-Length: 31\r\n\r\nGET /\" HTTP/1.1\r\nA: b\r\n\r\n012345";
        let chunked = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n\"\"\r\n0\r\n\r\n";
        let sent = format!("{post}GET /a?\"\" HTTP/1.1\r\n\r\n{chunked}GET /< HTTP/1.1\r\n\r\nGET /\"");
        let expected = format!(
            "{}GET /a?%22%22 HTTP/1.1\r\n\r\n{chunked}GET /%3C HTTP/1.1\r\n\r\nGET /\"",
            post.replacen('"', "%22", 1)
        );
        for piece in [1, 2, 7, 40, 4096] {
            let read = passed(sent.as_bytes(), piece).await;
            assert_eq!(String::from_utf8_lossy(&read), expected, "in pieces of {piece}");
        }
    }

    #[tokio::test]
    async fn empty_lines_before_a_request_are_dropped_however_many() {
        let request = "GET / HTTP/1.1\r\n\r\n";
        let sent = format!("{}{request}\r\n\r\n{request}\n", "\n".repeat(10 * HEAD_BYTES_MAX));
        assert!(passed(sent.as_bytes(), 1 << 16).await == request.repeat(2).as_bytes());
    }

    #[tokio::test]
    async fn what_is_no_request_passes() {
        let too_long = format!(
            "GET / HTTP/1.1\r\nA: {}\r\n\r\nGET /\" HTTP/1.1\r\n\r\n",
            "a".repeat(2 * HEAD_BYTES_MAX)
        );
        for sent in ["PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\"\n\n", "", &too_long] {
            assert!(
                passed(sent.as_bytes(), 1 << 16).await == sent.as_bytes(),
                "{}",
                &sent[..sent.len().min(40)]
            );
        }
    }
}
