//! Families as classic text. Native histograms with exponential buckets are left out: the text cannot express them.

use std::iter::once;

use config::EscapingScheme;
use model::labels::METRIC_NAME;
use model::{MetricType, SampleValue};

use super::families::{FamilyKind, FederatedFamily, Newest, Pieces, cumulative, labels};
use crate::encoding::escape::escape;

pub(super) fn write<'a>(families: &'a [FederatedFamily<'a>], escaping: EscapingScheme) -> Pieces<'a> {
    let classic =
        families.iter().filter(|family| matches!(family.kind, FamilyKind::Float | FamilyKind::Classic));
    Box::new(classic.flat_map(move |family| {
        let metric_type =
            if family.kind == FamilyKind::Float { MetricType::Unknown } else { MetricType::Histogram };
        let name = escape(family.name, escaping);
        let mut header = String::new();
        scrape::write::type_line(&mut header, &name, metric_type);
        let samples = family.samples.iter().map(move |sample| write_sample(&name, sample, escaping));
        once(header).chain(samples).map(String::into_bytes)
    }))
}

fn write_sample(name: &str, sample: &Newest, escaping: EscapingScheme) -> String {
    let mut text = String::new();
    let labels = labels(sample, escaping);
    let mut line = |suffix: &str, bound: Option<f64>, value: f64| {
        let name = format!("{name}{suffix}");
        let bound = bound.map(model::float::format_general);
        let named = once((METRIC_NAME, &*name));
        let bound = bound.as_deref().map(|bound| ("le", bound));
        let others = labels.iter().map(|(name, value)| (&**name, *value));
        let all = named.chain(others).chain(bound);
        scrape::write::sample_line(&mut text, all, value, Some(sample.time_ms));
    };
    match &sample.value {
        SampleValue::Float(value) => line("", None, *value),
        SampleValue::Histogram(histogram) => {
            for (bound, count) in cumulative(histogram) {
                line("_bucket", Some(bound), count);
            }
            line("_bucket", Some(f64::INFINITY), histogram.count);
            line("_sum", None, histogram.sum);
            line("_count", None, histogram.count);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::histogram::{CUSTOM_BUCKETS_SCHEMA, HistogramSpan};
    use model::{FloatHistogram, LabelSet, TimestampMs};

    use super::super::families::{group, in_order};
    use super::*;

    fn series(pairs: &[(&str, &str)], value: SampleValue) -> Newest {
        Newest { labels: LabelSet::from_pairs(pairs.iter().copied()), time_ms: TimestampMs(7), value }
    }

    fn check(newest: Vec<Newest>, escaping: EscapingScheme, expected: &str) {
        let bytes = write(&group(&in_order(newest)), escaping).flatten().collect();
        assert_eq!(String::from_utf8(bytes).expect("text"), expected);
    }

    #[test]
    fn series_come_by_name_with_an_instance() {
        let newest = vec![
            series(&[("__name__", "up"), ("instance", "b")], SampleValue::Float(1.0)),
            series(&[("__name__", "a"), ("job", "x")], SampleValue::Float(0.5)),
            series(&[("__name__", "up"), ("instance", "a")], SampleValue::Float(0.0)),
            series(&[("job", "nameless")], SampleValue::Float(1.0)),
        ];
        let expected = "# TYPE a untyped\na{job=\"x\",instance=\"\"} 0.5 7\n# TYPE up untyped\n\
                        up{instance=\"a\"} 0 7\nup{instance=\"b\"} 1 7\n";
        check(newest, EscapingScheme::Underscores, expected);
    }

    #[test]
    fn names_are_escaped_as_asked() {
        for (escaping, name, label) in [
            (EscapingScheme::Underscores, "a_b", "c_d"),
            (EscapingScheme::Dots, "a_dot_b", "c_dot_d"),
            (EscapingScheme::Values, "U__a_2e_b", "U__c_2e_d"),
        ] {
            let newest =
                series(&[("__name__", "a.b"), ("c.d", "x.y"), ("instance", "z")], SampleValue::Float(1.0));
            let expected = format!("# TYPE {name} untyped\n{name}{{{label}=\"x.y\",instance=\"z\"}} 1 7\n");
            check(vec![newest], escaping, &expected);
        }
    }

    #[test]
    fn custom_buckets_are_a_classic_histogram_and_exponential_ones_are_left_out() {
        let custom = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            count: 9.0,
            sum: 20.0,
            custom_bounds: vec![1.0, 2.5, 5.0],
            positive_spans: vec![
                HistogramSpan { offset: 0, length: 1 },
                HistogramSpan { offset: 1, length: 2 },
            ],
            positive_buckets: vec![2.0, 3.0, 4.0],
            ..FloatHistogram::default()
        };
        let named = [("__name__", "h"), ("instance", "x")];
        let newest = vec![
            series(&named, SampleValue::Histogram(Arc::new(custom))),
            series(&named, SampleValue::Histogram(Arc::default())),
        ];
        let expected = "# TYPE h histogram\nh_bucket{instance=\"x\",le=\"1\"} 2 7\nh_bucket{instance=\"x\",le=\"2.5\"} 2 7\n\
                        h_bucket{instance=\"x\",le=\"5\"} 5 7\nh_bucket{instance=\"x\",le=\"+Inf\"} 9 7\n\
                        h_sum{instance=\"x\"} 20 7\nh_count{instance=\"x\"} 9 7\n";
        check(newest, EscapingScheme::AllowUtf8, expected);
    }
}
