//! HA pairs: Prometheus servers with the same targets, of which one at a time is the source of samples.
//!
//! The first replica seen is elected. Another one replaces it after [`FAILOVER_MS`] without samples; samples of the
//! elected one are recorded only every [`NOTE_MS`], to keep the log short. Times are wall clocks of the receiving
//! nodes.
//!
//! Source of the rules and their defaults: Grafana Mimir, `-distributor.ha-tracker`.

use model::TimestampMs;
use serde::{Deserialize, Serialize};

/// Time without samples after which another replica is elected.
pub const FAILOVER_MS: i64 = 30_000;
/// Minimum interval between records of the elected replica.
pub const NOTE_MS: i64 = 15_000;
/// Maximum number of pairs.
pub(crate) const PAIRS_MAX: usize = 1_000;

/// The replica whose samples are accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectedReplica {
    /// Name of the replica.
    pub replica: String,
    /// When its samples were last recorded, ms.
    pub heard_ms: TimestampMs,
}

impl ElectedReplica {
    /// Returns whether samples of a replica change nothing now: it is elected and was recorded recently, or another one
    /// is elected.
    pub fn stands(&self, replica: &str, now_ms: TimestampMs) -> bool {
        let silent_ms = now_ms - self.heard_ms;
        silent_ms < if self.replica == replica { NOTE_MS } else { FAILOVER_MS }
    }

    /// Records samples of a replica, which may elect it.
    pub(crate) fn hear(&mut self, replica: &str, at_ms: TimestampMs) {
        if !self.stands(replica, at_ms) {
            *self = Self { replica: replica.to_owned(), heard_ms: at_ms };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_is_elected_only_after_silence() {
        let mut elected = ElectedReplica { replica: "a".into(), heard_ms: TimestampMs(0) };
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
