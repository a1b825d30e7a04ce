//! Notices standbys whose series are no duplicates: servers with different targets that count as one HA pair.
//!
//! Now and then one dropped series of each standby is remembered, and looked up in its shard a little later. Only series of shards
//! with a replica on this ingester are chosen.

use std::collections::BTreeMap;

use cluster::ha_pair::PAIRS_MAX;
use model::{LabelSet, TimestampMs};

/// How long the elected replica has to send a series, and the interval between the checks of a standby.
const CHECK_INTERVAL_MS: i64 = 30_000;
/// How many series in a row must be missing. Single ones are: replicas discover targets at different times.
const MISSES_MIN: u32 = 4;
/// Maximum number of standbys that are watched; then all are forgotten.
const STANDBYS_MAX: usize = 4 * PAIRS_MAX;
/// A series with more bytes of labels is not remembered.
const LABEL_BYTES_MAX: usize = 4096;

/// The check of one standby.
struct PendingCheck {
    series: LabelSet,
    chosen_ms: TimestampMs,
    misses: u32,
}

/// The pending checks, by pair and replica.
#[derive(Default)]
pub(super) struct Standbys {
    checks: BTreeMap<(String, String), PendingCheck>,
}

impl Standbys {
    /// Notes a request of a standby. Returns a series that is not stored, if a check was due and has failed too often.
    ///
    /// `dropped` decodes a series of the request. `is_stored` returns `None` if this ingester cannot tell.
    pub(super) fn note(
        &mut self,
        (pair, replica): (&str, &str),
        at_ms: TimestampMs,
        dropped: impl FnOnce() -> Option<LabelSet>,
        is_stored: impl Fn(&LabelSet) -> Option<bool>,
    ) -> Option<LabelSet> {
        let key = (pair.to_owned(), replica.to_owned());
        if self.checks.get(&key).is_some_and(|check| at_ms - check.chosen_ms < CHECK_INTERVAL_MS) {
            return None;
        }
        let series = dropped()
            .filter(|series| series.as_bytes().len() <= LABEL_BYTES_MAX && is_stored(series).is_some())?;
        let missed = self.checks.remove(&key).filter(|check| is_stored(&check.series) == Some(false));
        let misses = missed.as_ref().map_or(0, |check| check.misses.saturating_add(1));
        if self.checks.len() >= STANDBYS_MAX {
            self.checks.clear();
        }
        self.checks.insert(key, PendingCheck { series, chosen_ms: at_ms, misses });
        missed.filter(|_| misses >= MISSES_MIN).map(|check| check.series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_reported_while_its_series_keep_missing() {
        let is_stored = |series: &LabelSet| match series.metric_name() {
            "elsewhere" => None,
            name => Some(name == "stored"),
        };
        let mut standbys = Standbys::default();
        for (seconds, name, expected) in [
            (0, "new_target", None),
            (30, "stored", None),
            (60, "lost_1", None),
            (90, "lost_2", None),
            (120, "lost_3", None),
            (150, "lost_4", None),
            (179, "too_soon", None),
            (180, "elsewhere", None),
            (181, "lost_5", Some("lost_4")),
            (211, "stored", Some("lost_5")),
            (241, "lost_6", None),
        ] {
            let dropped = || Some(LabelSet::from_pairs([("__name__", name)]));
            let found = standbys.note(("pg-main", "us-0"), TimestampMs(seconds * 1000), dropped, is_stored);
            assert_eq!(found.as_ref().map(LabelSet::metric_name), expected, "{seconds}");
        }
    }
}
