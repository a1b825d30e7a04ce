//! Samples in families: those of one name and kind, one after the other.

use std::borrow::Cow;

use config::EscapingScheme;
use model::histogram::CounterResetHint;
use model::{FloatHistogram, LabelSet, SampleValue, TimestampMs};

use crate::encoding::escape::escape;

/// The newest sample of a series.
pub(super) struct Newest {
    pub(super) labels: LabelSet,
    pub(super) time_ms: TimestampMs,
    pub(super) value: SampleValue,
}

/// The kind of a family's samples. Different kinds of one name make several families, which Prometheus reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FamilyKind {
    Float,
    /// With custom bucket bounds: written as a classic histogram.
    Classic,
    Histogram,
    GaugeHistogram,
}

impl FamilyKind {
    fn from_value(value: &SampleValue) -> Self {
        match value {
            SampleValue::Float(_) => Self::Float,
            SampleValue::Histogram(histogram) if histogram.uses_custom_buckets() => Self::Classic,
            SampleValue::Histogram(histogram) if histogram.reset_hint == CounterResetHint::Gauge => {
                Self::GaugeHistogram
            }
            SampleValue::Histogram(_) => Self::Histogram,
        }
    }
}

/// Samples of one name and kind.
pub(super) struct FederatedFamily<'a> {
    pub(super) name: &'a str,
    pub(super) kind: FamilyKind,
    pub(super) samples: &'a [Newest],
}

/// Consecutive pieces of a response, each of at most one sample. They are written as the iterator advances.
pub(super) type Pieces<'a> = Box<dyn Iterator<Item = Vec<u8>> + Send + 'a>;

/// Sorts samples so that families are whole; those without a name are left out.
pub(super) fn in_order(mut newest: Vec<Newest>) -> Vec<Newest> {
    newest.retain(|sample| !sample.labels.metric_name().is_empty());
    newest.sort_by(|a, b| {
        let by_name = a.labels.metric_name().cmp(b.labels.metric_name());
        let by_kind = || FamilyKind::from_value(&a.value).cmp(&FamilyKind::from_value(&b.value));
        by_name.then_with(by_kind).then_with(|| a.labels.cmp(&b.labels))
    });
    newest
}

/// Splits sorted samples into families.
pub(super) fn group(newest: &[Newest]) -> Vec<FederatedFamily<'_>> {
    let is_together = |a: &Newest, b: &Newest| {
        a.labels.metric_name() == b.labels.metric_name()
            && FamilyKind::from_value(&a.value) == FamilyKind::from_value(&b.value)
    };
    let mut families = Vec::new();
    for samples in newest.chunk_by(is_together) {
        let kind = FamilyKind::from_value(&samples[0].value);
        families.push(FederatedFamily { name: samples[0].labels.metric_name(), kind, samples });
    }
    families
}

/// Returns the labels of a sample with escaped names, without the metric's own; `instance` is there even when it is empty.
pub(super) fn labels(sample: &Newest, escaping: EscapingScheme) -> Vec<(Cow<'_, str>, &str)> {
    let no_instance = sample.labels.get("instance").is_empty().then_some(("instance", ""));
    let labels = sample.labels.iter().filter(|(name, _)| *name != model::labels::METRIC_NAME);
    labels.chain(no_instance).map(|(name, value)| (escape(name, escaping), value)).collect()
}

/// Returns the finite bounds of a histogram with custom buckets, each with how many observations are at most that large.
pub(super) fn cumulative(histogram: &FloatHistogram) -> Vec<(f64, f64)> {
    let mut buckets = histogram.buckets().peekable();
    let mut count = 0.0;
    let below = |bound: &f64| {
        while let Some(bucket) = buckets.next_if(|bucket| bucket.upper <= *bound) {
            count += bucket.count;
        }
        (*bound, count)
    };
    histogram.custom_bounds.iter().map(below).collect()
}
