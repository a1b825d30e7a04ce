//! The state of one round of requests to the replicas of a shard. `heads` sends the requests and runs the timers.
//!
//! A round waits for one request at a time, beginning with that to the leader. It moves on to the next replica when that
//! request is refused, or when its response does not begin in time. A silent replica may still answer, so its request stays
//! open. The round ends with the first response, or when no request is open and no replica is left in the queue.
//! A hedge runs beside these requests, and the round waits for it only once its response is arriving.
//!
//! No request is sent while a response is arriving, since the query may be large. After its deadline, a round gives up on
//! silent replicas if at least half of all replicas refuse promptly. When everything is slow they do not, and the round waits.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a replica may take to begin its response before another replica is asked, too.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The receiver of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadTarget<'a> {
    /// Whichever replica leads. The request follows redirects, so it has no fixed address.
    Leader,
    /// The best follower of each shard. This request is the hedge.
    Followers,
    /// The replica at this address, whether it leads or not.
    Replica(&'a str),
}

/// A request that has not ended.
struct OpenRequest<'a> {
    target: ReadTarget<'a>,
    /// Notified when the response begins.
    begun: Arc<Notify>,
}

/// Decides which replica gets the next request, and when.
pub(super) struct ReplicaRound<'a> {
    /// The request that the round waits for before it sends another.
    awaited: Option<OpenRequest<'a>>,
    awaited_since: Instant,
    /// The signals that the responses to the hedge have begun; empty if none is open.
    hedge: Vec<Arc<Notify>>,
    /// The requests whose responses did not begin in time.
    overdue: Vec<OpenRequest<'a>>,
    /// The replicas that are still to be tried, the most promising one first.
    queue: VecDeque<&'a str>,
    /// The replicas that have refused, and are not yet queued again.
    refusers: Vec<&'a str>,
    /// How many of `refusers` refused after the deadline, all of them promptly.
    refusals_after_deadline: usize,
    last_refusal: String,
    replica_count: usize,
    /// When the read stops waiting for an election.
    deadline: Instant,
}

impl<'a> ReplicaRound<'a> {
    /// Begins a round that waits for the leader, and then tries `fallbacks`, which are all replicas, in their order.
    /// A round of several shards has none, and so ends when the leader is silent.
    pub(super) fn new(leader_begun: Arc<Notify>, fallbacks: Vec<&'a str>, deadline: Instant) -> Self {
        Self {
            awaited: Some(OpenRequest { target: ReadTarget::Leader, begun: leader_begun }),
            awaited_since: Instant::now(),
            hedge: Vec::new(),
            overdue: Vec::new(),
            replica_count: fallbacks.len(),
            queue: fallbacks.into(),
            refusers: Vec::new(),
            refusals_after_deadline: 0,
            last_refusal: String::new(),
            deadline,
        }
    }

    /// Completes if the awaited response has not begun within [`BEGIN_TIMEOUT`], and otherwise never. Cancel-safe.
    pub(super) async fn detect_silence(&self) {
        if let Some(request) = &self.awaited {
            tokio::time::sleep_until(self.awaited_since + BEGIN_TIMEOUT).await;
            if !has_begun(&request.begun) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Returns whether only the leader has been asked, and its response has not begun.
    pub(super) fn awaits_silent_leader(&self) -> bool {
        self.awaited
            .as_ref()
            .is_some_and(|request| request.target == ReadTarget::Leader && !has_begun(&request.begun))
    }

    /// Records a hedge by the signals of its responses, or with none that it has failed.
    pub(super) fn set_hedge(&mut self, begun: Vec<Arc<Notify>>) {
        self.hedge = begun;
    }

    /// Returns whether nothing is left to wait for after [`Self::advance`].
    pub(super) fn is_over(&self) -> bool {
        !self.expects_response() && (self.overdue.is_empty() || self.replica_count == 0)
    }

    /// Records that a request has failed in a way that another request may not.
    pub(super) fn record_refusal(&mut self, target: ReadTarget<'a>, reason: String) {
        self.last_refusal = reason;
        self.overdue.retain(|request| request.target != target);
        // The late refusal of an earlier request says nothing about the awaited one.
        let awaited = self.awaited.take_if(|request| request.target == target);
        let is_prompt = awaited.is_some_and(|request| !has_begun(&request.begun));
        let ReadTarget::Replica(address) = target else { return };
        let is_after_deadline = Instant::now() >= self.deadline;
        // Two hung replicas that were always asked again would keep the round open in turns.
        if is_prompt || !is_after_deadline {
            self.refusers.push(address);
            self.refusals_after_deadline += usize::from(is_after_deadline);
        }
    }

    /// Stops waiting for a response that has not begun in time, and returns who owes it.
    pub(super) fn stop_waiting(&mut self) -> Option<ReadTarget<'a>> {
        let request = self.awaited.take()?;
        let target = request.target;
        self.overdue.push(request);
        Some(target)
    }

    /// Returns whether a request is awaited, or the response to another one is arriving.
    fn expects_response(&self) -> bool {
        self.awaited.is_some()
            || self.overdue.iter().any(|request| has_begun(&request.begun))
            || (!self.hedge.is_empty() && self.hedge.iter().all(|begun| has_begun(begun)))
    }

    /// Returns whether so many replicas still refuse after the deadline that the silent ones are no majority.
    pub(super) fn should_give_up(&self) -> bool {
        !self.expects_response() && self.refusals_after_deadline * 2 >= self.replica_count
    }

    /// Returns whether only requests to silent replicas are open, while others have refused.
    pub(super) fn can_retry_refusers(&self) -> bool {
        !self.expects_response() && !self.refusers.is_empty()
    }

    /// Queues the replicas that have refused for another request.
    pub(super) fn requeue_refusers(&mut self) {
        self.queue.extend(self.refusers.drain(..));
        self.refusals_after_deadline = 0;
    }

    /// Moves on to the next replica, unless a response is expected. Returns its address, and the signal for its response.
    pub(super) fn advance(&mut self) -> Option<(&'a str, Arc<Notify>)> {
        if self.expects_response() {
            return None;
        }
        let address = self.queue.pop_front()?;
        let begun = Arc::new(Notify::new());
        self.awaited = Some(OpenRequest { target: ReadTarget::Replica(address), begun: Arc::clone(&begun) });
        self.awaited_since = Instant::now();
        Some((address, begun))
    }

    /// Returns the reason of the last refusal.
    pub(super) fn last_refusal(&self) -> &str {
        &self.last_refusal
    }
}

/// Returns whether the signal that a response has begun is set, and leaves it set.
fn has_begun(begun: &Notify) -> bool {
    let is_set = begun.notified().now_or_never().is_some();
    if is_set {
        // Looking at a `Notify` takes its permit.
        begun.notify_one();
    }
    is_set
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advance<'a>(round: &mut ReplicaRound<'a>) -> Option<&'a str> {
        round.advance().map(|(address, _)| address)
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_that_has_begun_is_never_taken_for_silence() {
        let begun = Arc::new(Notify::new());
        let round = ReplicaRound::new(Arc::clone(&begun), vec!["a"], Instant::now());
        round.detect_silence().await;
        begun.notify_one();
        assert!(!round.awaits_silent_leader());
        // A round looks again after each refusal of an earlier request.
        for _ in 0..2 {
            assert!(tokio::time::timeout(BEGIN_TIMEOUT * 2, round.detect_silence()).await.is_err());
        }
    }

    #[test]
    fn a_hedge_is_waited_for_only_while_all_its_responses_are_arriving() {
        let mut round = ReplicaRound::new(Arc::default(), Vec::new(), Instant::now());
        let followers: [Arc<Notify>; 2] = Default::default();
        round.set_hedge(followers.to_vec());
        round.stop_waiting();
        for begun in followers {
            assert!(round.is_over());
            begun.notify_one();
        }
        assert!(!round.is_over());
        round.set_hedge(Vec::new());
        assert!(round.is_over());
    }

    #[test]
    fn only_the_refusal_of_the_awaited_request_starts_another() {
        let mut round = ReplicaRound::new(Arc::default(), vec!["b", "c"], Instant::now());
        assert_eq!(advance(&mut round), None);
        assert_eq!(round.stop_waiting(), Some(ReadTarget::Leader));
        assert_eq!(advance(&mut round), Some("b"));
        round.record_refusal(ReadTarget::Leader, "link failed".to_owned());
        assert_eq!(advance(&mut round), None);
        round.record_refusal(ReadTarget::Replica("b"), "no leader".to_owned());
        assert_eq!(advance(&mut round), Some("c"));
        assert_eq!(round.last_refusal(), "no leader");
    }

    #[test]
    fn refusers_are_retried_once_the_others_are_silent() {
        let mut round = ReplicaRound::new(Arc::default(), vec!["b", "c"], Instant::now());
        round.record_refusal(ReadTarget::Leader, "no leader".to_owned());
        assert_eq!(advance(&mut round), Some("b"));
        round.record_refusal(ReadTarget::Replica("b"), "no leader".to_owned());
        assert_eq!(advance(&mut round), Some("c"));
        assert!(!round.can_retry_refusers());
        assert_eq!(round.stop_waiting(), Some(ReadTarget::Replica("c")));
        assert_eq!(advance(&mut round), None);
        assert!(round.can_retry_refusers());
        round.requeue_refusers();
        assert_eq!(advance(&mut round), Some("b"));
    }

    #[test]
    fn a_response_that_begins_late_is_neither_repeated_nor_given_up() {
        let begun = Arc::new(Notify::new());
        let mut round = ReplicaRound::new(Arc::clone(&begun), vec!["b", "a"], Instant::now());
        round.stop_waiting();
        assert_eq!(advance(&mut round), Some("b"));
        round.record_refusal(ReadTarget::Replica("b"), "no leader".to_owned());
        assert!(round.should_give_up());
        begun.notify_one();
        assert!(!round.should_give_up());
        assert_eq!(advance(&mut round), None);
        round.record_refusal(ReadTarget::Leader, "link failed".to_owned());
        assert_eq!(advance(&mut round), Some("a"));
    }

    #[test]
    fn after_the_deadline_a_silent_majority_is_waited_for_but_not_asked_again() {
        let mut round = ReplicaRound::new(Arc::default(), vec!["b", "c", "a"], Instant::now());
        for address in ["b", "c", "a"] {
            round.stop_waiting();
            assert_eq!(advance(&mut round), Some(address));
        }
        round.record_refusal(ReadTarget::Replica("b"), "link failed".to_owned());
        for _ in 0..2 {
            round.record_refusal(ReadTarget::Replica("a"), "no leader".to_owned());
            assert!(!round.should_give_up());
            round.requeue_refusers();
            assert_eq!(advance(&mut round), Some("a"));
        }
    }
}
