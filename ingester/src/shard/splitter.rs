//! Gives half of a shard's slots to a new one when it has grown too large. Runs on every replica, but acts only while it is the
//! leader.
//!
//! 1. The head holds too many series: the control group is asked for a new shard.
//! 2. The new shard has a leader: a handover is proposed to the log. It starts at the next window border that is far enough
//!    ahead for all members to learn of it.
//! 3. The log accepted the handover: it is reported to the control group.
//!
//! All steps may be repeated, also by the next leader: the log and the control group answer as they did the first time.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterSettings, ControlCommand, ControlState, ShardMap, split};
use consensus::ConsensusError;
use head::Head;
use model::{BlockRange, HashSlot, ShardId, TimestampMs};
use session::ClusterSession;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::command::ShardCommand;
use super::handover::decode_taken;
use super::replica::ShardReplica;

/// How often the head is checked, and the pause after a failed attempt.
const ROUND: Duration = Duration::from_secs(1);
/// The minimum distance to the border, as a fraction of a window.
const AHEAD_PART: i64 = 8;

/// The splitter of one shard.
pub(crate) struct ShardSplitter {
    pub(crate) replica: Arc<ShardReplica>,
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) settings: Arc<ClusterSettings>,
    /// The number of series above which the shard is split; 0 for never.
    pub(crate) series_max: u64,
}

impl ShardSplitter {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = tokio::time::sleep(ROUND) => {}
            }
            if !self.replica.group.is_leader() {
                continue;
            }
            let state = self.session.state();
            match due(&state, self.replica.shard) {
                Some(child) => self.hand_over(child).await,
                None => self.split_if_large(&state).await,
            }
        }
    }

    async fn split_if_large(&self, state: &ControlState) {
        let shard = self.replica.shard;
        let head = self.replica.head();
        let series_max = self.series_max;
        // The count of all series is cheap, and never lower than that of the shard's own.
        if series_max == 0 || split::due(state, shard, head.stats().series, series_max).is_none() {
            return;
        }
        let map = state.shard_map.clone();
        let Ok(series) = service::blocking(move || own_series(&head, &map, shard)).await else { return };
        let Some(command) = split::due(state, shard, series, series_max) else { return };
        match self.session.propose(&command).await {
            Ok(_) => info!(%shard, series, "shard too large; splitting it"),
            // Another shard may have been first.
            Err(error) => debug!(%shard, series, %error, "shard too large; cannot split it yet"),
        }
    }

    /// Proposes the handover to the log; returns the time from which it applies.
    async fn order(&self, child: ShardId) -> Result<Option<TimestampMs>, ConsensusError> {
        let group = &self.replica.group;
        let last_ms = self.replica.head().stats().max_ms.unwrap_or(TimestampMs::MIN);
        let from_ms = border_after(group.now_ms().await?.max(last_ms), self.settings.block_duration_ms);
        let order = ShardCommand::HandOver { from_ms, to: child }.encode();
        Ok(decode_taken(&group.propose(order).await?.response))
    }

    async fn hand_over(&self, child: ShardId) {
        let shard = self.replica.shard;
        let taken = match self.order(child).await {
            Ok(taken) => taken,
            Err(error) => {
                return warn!(%shard, %child, %error, "cannot hand over hash slots to the new shard; retrying");
            }
        };
        // Samples with later timestamps arrived meanwhile: the next round picks a later border.
        let Some(from_ms) = taken else { return };
        match self.session.propose(&ControlCommand::BeginShard { shard: child, from_ms }).await {
            Ok(_) => {
                info!(%shard, %child, from_ms = from_ms.0, "handing over half of the hash slots to a new shard")
            }
            Err(error) => {
                warn!(%shard, %child, %error, "cannot report the new shard to the control group; retrying")
            }
        }
    }
}

/// Counts the series of the slots that a shard owns now. Its head keeps those that it gave away for more than a window.
fn own_series(head: &Head, map: &ShardMap, shard: ShardId) -> u64 {
    head.count_series(|hash| map.shard_of_slot(HashSlot::of_hash(hash)) == Some(shard))
}

/// Returns the shard that waits for slots of this one and has a leader.
fn due(state: &ControlState, shard: ShardId) -> Option<ShardId> {
    let (child, _) = state.shard_map.unfinished().filter(|(_, origin)| origin.parent == shard)?;
    state.shard_map.shards.get(&child).filter(|placement| placement.settled).map(|_| child)
}

/// Returns the start of the next window that is far enough ahead.
fn border_after(time_ms: TimestampMs, window_ms: i64) -> TimestampMs {
    BlockRange::window_of(time_ms.saturating_add(window_ms / AHEAD_PART), window_ms).end
}

#[cfg(test)]
mod tests {
    use batch::{AppendBatch, BatchBuilder};
    use head::HeadConfig;
    use model::LabelSet;

    use super::*;

    #[test]
    fn everybody_has_time_to_hear_of_the_border() {
        assert_eq!(
            [0, 874, 875, 999, 1000].map(|time_ms| border_after(TimestampMs(time_ms), 1000)),
            [1000, 1000, 2000, 2000, 2000].map(TimestampMs)
        );
    }

    #[test]
    fn series_that_were_given_away_cause_no_second_split() {
        let head = Head::new(HeadConfig {
            out_of_order_window_ms: 0,
            future_ms_max: 0,
            series_max: 2000,
            exemplars_max: 0,
        });
        let mut batch = BatchBuilder::new();
        for number in 0..1200 {
            let series = batch.declare(&LabelSet::from_pairs([("__name__", format!("m{number}"))]));
            batch.push_declared(series, TimestampMs(1), 1.0);
        }
        head.apply(TimestampMs(1), &AppendBatch::decode(&batch.finish()).expect("a batch"));
        let parent = ShardId(1);
        let child = ShardId(2);
        let mut state = ControlState::default();
        state.apply(ControlCommand::PlaceShards { map: ShardMap::even(vec![Vec::new()]) });
        assert_eq!(own_series(&head, &state.shard_map, parent), 1200);
        state.apply(ControlCommand::SplitShard { parent, shard: child, replicas: Vec::new() });
        state.apply(ControlCommand::BeginShard { shard: child, from_ms: TimestampMs(100) });
        let kept = own_series(&head, &state.shard_map, parent);
        assert!((500..700).contains(&kept), "{kept}");
        assert_eq!(kept + own_series(&head, &state.shard_map, child), 1200);
    }
}
