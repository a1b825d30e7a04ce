//! Notices HA pairs with more than one standby. Usually these are servers with different targets and equal labels, whose
//! samples are then dropped although they are no duplicates.

use std::collections::BTreeMap;

use cluster::ha_pair::{NOTE_MS, PAIRS_MAX};
use model::TimestampMs;

/// Minimum interval between reports, of all pairs together.
const REPORT_INTERVAL_MS: i64 = 600_000;

/// The standby that this ingester saw last in each pair.
#[derive(Default)]
pub(super) struct Standbys {
    latest: BTreeMap<String, (String, TimestampMs)>,
    reported_ms: Option<TimestampMs>,
}

impl Standbys {
    /// Records a standby. Returns another one that sends at the same time, if a report is due.
    pub(super) fn note(
        &mut self,
        pair: &str,
        standby: &str,
        elected: &str,
        at_ms: TimestampMs,
    ) -> Option<String> {
        if self.latest.len() > PAIRS_MAX {
            self.latest.clear();
        }
        let (other, heard_ms) = self.latest.insert(pair.to_owned(), (standby.to_owned(), at_ms))?;
        let is_third = other != standby && other != elected && at_ms - heard_ms < NOTE_MS;
        let is_due = self.reported_ms.is_none_or(|last_ms| at_ms - last_ms >= REPORT_INTERVAL_MS);
        (is_third && is_due).then(|| {
            self.reported_ms = Some(at_ms);
            other
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_standbys_at_once_are_reported_now_and_then() {
        let mut standbys = Standbys::default();
        for (standby, elected, at_ms, expected) in [
            ("b", "a", 0, None),
            ("b", "a", 1, None),
            // A failover, then a replaced pod.
            ("a", "b", 2, None),
            ("c", "b", 2 + NOTE_MS, None),
            ("d", "b", 3 + NOTE_MS, Some("c")),
            ("c", "b", 2 + NOTE_MS + REPORT_INTERVAL_MS, None),
            ("d", "b", 3 + NOTE_MS + REPORT_INTERVAL_MS, Some("c")),
            ("c", "b", 4 + NOTE_MS + REPORT_INTERVAL_MS, None),
        ] {
            assert_eq!(
                standbys.note("eu", standby, elected, TimestampMs(at_ms)).as_deref(),
                expected,
                "{at_ms}"
            );
        }
    }
}
