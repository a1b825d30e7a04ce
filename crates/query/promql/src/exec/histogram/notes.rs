//! Annotations of histogram quantiles and fractions; the texts are Prometheus's.

use std::collections::BTreeMap;

use model::float::{format_general, format_general_digits};
use model::{TimeRange, TimestampMs};

use super::classic::ForcedMonotonicity;
use super::native::NanNote;
use crate::ast::PositionRange;
use crate::exec::function::date;
use crate::exec::meter::Meter;

/// The page that explains why counts are raised.
const MONOTONICITY_LINK: &str =
    "https://prometheus.io/docs/prometheus/latest/querying/functions/#histogram_quantile";
/// How many digits of the largest difference are printed.
const DIFFERENCE_DIGITS: usize = 2;

/// A note about one sample.
#[derive(Clone, Copy, Debug)]
pub(super) enum SampleNote {
    Raised(ForcedMonotonicity),
    Nan(NanNote),
}

/// The notes about the histograms of one metric.
#[derive(Debug, Default)]
struct MetricNotes {
    raised: BTreeMap<TimestampMs, RaisedSamples>,
    nan: Vec<NanNote>,
}

/// Where counts were raised, in some samples.
#[derive(Clone, Copy, Debug)]
struct RaisedSamples {
    raised: ForcedMonotonicity,
    samples: u64,
}

/// Where the counts of one metric were raised, step by step. The info about them names their number and times.
#[derive(Clone, Debug)]
pub(crate) struct RaisedSteps {
    /// Empty if annotations name no metric.
    pub(crate) metric: String,
    steps: BTreeMap<TimestampMs, RaisedSamples>,
}

/// The notes by metric name.
#[derive(Debug, Default)]
pub(super) struct HistogramNotes(BTreeMap<String, MetricNotes>);

impl HistogramNotes {
    pub(super) fn add(&mut self, name: &str, said: SampleNote, time_ms: TimestampMs) {
        if !self.0.contains_key(name) {
            self.0.insert(name.to_owned(), MetricNotes::default());
        }
        let named = self.0.get_mut(name).expect("it has just been put there");
        match said {
            SampleNote::Nan(note) if !named.nan.contains(&note) => named.nan.push(note),
            SampleNote::Nan(_) => {}
            SampleNote::Raised(raised) => {
                let one = RaisedSamples { raised, samples: 1 };
                named.raised.entry(time_ms).and_modify(|all| *all = all.and(one)).or_insert(one);
            }
        }
    }

    /// Adds the infos to a node.
    pub(super) fn report(self, span: PositionRange, meter: &Meter<'_>) {
        for (metric, MetricNotes { raised, nan }) in self.0 {
            for note in nan {
                meter.info(span, format!("{}{}", note.text(), metric_note(&metric)));
            }
            meter.note_raised(span, RaisedSteps { metric, steps: raised });
        }
    }
}

impl RaisedSteps {
    /// Returns the steps within a range.
    pub(crate) fn within(&self, range: TimeRange) -> Self {
        let mut part = self.clone();
        part.steps.retain(|time_ms, _| range.contains(*time_ms));
        part
    }

    /// Adds other steps.
    pub(crate) fn extend(&mut self, other: &Self) {
        self.steps.extend(&other.steps);
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        (self.metric.len() + self.steps.len() * size_of::<(TimestampMs, RaisedSamples)>()) as u64
    }

    /// Returns the info; `None` without steps.
    pub(crate) fn text(&self) -> Option<String> {
        let times_ms = [*self.steps.first_key_value()?.0, *self.steps.last_key_value()?.0];
        let all = self.steps.values().copied().reduce(RaisedSamples::and)?;
        Some(all.text(&metric_note(&self.metric), times_ms))
    }
}

impl RaisedSamples {
    fn and(self, other: Self) -> Self {
        Self { raised: self.raised.and(other.raised), samples: self.samples + other.samples }
    }

    fn text(&self, of_metric: &str, times_ms: [TimestampMs; 2]) -> String {
        let [lowest, highest] = [self.raised.bound_min, self.raised.bound_max].map(format_general);
        let difference = format_general_digits(self.raised.difference_max, DIFFERENCE_DIGITS);
        let [first, last] = times_ms.map(date::text);
        format!(
            "input to histogram_quantile needed to be fixed for monotonicity (see {MONOTONICITY_LINK}){of_metric}, from \
             buckets {lowest} to {highest}, with a max diff of {difference}, over {} samples from {first} to {last}",
            self.samples
        )
    }
}

/// Returns the warning for a label that is not a valid bound.
pub(super) fn bad_bound(bound: &str, name: &str) -> String {
    let bound = model::labels::quote(bound);
    format!("bucket label \"le\" is missing or has a malformed value of {bound}{}", metric_note(name))
}

fn metric_note(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!(" for metric name {}", model::labels::quote(name)) }
}
