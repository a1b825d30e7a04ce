//! The state of one round of requests to the replicas of a shard. `replicas` sends the requests and keeps the time.
//!
//! A round waits for one request at a time, beginning with that to the leader. It moves on to the next replica when that
//! request is refused, or when its response does not begin in time. A silent replica may still answer, so its request stays
//! open. The round ends with the first response, or when no request is open and no replica is left in the queue.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::Notify;

/// The receiver of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadTarget<'a> {
    /// Whichever replica leads. The request follows redirects, so it has no fixed address.
    Leader,
    /// The replica at this address, whether it leads or not.
    Replica(&'a str),
}

/// The request that a round waits for before it sends another.
struct AwaitedRequest<'a> {
    target: ReadTarget<'a>,
    /// Notified when the response begins.
    begun: Arc<Notify>,
}

/// Decides which replica gets the next request, and when.
pub(super) struct ReplicaRound<'a> {
    awaited: Option<AwaitedRequest<'a>>,
    /// The replicas that are still to be tried, the most promising one first.
    queue: VecDeque<&'a str>,
    /// The replicas that have refused, and are not yet queued again.
    refusers: Vec<&'a str>,
    last_refusal: String,
}

impl<'a> ReplicaRound<'a> {
    /// Begins a round that waits for the leader, and then tries `fallbacks` in their order.
    pub(super) fn new(leader_begun: Arc<Notify>, fallbacks: Vec<&'a str>) -> Self {
        Self {
            awaited: Some(AwaitedRequest { target: ReadTarget::Leader, begun: leader_begun }),
            queue: fallbacks.into(),
            refusers: Vec::new(),
            last_refusal: String::new(),
        }
    }

    /// Returns the signal that the awaited response has begun; `None` if the round waits for no request.
    pub(super) fn begin_signal(&self) -> Option<&Notify> {
        self.awaited.as_ref().map(|request| &*request.begun)
    }

    /// Records that a request has failed in a way that another request may not.
    pub(super) fn record_refusal(&mut self, target: ReadTarget<'a>, reason: String) {
        self.last_refusal = reason;
        if let ReadTarget::Replica(address) = target {
            self.refusers.push(address);
        }
        // The late refusal of an earlier request says nothing about the awaited one.
        self.awaited.take_if(|request| request.target == target);
    }

    /// Stops waiting for a response that has not begun in time, and returns who owes it.
    pub(super) fn stop_waiting(&mut self) -> Option<ReadTarget<'a>> {
        self.awaited.take().map(|request| request.target)
    }

    /// Returns whether only requests to silent replicas are open, while others have refused.
    pub(super) fn can_retry_refusers(&self) -> bool {
        self.awaited.is_none() && !self.refusers.is_empty()
    }

    /// Queues the replicas that have refused for another request.
    pub(super) fn requeue_refusers(&mut self) {
        self.queue.extend(self.refusers.drain(..));
    }

    /// Moves on to the next replica, unless a request is still awaited. Returns its address, and the signal for its response.
    pub(super) fn advance(&mut self) -> Option<(&'a str, Arc<Notify>)> {
        if self.awaited.is_some() {
            return None;
        }
        let address = self.queue.pop_front()?;
        let begun = Arc::new(Notify::new());
        self.awaited =
            Some(AwaitedRequest { target: ReadTarget::Replica(address), begun: Arc::clone(&begun) });
        Some((address, begun))
    }

    /// Ends a round in which every request was refused, and returns the last reason.
    pub(super) fn into_last_refusal(self) -> String {
        self.last_refusal
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advance<'a>(round: &mut ReplicaRound<'a>) -> Option<&'a str> {
        round.advance().map(|(address, _)| address)
    }

    #[test]
    fn only_the_refusal_of_the_awaited_request_starts_another() {
        let mut round = ReplicaRound::new(Arc::default(), vec!["b", "c"]);
        assert_eq!(advance(&mut round), None);
        assert_eq!(round.stop_waiting(), Some(ReadTarget::Leader));
        assert_eq!(advance(&mut round), Some("b"));
        round.record_refusal(ReadTarget::Leader, "link failed".to_owned());
        assert_eq!(advance(&mut round), None);
        round.record_refusal(ReadTarget::Replica("b"), "no leader".to_owned());
        assert_eq!(advance(&mut round), Some("c"));
        assert_eq!(round.into_last_refusal(), "no leader");
    }

    #[test]
    fn refusers_are_retried_once_the_others_are_silent() {
        let mut round = ReplicaRound::new(Arc::default(), vec!["b", "c"]);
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
}
