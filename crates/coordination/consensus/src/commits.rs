//! Lets the next entries tell a follower what is committed.
//!
//! openraft follows each commit with a message without entries. Under load these are half of all messages, and the next
//! entries say the same. A write is acknowledged without them; only a read at the follower waits for one.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::sleep;
use wal::GroupId;

use crate::types::TypeConfig;

/// How long a message without entries waits for a later one that replaces it. A busy shard has an entry at each write tick,
/// every 200 ms.
const DELAY_MAX: Duration = Duration::from_millis(250);

type AppendRequest = AppendEntriesRequest<TypeConfig>;

/// Decides when the followers of a group are told of a commit.
#[derive(Clone)]
pub(crate) struct CommitNotices {
    /// Followers hear at once of commits up to this index.
    awaited: watch::Sender<u64>,
}

impl CommitNotices {
    pub(crate) fn new(group: GroupId) -> Self {
        // The control group has few entries, and its followers act on each.
        Self { awaited: watch::Sender::new(if group == GroupId::CONTROL { u64::MAX } else { 0 }) }
    }

    /// Notes that a follower waits until it has applied this index.
    pub(crate) fn await_index(&self, index: u64) {
        self.awaited.send_modify(|awaited| *awaited = index.max(*awaited));
    }

    /// Returns the messages that follow `first`, except those without entries that a later one replaced.
    pub(crate) fn merge<S: Stream<Item = AppendRequest> + Unpin>(
        &self,
        first: &AppendRequest,
        requests: S,
    ) -> impl Stream<Item = AppendRequest> + use<S> {
        let start = (requests.fuse(), self.awaited.subscribe(), committed_index(first));
        stream::unfold(start, async |(mut requests, mut awaited, reported)| {
            let mut request = requests.next().await?;
            let mut delay = std::pin::pin!(sleep(DELAY_MAX));
            while request.entries.is_empty() {
                tokio::select! {
                    biased;
                    _ = awaited.wait_for(|awaited| *awaited > reported) => break,
                    () = &mut delay => break,
                    next = requests.next() => match next {
                        Some(next) => request = next,
                        None => break,
                    },
                }
            }
            let reported = committed_index(&request);
            Some((request, (requests, awaited, reported)))
        })
    }
}

fn committed_index(request: &AppendRequest) -> u64 {
    request.leader_commit.map_or(0, |id| id.index)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::channel::mpsc;
    use openraft::entry::RaftEntry;
    use tokio::time::Instant;

    use super::*;
    use crate::types::{RaftVote, from_wal_id};

    fn request(committed: u64, has_entry: bool) -> AppendRequest {
        let id = |index| from_wal_id(wal::LogId { term: 1, node: 1, index });
        AppendRequest {
            vote: RaftVote::new_committed(1, 1),
            prev_log_id: Some(id(committed)),
            entries: has_entry.then(|| RaftEntry::new_blank(id(committed + 1))).into_iter().collect(),
            leader_commit: Some(id(committed)),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_goes_with_the_next_entries_or_after_a_delay_or_when_it_is_awaited() {
        let notices = CommitNotices::new(GroupId(1));
        let (sender, requests) = mpsc::unbounded();
        let send = |committed, has_entry| sender.unbounded_send(request(committed, has_entry)).unwrap();
        let merged = notices.merge(&request(1, true), requests);
        let mut merged = merged.map(|sent| (committed_index(&sent), sent.entries.len())).boxed();

        send(2, false);
        assert_eq!(merged.next().now_or_never(), None);
        send(2, true);
        assert_eq!(merged.next().now_or_never(), Some(Some((2, 1))));

        let began = Instant::now();
        send(3, false);
        send(4, false);
        assert_eq!((merged.next().await, began.elapsed()), (Some((4, 0)), DELAY_MAX));

        send(5, false);
        notices.await_index(4);
        assert_eq!(merged.next().now_or_never(), None, "the follower knows of that one");
        notices.await_index(5);
        assert_eq!(merged.next().now_or_never(), Some(Some((5, 0))));

        send(6, false);
        sender.close_channel();
        assert_eq!(merged.collect::<Vec<_>>().now_or_never(), Some(vec![(6, 0)]));
    }

    #[tokio::test]
    async fn the_control_group_does_not_wait() {
        let notices = CommitNotices::new(GroupId::CONTROL);
        let requests = stream::iter([request(2, false)]).chain(stream::pending());
        assert!(notices.merge(&request(1, true), requests).boxed().next().now_or_never().is_some());
    }
}
