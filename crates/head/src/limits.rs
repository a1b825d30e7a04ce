//! Limits on new series in a head: in total, and per value of one label.
//!
//! Limits apply only to new series: existing series keep accepting samples, however the limits change.

use std::collections::BTreeMap;

use batch::RefusalKind;
use model::LabelSet;
use model::labels::METRIC_NAME;

use crate::index::HeadIndex;

/// Metrics that the scraper itself writes for each target. A team at its limit must still see whether its targets are
/// up, new ones too.
const REPORTS: [&str; 5] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
];

/// How much metadata a full head keeps: that of more than 15,000 ordinary families.
pub(crate) const FULL_METADATA_BYTES_MAX: usize = 8 << 20;

/// Limits of one head; 0 is none. All replicas of a shard must have the same, from the same log index on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeadLimits {
    /// The label whose values have limits; empty when none has.
    pub label: String,
    /// The series limit for values that `overrides` does not name.
    pub series_max: u64,
    /// Series limits for specific values.
    pub overrides: BTreeMap<String, u64>,
    /// How many series there may be.
    pub total_max: u64,
    /// Whether the memory for heads is used up.
    pub is_full: bool,
}

impl HeadLimits {
    /// Returns how many series may have a value of the limited label.
    pub fn of(&self, value: &str) -> u64 {
        self.overrides.get(value).copied().unwrap_or(self.series_max)
    }

    /// Checks that one more series may be added.
    pub(crate) fn check(&self, index: &HeadIndex, labels: &LabelSet) -> Result<(), RefusalKind> {
        if self.is_full {
            return Err(RefusalKind::HeadsFull);
        }
        if self.total_max > 0 && index.all().len() >= self.total_max {
            return Err(RefusalKind::OverTotal);
        }
        let value = if self.label.is_empty() { "" } else { labels.get(&self.label) };
        let series_max = if value.is_empty() { 0 } else { self.of(value) };
        if series_max > 0
            && index.series_of(&self.label, value) >= series_max
            && !REPORTS.contains(&labels.get(METRIC_NAME))
        {
            return Err(RefusalKind::OverLabelLimit);
        }
        Ok(())
    }
}

/// Why series of a batch were not added, by their index among the batch's declared series.
#[derive(Debug, Default)]
pub(crate) struct SeriesRefusals(Vec<(u32, RefusalKind)>);

impl SeriesRefusals {
    /// Records a refusal. Refusals arrive in the order of declaration.
    pub(crate) fn add(&mut self, index: u32, kind: RefusalKind) {
        self.0.push((index, kind));
    }

    /// Returns why a series was not added.
    pub(crate) fn of(&self, index: u32) -> RefusalKind {
        let at = self.0.binary_search_by_key(&index, |(index, _)| *index);
        self.0[at.expect("a series without a ref was refused")].1
    }
}
