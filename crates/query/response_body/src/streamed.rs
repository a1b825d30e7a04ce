//! Answers that are encoded while the client reads them.
//!
//! Encoding runs in the pool for people, which their queries need too. A thread never waits for a client.

use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _};
use model::ErrorKind;
use storage::{StorageError, WorkPool};
use tokio::sync::mpsc;
use tokio::task::JoinError;

/// A thread encodes about this much at a time. One such batch waits while the client reads another.
const BATCH_BYTES: usize = 256 << 10;
/// How long a client may take to read a batch, since the response holds memory of queries. Longer than Thanos's query
/// timeout: its Querier stops reading one store while it waits for another.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// Streams the messages of `parts`, which is advanced off the async threads. `size_bytes` measures a message.
///
/// The stream ends with an error when a part fails, or when it was not read for five minutes. `parts` is dropped then, and
/// also when the stream is.
pub fn streamed<T: Send + 'static>(
    parts: impl Iterator<Item = Result<Vec<T>, StorageError>> + Send + 'static,
    size_bytes: fn(&T) -> usize,
) -> BoxStream<'static, Result<T, StorageError>> {
    let (sender, mut batches) = mpsc::channel(1);
    let encoding = tokio::spawn(encode(parts.fuse(), size_bytes, sender));
    let messages = stream::poll_fn(move |context| batches.poll_recv(context)).flat_map(stream::iter);
    let failure =
        stream::once(encoding).flat_map(|ended| stream::iter(ended.map_err(failed).flatten().err()));
    messages.map(Ok).chain(failure.map(Err)).boxed()
}

async fn encode<T: Send + 'static>(
    mut parts: impl Iterator<Item = Result<Vec<T>, StorageError>> + Send + 'static,
    size_bytes: fn(&T) -> usize,
    sender: mpsc::Sender<Vec<T>>,
) -> Result<(), StorageError> {
    while let Ok(permit) = tokio::time::timeout(READ_TIMEOUT, sender.reserve()).await {
        let Ok(permit) = permit else { return Ok(()) };
        let batch;
        (batch, parts) = WorkPool::People
            .run(move || (next_batch(&mut parts, size_bytes), parts))
            .await
            .map_err(failed)?;
        match batch? {
            batch if batch.is_empty() => return Ok(()),
            batch => permit.send(batch),
        }
    }
    let message = format!("the client did not read the answer for {} seconds", READ_TIMEOUT.as_secs());
    Err(StorageError::new(ErrorKind::Timeout, message))
}

fn next_batch<T>(
    parts: &mut impl Iterator<Item = Result<Vec<T>, StorageError>>,
    size_bytes: fn(&T) -> usize,
) -> Result<Vec<T>, StorageError> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some(messages) = parts.next().transpose()?
    {
        bytes += messages.iter().map(|message| size_of::<T>() + size_bytes(message)).sum::<usize>();
        batch.extend(messages);
    }
    Ok(batch)
}

fn failed(error: JoinError) -> StorageError {
    StorageError::with_source(ErrorKind::Internal, "the answer could not be encoded", error)
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tokio::time::Instant;

    use super::*;

    type Numbers = BoxStream<'static, Result<u32, StorageError>>;

    /// Returns a response without end, and a receiver that fails once its source is dropped.
    fn endless() -> (Numbers, oneshot::Receiver<()>) {
        let (held, dropped) = oneshot::channel();
        let parts = (0..).map(move |number| {
            let _held = &held;
            Ok(vec![number])
        });
        (streamed(parts, |_| BATCH_BYTES), dropped)
    }

    async fn read(response: Numbers) -> Vec<Result<u32, ErrorKind>> {
        response.map(|message| message.map_err(|error| error.kind)).collect().await
    }

    #[test]
    fn an_answer_that_is_not_read_holds_no_thread() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().max_blocking_threads(1).build().unwrap().block_on(async {
            let (mut stalled, _dropped) = endless();
            assert_eq!(stalled.next().await.unwrap().unwrap(), 0);
            let parts = [vec![1], vec![], vec![2, 3], vec![], vec![4]].map(Ok);
            let other = streamed(parts.into_iter(), |_| BATCH_BYTES / 2);
            assert_eq!(read(other).await, [1, 2, 3, 4].map(Ok));
        });
    }

    #[tokio::test(start_paused = true)]
    async fn the_source_is_dropped_when_the_client_leaves_or_stops_reading() {
        let began = Instant::now();
        let (response, dropped) = endless();
        drop(response);
        assert!(dropped.await.is_err());
        assert_eq!(began.elapsed(), Duration::ZERO);

        let (response, dropped) = endless();
        assert!(dropped.await.is_err());
        assert_eq!(began.elapsed(), READ_TIMEOUT);
        assert_eq!(read(response).await, [Ok(0), Err(ErrorKind::Timeout)]);
    }

    #[tokio::test]
    async fn an_incomplete_answer_ends_with_an_error() {
        let parts = [Ok(vec![1]), Err(StorageError::new(ErrorKind::Corrupt, "damaged")), Ok(vec![2])];
        assert_eq!(
            read(streamed(parts.into_iter(), |_| BATCH_BYTES)).await,
            [Ok(1), Err(ErrorKind::Corrupt)]
        );
        let panicking = std::iter::from_fn(|| panic!("a bug in an encoder"));
        assert_eq!(read(streamed(panicking, |_| 0)).await, [Err(ErrorKind::Internal)]);
    }
}
