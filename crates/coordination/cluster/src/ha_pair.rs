//! HA pairs: Prometheus servers with the same targets, of which one at a time is the source of samples.
//!
//! The first replica seen is elected. Another one replaces it after [`FAILOVER_MS`] without samples; samples of the
//! elected one are recorded only every [`NOTE_MS`], to keep the log short. Times are wall clocks of the receiving
//! nodes. A pair that was silent that long is forgotten when a new one needs its place: its next replica would be elected anyway.
//!
//! From level 4 on, samples are accepted by their own time: see `spans`.
//!
//! Source of the rules and their defaults: Grafana Mimir, `-distributor.ha-tracker`.

mod spans;

use std::sync::Arc;

use model::TimestampMs;
use serde::{Deserialize, Serialize};

pub use self::spans::{HaReport, HaSpan};
use crate::{ClusterLevel, ControlResponse, ControlState, StateError};

/// Time without samples after which another replica is elected.
pub const FAILOVER_MS: i64 = 30_000;
/// Minimum interval between records of the elected replica.
pub const NOTE_MS: i64 = 15_000;
/// Maximum number of pairs.
pub const PAIRS_MAX: usize = 1_000;

/// The replica whose samples are accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectedReplica {
    /// Name of the replica.
    pub replica: String,
    /// When its samples were last recorded, ms.
    pub heard_ms: TimestampMs,
    /// When it was elected, ms; `None` before level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elected_ms: Option<TimestampMs>,
    /// The version of the control state that last changed this; `None` before level 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Whose samples are stored for which time, ascending; the last span is the elected replica's. Empty before level 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spans: Vec<HaSpan>,
}

impl ElectedReplica {
    /// Returns a replica that was heard at a time, without spans.
    pub fn new(replica: &str, heard_ms: TimestampMs) -> Self {
        Self { replica: replica.to_owned(), heard_ms, ..Self::default() }
    }

    /// Returns whether samples of a replica change nothing now: it is elected and was recorded recently, or another one
    /// is elected.
    pub fn stands(&self, replica: &str, now_ms: TimestampMs) -> bool {
        let silent_ms = now_ms - self.heard_ms;
        silent_ms < if self.replica == replica { NOTE_MS } else { FAILOVER_MS }
    }

    /// Returns whether any replica would be elected now.
    pub fn is_silent(&self, now_ms: TimestampMs) -> bool {
        now_ms - self.heard_ms >= FAILOVER_MS
    }

    /// Records samples of a replica, which may elect it.
    pub(crate) fn hear(&mut self, replica: &str, at_ms: TimestampMs) {
        if !self.stands(replica, at_ms) {
            *self = Self::new(replica, at_ms);
        }
    }
}

impl ControlState {
    /// Checks that an HA pair is known, or can be added.
    ///
    /// # Errors
    /// [`StateError::Limit`] when there are too many pairs, and none can be forgotten.
    pub fn check_room_for_pair(&self, pair: &str, at_ms: TimestampMs) -> Result<(), StateError> {
        let count = self.ha_pairs.len();
        let can_forget = || {
            self.level >= ClusterLevel::HA_PAIR_NAMES
                && self.ha_pairs.values().any(|one| one.is_silent(at_ms))
        };
        if count < PAIRS_MAX || self.ha_pairs.contains_key(pair) || can_forget() {
            return Ok(());
        }
        Err(StateError::Limit(format!("the limit of {count} HA pairs is reached")))
    }

    pub(crate) fn hear_replica(
        &mut self,
        pair: String,
        replica: &str,
        at_ms: TimestampMs,
    ) -> Result<ControlResponse, StateError> {
        self.make_room_for_pair(&pair, at_ms)?;
        let elected = Arc::make_mut(&mut self.ha_pairs)
            .entry(pair)
            .or_insert_with(|| ElectedReplica::new(replica, at_ms));
        elected.hear(replica, at_ms);
        Ok(ControlResponse::Elected { replica: elected.replica.clone() })
    }

    pub(crate) fn hear_samples(
        &mut self,
        pair: String,
        report: &HaReport,
    ) -> Result<ControlResponse, StateError> {
        self.make_room_for_pair(&pair, report.at_ms)?;
        let elected = Arc::make_mut(&mut self.ha_pairs).entry(pair).or_default();
        if let Some(changed) = elected.after(report) {
            *elected = ElectedReplica { version: Some(self.version), ..changed };
        }
        Ok(ControlResponse::HaPair(elected.clone()))
    }

    fn make_room_for_pair(&mut self, pair: &str, at_ms: TimestampMs) -> Result<(), StateError> {
        self.check_room_for_pair(pair, at_ms)?;
        if self.ha_pairs.len() >= PAIRS_MAX && !self.ha_pairs.contains_key(pair) {
            Arc::make_mut(&mut self.ha_pairs).retain(|_, elected| !elected.is_silent(at_ms));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_pairs_make_room_once_all_members_agree_on_that() {
        let hear = |state: &mut ControlState, pair: &str, at_ms| {
            state.hear_replica(pair.to_owned(), "a", TimestampMs(at_ms)).is_ok()
        };
        let mut state = ControlState::default();
        assert!((0..PAIRS_MAX).all(|pair| hear(&mut state, &pair.to_string(), 0)));
        assert!(hear(&mut state, "7", NOTE_MS));
        state.level = ClusterLevel(3);
        assert!(!hear(&mut state, "new", FAILOVER_MS));
        state.level = ClusterLevel::HA_PAIR_NAMES;
        assert!(!hear(&mut state, "new", FAILOVER_MS - 1));
        assert_eq!(state.ha_pairs.len(), PAIRS_MAX);
        assert!(hear(&mut state, "new", FAILOVER_MS));
        assert_eq!(state.ha_pairs.keys().collect::<Vec<_>>(), ["7", "new"]);
    }

    #[test]
    fn another_is_elected_only_after_silence() {
        let mut elected = ElectedReplica::new("a", TimestampMs(0));
        for (replica, at_ms, expected) in [
            ("a", NOTE_MS - 1, ("a", 0)),
            ("b", NOTE_MS, ("a", 0)),
            ("a", NOTE_MS, ("a", NOTE_MS)),
            ("b", NOTE_MS + FAILOVER_MS - 1, ("a", NOTE_MS)),
            ("b", NOTE_MS + FAILOVER_MS, ("b", NOTE_MS + FAILOVER_MS)),
            ("a", NOTE_MS + FAILOVER_MS, ("b", NOTE_MS + FAILOVER_MS)),
            // A node with a slow clock elects no other replica.
            ("a", 0, ("b", NOTE_MS + FAILOVER_MS)),
        ] {
            elected.hear(replica, TimestampMs(at_ms));
            assert_eq!((elected.replica.as_str(), elected.heard_ms.0), expected, "{replica} at {at_ms}");
        }
    }
}
