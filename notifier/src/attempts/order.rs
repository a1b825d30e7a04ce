//! The order in which the waiting notifications of one integration are sent.
//!
//! Those that are ready are taken from two sides in turn. One side has the oldest first, so that none starves. The other has
//! first those with the fewest similar ones, and among them the newest, so that a new group does not wait for a storm.

use std::cmp::Reverse;
use std::collections::{HashSet, VecDeque};

use model::TimestampMs;
use tokio::time::Instant;

/// How many notifications of one plan are queued on each side. The others stay due, for a later plan.
pub(super) const QUEUED_MAX: usize = 1024;

/// A notification that is neither under way nor refused.
pub(super) struct WaitingNotification {
    /// Its index in the plan.
    pub(super) index: usize,
    /// When its pause ends, or when it became due if it has not failed.
    pub(super) ready_at: Instant,
    pub(super) due_since: Instant,
    pub(super) step: TimestampMs,
    /// How many notifications of the integration have its route and alert name.
    pub(super) similar: usize,
}

/// Indexes into the notifications of one plan. Each is taken at most once.
#[derive(Debug, Default)]
pub(super) struct SendOrder {
    /// Those in `oldest` or `rarest` that have not been taken.
    ready: HashSet<usize>,
    oldest: VecDeque<usize>,
    rarest: VecDeque<usize>,
    /// Those whose pause has not ended, by its end.
    paused: VecDeque<usize>,
}

impl SendOrder {
    pub(super) fn new(mut waiting: Vec<WaitingNotification>, now: Instant) -> Self {
        waiting.sort_by_key(|one| (one.ready_at, one.step, one.index));
        let ready_count = waiting.partition_point(|one| one.ready_at <= now);
        let (ready, paused) = waiting.split_at_mut(ready_count);
        let oldest = first_indexes(ready);
        ready.sort_by_key(|one| (one.similar, Reverse((one.due_since, one.step))));
        let rarest = first_indexes(ready);
        Self {
            ready: oldest.iter().chain(&rarest).copied().collect(),
            oldest,
            rarest,
            paused: first_indexes(paused),
        }
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn has_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    pub(super) fn take_oldest(&mut self) -> Option<usize> {
        take_first(&mut self.oldest, &mut self.ready)
            .or_else(|| take_first(&mut self.rarest, &mut self.ready))
    }

    pub(super) fn take_rarest(&mut self) -> Option<usize> {
        take_first(&mut self.rarest, &mut self.ready)
            .or_else(|| take_first(&mut self.oldest, &mut self.ready))
    }

    pub(super) fn take_paused(&mut self) -> Option<usize> {
        self.paused.pop_front()
    }
}

fn first_indexes(waiting: &[WaitingNotification]) -> VecDeque<usize> {
    waiting.iter().take(QUEUED_MAX).map(|one| one.index).collect()
}

/// Takes the first of a side that the other side has not taken.
fn take_first(side: &mut VecDeque<usize>, ready: &mut HashSet<usize>) -> Option<usize> {
    std::iter::from_fn(|| side.pop_front()).find(|index| ready.remove(index))
}
