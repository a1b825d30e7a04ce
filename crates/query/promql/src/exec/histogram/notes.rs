//! Annotations of histogram quantiles and fractions; the texts are Prometheus's.

use std::collections::BTreeMap;

use model::TimestampMs;
use model::float::{format_general, format_general_digits};

use super::classic::ForcedMonotonicity;
use super::native::NanNote;
use crate::exec::function::date;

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
    raised: Option<RaisedSamples>,
    nan: Vec<NanNote>,
}

/// Where counts were raised, in all samples of a name.
#[derive(Clone, Copy, Debug)]
struct RaisedSamples {
    raised: ForcedMonotonicity,
    samples: u64,
    first_ms: TimestampMs,
    last_ms: TimestampMs,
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
                let all = named.raised.get_or_insert(RaisedSamples {
                    raised,
                    samples: 0,
                    first_ms: time_ms,
                    last_ms: time_ms,
                });
                all.raised = all.raised.and(raised);
                all.samples += 1;
                all.first_ms = all.first_ms.min(time_ms);
                all.last_ms = all.last_ms.max(time_ms);
            }
        }
    }

    /// Returns the infos.
    pub(super) fn texts(self) -> Vec<String> {
        let mut texts = Vec::new();
        for (name, said) in self.0 {
            let suffix = metric_note(&name);
            texts.extend(said.nan.into_iter().map(|note| format!("{}{suffix}", note.text())));
            texts.extend(said.raised.map(|raised| raised.text(&suffix)));
        }
        texts
    }
}

impl RaisedSamples {
    fn text(&self, of_metric: &str) -> String {
        let [lowest, highest] = [self.raised.bound_min, self.raised.bound_max].map(format_general);
        let difference = format_general_digits(self.raised.difference_max, DIFFERENCE_DIGITS);
        let [first, last] = [self.first_ms, self.last_ms].map(date::text);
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
