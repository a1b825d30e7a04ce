//! How many scrape targets each availability zone has.
//!
//! Each scraper discovers targets by itself, so their counts differ a little. Whether a zone's scrapers are overloaded must be the
//! same for all of them, so one scraper reports its counts, and all use those.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The most zones that are counted; the targets of further ones only count in the total.
pub const ZONES_MAX: usize = 64;
/// A count is reported again once it differs by one part in this many, and by [`CHANGE_MIN`].
const CHANGE_PARTS: u64 = 10;
const CHANGE_MIN: u64 = 20;

/// The numbers of targets, as last reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetCounts {
    /// All targets, with or without a zone.
    pub total: u64,
    /// The targets of each zone, for at most [`ZONES_MAX`] zones.
    pub by_zone: BTreeMap<String, u64>,
}

impl TargetCounts {
    /// Counts targets, given their zones; an unknown zone is empty.
    pub fn from_zones<'a>(zones: impl IntoIterator<Item = &'a str>) -> Self {
        let mut counts = Self::default();
        for zone in zones {
            counts.total += 1;
            if let Some(count) = counts.by_zone.get_mut(zone) {
                *count += 1;
            } else if !zone.is_empty() && counts.by_zone.len() < ZONES_MAX {
                counts.by_zone.insert(zone.to_owned(), 1);
            }
        }
        counts
    }

    /// Returns the number of targets in a zone.
    pub fn in_zone(&self, zone: &str) -> u64 {
        self.by_zone.get(zone).copied().unwrap_or(0)
    }

    /// Returns whether the counts differ enough to be reported. A report may move targets, so the usual churn of pods causes none.
    pub fn differ_much(&self, other: &Self) -> bool {
        let mut zones = self.by_zone.keys().chain(other.by_zone.keys());
        is_large_change(self.total, other.total)
            || zones.any(|zone| is_large_change(self.in_zone(zone), other.in_zone(zone)))
    }

    /// Returns whether nothing was reported; for serde.
    pub(crate) fn is_empty(&self) -> bool {
        self.total == 0
    }
}

fn is_large_change(one: u64, other: u64) -> bool {
    one.abs_diff(other) >= (one.max(other) / CHANGE_PARTS).max(CHANGE_MIN)
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    #[test]
    fn only_large_changes_are_reported() {
        let counts = |a, b, unknown| {
            TargetCounts::from_zones(repeat_n("a", a).chain(repeat_n("b", b)).chain(repeat_n("", unknown)))
        };
        let before = counts(1000, 0, 100);
        assert_eq!((before.total, before.by_zone.len()), (1100, 1));
        for (now, expected) in [
            (counts(1050, 10, 100), false),
            (counts(1200, 0, 100), true),
            (counts(980, 20, 100), true),
            (counts(1000, 0, 300), true),
        ] {
            assert_eq!(before.differ_much(&now), expected, "{now:?}");
        }
    }
}
