//! HTTP bodies that are written in parts.
//!
//! The code that writes a body is a future only so that it can pause between parts while it borrows its data. No runtime polls it, so it
//! must await nothing but its [`PartSender`].

use std::io::Write as _;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use axum::body::Body;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use storage::StorageError;

use crate::streamed;

/// A part is sent once it has this many bytes.
pub const PART_BYTES: usize = 256 << 10;

/// Consecutive parts of a body.
pub type BodyParts = Box<dyn Iterator<Item = Result<Vec<u8>, StorageError>> + Send>;

/// A body whose first part is written.
pub enum ResponseBody {
    /// That part is all of it, so it needs no task and has a known length.
    Whole(Vec<u8>),
    /// Advancing the iterator writes the other parts.
    Parts(BodyParts),
}

/// Takes the parts of a body from the code that writes it.
pub struct PartSender(Arc<Mutex<Option<Vec<u8>>>>);

struct PartWriter {
    /// `None` once it has returned the last part.
    writing: Option<BoxFuture<'static, Vec<u8>>>,
    sent: Arc<Mutex<Option<Vec<u8>>>>,
}

impl ResponseBody {
    /// Runs `write` on this thread until it sends a part or ends. It returns the bytes that it has not sent.
    pub fn begin<F>(write: impl FnOnce(PartSender) -> F) -> Self
    where
        F: Future<Output = Vec<u8>> + Send + 'static,
    {
        let sent = Arc::default();
        let mut writer = PartWriter { writing: Some(Box::pin(write(PartSender(Arc::clone(&sent))))), sent };
        let first = writer.next().expect("a body has at least one part");
        if writer.writing.is_none() {
            return Self::Whole(first);
        }
        Self::Parts(Box::new(std::iter::once(first).chain(writer).map(Ok)))
    }
}

impl PartSender {
    /// Takes the bytes of a buffer that has [`PART_BYTES`], and then waits until the next part is needed.
    pub async fn send_if_full(&self, buffer: &mut Vec<u8>) {
        if buffer.len() >= PART_BYTES {
            // A copy has no spare room, and the buffer need not grow again.
            *self.0.lock() = Some(buffer.clone());
            buffer.clear();
            futures::pending!();
        }
    }
}

impl Iterator for PartWriter {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        match self.writing.as_mut()?.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => Some(self.sent.lock().take().expect("a body's writer awaits only its sender")),
            Poll::Ready(last) => {
                self.writing = None;
                Some(last)
            }
        }
    }
}

/// Returns a body that writes its parts as the client reads. After an error it breaks off without its last chunk, which the client notices.
pub fn stream_parts(parts: BodyParts) -> Body {
    let messages = parts.map(|part| part.map(|bytes| vec![bytes]));
    Body::from_stream(streamed(messages, Vec::len).inspect_err(|error| {
        tracing::warn!(error = error as &dyn std::error::Error, "a response broke off");
    }))
}

/// Compresses the parts as one gzip member, since some clients read only the first.
pub fn compress_parts(mut parts: BodyParts) -> BodyParts {
    let mut unfinished = Some(GzEncoder::new(Vec::new(), Compression::fast()));
    Box::new(std::iter::from_fn(move || {
        let mut encoder = unfinished.take()?;
        let Some(part) = parts.next() else {
            return Some(Ok(encoder.finish().expect("writing to memory cannot fail")));
        };
        Some(part.map(|bytes| {
            encoder.write_all(&bytes).expect("writing to memory cannot fail");
            std::mem::take(unfinished.insert(encoder).get_mut())
        }))
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Begins a body of elements that each fill half a part, and counts those that are written.
    fn begin(elements: u8, written: Arc<AtomicUsize>) -> ResponseBody {
        ResponseBody::begin(move |sender| async move {
            let mut buffer = Vec::new();
            for element in 0..elements {
                buffer.extend(vec![element; PART_BYTES / 2]);
                written.fetch_add(1, Ordering::Relaxed);
                sender.send_if_full(&mut buffer).await;
            }
            buffer
        })
    }

    #[test]
    fn a_small_body_is_whole() {
        assert!(
            matches!(begin(1, Arc::default()), ResponseBody::Whole(body) if body.len() == PART_BYTES / 2)
        );
    }

    #[test]
    fn a_part_is_written_only_when_it_is_needed() {
        let written = Arc::<AtomicUsize>::default();
        let ResponseBody::Parts(parts) = begin(5, Arc::clone(&written)) else { panic!("it is whole") };
        let seen: Vec<_> = parts.map(|part| (part.unwrap()[0], written.load(Ordering::Relaxed))).collect();
        assert_eq!(seen, [(0, 2), (2, 4), (4, 5)]);
    }
}
