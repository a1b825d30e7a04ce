//! Limits on new series in a head: in total, and per value of one label.
//!
//! Existing series keep accepting samples, however the limits change. The one exception is a histogram that would make a
//! series of a full head much larger.
//!
//! Every decision follows from the limits and from what a snapshot holds, so all replicas decide alike.
//!
//! `exempt` counts the series that use up no limit. `census` and `makeup` tell which series take the memory or a limit.

pub(crate) mod census;
pub(crate) mod exempt;
pub(crate) mod makeup;

use std::collections::BTreeMap;

use batch::RefusalKind;
use model::labels::METRIC_NAME;
use model::{FloatHistogram, LabelSet, SampleValue};

use crate::index::HeadIndex;
use crate::series::MemSeries;
use crate::state::HeadState;

/// Metrics that the scraper itself writes for each target. A team at its limit must still see whether its targets are
/// up, new ones too.
const REPORTS: [&str; 8] = [
    "up",
    "scrape_duration_seconds",
    "scrape_samples_scraped",
    "scrape_samples_post_metric_relabeling",
    "scrape_series_added",
    "scrape_timeout_seconds",
    "scrape_sample_limit",
    "scrape_body_size_bytes",
];
/// By how much reports may exceed a limit of series. Any sender can use their names, so their room is bounded too.
const REPORT_ROOM_PERCENT: u64 = 10;
/// The room for reports beyond a small limit: that of ten targets.
const REPORT_ROOM_MIN: u64 = 10 * REPORTS.len() as u64;

/// How much metadata a full head keeps: that of more than 15,000 ordinary families.
pub(crate) const FULL_METADATA_BYTES_MAX: usize = 8 << 20;
/// Up to this [`width`] a full head takes any histogram. OpenTelemetry's have at most 160 buckets on each side by default.
const FULL_HISTOGRAM_WIDTH_MAX: usize = 512;
/// A wider one may be this many times as wide as the newest sample of its series: histograms gain buckets gradually.
const FULL_HISTOGRAM_GROWTH_MAX: usize = 2;

/// A full head adds `up` while it has fewer of them than this, plus [`FULL_UP_PERCENT`] of its series. The bound is a share
/// because a snapshot does not record how many series the head had when it became full.
const FULL_UP_MIN: u64 = 100;
/// Leaves room where targets have more than 20 series on average.
const FULL_UP_PERCENT: u64 = 5;
/// How many labels such an `up` may have: a number of series bounds memory only if each is small.
const FULL_UP_LABELS_MAX: usize = 32;
/// How long its labels may be together.
const FULL_UP_LABEL_BYTES_MAX: usize = 2048;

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
    /// How many series the head may hold; `None` leaves it at [`crate::HeadConfig::series_max`].
    pub capacity: Option<u64>,
    /// Whether series that ended with a staleness marker leave the total limit and those of values.
    pub exempts_ended: bool,
    /// Whether a new series with only late samples goes to the late head alone, where no limit of series applies.
    /// Together with `exempts_ended`, it also exempts the series of windows that are over.
    pub exempts_late: bool,
}

impl HeadLimits {
    /// Returns how many series may have a value of the limited label.
    pub fn for_value(&self, value: &str) -> u64 {
        self.overrides.get(value).copied().unwrap_or(self.series_max)
    }

    /// Checks that one more series may be added.
    pub(crate) fn check(&self, head: &HeadState, labels: &LabelSet) -> Result<(), RefusalKind> {
        if self.is_full && !fits_full_head(&head.index, labels) {
            return Err(RefusalKind::HeadsFull);
        }
        self.check_counts(head, labels)
    }

    /// Checks that one more series may count towards the configured limits.
    pub(crate) fn check_counts(&self, head: &HeadState, labels: &LabelSet) -> Result<(), RefusalKind> {
        if self.total_max > 0 && is_at_limit(head.counted_total(), self.total_max, labels) {
            return Err(RefusalKind::OverTotal);
        }
        let value = if self.label.is_empty() { "" } else { labels.get(&self.label) };
        let series_max = if value.is_empty() { 0 } else { self.for_value(value) };
        if series_max == 0 {
            return Ok(());
        }
        let counted = head.index.series_of(&self.label, value) - head.exempt_of(&self.label, value);
        if is_at_limit(counted, series_max, labels) {
            return Err(RefusalKind::OverLabelLimit);
        }
        Ok(())
    }

    /// Returns whether a histogram would take too much new memory in an existing series.
    pub(crate) fn refuses_histogram(&self, series: &MemSeries, histogram: &FloatHistogram) -> bool {
        if !self.is_full || width(histogram) <= FULL_HISTOGRAM_WIDTH_MAX {
            return false;
        }
        match series.open().last_value() {
            Some(SampleValue::Histogram(newest)) => {
                width(histogram) > FULL_HISTOGRAM_GROWTH_MAX * width(&newest)
            }
            Some(SampleValue::Float(_)) | None => true,
        }
    }
}

/// Returns whether a limit with this many series has no room for a new one.
fn is_at_limit(series: u64, series_max: u64, new: &LabelSet) -> bool {
    let Some(excess) = series.checked_sub(series_max) else { return false };
    let report_room = (series_max.saturating_mul(REPORT_ROOM_PERCENT) / 100).max(REPORT_ROOM_MIN);
    excess >= report_room || !REPORTS.contains(&new.get(METRIC_NAME))
}

/// Returns whether a full head adds a series nevertheless: only `up`, which alerts on new targets need.
fn fits_full_head(index: &HeadIndex, new: &LabelSet) -> bool {
    new.get(METRIC_NAME) == "up"
        && new.as_bytes().len() <= FULL_UP_LABEL_BYTES_MAX
        && new.len() <= FULL_UP_LABELS_MAX
        && index.series_of(METRIC_NAME, "up") < FULL_UP_MIN + index.all().len() * FULL_UP_PERCENT / 100
}

/// Returns whether a histogram has more buckets than the newest sample of its series. A staleness marker has none.
pub(crate) fn widens(series: &MemSeries, histogram: &FloatHistogram) -> bool {
    let newest_buckets = match series.open().last_value() {
        Some(SampleValue::Histogram(newest)) => newest.buckets_len(),
        Some(SampleValue::Float(_)) | None => 0,
    };
    histogram.buckets_len() > newest_buckets
}

/// Counts the buckets, spans and custom bounds of a histogram: each takes memory.
fn width(histogram: &FloatHistogram) -> usize {
    let spans = histogram.positive_spans.len() + histogram.negative_spans.len();
    histogram.buckets_len() + spans + histogram.custom_bounds.len()
}

/// Why a declared series was not added.
#[derive(Debug)]
pub(crate) enum SeriesOmission {
    Refused(RefusalKind),
    /// All its samples in the batch are from before the last cut. Holds its hash and labels.
    OnlyLate(u64, LabelSet),
}

/// The series of a batch that were not added, by their index among its declared series.
#[derive(Debug, Default)]
pub(crate) struct OmittedSeries(Vec<(u32, SeriesOmission)>);

impl OmittedSeries {
    /// Records one. They arrive in the order of declaration.
    pub(crate) fn add(&mut self, index: u32, omission: SeriesOmission) {
        self.0.push((index, omission));
    }

    /// Returns why a series was not added.
    pub(crate) fn for_series(&self, index: u32) -> &SeriesOmission {
        let at = self.0.binary_search_by_key(&index, |(index, _)| *index);
        &self.0[at.expect("a series without a ref was omitted")].1
    }

    /// Iterates over those that were left to the late head.
    pub(crate) fn late_series(&self) -> impl Iterator<Item = &LabelSet> {
        self.0.iter().filter_map(|(_, omission)| match omission {
            SeriesOmission::OnlyLate(_, labels) => Some(labels),
            SeriesOmission::Refused(_) => None,
        })
    }
}
