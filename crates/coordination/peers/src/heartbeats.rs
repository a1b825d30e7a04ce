//! Carries the heartbeats of all groups to a node on one lasting stream, so that their cost does not grow with each shard.
//!
//! A link exists only while it works. After a heartbeat without a response the transport drops it and uses streams of single groups,
//! which find a node that has moved.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use consensus::GroupId;
use futures::stream::{self, Stream, StreamExt};
use parking_lot::Mutex;
use proto::connect::Channel;
use proto::raft::raft_client::RaftClient;
use proto::raft::{Heartbeat, HeartbeatRequests};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;

/// The most heartbeats that wait to be sent, that share a message, and that a node handles for one link at a time.
pub(crate) const HEARTBEATS_MAX: usize = 2048;

type Queued = (Heartbeat, oneshot::Sender<Heartbeat>);

/// The sending end of a stream. Dropping it ends the stream.
pub(crate) struct HeartbeatLink {
    queue: mpsc::Sender<Queued>,
    _end: DropGuard,
}

impl HeartbeatLink {
    /// Opens a stream whose messages have the recipient of `head`.
    pub(crate) fn open(client: RaftClient<Channel>, head: HeartbeatRequests) -> Self {
        let (queue, queued) = mpsc::channel(HEARTBEATS_MAX);
        let end = CancellationToken::new();
        tokio::spawn(end.clone().run_until_cancelled_owned(exchange(client, head, queued, end.clone())));
        Self { queue, _end: end.drop_guard() }
    }

    /// Returns the response to a heartbeat; `None` if the stream has broken.
    pub(crate) async fn send(&self, group: GroupId, body: Bytes) -> Option<Heartbeat> {
        let (response, answered) = oneshot::channel();
        self.queue.send((Heartbeat { group: group.0, body, ..Heartbeat::default() }, response)).await.ok()?;
        tokio::select! {
            biased;
            response = answered => response.ok(),
            () = self.queue.closed() => None,
        }
    }
}

async fn exchange(
    mut client: RaftClient<Channel>,
    head: HeartbeatRequests,
    mut queued: mpsc::Receiver<Queued>,
    end: CancellationToken,
) -> Result<(), Status> {
    let _end = end.clone().drop_guard();
    let waiting = Arc::new(Mutex::new(BTreeMap::new()));
    let sent = Arc::clone(&waiting);
    let mut sequence = 0;
    let heartbeats =
        stream::poll_fn(move |context| queued.poll_recv(context)).map(move |(heartbeat, reply)| {
            sequence += 1;
            sent.lock().insert(sequence, reply);
            Heartbeat { sequence, ..heartbeat }
        });
    let requests =
        gathered(heartbeats).map(move |heartbeats| HeartbeatRequests { heartbeats, ..head.clone() });
    let mut responses = client.heartbeats(requests.take_until(end.cancelled_owned())).await?.into_inner();
    while let Some(response) = responses.message().await? {
        for reply in response.answers {
            if let Some(sender) = waiting.lock().remove(&reply.sequence) {
                // Its group may have stopped waiting.
                drop(sender.send(reply));
            }
        }
    }
    Ok(())
}

/// Gathers the items that come at the same moment. Groups wake at common ticks, and yielding lets all of them run first.
pub(crate) fn gathered<T: Send>(items: impl Stream<Item = T> + Send) -> impl Stream<Item = Vec<T>> + Send {
    stream::unfold(Box::pin(items.fuse()), |mut items| async move {
        let mut gathered = vec![items.next().await?];
        tokio::task::yield_now().await;
        while gathered.len() < HEARTBEATS_MAX
            && let Poll::Ready(Some(item)) = futures::poll!(items.next())
        {
            gathered.push(item);
        }
        Some((gathered, items))
    })
}
