//! Limits on the number of series per value of a label, and each shard's share of them.
//!
//! 1. Once more than half of the ingesters have loaded the same limits, one of them copies them to the control state
//!    ([`crate::ControlCommand::SetSeriesLimits`]).
//! 2. The leader of each shard writes the shard's limits to its log ([`ShardLimits`]), so that all replicas refuse the
//!    same series.
//!
//! Series are spread over shards by a hash, so each shard gets a share of every limit in proportion to its slots.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::ids::SLOT_COUNT;
use model::{NodeId, ShardId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::error::{FormatError, decode_json};
use crate::{ControlResponse, ControlState, ShardMap, StateError};

/// Maximum number of values with their own limit.
pub const OVERRIDES_MAX: usize = 10_000;

/// How many series a head can hold. The memory for heads is the usual limit: a shard must
/// take all series until its splits begin.
pub const SHARD_CAPACITY: u64 = 16_000_000;

/// Limits on the number of series; 0 means unlimited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesLimits {
    /// Label whose values have limits; empty if there are none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub label: String,
    /// Limit for each value without an override.
    #[serde(default)]
    pub series: u64,
    /// Limits for particular values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub overrides: BTreeMap<String, u64>,
    /// Limit on all series together.
    #[serde(default)]
    pub total: u64,
}

impl SeriesLimits {
    /// Their key in the configuration.
    pub const KEY: &str = "norn.limits";

    /// Returns the limit for a value.
    pub fn for_value(&self, value: &str) -> u64 {
        self.overrides.get(value).copied().unwrap_or(self.series)
    }

    /// Returns whether nothing is limited; for serde.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Limits for the head of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardLimits {
    /// Limits of the whole cluster.
    #[serde(flatten)]
    pub limits: Arc<SeriesLimits>,
    /// Number of slots, of 4,096, whose series the head holds.
    pub slots: u16,
    /// Whether the heads on a node of this shard have reached their memory limit: no series is added then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_full: bool,
    /// How many series the head can hold; `None` for the two million of earlier releases. Level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u64>,
    /// Whether series that have ended leave the limits. Level 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exempts_ended: bool,
    /// Whether series with only late samples stay out of the main head, and so out of its limits. Level 8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exempts_late: bool,
}

impl ShardLimits {
    /// Returns one shard's share of a limit. It exceeds the exact proportion by a tenth, or by three standard
    /// deviations if the limit is small, since a hash spreads series unevenly.
    pub fn part(&self, limit: u64) -> u64 {
        if self.slots == SLOT_COUNT {
            return limit;
        }
        let mean = (u128::from(limit) * u128::from(self.slots)).div_ceil(u128::from(SLOT_COUNT)) as u64;
        mean + (mean / 10).max(3 * mean.isqrt())
    }

    /// Returns the encoding, JSON like that of commands.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are text")
    }

    /// Decodes limits.
    ///
    /// # Errors
    /// [`FormatError::Malformed`] if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode_json(bytes, "shard limits")
    }
}

impl ControlState {
    pub(crate) fn set_series_limits(&mut self, limits: SeriesLimits) -> Result<ControlResponse, StateError> {
        let overrides = limits.overrides.len();
        if overrides > OVERRIDES_MAX {
            let text = format!("{overrides} values have limits of their own, more than {OVERRIDES_MAX}");
            return Err(StateError::Limit(text));
        }
        self.series_limits = Arc::new(limits);
        Ok(ControlResponse::Done)
    }

    /// Returns the limits for a shard's log.
    pub fn shard_limits(&self, shard: ShardId) -> ShardLimits {
        let hosts = self.shard_map.shards.get(&shard);
        let is_full = |node: NodeId| self.members.get(&node).is_some_and(|member| member.heads_full);
        let is_full = hosts.is_some_and(|placement| placement.hosts().any(is_full));
        let unlimited =
            ShardLimits { capacity: Some(SHARD_CAPACITY), exempts_late: true, ..ShardLimits::default() };
        if !is_full && self.series_limits.is_default() {
            return unlimited;
        }
        let published_ms = self.catalogue.published_until_ms(shard);
        let slots = self.shard_map.slots_held(shard, published_ms);
        let exempts_ended = !self.series_limits.is_default();
        ShardLimits { limits: Arc::clone(&self.series_limits), slots, is_full, exempts_ended, ..unlimited }
    }
}

impl ShardMap {
    /// Counts the slots whose series a shard's head holds: its own, and those it handed over but has not published yet.
    pub(crate) fn slots_held(&self, shard: ShardId, published_ms: TimestampMs) -> u16 {
        let given = self.origins.iter().filter(|(_, origin)| {
            origin.parent == shard && origin.from_ms.is_some_and(|from_ms| published_ms <= from_ms)
        });
        // Slots that a child has handed over since belonged to the parent before.
        let given: u16 = given.map(|(child, _)| self.slots_held(*child, TimestampMs::MIN)).sum();
        self.run_of(shard).map_or(0, |(first, end)| end - first) + given
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> SeriesLimits {
        SeriesLimits {
            label: "namespace".to_owned(),
            series: 1000,
            overrides: BTreeMap::from([("payments".to_owned(), 5000)]),
            total: 0,
        }
    }

    #[test]
    fn the_parts_of_all_shards_add_up_to_a_little_more_than_the_limit() {
        for (limit, slots, expected) in [
            (1000, SLOT_COUNT, 1000),
            (1_000_000, 1024, 275_000),
            (1000, 1024, 250 + 45),
            (1, 1024, 1 + 3),
            (0, 1024, 0),
            (u64::MAX, 2048, (1 << 63) + (1 << 63) / 10),
        ] {
            let shard = ShardLimits { slots, ..ShardLimits::default() };
            assert_eq!(shard.part(limit), expected, "{limit} with {slots} slots");
        }
    }

    #[test]
    fn a_shard_counts_slots_until_it_has_published_their_series() {
        let mut map = ShardMap::even(vec![vec![NodeId(1)]]);
        for (shard, from_ms) in [(2, 100), (3, 200)] {
            map.split(ShardId(1), ShardId(shard), vec![NodeId(1)]).expect("it can be split");
            map.begin(ShardId(shard), TimestampMs(from_ms)).expect("it is placed");
        }
        map.split(ShardId(2), ShardId(4), vec![NodeId(1)]).expect("it can be split");
        map.begin(ShardId(4), TimestampMs(300)).expect("it is placed");
        let held = |shard, published_ms| map.slots_held(ShardId(shard), published_ms);
        assert_eq!(
            [held(1, TimestampMs(100)), held(1, TimestampMs(101)), held(1, TimestampMs(201))],
            [4096, 2048, 1024]
        );
        assert_eq!(
            [held(2, TimestampMs(300)), held(2, TimestampMs(301)), held(4, TimestampMs(0))],
            [2048, 1024, 1024]
        );
    }

    #[test]
    fn what_a_log_is_told_has_golden_bytes() {
        let exempting = ShardLimits { slots: 7, exempts_ended: true, ..ShardLimits::default() };
        let golden = br#"{"series":0,"total":0,"slots":7,"exempts_ended":true}"#;
        assert_eq!(exempting.encode(), golden);
        assert_eq!(ShardLimits::decode(golden).ok(), Some(exempting));
        let reported =
            ShardLimits { limits: Arc::new(limits()), slots: 1024, is_full: true, ..ShardLimits::default() };
        let golden = r#"{"label":"namespace","series":1000,"overrides":{"payments":5000},"total":0,"slots":1024,"is_full":true}"#;
        assert_eq!(String::from_utf8(reported.encode()).as_deref(), Ok(golden));
        assert_eq!(ShardLimits::decode(golden.as_bytes()), Ok(reported));
        assert!(ShardLimits::decode(b"{}").is_err());
        assert_eq!((limits().for_value("payments"), limits().for_value("other")), (5000, 1000));
    }
}
