//! Reads the rest of an HTTP/2 request that was answered early.
//!
//! hyper resets a stream whose body is dropped before its end. That is allowed, but curl 7 then reports a framing error
//! instead of the response, such as the 401 for a wrong password.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use futures::StreamExt as _;
use hyper::body::{Frame, SizeHint};
use tokio::runtime::Handle;

/// How much of an unread body is discarded before the stream is reset; what Go discards in HTTP/1.1.
const REST_BYTES_MAX: usize = 256 << 10;
/// How long the rest may take. Meanwhile the stream counts against the limit of its connection.
const REST_TIMEOUT: Duration = Duration::from_secs(1);

/// A request body that is read to its end when it is dropped, within limits.
pub(super) struct DrainedBody {
    body: Body,
    /// It may be dropped on any thread.
    runtime: Handle,
}

impl DrainedBody {
    pub(super) fn wrap(body: Body) -> Body {
        Body::new(Self { body, runtime: Handle::current() })
    }
}

impl Drop for DrainedBody {
    fn drop(&mut self) {
        if !self.body.is_end_stream() {
            let body = std::mem::take(&mut self.body);
            self.runtime.spawn(async move { tokio::time::timeout(REST_TIMEOUT, discard(body)).await });
        }
    }
}

async fn discard(body: Body) {
    let mut chunks = body.into_data_stream();
    let mut bytes = 0;
    while bytes < REST_BYTES_MAX
        && let Some(Ok(chunk)) = chunks.next().await
    {
        bytes += chunk.len();
    }
}

impl HttpBody for DrainedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tokio::sync::mpsc;
    use tokio::time::Instant;

    use super::*;

    /// Drops a body unread; returns its sender.
    fn dropped() -> mpsc::Sender<Vec<u8>> {
        let (sender, mut chunks) = mpsc::channel(1);
        let chunks = futures::stream::poll_fn(move |context| chunks.poll_recv(context));
        drop(DrainedBody::wrap(Body::from_stream(chunks.map(Ok::<_, Infallible>))));
        sender
    }

    #[tokio::test(start_paused = true)]
    async fn the_rest_is_read_within_limits_of_size_and_time() {
        let sender = dropped();
        let mut sent = 0;
        while sender.send(vec![0; REST_BYTES_MAX / 4]).await.is_ok() {
            sent += 1;
        }
        assert!((4..=5).contains(&sent), "{sent}: one more may wait in the channel");

        let began = Instant::now();
        dropped().closed().await;
        assert_eq!(began.elapsed(), REST_TIMEOUT);
    }
}
