//! Tracks how the heads were read within one view: the warnings for the result, and the log index that later reads must reach.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::ControlState;
use model::{NodeId, ShardId};
use parking_lot::Mutex;
use proto::store::Served;
use proto::store::served::How;
use storage::{ReadBy, ShardRead};

/// The head reads of one view.
#[derive(Debug, Default)]
pub(crate) struct HeadReads {
    /// The maximum age of the state of a replica that cannot reach a leader; zero disables such reads.
    pub(crate) age_max: Duration,
    shards: Mutex<BTreeMap<ShardId, (u64, ShardRead)>>,
}

impl HeadReads {
    pub(crate) fn new(age_max: Duration) -> Self {
        Self { age_max, shards: Mutex::default() }
    }

    /// Returns the highest index of a shard's log that a read may have seen.
    pub(crate) fn seen_index(&self, shard: ShardId) -> u64 {
        self.shards.lock().get(&shard).map_or(0, |(index, _)| *index)
    }

    /// Notes how one head was read.
    pub(crate) fn note(&self, served: &Served, state: &ControlState) {
        let by = match served.how() {
            How::Leader => ReadBy::Leader,
            How::Follower => ReadBy::Follower,
            How::Stale => ReadBy::Stale { age: Duration::from_millis(served.age_ms) },
        };
        let shard = ShardId(served.shard);
        let node = NodeId(served.node);
        let replica = state.members.get(&node).map_or_else(|| format!("node {node}"), |m| m.name.clone());
        let read = ShardRead { shard, replica, by };
        let mut shards = self.shards.lock();
        let (seen, known) = shards.entry(shard).or_insert_with(|| (served.seen_index, read.clone()));
        *seen = served.seen_index.max(*seen);
        if read.by > known.by {
            *known = read;
        }
    }

    /// Returns how each shard was read.
    pub(crate) fn report(&self) -> Vec<ShardRead> {
        self.shards.lock().values().map(|(_, read)| read.clone()).collect()
    }
}
