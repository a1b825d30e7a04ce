//! Streams entries from one replica to another: several messages at once, in order.
//!
//! A message is sent while the follower still syncs the ones before. Three rules apply:
//! - At most [`IN_FLIGHT_MAX`] messages are unanswered.
//! - A message without a response within the timeout, or before the stream ends, is an error. An idle stream may stay open for ever.
//! - The stream is opened when its first message is available: openraft sleeps between failed attempts while it is
//!   asked for messages, so a stream opened earlier would wait for that sleep, and a failure to open it would never
//!   cause one.

use std::collections::VecDeque;
use std::future::ready;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::{mpsc, oneshot};
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::RPCTypes;
use openraft::errors::{RPCError, Timeout, Unreachable};
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until};

use crate::api::{MessageStream, ResponseStream};
use crate::error::ConsensusError;
use crate::group::RunningGroup;
use crate::network::{GroupNetwork, PeerClient, RpcResult};
use crate::runtime::RaftRuntime;
use crate::types::{LogId, RaftVote, TypeConfig};
use crate::wire;

/// Maximum number of unanswered messages. Two hide the follower's disk sync, the others the network latency.
const IN_FLIGHT_MAX: usize = 8;

type AppendResult = RpcResult<StreamAppendResult<TypeConfig>>;

/// The messages that are not answered yet.
struct InFlightWindow {
    room: Semaphore,
    /// When they were sent, oldest first.
    sent: Mutex<VecDeque<Instant>>,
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

    fn sent(&self) {
        self.sent.lock().push_back(Instant::now());
        self.went_out.notify_one();
    }

    /// Frees a slot for another message; returns when the answered message was sent.
    fn answered(&self) -> Option<Instant> {
        self.room.add_permits(1);
        self.sent.lock().pop_front()
    }

    /// Returns once a message has been unanswered for this time.
    async fn stalled(&self, timeout: Duration) {
        loop {
            let oldest = self.sent.lock().front().copied();
            match oldest {
                None => self.went_out.notified().await,
                Some(sent) if sent.elapsed() >= timeout => return,
                Some(sent) => sleep_until(sent + timeout).await,
            }
        }
    }
}

impl PeerClient {
    /// Sends append messages until there are no more, and returns the responses.
    pub(crate) async fn pipeline<'s>(
        &'s self,
        requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> RpcResult<impl Stream<Item = AppendResult> + Send + 's> {
        let GroupNetwork { transport, group, append_timeout, quorum_guard, .. } = &self.network;
        // openraft sends each heartbeat as a stream of one message.
        let is_single = requests.size_hint().1 == Some(1);
        let mut requests = self.until_replaced(requests);
        let Some(first) = requests.next().await else {
            return Ok(stream::empty().left_stream());
        };
        if quorum_guard.is_paused() {
            return Err(silent());
        }
        let window = Arc::new(InFlightWindow::new());
        let vote = first.vote;
        let is_heartbeat = is_single && first.entries.is_empty();
        let outgoing = Arc::clone(&window);
        let quorum_guard = Arc::clone(quorum_guard);
        let requests = self.network.commit_notices.merge(&first, requests);
        let messages = stream::iter([first]).chain(requests).then(move |request| {
            let outgoing = Arc::clone(&outgoing);
            async move {
                outgoing.enter().await;
                outgoing.sent();
                request
            }
        });
        // A transport may keep the messages after the responses are dropped. Those that wait for room would then hold
        // openraft's requests, and with them a lock that its next attempt needs.
        let (reading, ended) = oneshot::channel::<()>();
        let messages = messages.take_until(ended);
        // If the leader pauses its messages, the stream ends; opening the next one returns the reason.
        let messages = messages.take_while(move |_| ready(!quorum_guard.is_paused()));
        let follower_reports = Arc::clone(&self.network.follower_reports);
        let target = self.target.0;
        let messages = messages
            .map(move |request| wire::encode_append(&request, follower_reports.report_for(target)))
            .boxed();
        let opening = if is_heartbeat {
            transport.heartbeat(self.target, *group, messages, *append_timeout)
        } else {
            transport.stream(self.target, *group, messages, *append_timeout)
        };
        let answers = match tokio::time::timeout(*append_timeout, opening).await {
            Ok(Ok(answers)) => answers,
            Ok(Err(error)) => return Err(RPCError::Unreachable(Unreachable::new(&error))),
            Err(_) => return Err(self.overdue()),
        };
        let next = move |state| {
            let _reading = &reading;
            self.next_answer(vote, state)
        };
        Ok(stream::unfold(Some((answers, window)), next).right_stream())
    }

    /// Ends the requests once this node has voted for another one, which may then shorten its log.
    ///
    /// openraft reads the log for a request before it checks who leads, and asserts that the log has not shrunk.
    fn until_replaced<S: Stream + Unpin>(&self, mut requests: S) -> impl Stream<Item = S::Item> + use<S> {
        let log = self.network.log.clone();
        let me = self.network.me.0;
        stream::poll_fn(move |context| match log.state().vote {
            Some(vote) if vote.node != me => Poll::Ready(None),
            _ => requests.poll_next_unpin(context),
        })
    }

    async fn next_answer(
        &self,
        vote: RaftVote,
        state: Option<(ResponseStream, Arc<InFlightWindow>)>,
    ) -> Option<(AppendResult, Option<(ResponseStream, Arc<InFlightWindow>)>)> {
        let (mut answers, window) = state?;
        let answer = tokio::select! {
            biased;
            answer = answers.next() => answer,
            () = window.stalled(self.network.append_timeout) => return Some((Err(self.overdue()), None)),
        };
        let sent = window.answered();
        let Some(answer) = answer else {
            // After a clean end openraft resumes by itself, maybe with a request that its core has given up. It can then
            // miss the core's next request, and the follower gets no entries until the next election.
            let ended = Unreachable::from_string("stream ended before all messages were answered");
            return sent.map(|_| (Err(RPCError::Unreachable(ended)), None));
        };
        let answer: RpcResult<((StreamAppendResult<TypeConfig>, _), _)> = match answer {
            Ok(body) => {
                wire::decode(&body).map_err(|reason| RPCError::Unreachable(Unreachable::from_string(reason)))
            }
            Err(error) => Err(RPCError::Unreachable(Unreachable::new(&error))),
        };
        match answer {
            // A follower that lost entries may have lost its vote too, and would give a replaced leader a majority.
            Ok(((Err(StreamAppendError::Conflict(missing)), _), rest))
                if rest != wire::RECREATED && self.has_confirmed(&missing) =>
            {
                let lost = Unreachable::from_string(format!(
                    "node {} lacks entry {}, which it had confirmed; if this lasts, check its disk",
                    self.target, missing.index
                ));
                Some((Err(RPCError::Unreachable(lost)), None))
            }
            Ok(((answer, report), _)) => {
                self.network.follower_reports.record_report(self.target.0, report);
                if let Some(sent) = sent.filter(|_| !matches!(answer, Err(StreamAppendError::HigherVote(_))))
                {
                    self.network.follower_reports.accepted(self.target.0, vote, sent);
                }
                Some((Ok(answer), Some((answers, window))))
            }
            Err(error) => Some((Err(error), None)),
        }
    }

    fn has_confirmed(&self, entry: &LogId) -> bool {
        self.network.follower_reports.matched_index(self.target.0) >= Some(entry.index)
    }

    fn overdue(&self) -> RPCError<TypeConfig> {
        let id = self.network.me.0;
        let target = self.target.0;
        let timeout = self.network.append_timeout;
        RPCError::Timeout(Timeout { action: RPCTypes::AppendEntries, id, target, timeout })
    }
}

/// Returns the error for a leader that pauses its messages.
pub(crate) fn silent() -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string("no quorum; leader pauses messages"))
}

/// Decodes an append message; fails if it has entries for which the disk has no room.
pub(crate) fn accept(
    running: &RunningGroup,
    body: &Bytes,
) -> Result<AppendEntriesRequest<TypeConfig>, ConsensusError> {
    let malformed = |reason| ConsensusError::Malformed { group: running.id, kind: wire::APPEND, reason };
    let (request, leader_report) = wire::decode_append(body).map_err(malformed)?;
    crate::rollback::check_append(running, &request)?;
    running.contact.record_leader_report(leader_report);
    if !request.entries.is_empty() {
        running.admit_entries(body.len() as u64)?;
    }
    Ok(request)
}

/// Responds to append messages in order, until one fails or there are no more.
pub(crate) fn answer(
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
    // openraft's stream borrows the group, so it is drained by the same future that yields the responses.
    let (sender, answers) = mpsc::channel(0);
    let handling = async move { raft.stream_append(requests).map(Ok).forward(sender).await };
    let handling = RaftRuntime::scope(seed, handling).into_stream().filter_map(|_| ready(None));
    let answers = stream::select(answers, handling).map(move |answer| {
        let answer = answer.map_err(|fatal| running.stopped(fatal))?;
        if answer.is_ok() {
            running.contact.accepted();
        }
        let rest = if running.promises.is_empty() { &[] } else { wire::RECREATED };
        let report = running.contact.report(running.disk_is_full());
        Ok(wire::encode_with_rest(&(answer, report), rest))
    });
    // A refused message is reported after the responses to all earlier ones.
    let last =
        stream::once(async move { refusal.lock().take() }).filter_map(|refusal| ready(refusal.map(Err)));
    answers.chain(last).boxed()
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use model::NodeId;
    use openraft::entry::RaftEntry;
    use wal::memory::MemoryDisk;
    use wal::{ExecutionMode, GroupId, SavedVote, Wal, WalConfig};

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

    fn client_of_stalled_follower() -> (PeerClient, Wal) {
        let config = WalConfig { segment_bytes: 64 << 10, queue_bytes_max: 32 << 10, ..WalConfig::default() };
        let wal = Wal::open_on(Arc::new(MemoryDisk::default()), config).unwrap();
        let network = GroupNetwork {
            transport: Arc::new(StalledFollower),
            group: GroupId(1),
            me: NodeId(1),
            log: wal.create_group(GroupId(1)).unwrap(),
            quorum_guard: Arc::default(),
            append_timeout: TIMEOUT,
            snapshot_timeout: TIMEOUT,
            execution: ExecutionMode::default(),
            snapshot_rate: Arc::new(SnapshotRateLimit::new(1)),
            snapshot_receivers: Arc::default(),
            follower_reports: Arc::default(),
            commit_notices: CommitNotices::new(GroupId(1)),
        };
        (PeerClient { network, target: NodeId(2) }, wal)
    }

    #[tokio::test]
    async fn a_replaced_leader_asks_for_no_more_requests() {
        let (client, _wal) = client_of_stalled_follower();
        let vote = SavedVote { term: 2, node: 2, committed: true };
        client.network.log.save_vote(vote, Box::new(drop)).unwrap();
        let requests = stream::repeat_with(|| panic!("the log is read"));
        assert_eq!(client.pipeline(requests).await.unwrap().count().await, 0);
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
        let (client, _wal) = client_of_stalled_follower();
        let answers: Vec<AppendResult> = client.pipeline(requests).await.unwrap().collect().await;
        assert!(matches!(answers[..], [Err(RPCError::Timeout(_))]), "{answers:?}");
        assert!(tokio::time::timeout(TIMEOUT, released).await.is_ok());
    }
}
