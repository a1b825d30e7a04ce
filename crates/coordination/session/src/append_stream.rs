//! The one append stream from this process to an ingester.
//!
//! Requests of all shards share it. Responses are matched by sequence number. If the stream breaks, all waiting
//! requests fail at once and their senders retry elsewhere; the next request opens a new stream.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::connect::{Channel, MESSAGE_BYTES_MAX};
use proto::ingest::ingest_client::IngestClient;
use proto::ingest::{AppendRequest, AppendResponse};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tracing::debug;

/// Maximum number of queued requests; further senders wait.
const LANE_QUEUE_MAX: usize = 64;

/// A request, and the channel for its response.
struct PendingAppend {
    request: AppendRequest,
    answer: oneshot::Sender<AppendResponse>,
}

/// Requests that were sent and wait for their responses, by sequence number; `None` once the stream broke.
type WaitingAppends = Mutex<Option<HashMap<u64, oneshot::Sender<AppendResponse>>>>;

/// Sending side of the stream. Clones share it.
#[derive(Clone)]
pub(crate) struct AppendStream {
    queue: mpsc::Sender<PendingAppend>,
    waiting: Arc<WaitingAppends>,
}

/// The running stream. Dropping it fails all requests that wait.
struct StreamDrive {
    channel: Channel,
    requests: mpsc::Receiver<PendingAppend>,
    broken: BreakGuard,
}

/// Marks a stream as broken when it ends, however that happens.
struct BreakGuard(Arc<WaitingAppends>);

impl Drop for BreakGuard {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

impl AppendStream {
    /// Creates a stream and the future that runs it; the stream is dead once the future ends.
    pub(crate) fn new(address: String, channel: Channel) -> (Self, BoxFuture<'static, ()>) {
        let (queue, requests) = mpsc::channel(LANE_QUEUE_MAX);
        let waiting = Arc::new(Mutex::new(Some(HashMap::new())));
        let drive = StreamDrive { channel, requests, broken: BreakGuard(waiting.clone()) };
        let run = async move {
            if let Err(reason) = drive.run().await {
                debug!(address, reason, "append stream failed");
            }
        };
        (Self { queue, waiting }, Box::pin(run))
    }

    /// Returns whether the stream broke.
    pub(crate) fn is_dead(&self) -> bool {
        self.waiting.lock().is_none()
    }

    /// Sends a request and waits for its response; `None` if the stream broke and the outcome is unknown.
    pub(crate) async fn call(&self, request: AppendRequest) -> Option<AppendResponse> {
        let (answer, answered) = oneshot::channel();
        self.queue.send(PendingAppend { request, answer }).await.ok()?;
        answered.await.ok()
    }
}

impl StreamDrive {
    async fn run(self) -> Result<(), String> {
        let Self { channel, requests, broken } = self;
        let waiting = broken.0.clone();
        let mut sequence = 0;
        let outgoing = ReceiverStream::new(requests).map(move |PendingAppend { mut request, answer }| {
            sequence += 1;
            request.sequence = sequence;
            // Without the table the stream has ended, and dropping the sender notifies the caller.
            if let Some(waiting) = &mut *waiting.lock() {
                waiting.insert(sequence, answer);
            }
            request
        });
        let mut client = IngestClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let answers = client.append(outgoing).await;
        let mut answers = answers.map_err(|status| status.message().to_owned())?.into_inner();
        while let Some(response) = answers.message().await.map_err(|status| status.message().to_owned())? {
            let answer = broken.0.lock().as_mut().and_then(|waiting| waiting.remove(&response.sequence));
            if let Some(answer) = answer {
                // The caller may have stopped waiting; then the response is dropped.
                drop(answer.send(response));
            }
        }
        Ok(())
    }
}
