//! Streams entries from one replica to another: several messages at once, in order.
//!
//! A message is sent while the follower still syncs the ones before. Three rules apply:
//! - At most [`IN_FLIGHT_MAX`] messages are unanswered.
//! - A message without a response within the timeout, or before the stream ends, is an error. An idle stream may stay open for ever.
//! - The stream is opened when its first message is available, since that message names the group.

use std::collections::VecDeque;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::{mpsc, oneshot};
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::RPCTypes;
use openraft::errors::{RPCError, Timeout, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until};

use crate::api::{MessageStream, ResponseStream};
use crate::error::ConsensusError;
use crate::group::RunningGroup;
use crate::network::{GroupNetwork, PeerClient, RpcResult};
use crate::runtime::RaftRuntime;
use crate::types::{LogId, RaftVote, TypeConfig};
use crate::wire::{self, AppendReply};

/// Maximum number of unanswered messages. Two hide the follower's disk sync, the others the network latency.
const IN_FLIGHT_MAX: usize = 8;

type AppendResult = RpcResult<openraft::raft::AppendResult<TypeConfig>>;

/// When a message was sent.
#[derive(Clone, Copy)]
struct SendTime {
    instant: Instant,
    /// On the clock of [`crate::contact::FollowerReports`].
    uptime: Duration,
}

/// The messages that are not answered yet.
struct InFlightWindow {
    room: Semaphore,
    /// Oldest first.
    sent: Mutex<VecDeque<SendTime>>,
    went_out: Notify,
}

impl InFlightWindow {
    fn new() -> Self {
        Self { room: Semaphore::new(IN_FLIGHT_MAX), sent: Mutex::default(), went_out: Notify::new() }
    }

    /// Waits until another message may be sent.
    async fn enter(&self) {
        self.room.acquire().await.expect("it is never closed").forget();
    }

    fn sent(&self, uptime: Duration) {
        self.sent.lock().push_back(SendTime { instant: Instant::now(), uptime });
        self.went_out.notify_one();
    }

    /// Frees a slot for another message; returns when the answered message was sent.
    fn answered(&self) -> Option<SendTime> {
        self.room.add_permits(1);
        self.sent.lock().pop_front()
    }

    /// Returns once a message has been unanswered for as long as `timeout` says then.
    async fn stalled(&self, timeout: impl Fn() -> Duration) {
        loop {
            let oldest = self.sent.lock().front().map(|sent| sent.instant);
            match oldest.map(|sent| sent + timeout()) {
                None => self.went_out.notified().await,
                Some(deadline) if deadline <= Instant::now() => return,
                Some(deadline) => sleep_until(deadline).await,
            }
        }
    }
}

/// The responses of one stream that are still to come.
struct PendingResponses {
    responses: ResponseStream,
    window: Arc<InFlightWindow>,
    /// The vote of the leader that sends the messages.
    vote: RaftVote,
    /// Ends the messages when it is dropped. A transport may keep them longer than the responses, and with them their entries.
    _end: oneshot::Sender<()>,
}

impl PeerClient {
    /// Sends append messages until there are no more, and returns the responses.
    pub(crate) async fn pipeline<'s>(
        &'s self,
        mut requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> RpcResult<impl Stream<Item = AppendResult> + Send + 's> {
        let GroupNetwork { transport, group, election_timeout, quorum_guard, .. } = &self.network;
        // openraft sends each heartbeat as a stream of one message.
        let is_single = requests.size_hint().1 == Some(1);
        let Some(first) = requests.next().await else {
            return Ok(stream::empty().left_stream());
        };
        if quorum_guard.is_paused() {
            return Err(silent());
        }
        let window = Arc::new(InFlightWindow::new());
        let vote = first.vote;
        let is_heartbeat = is_single && first.entries.is_empty();
        let requests = self.network.commit_notices.merge(&first, requests);
        let (end, ended) = oneshot::channel::<()>();
        let messages = self.encoded(stream::iter([first]).chain(requests), &window).take_until(ended).boxed();
        // A heartbeat waits for no disk, and openraft sends no other until it has ended.
        let timeout = if is_heartbeat { *election_timeout } else { self.durable_response_timeout() };
        let opening = if is_heartbeat {
            transport.heartbeat(self.target, *group, messages, timeout)
        } else {
            transport.stream(self.target, *group, messages, timeout)
        };
        let responses = match tokio::time::timeout(timeout, opening).await {
            Ok(Ok(responses)) => responses,
            Ok(Err(error)) => return Err(RPCError::Unreachable(Unreachable::new(&error))),
            Err(_) => return Err(self.overdue(timeout)),
        };
        let timeout = move || if is_heartbeat { timeout } else { self.durable_response_timeout() };
        let pending = PendingResponses { responses, window, vote, _end: end };
        Ok(stream::unfold(Some(pending), move |pending| self.next_response(pending, timeout)).right_stream())
    }

    /// Encodes each request once the window has room for it.
    fn encoded<S: Stream<Item = AppendEntriesRequest<TypeConfig>>>(
        &self,
        requests: S,
        window: &Arc<InFlightWindow>,
    ) -> impl Stream<Item = Bytes> + use<S> {
        let window = Arc::clone(window);
        let follower_reports = Arc::clone(&self.network.follower_reports);
        let quorum_guard = Arc::clone(&self.network.quorum_guard);
        let target = self.target.0;
        let messages = requests.then(move |request| {
            let window = Arc::clone(&window);
            let follower_reports = Arc::clone(&follower_reports);
            async move {
                window.enter().await;
                window.sent(follower_reports.clock.now());
                wire::encode_append(&request, follower_reports.report_for(target))
            }
        });
        // If the leader pauses its messages, the stream ends; opening the next one returns the reason.
        messages.take_while(move |_| ready(!quorum_guard.is_paused()))
    }

    /// Returns the next response, and what is pending after it; an error is the last one.
    async fn next_response(
        &self,
        pending: Option<PendingResponses>,
        timeout: impl Fn() -> Duration,
    ) -> Option<(AppendResult, Option<PendingResponses>)> {
        let mut pending = pending?;
        let response = tokio::select! {
            biased;
            response = pending.responses.next() => response,
            () = pending.window.stalled(&timeout) => return Some((Err(self.overdue(timeout())), None)),
        };
        let sent = pending.window.answered();
        let result = match response {
            Some(Ok(body)) => self.take_reply(&body, pending.vote, sent),
            Some(Err(error)) => Err(RPCError::Unreachable(Unreachable::new(&error))),
            None => return sent.map(|_| (Err(unanswered()), None)),
        };
        let pending = result.is_ok().then_some(pending);
        Some((result, pending))
    }

    /// Decodes the response to a message of the leader with this vote, and records what it says of the follower.
    fn take_reply(&self, body: &Bytes, vote: RaftVote, sent: Option<SendTime>) -> AppendResult {
        let (reply, rest): (AppendReply, _) =
            wire::decode(body).map_err(|reason| RPCError::Unreachable(Unreachable::from_string(reason)))?;
        let result = reply.result();
        // A follower that lost entries may have lost its vote too, and would give a replaced leader a majority.
        if let Err(AppendError::Conflict { log_id, .. }) = &result
            && rest != wire::RECREATED
            && self.has_confirmed(log_id)
        {
            return Err(RPCError::Unreachable(Unreachable::from_string(format!(
                "node {} lacks entry {}, which it had confirmed; if this lasts, check its disk",
                self.target, log_id.index
            ))));
        }
        let follower_reports = &self.network.follower_reports;
        follower_reports.record_report(self.target.0, reply.report);
        if let Some(sent) = sent.filter(|_| !matches!(result, Err(AppendError::HigherVote(_)))) {
            follower_reports.accepted(self.target.0, vote, sent.uptime);
        }
        Ok(result)
    }

    fn has_confirmed(&self, entry: &LogId) -> bool {
        self.network.follower_reports.matched_index(self.target.0) >= Some(entry.index)
    }

    fn overdue(&self, timeout: Duration) -> RPCError<TypeConfig> {
        let id = self.network.me.0;
        let target = self.target.0;
        RPCError::Timeout(Timeout { action: RPCTypes::AppendEntries, id, target, timeout })
    }
}

/// Returns the error for a stream that has ended too early.
pub(crate) fn unanswered() -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string("stream ended before all messages were answered"))
}

/// Returns the error for a leader that pauses its messages.
pub(crate) fn silent() -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string("no quorum; leader pauses messages"))
}

/// Decodes an append message; fails if it has entries for which the disk has no room.
fn accept(running: &RunningGroup, body: &Bytes) -> Result<AppendEntriesRequest<TypeConfig>, ConsensusError> {
    let malformed = |reason| ConsensusError::Malformed { group: running.id, kind: wire::APPEND, reason };
    let (request, leader_report) = wire::decode_append(body).map_err(malformed)?;
    crate::rollback::check_append(running, &request)?;
    running.contact.record_leader_report(leader_report);
    if leader_report.is_confirmed() {
        running.election_timer.leader_works();
    }
    if !request.entries.is_empty() {
        running.admit_entries(body.len() as u64)?;
    }
    Ok(request)
}

/// Responds to append messages in order, until one fails or there are no more.
pub(crate) fn respond(
    running: RunningGroup,
    messages: MessageStream,
) -> BoxStream<'static, Result<Bytes, ConsensusError>> {
    let refusal = Arc::new(Mutex::new(None));
    let refused = Arc::clone(&refusal);
    let receiver = running.clone();
    let seed = running.wal.execution().random(u64::from(running.id.0));
    let requests = messages.scan((), move |(), body| {
        let accepted = accept(&receiver, &body);
        ready(accepted.map_err(|error| *refused.lock() = Some(error)).ok())
    });
    let raft = running.raft.clone();
    // openraft starts a task for the stream, which needs the scope of its random numbers.
    let (sender, responses) = mpsc::channel(0);
    let handling = async move { raft.stream_append(requests).map(Ok).forward(sender).await };
    let handling = RaftRuntime::scope(seed, handling).into_stream().filter_map(|_| ready(None));
    let responses = stream::select(responses, handling).map(move |response| {
        let response = response.map_err(|fatal| running.stopped(fatal))?;
        if response.is_ok() {
            running.contact.accepted();
        }
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            running.election_timer.restart();
        }
        let rest = if running.promises.is_empty() { &[] } else { wire::RECREATED };
        let report = running.contact.report(running.disk_is_full());
        Ok(wire::encode_with_rest(&AppendReply::new(&response, report), rest))
    });
    // A refused message is reported after the responses to all earlier ones.
    let last =
        stream::once(async move { refusal.lock().take() }).filter_map(|refusal| ready(refusal.map(Err)));
    responses.chain(last).boxed()
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use model::NodeId;
    use openraft::entry::RaftEntry;
    use wal::{ExecutionMode, GroupId};

    use super::*;
    use crate::api::{RaftTransport, TransportError};
    use crate::commits::CommitNotices;
    use crate::send::SnapshotRateLimit;
    use crate::types::from_wal_id;

    /// A follower whose disk stalls, behind a connection that reads messages until they end, as HTTP/2 does.
    struct StalledFollower;

    #[async_trait]
    impl RaftTransport for StalledFollower {
        async fn call(
            &self,
            _: NodeId,
            _: GroupId,
            _: u32,
            _: Bytes,
            _: Duration,
        ) -> Result<Bytes, TransportError> {
            std::future::pending().await
        }

        async fn stream(
            &self,
            _: NodeId,
            _: GroupId,
            messages: MessageStream,
            _: Duration,
        ) -> Result<ResponseStream, TransportError> {
            tokio::spawn(messages.count());
            Ok(stream::pending().boxed())
        }
    }

    const TIMEOUT: Duration = Duration::from_secs(3);

    fn client_of_stalled_follower() -> PeerClient {
        let network = GroupNetwork {
            transport: Arc::new(StalledFollower),
            group: GroupId(1),
            me: NodeId(1),
            quorum_guard: Arc::default(),
            election_timeout: TIMEOUT,
            probes: Arc::default(),
            snapshot_timeout: TIMEOUT,
            execution: ExecutionMode::default(),
            snapshot_rate: Arc::new(SnapshotRateLimit::new(1)),
            snapshot_receivers: Arc::default(),
            follower_reports: Arc::default(),
            commit_notices: CommitNotices::new(GroupId(1)),
        };
        PeerClient { network, target: NodeId(2) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_timed_out_lets_go_of_its_requests() {
        let (held, released) = oneshot::channel::<()>();
        let requests = stream::iter(0..).map(move |index| {
            let _held = &held;
            let entries = vec![RaftEntry::new_blank(from_wal_id(wal::LogId { term: 1, node: 1, index }))];
            AppendEntriesRequest {
                vote: RaftVote::new_committed(1, 1),
                prev_log_id: None,
                entries,
                leader_commit: None,
            }
        });
        let client = client_of_stalled_follower();
        let responses: Vec<AppendResult> = client.pipeline(requests).await.unwrap().collect().await;
        assert!(matches!(responses[..], [Err(RPCError::Timeout(_))]), "{responses:?}");
        assert!(tokio::time::timeout(TIMEOUT, released).await.is_ok());
    }
}
