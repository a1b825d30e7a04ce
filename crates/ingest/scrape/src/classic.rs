//! Classic histograms as native ones with custom buckets (Prometheus `util/convertnhcb`).
//!
//! The series of a classic histogram come one by one: buckets with cumulative counts, the count, the sum. Those that differ in
//! `le` alone make one histogram.

use model::histogram::{CUSTOM_BUCKETS_SCHEMA, HistogramSpan};
use model::labels::METRIC_NAME;
use model::{FloatHistogram, LabelSetBuilder};

/// The label that holds a bucket's upper bound.
const BOUND: &str = "le";

/// Role of a series in a classic histogram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ClassicPart {
    /// How many observations are at most this large.
    Bucket(f64),
    /// How many observations there are.
    Count,
    /// Sum of the observations.
    Sum,
}

impl ClassicPart {
    /// Returns which part of the histogram `family` a series is, by its labels as scraped; `None` if it is not a part.
    pub fn from_labels(labels: &LabelSetBuilder, family: &str) -> Option<Self> {
        match labels.get(METRIC_NAME).strip_prefix(family)? {
            "_bucket" => {
                let bound = model::float::parse(labels.get(BOUND))?;
                (!bound.is_nan()).then_some(Self::Bucket(bound))
            }
            "_count" => Some(Self::Count),
            "_sum" => Some(Self::Sum),
            _ => None,
        }
    }
}

/// Turns the labels of a part into those of the histogram `family`.
pub fn whole_labels(labels: &mut LabelSetBuilder, family: &str) {
    labels.set(METRIC_NAME, family).remove(BOUND);
}

/// The series of one histogram received so far.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassicHistogram {
    /// Upper bounds with cumulative counts, in any order; of equal bounds the first one counts.
    buckets: Vec<(f64, f64)>,
    count: Option<f64>,
    sum: f64,
}

impl ClassicHistogram {
    /// Adds a part. A bucket that is there already keeps its first count.
    pub fn add(&mut self, part: ClassicPart, value: f64) {
        match part {
            ClassicPart::Count => self.count = Some(value),
            ClassicPart::Sum => self.sum = value,
            ClassicPart::Bucket(bound) => {
                // Repeated buckets must not fill memory. Free room for as many again keeps sorting rare.
                if self.buckets.len() == self.buckets.capacity() {
                    sort_buckets(&mut self.buckets);
                    self.buckets.reserve(self.buckets.len());
                }
                self.buckets.push((bound, value));
            }
        }
    }

    /// Returns the native histogram and forgets all parts; `None` when their counts contradict one another, or none came.
    pub fn take(&mut self) -> Option<FloatHistogram> {
        let Self { mut buckets, count, sum } = std::mem::take(self);
        sort_buckets(&mut buckets);
        let count = count.or_else(|| buckets.last().map(|(_, count)| *count))?;
        // The `+Inf` bucket may be left out.
        if buckets.last().is_none_or(|(bound, _)| *bound != f64::INFINITY) {
            buckets.push((f64::INFINITY, count));
        }
        let cumulative = std::iter::once(0.0).chain(buckets.iter().map(|(_, count)| *count));
        let counts: Vec<f64> =
            buckets.iter().zip(cumulative).map(|((_, count), before)| count - before).collect();
        // NaN is not a valid count either.
        let is_sound = counts.iter().all(|count| *count >= 0.0) && buckets.last()?.1 == count;
        let mut histogram = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            count,
            sum,
            positive_spans: vec![HistogramSpan { offset: 0, length: counts.len() as u32 }],
            positive_buckets: counts,
            custom_bounds: buckets[..buckets.len() - 1].iter().map(|(bound, _)| *bound).collect(),
            ..FloatHistogram::default()
        };
        if !is_sound || histogram.validate().is_err() {
            return None;
        }
        histogram.compact();
        Some(histogram)
    }
}

/// Sorts buckets by their bounds, and keeps the first of those with equal ones.
fn sort_buckets(buckets: &mut Vec<(f64, f64)>) {
    // Adding zero turns -0 into 0: they are the same bound.
    buckets.sort_by(|(a, _), (b, _)| (a + 0.0).total_cmp(&(b + 0.0)));
    buckets.dedup_by_key(|(bound, _)| *bound);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whole(parts: &[(ClassicPart, f64)]) -> Option<FloatHistogram> {
        let mut histogram = ClassicHistogram::default();
        parts.iter().for_each(|(part, value)| histogram.add(*part, *value));
        histogram.take()
    }

    #[test]
    fn parts_are_told_by_name_and_bound() {
        for (name, bound, expected) in [
            ("h_bucket", "0.5", Some(ClassicPart::Bucket(0.5))),
            ("h_bucket", "+Inf", Some(ClassicPart::Bucket(f64::INFINITY))),
            ("h_bucket", "", None),
            ("h_bucket", "NaN", None),
            ("h_count", "", Some(ClassicPart::Count)),
            ("h_sum", "", Some(ClassicPart::Sum)),
            ("h_created", "", None),
            ("h", "", None),
            ("g_sum", "", None),
        ] {
            let mut labels = LabelSetBuilder::default();
            labels.set(METRIC_NAME, name).set(BOUND, bound).set("a", "b");
            assert_eq!(ClassicPart::from_labels(&labels, "h"), expected, "{name} {bound}");
            whole_labels(&mut labels, "h");
            assert_eq!(labels.build().to_string(), r#"h{a="b"}"#);
        }
    }

    #[test]
    fn cumulative_counts_become_counts() {
        use ClassicPart::{Bucket, Count, Sum};
        let all = Bucket(f64::INFINITY);
        let expected = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            count: 5.0,
            sum: 7.5,
            positive_spans: vec![
                HistogramSpan { offset: 0, length: 1 },
                HistogramSpan { offset: 1, length: 1 },
            ],
            positive_buckets: vec![2.0, 3.0],
            custom_bounds: vec![1.0, 2.0],
            ..FloatHistogram::default()
        };
        for parts in [
            vec![(Bucket(1.0), 2.0), (Bucket(2.0), 2.0), (all, 5.0), (Sum, 7.5), (Count, 5.0)],
            vec![(Count, 5.0), (Sum, 7.5), (Bucket(2.0), 2.0), (Bucket(1.0), 2.0)],
            vec![(Sum, 7.5), (all, 5.0), (Bucket(2.0), 2.0), (Bucket(1.0), 2.0), (Bucket(1.0), 9.0)],
        ] {
            assert_eq!(whole(&parts), Some(expected.clone()), "{parts:?}");
        }
        let empty = whole(&[(Count, 0.0), (Sum, 0.0)]).expect("a histogram without observations");
        assert_eq!((empty.count, empty.buckets_len()), (0.0, 0));
    }

    #[test]
    fn contradictions_make_no_histogram() {
        use ClassicPart::{Bucket, Count, Sum};
        for parts in [
            vec![(Bucket(1.0), 2.0), (Bucket(2.0), 1.0), (Count, 2.0)],
            vec![(Bucket(1.0), 2.0), (Bucket(f64::INFINITY), 2.0), (Count, 3.0)],
            vec![(Bucket(1.0), -1.0), (Count, 1.0)],
            vec![(Bucket(1.0), f64::NAN), (Count, 1.0)],
            vec![(Bucket(1.0), 3.0), (Count, 1.0)],
            vec![(Sum, 1.0)],
        ] {
            assert_eq!(whole(&parts), None, "{parts:?}");
        }
    }

    #[test]
    fn many_buckets_may_descend_and_repeat() {
        let bucket = |at: u32| (ClassicPart::Bucket(f64::from(at)), f64::from(at));
        let ascending: Vec<_> = (0..50_000).map(bucket).collect();
        let again = ascending.iter().map(|(part, _)| (*part, -1.0));
        let descending: Vec<_> = ascending.iter().rev().copied().chain(again).collect();
        assert_eq!(whole(&descending), Some(whole(&ascending).expect("a histogram")));
        let zeros = [(ClassicPart::Bucket(0.0), 1.0), (ClassicPart::Bucket(-0.0), 2.0)];
        assert_eq!(whole(&zeros).map(|histogram| histogram.count), Some(1.0));
    }
}
