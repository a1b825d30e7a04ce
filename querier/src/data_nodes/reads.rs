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
    shards: Mutex<BTreeMap<ShardId, ShardHistory>>,
}

/// What the reads of one shard have returned so far.
#[derive(Debug)]
struct ShardHistory {
    /// A stale replica must have applied this index, or the query would see samples disappear.
    seen_index: u64,
    /// The read with the weakest guarantee, which decides whether the result gets a warning.
    weakest_read: ShardRead,
}

impl HeadReads {
    pub(crate) fn new(age_max: Duration) -> Self {
        Self { age_max, shards: Mutex::default() }
    }

    /// Returns the highest index of a shard's log that a read may have seen.
    pub(crate) fn seen_index(&self, shard: ShardId) -> u64 {
        self.shards.lock().get(&shard).map_or(0, |history| history.seen_index)
    }

    /// Records how one head was read.
    pub(crate) fn record(&self, served: &Served, state: &ControlState) {
        let by = match served.how() {
            How::Leader => ReadBy::Leader,
            How::Follower => ReadBy::Follower,
            How::Stale => ReadBy::Stale { age: Duration::from_millis(served.age_ms) },
        };
        let shard = ShardId(served.shard);
        let node = NodeId(served.node);
        let replica =
            state.members.get(&node).map_or_else(|| format!("node {node}"), |member| member.name.clone());
        let read = ShardRead { shard, replica, by };
        let mut shards = self.shards.lock();
        let history = shards
            .entry(shard)
            .or_insert_with(|| ShardHistory { seen_index: served.seen_index, weakest_read: read.clone() });
        history.seen_index = history.seen_index.max(served.seen_index);
        if read.by > history.weakest_read.by {
            history.weakest_read = read;
        }
    }

    /// Returns how each shard was read.
    pub(crate) fn report(&self) -> Vec<ShardRead> {
        self.shards.lock().values().map(|history| history.weakest_read.clone()).collect()
    }
}
