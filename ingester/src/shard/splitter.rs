//! Gives half of a shard's slots to a new one when it has grown too large. Runs on every replica, but acts only while it is the
//! leader.
//!
//! 1. A split is due ([`cluster::growth`]): the control group is asked for a new shard.
//! 2. The new shard has a leader: a handover is proposed to the log. It starts at the next window border that is far enough
//!    ahead for all members to learn of it.
//! 3. The log accepted the handover: it is reported to the control group.
//!
//! All steps may be repeated, also by the next leader: the log and the control group answer as they did the first time.

use std::sync::Arc;
use std::time::Duration;

use cluster::growth::{self, NoMoreShards};
use cluster::{ClusterSettings, ControlCommand, ControlState, split};
use consensus::ConsensusError;
use model::{BlockRange, ShardId, TimestampMs};
use session::KnownSession;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::command::ShardCommand;
use super::handover::decode_taken;
use super::replica::ShardReplica;

/// How often the head is checked, and the pause after a failed attempt.
const ROUND: Duration = Duration::from_secs(1);
/// The minimum distance to the border, as a fraction of a window.
const AHEAD_PART: i64 = 8;
/// How long a count of series by slot stays in use, for each million series: counting reads them all.
const COUNT_LIFETIME_PER_MILLION: Duration = Duration::from_secs(10);

/// The splitter of one shard.
pub(crate) struct ShardSplitter {
    pub(crate) replica: Arc<ShardReplica>,
    pub(crate) session: KnownSession,
    pub(crate) settings: Arc<ClusterSettings>,
}

/// What a splitter remembers between rounds.
#[derive(Default)]
struct SplitterMemory {
    series_by_slot: Vec<u64>,
    count_expires: Option<Instant>,
    has_warned: bool,
}

impl ShardSplitter {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), crate::IngesterError> {
        let mut states = self.session.watch();
        let mut memory = SplitterMemory::default();
        loop {
            // Each step follows the last at once, so that many splits are done before one border.
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.replica.group.ticks().next(ROUND) => {}
                Ok(()) = states.changed() => {}
            }
            if !self.replica.group.is_leader() {
                continue;
            }
            let state = self.session.state();
            match due(&state, self.replica.shard) {
                Some(child) => self.hand_over(child).await,
                None if state.shard_map.unfinished().is_none() => {
                    self.split_if_due(&state, &mut memory).await
                }
                None => {}
            }
        }
    }

    async fn split_if_due(&self, state: &ControlState, memory: &mut SplitterMemory) {
        let Some(rule) = crate::control_group::settings::find_growth_rule(&self.session) else { return };
        let shard = self.replica.shard;
        let head = self.replica.head();
        let now_ms = TimestampMs::now();
        // The count of all series is cheap, and never lower than that of some slots.
        let series = head.stats().series;
        if !growth::held_by(state, shard, now_ms).any(|held| rule.wants_split(state, held, series)) {
            return;
        }
        if memory.count_expires.is_none_or(|expires| expires <= Instant::now()) {
            let Ok(counts) = service::blocking(move || head.series_by_slot()).await else { return };
            memory.series_by_slot = counts;
            memory.count_expires =
                Some(Instant::now() + COUNT_LIFETIME_PER_MILLION.mul_f64(series as f64 / 1e6));
        }
        match rule.due(state, shard, &memory.series_by_slot, now_ms) {
            Ok(Some(command)) => match self.session.propose(&command).await {
                Ok(_) => info!(%shard, series, "splitting a shard"),
                // Another shard may have been first, or there is no room, which the control leader reports.
                Err(error) => debug!(%shard, series, %error, "cannot split a shard yet"),
            },
            Err(NoMoreShards) if !std::mem::replace(&mut memory.has_warned, true) => {
                let shards = split::SHARDS_MAX;
                warn!(%shard, series, shards, "shard too large, and the cluster has the most shards; move series to another cluster");
            }
            Ok(None) | Err(NoMoreShards) => {}
        }
    }

    /// Proposes the handover to the log; returns the time from which it applies.
    async fn order(&self, child: ShardId) -> Result<Option<TimestampMs>, ConsensusError> {
        let group = &self.replica.group;
        let last_ms = self.replica.head().stats().max_ms.unwrap_or(TimestampMs::MIN);
        let from_ms = border_after(group.now_ms().await?.max(last_ms), self.settings.block_duration_ms);
        // A shard cannot give slots before it has them.
        let begun_ms = self.session.state().shard_map.begun_ms(self.replica.shard).unwrap_or(from_ms);
        let order = ShardCommand::HandOver { from_ms: from_ms.max(begun_ms), to: child }.encode();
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
    use super::*;

    #[test]
    fn everybody_has_time_to_hear_of_the_border() {
        assert_eq!(
            [0, 874, 875, 999, 1000].map(|time_ms| border_after(TimestampMs(time_ms), 1000)),
            [1000, 1000, 2000, 2000, 2000].map(TimestampMs)
        );
    }
}
