//! Keeps the shards close together in sample time while they send a backlog.
//!
//! Prometheus refuses a sample that is an hour older than its newest one, of whichever series. So a shard sends a slice only if it ends
//! at most [`LEAD_MS_MAX`] after the next sample of every other shard. The shard with the oldest sample never waits. No shard waits for
//! one that it has left behind already, or that has made no progress for [`STUCK_AFTER`] although the receiver answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::ControlState;
use futures::future::join_all;
use model::{ShardId, TimeRange, TimestampMs};
use proto::control::{GroupStatus, ReceiverProgress};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::sender::{ReceiverSender, SendingError};
use crate::membership::peer_status::replicas_at;

/// More than a slice, so that shards send side by side, and less than Prometheus's hour.
const LEAD_MS_MAX: i64 = 50 * 60_000;
/// Longer than an election, and than a request with the default timeout.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// How often a waiting shard asks the others.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often it checks that the receiver answers.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// For how long their answers serve slices of current samples.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);
/// A slice of current samples begins at most this long ago.
const CURRENT_MS_MAX: i64 = 10 * 60_000;
/// A leader with more entries to apply is still replaying its log, so its positions are old.
const UNAPPLIED_ENTRIES_MAX: u64 = 64;

/// What a sender remembers of its place among the shards.
#[derive(Default)]
pub(super) struct ShardOrder {
    /// The newest time that it has been allowed to send.
    allowed_ms: Option<TimestampMs>,
    /// When it last asked the others, and the time up to which their answers let it send.
    last_answer: Option<(Instant, TimestampMs)>,
}

/// Where another shard continues. The order is that of the times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct NextSample {
    /// `None` if the shard has no leader that answers.
    time_ms: Option<TimestampMs>,
    shard: ShardId,
    series: u64,
}

impl NextSample {
    fn allows(&self, slice: TimeRange) -> bool {
        self.time_ms
            .is_some_and(|time_ms| slice.start <= time_ms || slice.end <= time_ms.saturating_add(LEAD_MS_MAX))
    }
}

impl ReceiverSender {
    /// Waits until a slice would make the receiver refuse no sample of another shard.
    pub(super) async fn wait_for_other_shards(&self, slice: TimeRange, order: &mut ShardOrder) {
        let began_ms = TimestampMs::now();
        let is_current = slice.start >= began_ms - CURRENT_MS_MAX;
        let is_known = order
            .last_answer
            .is_some_and(|(at, until_ms)| at.elapsed() < ANSWER_LIFETIME && slice.end <= until_ms);
        if !(is_current && is_known) {
            let passed_ms = order.allowed_ms.map(|allowed_ms| allowed_ms.saturating_sub(LEAD_MS_MAX));
            let counts = |next: &NextSample| match next.time_ms {
                Some(time_ms) => Some(time_ms) >= passed_ms,
                // A shard that is down must not delay every round of the others.
                None => !is_current || passed_ms.is_none(),
            };
            let slowest_ms = self.wait_for_slowest(slice, began_ms, counts).await;
            order.last_answer = Some((Instant::now(), slowest_ms.saturating_add(LEAD_MS_MAX)));
        }
        order.allowed_ms = order.allowed_ms.max(Some(slice.end));
    }

    /// Returns the time at which the slowest shard that counts continues, once that allows the slice or the shard is stuck.
    async fn wait_for_slowest(
        &self,
        slice: TimeRange,
        began_ms: TimestampMs,
        counts: impl Fn(&NextSample) -> bool,
    ) -> TimestampMs {
        let mut last_seen = None;
        let mut unchanged_since = Instant::now();
        let mut probed_at = Instant::now();
        loop {
            let others = self.ask_next_samples(began_ms).await;
            let Some(slowest) = others.into_iter().filter(&counts).min() else { return began_ms };
            if slowest.allows(slice) {
                return slowest.time_ms.unwrap_or(began_ms).min(began_ms);
            }
            if last_seen.replace(slowest) != Some(slowest) {
                unchanged_since = Instant::now();
            } else if probed_at.max(unchanged_since).elapsed() >= PROBE_INTERVAL {
                // While the receiver is away, every shard is stuck. One that went on then would overtake the others when it returns.
                if !self.client.is_answering().await {
                    unchanged_since = Instant::now();
                }
                probed_at = Instant::now();
                if unchanged_since.elapsed() >= STUCK_AFTER {
                    warn!(shard = %self.shard.replica.shard, remote = self.name(), stuck_shard = %slowest.shard, "no longer waiting for a stuck shard; the receiver may refuse its samples as too old");
                    return slice.end;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the other shards where they continue. Samples that were stored after `stored_ms` do not count, so the wait for them ends.
    async fn ask_next_samples(&self, stored_ms: TimestampMs) -> Vec<NextSample> {
        let state = self.shard.feed.state();
        let map = &state.shard_map;
        let others = map.shards.keys().copied();
        let others: BTreeSet<ShardId> = others
            .filter(|shard| *shard != self.shard.replica.shard && map.begun_ms(*shard).is_some())
            .collect();
        let mut leaders = self.ask_leaders(&state, &others).await;
        let mut found = Vec::new();
        for shard in others {
            let Some(progress) = leaders.remove(&shard) else {
                found.push(NextSample { time_ms: None, shard, series: 0 });
                continue;
            };
            if progress.waiting_since_ms.is_some_and(|since_ms| since_ms <= stored_ms.0) {
                let time_ms = Some(read_next_ms(&progress).max(self.first_sendable_ms()));
                found.push(NextSample { time_ms, shard, series: progress.next_series });
            }
        }
        found
    }

    /// Checks that the shards which had this one's series before have sent those series' earlier samples.
    pub(super) async fn check_parents(&self, since_ms: TimestampMs) -> Result<(), SendingError> {
        let state = self.shard.feed.state();
        let mut shard = self.shard.replica.shard;
        let begun_ms = state.shard_map.begun_ms(shard).unwrap_or(TimestampMs::MAX);
        while let Some(origin) = state.shard_map.origins.get(&shard) {
            shard = origin.parent;
            let progress = self.ask_leaders(&state, &[shard].into()).await.remove(&shard);
            let progress = progress.ok_or(SendingError::ParentBehind(shard))?;
            let has_earlier = progress.waiting_since_ms.is_some_and(|parent_ms| parent_ms <= since_ms.0);
            if has_earlier && read_next_ms(&progress) < begun_ms {
                return Err(SendingError::ParentBehind(shard));
            }
        }
        Ok(())
    }

    /// Returns what the leaders of some shards report about this receiver. A shard without a leader that answers is absent.
    async fn ask_leaders(
        &self,
        state: &ControlState,
        shards: &BTreeSet<ShardId>,
    ) -> BTreeMap<ShardId, ReceiverProgress> {
        let placements = shards.iter().filter_map(|shard| state.shard_map.shards.get(shard));
        let nodes = placements.flat_map(|placement| placement.replicas.iter().chain(&placement.leaving));
        let members = nodes.filter_map(|node| state.members.get(node)).filter(|member| member.live);
        let addresses: BTreeSet<&str> = members.map(|member| member.grpc_address.as_str()).collect();
        let requests = addresses.into_iter().map(|address| replicas_at(&self.shard.session, address));
        let mut statuses: Vec<GroupStatus> =
            join_all(requests).await.into_iter().flatten().flatten().collect();
        statuses.retain(|status| {
            status.state == "leader" && status.applied_index + UNAPPLIED_ENTRIES_MAX >= status.last_log_index
        });
        statuses.sort_by_key(|status| status.term);
        let mut leaders = BTreeMap::new();
        for status in statuses {
            let progress = status.receivers.into_iter().find(|progress| progress.name == self.name());
            leaders.insert(ShardId(status.group), progress.unwrap_or_default());
        }
        leaders
    }
}

/// Returns the time of a shard's next sample. A leader of 0.9.0 only says when that was stored.
fn read_next_ms(progress: &ReceiverProgress) -> TimestampMs {
    progress.next_ms.or(progress.waiting_since_ms).map_or(TimestampMs::MAX, TimestampMs)
}
