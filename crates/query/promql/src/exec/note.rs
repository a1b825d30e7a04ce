//! Annotations about the samples of a window or a group; the texts about native histograms are Prometheus's.

use model::histogram::{CombineNotes, HistogramError};

use crate::annotation::AnnotationLevel;

/// The operation that combined histograms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HistogramOperation {
    Addition,
    Subtraction,
    Aggregation,
}

impl HistogramOperation {
    fn name(self) -> &'static str {
        match self {
            Self::Addition => "addition",
            Self::Subtraction => "subtraction",
            Self::Aggregation => "aggregation",
        }
    }
}

/// A note about some samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum EvalNote {
    /// A window holds floats and histograms.
    MixedWindow,
    /// A group holds floats and histograms.
    MixedGroup,
    /// Exponential and custom buckets meet.
    MixedBuckets,
    /// A gauge where a counter is expected.
    NotCounter,
    /// A counter where a gauge is expected.
    NotGauge,
    /// Histograms of a window with floats were ignored.
    IgnoredInWindow,
    /// Histograms were ignored by an aggregation of this name.
    IgnoredInAggregation(&'static str),
    /// Custom bounds differed.
    Reconciled(HistogramOperation),
    /// One histogram follows a reset, another one does not.
    ResetCollision(HistogramOperation),
    /// A native histogram and classic buckets have the same labels.
    ClassicAndNative,
    /// The kinds of samples left and right of an operator.
    IncompatibleTypes(&'static str, &'static str, &'static str),
    /// Exponential and custom buckets meet at an operator.
    IncompatibleBuckets(&'static str),
    /// The result depends on how far apart samples are, which downsampled data does not say.
    NeedsRawSamples,
}

impl EvalNote {
    pub(super) fn level(self) -> AnnotationLevel {
        match self {
            Self::IgnoredInWindow
            | Self::IgnoredInAggregation(_)
            | Self::Reconciled(_)
            | Self::IncompatibleTypes(..) => AnnotationLevel::Info,
            _ => AnnotationLevel::Warning,
        }
    }

    /// Returns the text, about a metric where the text names one.
    pub(super) fn text(self, metric: &str) -> String {
        let quoted = model::labels::quote(metric);
        match self {
            Self::MixedWindow => {
                format!("encountered a mix of histograms and floats for metric name {quoted}")
            }
            Self::MixedGroup => "encountered a mix of histograms and floats for aggregation".to_owned(),
            Self::MixedBuckets => format!(
                "vector contains a mix of histograms with exponential and custom buckets schemas for metric name {quoted}"
            ),
            Self::NotCounter => format!("this native histogram metric is not a counter: {quoted}"),
            Self::NotGauge => format!("this native histogram metric is not a gauge: {quoted}"),
            Self::IgnoredInWindow => format!(
                "ignored histograms in a range containing both floats and histograms for metric name {quoted}"
            ),
            Self::IgnoredInAggregation(name) => format!("ignored histogram in {name} aggregation"),
            Self::Reconciled(operation) => {
                format!("mismatched custom buckets were reconciled during {}", operation.name())
            }
            Self::ResetCollision(operation) => {
                format!("conflicting counter resets during histogram {}", operation.name())
            }
            Self::IncompatibleTypes(left, op, right) => {
                let quoted = model::labels::quote(op);
                format!(
                    "incompatible sample types encountered for binary operator {quoted}: {left} {op} {right}"
                )
            }
            Self::IncompatibleBuckets(op) => {
                format!("incompatible bucket layout encountered for binary operator {op}")
            }
            Self::NeedsRawSamples => {
                format!("the function needs raw samples, and has no value where {quoted} is downsampled")
            }
            Self::ClassicAndNative => {
                let named =
                    if metric.is_empty() { String::new() } else { format!(" for metric name {quoted}") };
                format!("vector contains a mix of classic and native histograms{named}")
            }
        }
    }
}

/// Notes, each once.
#[derive(Debug, Default)]
pub(super) struct EvalNotes(pub(super) Vec<EvalNote>);

impl EvalNotes {
    pub(super) fn add(&mut self, note: EvalNote) {
        if !self.0.contains(&note) {
            self.0.push(note);
        }
    }

    /// Adds notes about a combination; returns false when exponential and custom buckets could not be combined.
    pub(super) fn combined(
        &mut self,
        outcome: Result<CombineNotes, HistogramError>,
        operation: HistogramOperation,
    ) -> bool {
        match outcome {
            Ok(CombineNotes { bounds_reconciled: false, .. }) => true,
            Ok(_) => {
                self.add(EvalNote::Reconciled(operation));
                true
            }
            Err(_) => {
                self.add(EvalNote::MixedBuckets);
                false
            }
        }
    }
}
