//! The naive model: a list of the samples that were sent, and the labels that the cluster has had.

use std::collections::{BTreeMap, BTreeSet};

use crate::harness::{ResultLabels, ResultSample};

/// Samples by series.
pub(super) type Matrix = BTreeMap<ResultLabels, Vec<ResultSample>>;

/// A sample of the metric `m`.
#[derive(Clone, Debug)]
pub(super) struct SentSample {
    pub(super) labels: ResultLabels,
    pub(super) time_ms: i64,
    pub(super) value: f64,
}

/// Matchers as PromQL has them, and the same as a function.
pub(super) type Selector = (&'static str, fn(&ResultLabels) -> bool);

/// What the cluster should answer from.
#[derive(Default)]
pub(super) struct NaiveModel {
    pub(super) samples: Vec<SentSample>,
    pub(super) external: ResultLabels,
    /// The labels that the cluster has had since its bootstrap. The border of any other lies after all samples.
    pub(super) own: BTreeSet<(String, String)>,
}

/// Returns the value of a label; empty if there is none.
pub(super) fn label<'a>(labels: &'a ResultLabels, name: &str) -> &'a str {
    labels.get(name).map_or("", String::as_str)
}

/// Makes labels; those with an empty value are left out.
pub(super) fn labels_of(pairs: &[(&str, &str)]) -> ResultLabels {
    let given = pairs.iter().filter(|(_, value)| !value.is_empty());
    given.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

impl NaiveModel {
    pub(super) fn set_external(&mut self, external: ResultLabels) {
        self.own.retain(|(name, value)| label(&external, name) == value);
        self.external = external;
    }

    /// Adds a sample that was just sent, without the labels that writers leave out.
    pub(super) fn store(&mut self, mut sample: SentSample) {
        sample.labels.retain(|name, value| !self.own.contains(&(name.clone(), value.clone())));
        self.samples.push(sample);
    }

    /// Returns the labels under which queries show a stored series.
    pub(super) fn displayed(&self, stored: &ResultLabels) -> ResultLabels {
        let mut displayed = self.external.clone();
        displayed.extend(stored.clone());
        displayed.insert("__name__".to_owned(), "m".to_owned());
        displayed
    }

    /// Returns all samples of a selector.
    pub(super) fn select(&self, (_, matches): Selector) -> Matrix {
        let mut found = Matrix::new();
        for sample in &self.samples {
            let labels = self.displayed(&sample.labels);
            if matches(&labels) {
                found.entry(labels).or_default().push((sample.time_ms, sample.value));
            }
        }
        for samples in found.values_mut() {
            samples.sort_by_key(|(time_ms, _)| *time_ms);
            samples.dedup();
        }
        found
    }
}

/// Evaluates `sum by (cluster, site) (f(series[range]))` at some times.
pub(super) fn sum_of(series: &Matrix, times_ms: &[i64], range_ms: i64, f: fn(&[f64]) -> f64) -> Matrix {
    let mut sums = BTreeMap::<ResultLabels, BTreeMap<i64, f64>>::new();
    for (labels, samples) in series {
        let group = labels_of(&["cluster", "site"].map(|name| (name, label(labels, name))));
        for at_ms in times_ms {
            let within =
                samples.iter().filter(|(time_ms, _)| (at_ms - range_ms + 1..=*at_ms).contains(time_ms));
            let values: Vec<f64> = within.map(|(_, value)| *value).collect();
            if !values.is_empty() {
                *sums.entry(group.clone()).or_default().entry(*at_ms).or_default() += f(&values);
            }
        }
    }
    sums.into_iter().map(|(group, sums)| (group, sums.into_iter().collect())).collect()
}
