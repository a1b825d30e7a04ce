//! Decides which exemplar is evicted. The choice follows from what a snapshot holds, so all replicas choose alike.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The positions of each owner's exemplars, from old to new.
#[derive(Debug, Default)]
pub(super) struct OwnerQueues {
    /// No queue is empty.
    by_owner: BTreeMap<Arc<str>, VecDeque<u32>>,
    by_length: BTreeSet<(usize, Arc<str>)>,
}

impl OwnerQueues {
    pub(super) fn push(&mut self, owner: &str, position: u32) {
        let owner =
            self.by_owner.get_key_value(owner).map_or_else(|| owner.into(), |(known, _)| Arc::clone(known));
        let queue = self.by_owner.entry(Arc::clone(&owner)).or_default();
        self.by_length.remove(&(queue.len(), Arc::clone(&owner)));
        queue.push_back(position);
        self.by_length.insert((queue.len(), owner));
    }

    /// Takes the oldest position of the longest queue. Among equal ones, the owner that needs the room gives it.
    ///
    /// # Panics
    /// When no position is taken.
    pub(super) fn evict_for(&mut self, owner: &str) -> u32 {
        let (length, largest) = self.by_length.last().cloned().expect("a full ring has an owner");
        let own = self.by_owner.get_key_value(owner).filter(|(_, queue)| queue.len() == length);
        let loser = own.map_or(largest, |(name, _)| Arc::clone(name));
        let position =
            self.by_owner.get_mut(&loser).and_then(VecDeque::pop_front).expect("no queue is empty");
        self.by_length.remove(&(length, Arc::clone(&loser)));
        if length == 1 {
            self.by_owner.remove(&loser);
        } else {
            self.by_length.insert((length - 1, loser));
        }
        position
    }
}
