//! Says how short of memory the heads of this node are, and which metrics are the cause.
//!
//! Leaders act on it before a batch reaches the log ([`super::screen`]), and cutters cut early. Apply never depends on it, so
//! replicas need not agree on sizes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use head::{Head, MetricGrowth};
use model::{ShardId, TimestampMs};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::shard::HostedShards;
use crate::shard::replica::ShardReplica;

/// A head whose different labels have this size is full too. The index of its block can be twice as large, and at most 1 GiB.
pub(super) const HEAD_LABEL_BYTES_MAX: u64 = 384 << 20;
/// From this percentage of the memory limit or of that size on, the rest is kept for the metrics that did not grow much.
const NEAR_PERCENT: u64 = 90;
/// Histograms may take heads beyond their limit by a fifth.
const OVERSHOOT_DIVISOR: u64 = 5;
/// The least that heads may exceed their limit by. Small ones pass it by more than a fifth before they are reported as full.
const OVERSHOOT_BYTES_MIN: u64 = 16 << 20;
/// Main and late heads together take no new series or buckets from this percentage of the ceiling for samples on.
const COMBINED_PERCENT: u64 = 85;
/// A metric of one job is a cause if its new series take this share of a head. Ordinary ones stay below it.
const GROWTH_PERCENT_MIN: u64 = 20;
/// How long a series counts as new.
const GROWTH_SPAN_MS: i64 = 3_600_000;
/// The longest usual pause between two samples of a series.
const SAMPLE_GAP_MS_MAX: i64 = 300_000;
/// How long the causes of one head are reused.
const CAUSES_AGE_MAX: Duration = Duration::from_secs(1);
/// For how long after its last refusal a cause counts as going on.
const REFUSAL_HOLD: Duration = Duration::from_secs(60);

/// How short of memory heads are. Each level includes the measures of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HeadsPressure {
    None,
    /// Close to the limit or above it: the metrics that grew most get no new series.
    Near,
    /// Above the limit: no new series is taken, even before the report of full heads has reached the log.
    SeriesCeiling,
    /// Well above the limit: no histogram may gain buckets.
    HistogramCeiling,
    /// The process is about to run out of memory: no sample is taken.
    SampleCeiling,
}

/// The memory of this node's heads.
pub(crate) struct HeadsRoom {
    bytes_max: u64,
    ceiling_bytes: u64,
    shards: Arc<HostedShards>,
    causes: Mutex<BTreeMap<ShardId, GrowthCauses>>,
    /// The last refusal for lack of memory, and its reason.
    refusal: Mutex<Option<(Instant, String)>>,
}

/// The metrics that grew most in one head.
struct GrowthCauses {
    found_at: Instant,
    metrics: Arc<[MetricGrowth]>,
}

impl HeadsRoom {
    /// Creates the room of heads that take no new series at `bytes_max`, and no samples at `ceiling_bytes`.
    pub(crate) fn new(bytes_max: u64, ceiling_bytes: u64, shards: Arc<HostedShards>) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            ceiling_bytes,
            shards,
            causes: Mutex::default(),
            refusal: Mutex::default(),
        })
    }

    /// Returns the pressure on a shard. Takes no lock of a head.
    pub(crate) fn pressure(&self, replica: &ShardReplica) -> HeadsPressure {
        let heads_bytes = self.shards.heads_bytes();
        let own_pressure = node_pressure(heads_bytes, self.bytes_max, self.ceiling_bytes)
            .max(combined_pressure(heads_bytes + self.shards.late_bytes(), self.ceiling_bytes));
        // The full node may be a follower's. All of its heads have grown as their leaders' have since it became full.
        let follower_pressure = match replica.bytes_when_full() {
            Some(bytes) => self.follower_pressure(replica.head_bytes(), bytes),
            None => HeadsPressure::None,
        };
        own_pressure.max(follower_pressure).max(label_pressure(replica.label_bytes()))
    }

    /// Returns the pressure on a full node, by how much one of its heads has grown since it became full.
    fn follower_pressure(&self, bytes: u64, bytes_when_full: u64) -> HeadsPressure {
        // Its limits are taken to be in the same proportion as those here.
        let scaled_ceiling_bytes =
            u128::from(bytes_when_full) * u128::from(self.ceiling_bytes) / u128::from(self.bytes_max.max(1));
        let histogram_ceiling_bytes = with_overshoot(bytes_when_full);
        // For a small head the proportion would put the ceiling for samples below that for histograms.
        let ceiling_bytes = u64::try_from(scaled_ceiling_bytes)
            .unwrap_or(u64::MAX)
            .max(with_overshoot(histogram_ceiling_bytes));
        node_pressure(bytes, bytes_when_full, ceiling_bytes).max(HeadsPressure::Near)
    }

    /// Returns the metrics that grew most in a shard's head.
    pub(crate) fn causes(&self, replica: &ShardReplica) -> Arc<[MetricGrowth]> {
        let mut earlier = None;
        if let Some(cached) = self.causes.lock().get(&replica.shard) {
            if cached.found_at.elapsed() < CAUSES_AGE_MAX {
                return cached.metrics.clone();
            }
            earlier = Some(cached.metrics.clone());
        }
        // This reads the whole head, so the lock that all shards share is not held meanwhile.
        let grown = find_grown_metrics(&replica.head());
        let metrics = match earlier {
            // An explosion that is refused adds no series, so after an hour it would no longer look like growth.
            Some(earlier) if grown.is_empty() && self.recent_refusal().is_some() => earlier,
            _ => grown.into(),
        };
        let causes = GrowthCauses { found_at: Instant::now(), metrics: metrics.clone() };
        self.causes.lock().insert(replica.shard, causes);
        metrics
    }

    /// Records that something was refused for lack of memory. This raises `NornSamplesDropped` with `reason` as its text.
    pub(crate) fn note_refusal(&self, reason: &str) {
        *self.refusal.lock() = Some((Instant::now(), reason.to_owned()));
    }

    /// Returns the reason of the last refusal for lack of memory, if that was a short time ago.
    pub(crate) fn recent_refusal(&self) -> Option<String> {
        let refusal = self.refusal.lock();
        refusal.as_ref().filter(|(at, _)| at.elapsed() < REFUSAL_HOLD).map(|(_, reason)| reason.clone())
    }
}

/// Returns the metrics whose new series take a large share of a head.
fn find_grown_metrics(head: &Head) -> Vec<MetricGrowth> {
    let stats = head.stats();
    let recent_ms = stats.max_ms.unwrap_or(TimestampMs::MIN).saturating_sub(GROWTH_SPAN_MS);
    // When a window is dropped, every old series seems to begin right after it. Those are not new.
    let since_ms = recent_ms.max(stats.dropped_until_ms.saturating_add(SAMPLE_GAP_MS_MAX));
    let mut grown = head.growth_since(since_ms, GROWTH_PERCENT_MIN);
    // `up` is never blamed, since alerts on new targets need it.
    grown.retain(|growth| growth.metric != "up");
    grown
}

fn node_pressure(bytes: u64, bytes_max: u64, ceiling_bytes: u64) -> HeadsPressure {
    if bytes >= ceiling_bytes {
        HeadsPressure::SampleCeiling
    } else if bytes >= with_overshoot(bytes_max) {
        HeadsPressure::HistogramCeiling
    } else if bytes >= bytes_max.saturating_add(OVERSHOOT_BYTES_MIN) {
        HeadsPressure::SeriesCeiling
    } else if bytes >= bytes_max / 100 * NEAR_PERCENT {
        HeadsPressure::Near
    } else {
        HeadsPressure::None
    }
}

/// Returns the pressure of main and late heads together. The budget of the late ones usually prevents any, but it does not hold
/// back scrapes, nor main heads that grow later while the bucket is away.
fn combined_pressure(bytes: u64, ceiling_bytes: u64) -> HeadsPressure {
    if bytes >= ceiling_bytes {
        HeadsPressure::SampleCeiling
    } else if bytes >= ceiling_bytes / 100 * COMBINED_PERCENT {
        HeadsPressure::HistogramCeiling
    } else {
        HeadsPressure::None
    }
}

/// Returns the pressure of a head's labels. In an ingester of some gigabytes, long labels reach their limit before the memory does.
fn label_pressure(label_bytes: u64) -> HeadsPressure {
    if label_bytes >= HEAD_LABEL_BYTES_MAX / 100 * NEAR_PERCENT {
        HeadsPressure::Near
    } else {
        HeadsPressure::None
    }
}

fn with_overshoot(bytes: u64) -> u64 {
    bytes.saturating_add((bytes / OVERSHOOT_DIVISOR).max(OVERSHOOT_BYTES_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pressure_rises_with_the_memory_of_the_heads() {
        for (mebibytes, expected) in [
            (899, HeadsPressure::None),
            (900, HeadsPressure::Near),
            (1015, HeadsPressure::Near),
            (1016, HeadsPressure::SeriesCeiling),
            (1199, HeadsPressure::SeriesCeiling),
            (1200, HeadsPressure::HistogramCeiling),
            (1600, HeadsPressure::SampleCeiling),
        ] {
            assert_eq!(node_pressure(mebibytes << 20, 1000 << 20, 1600 << 20), expected, "{mebibytes}");
        }
        assert_eq!(node_pressure(1 << 40, u64::MAX, u64::MAX), HeadsPressure::None);
    }

    #[test]
    fn a_full_follower_has_both_ceilings() {
        let room = HeadsRoom::new(1000 << 20, 1600 << 20, Arc::new(HostedShards::new(400 << 20)));
        for (mebibytes, when_full, expected) in [
            (100, 100, HeadsPressure::Near),
            (120, 100, HeadsPressure::HistogramCeiling),
            (160, 100, HeadsPressure::SampleCeiling),
            (10, 1, HeadsPressure::Near),
        ] {
            assert_eq!(room.follower_pressure(mebibytes << 20, when_full << 20), expected, "{mebibytes}");
        }
    }

    #[test]
    fn the_cause_is_refused_before_labels_fill_a_head() {
        assert_eq!(label_pressure(340 << 20), HeadsPressure::None);
        assert_eq!(label_pressure(350 << 20), HeadsPressure::Near);
    }
}
