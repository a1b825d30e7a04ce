//! The one append stream from this process to an ingester.
//!
//! Requests of all shards share it, and small ones that wait together share a message. Responses are matched by sequence number. If the stream breaks, all waiting
//! requests fail at once and their senders retry elsewhere; the next request opens a new stream.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use proto::connect::{Channel, MESSAGE_BYTES_MAX};
use proto::ingest::ingest_client::IngestClient;
use proto::ingest::{AppendRequest, AppendResponse};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tracing::debug;

/// Maximum number of queued requests; further senders wait.
const QUEUED_REQUESTS_MAX: usize = 1024;
/// Maximum number of requests in one message.
const BUNDLE_REQUESTS_MAX: usize = 256;
/// The largest batch that is packed together with others. Larger ones are packed by their callers, on all cores.
pub(crate) const BUNDLED_BYTES_MAX: usize = 4 << 10;

/// A request, and the channel for its response.
struct PendingAppend {
    request: AppendRequest,
    may_bundle: bool,
    response: oneshot::Sender<AppendResponse>,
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
struct StreamTask {
    channel: Channel,
    requests: mpsc::Receiver<PendingAppend>,
    break_guard: BreakGuard,
}

/// Marks a stream as broken when it ends, however that happens.
struct BreakGuard(Arc<WaitingAppends>);

impl Drop for BreakGuard {
    fn drop(&mut self) {
        // This drops the sender of every open request, which is how their callers learn that the ingester is gone.
        *self.0.lock() = None;
    }
}

impl AppendStream {
    /// Creates a stream and the future that runs it; the stream is dead once the future ends.
    pub(crate) fn new(address: String, channel: Channel) -> (Self, BoxFuture<'static, ()>) {
        let (queue, requests) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let waiting = Arc::new(Mutex::new(Some(HashMap::new())));
        let task = StreamTask { channel, requests, break_guard: BreakGuard(waiting.clone()) };
        (Self { queue, waiting }, Box::pin(task.run(address)))
    }

    /// Returns whether the stream broke.
    pub(crate) fn is_dead(&self) -> bool {
        self.waiting.lock().is_none()
    }

    /// Sends a request and waits for its response; `None` if the stream broke and the outcome is unknown.
    pub(crate) async fn call(&self, request: AppendRequest, may_bundle: bool) -> Option<AppendResponse> {
        let (response, receiver) = oneshot::channel();
        self.queue.send(PendingAppend { request, may_bundle, response }).await.ok()?;
        receiver.await.ok()
    }
}

impl StreamTask {
    /// Sends the queued requests and hands each response to its caller, until the stream ends.
    async fn run(self, address: String) {
        let Self { channel, requests, break_guard } = self;
        let waiting = break_guard.0.clone();
        let mut sequence = 0;
        let numbered_requests = ReceiverStream::new(requests).map(
            move |PendingAppend { mut request, may_bundle, response: reply }| {
                sequence += 1;
                request.sequence = sequence;
                // Without the table the stream has ended, and dropping the sender notifies the caller.
                if let Some(waiting) = &mut *waiting.lock() {
                    waiting.insert(sequence, reply);
                }
                (request, may_bundle)
            },
        );
        let messages = numbered_requests
            .ready_chunks(BUNDLE_REQUESTS_MAX)
            .flat_map(|ready| stream::iter(bundle_requests(ready)));
        let mut client = IngestClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let status = match client.append(messages).await {
            Ok(mut responses) => loop {
                match responses.get_mut().message().await {
                    Ok(Some(response)) => deliver_response(&break_guard.0, response),
                    Ok(None) => return,
                    Err(status) => break status,
                }
            },
            Err(status) => status,
        };
        // The callers retry, and report an error only if no other replica takes their batches.
        debug!(address, error = status.message(), "append stream failed");
    }
}

/// Hands a response to the caller that waits for it. Shards commit independently, so responses come in any order.
fn deliver_response(waiting: &WaitingAppends, response: AppendResponse) {
    let reply = waiting.lock().as_mut().and_then(|waiting| waiting.remove(&response.sequence));
    if let Some(reply) = reply {
        // The caller may have stopped waiting; then the response is dropped.
        drop(reply.send(response));
    }
}

/// Packs neighbouring requests that allow it into one message. The order is kept, so no batch overtakes an earlier one.
fn bundle_requests(requests: Vec<(AppendRequest, bool)>) -> Vec<AppendRequest> {
    let mut requests = requests.into_iter().peekable();
    let mut messages = Vec::new();
    while let Some((first, may_bundle)) = requests.next() {
        let mut bundle = vec![first];
        while let Some((next, _)) = requests.next_if(|(_, may_follow)| may_bundle && *may_follow) {
            bundle.push(next);
        }
        let size_bytes: usize = bundle.iter().map(|request| request.batch.len()).sum();
        if may_bundle && batch::PACKED_BYTES.contains(&size_bytes) {
            let batch = batch::pack_all(bundle.iter().map(|request| request.batch.as_ref()));
            bundle.iter_mut().for_each(|request| request.batch.clear());
            messages.push(AppendRequest { batch, bundled: bundle, ..AppendRequest::default() });
        } else {
            messages.append(&mut bundle);
        }
    }
    messages
}

#[cfg(test)]
mod tests {
    use batch::BatchBuilder;
    use model::{SeriesRef, TimestampMs};

    use super::*;

    #[test]
    fn small_requests_share_a_message_and_none_overtakes_another() {
        let mut builder = BatchBuilder::new();
        (0..20).for_each(|series| builder.push_ref(SeriesRef(series), TimestampMs(1), 2.0));
        let batch = builder.finish();
        let request = |(sequence, may_bundle)| {
            (AppendRequest { sequence, batch: batch.clone(), ..AppendRequest::default() }, may_bundle)
        };
        let messages = bundle_requests((1..).zip([true, true, false, true]).map(request).collect());
        let sequences = |message: &AppendRequest| {
            (message.sequence, message.bundled.iter().map(|request| request.sequence).collect())
        };
        let sequences: Vec<(u64, Vec<u64>)> = messages.iter().map(sequences).collect();
        assert_eq!(sequences, [(0, vec![1, 2]), (3, vec![]), (4, vec![])]);
        assert_eq!(batch::unpack_all(&messages[0].batch, 2).unwrap(), [batch.clone(), batch]);
    }
}
