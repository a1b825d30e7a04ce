//! Notices for all groups of a ruler that samples have arrived late, as when a sender delivers its backlog.
//!
//! It asks each shard about all metrics. Only where something was late does a group ask about its own ([`super::LateInput`]), so the
//! usual cost does not grow with the number of groups.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures::future::join_all;
use model::{ShardId, TimestampMs};
use parking_lot::Mutex;
use session::{KnownSession, ShardMark};
use tracing::{debug, info};

use crate::delete_mark::DeleteMark;

/// How often the shards are asked.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// A sample is late if it was this old when the round before its arrival began. Those of cAdvisor are usually a third as old.
pub(super) const LATE_MS: i64 = 60_000;
/// How many arrivals are kept for groups that have not seen them: over a minute of them in the largest cluster.
const ARRIVALS_MAX: usize = 2048;

/// Late samples have arrived in one shard during one round.
#[derive(Clone)]
pub(super) struct LateArrival {
    /// Counts the arrivals from 1.
    pub(super) number: u64,
    /// The shard's mark before that round.
    pub(super) since: ShardMark,
    /// Changes since then of samples before this time are late.
    pub(super) late_before_ms: TimestampMs,
}

/// The recent arrivals, the oldest first.
#[derive(Default)]
pub(crate) struct LateArrivals(Mutex<VecDeque<LateArrival>>);

/// How far a shard has been examined.
struct ShardPosition {
    mark: ShardMark,
    /// Samples from before this time that arrive after the mark are late.
    late_before_ms: TimestampMs,
    delete_mark: DeleteMark,
}

impl LateArrivals {
    /// Returns the number of the newest arrival, or 0.
    pub(super) fn newest_number(&self) -> u64 {
        self.0.lock().back().map_or(0, |arrival| arrival.number)
    }

    /// Returns the arrivals after the one with this number.
    pub(super) fn list_after(&self, number: u64) -> Vec<LateArrival> {
        self.0.lock().iter().filter(|arrival| arrival.number > number).cloned().collect()
    }

    /// Asks the shards for as long as it is polled.
    pub(crate) async fn watch(&self, session: &KnownSession) {
        let mut positions = BTreeMap::<ShardId, ShardPosition>::new();
        loop {
            let shards = session.active_shards().into_iter();
            let asked = shards.map(|shard| self.advance(session, shard, positions.remove(&shard)));
            positions = join_all(asked).await.into_iter().flatten().map(|at| (at.mark.shard(), at)).collect();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Notes what has arrived late in a shard since a position, and returns the next one.
    async fn advance(
        &self,
        session: &KnownSession,
        shard: ShardId,
        position: Option<ShardPosition>,
    ) -> Option<ShardPosition> {
        let next_late_before_ms = TimestampMs::now().saturating_sub(LATE_MS);
        let delete_mark = DeleteMark::read(&session.state());
        let changes = match session.changes_since(shard, position.as_ref().map(|at| &at.mark), &[]).await {
            Ok(changes) => changes,
            Err(error) => {
                // The shard takes no samples then, and the old mark covers whatever it takes until the next round.
                debug!(%error, "cannot look for late samples; retrying");
                return position;
            }
        };
        // A shard counts a delete as a change too, so a round with one says nothing about late samples.
        if let Some(position) = position
            && position.delete_mark.is_current(&session.state())
        {
            match changes.unchanged_until_ms {
                Some(until_ms) if until_ms < position.late_before_ms => {
                    self.add_arrival(position.mark, position.late_before_ms)
                }
                Some(_) => {}
                None => {
                    info!(%shard, "a replica has restarted or is away; late input of the last seconds is not shown");
                }
            }
        }
        Some(ShardPosition { mark: changes.mark, late_before_ms: next_late_before_ms, delete_mark })
    }

    fn add_arrival(&self, since: ShardMark, late_before_ms: TimestampMs) {
        let mut arrivals = self.0.lock();
        let number = arrivals.back().map_or(0, |arrival| arrival.number) + 1;
        if arrivals.len() == ARRIVALS_MAX {
            arrivals.pop_front();
        }
        arrivals.push_back(LateArrival { number, since, late_before_ms });
    }
}
