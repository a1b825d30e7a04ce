//! An exemplar: one measurement that stands for those behind a sample, usually with the id of a trace.

use crate::{LabelSet, TimestampMs};

/// How many characters the names and values of an exemplar's labels may have together, as OpenMetrics prescribes.
pub const LABEL_CHARS_MAX: usize = 128;

/// One measurement behind a sample.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar {
    /// Labels that identify the measurement; may be empty.
    pub labels: LabelSet,
    /// The measured value.
    pub value: f64,
    /// Time of the measurement, ms since the epoch.
    pub time_ms: TimestampMs,
}

/// The exemplars of one series.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesExemplars {
    /// The labels of the series.
    pub labels: LabelSet,
    /// In time order.
    pub exemplars: Vec<Exemplar>,
}

impl Exemplar {
    /// Returns whether its labels are no longer than [`LABEL_CHARS_MAX`].
    pub fn has_short_labels(&self) -> bool {
        let chars = |(name, value): (&str, &str)| name.chars().count() + value.chars().count();
        self.labels.iter().map(chars).sum::<usize>() <= LABEL_CHARS_MAX
    }
}
