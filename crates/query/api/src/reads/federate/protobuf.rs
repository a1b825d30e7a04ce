//! Families as delimited protobuf messages, native histograms included.
//!
//! Source of the numbers: `io/prometheus/client/metrics.proto`.

use config::EscapingScheme;
use model::histogram::HistogramSpan;
use model::{FloatHistogram, SampleValue};
use prost::Message;

use super::families::{FamilyKind, FederatedFamily, Newest, Pieces, cumulative, labels};
use crate::encoding::escape::escape;

#[derive(Clone, PartialEq, Message)]
pub(super) struct MetricFamily {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(int32, optional, tag = "3")]
    pub(super) metric_type: Option<i32>,
    #[prost(message, repeated, tag = "4")]
    pub(super) metric: Vec<Metric>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Metric {
    #[prost(message, repeated, tag = "1")]
    pub(super) label: Vec<LabelPair>,
    #[prost(message, optional, tag = "5")]
    pub(super) untyped: Option<Untyped>,
    #[prost(int64, optional, tag = "6")]
    pub(super) timestamp_ms: Option<i64>,
    #[prost(message, optional, tag = "7")]
    pub(super) histogram: Option<Histogram>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct LabelPair {
    #[prost(string, optional, tag = "1")]
    pub(super) name: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub(super) value: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Untyped {
    #[prost(double, optional, tag = "1")]
    pub(super) value: Option<f64>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Histogram {
    #[prost(double, tag = "2")]
    pub(super) sample_sum: f64,
    #[prost(message, repeated, tag = "3")]
    pub(super) bucket: Vec<Bucket>,
    #[prost(double, tag = "4")]
    pub(super) sample_count_float: f64,
    #[prost(sint32, tag = "5")]
    pub(super) schema: i32,
    #[prost(double, tag = "6")]
    pub(super) zero_threshold: f64,
    #[prost(double, tag = "8")]
    pub(super) zero_count_float: f64,
    #[prost(message, repeated, tag = "9")]
    pub(super) negative_span: Vec<BucketSpan>,
    #[prost(double, repeated, tag = "11")]
    pub(super) negative_count: Vec<f64>,
    #[prost(message, repeated, tag = "12")]
    pub(super) positive_span: Vec<BucketSpan>,
    #[prost(double, repeated, tag = "14")]
    pub(super) positive_count: Vec<f64>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Bucket {
    #[prost(double, tag = "2")]
    pub(super) upper_bound: f64,
    #[prost(double, tag = "4")]
    pub(super) cumulative_count_float: f64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct BucketSpan {
    #[prost(sint32, tag = "1")]
    pub(super) offset: i32,
    #[prost(uint32, tag = "2")]
    pub(super) length: u32,
}

pub(super) fn write<'a>(families: &'a [FederatedFamily<'a>], escaping: EscapingScheme) -> Pieces<'a> {
    Box::new(families.iter().flat_map(move |family| {
        // Messages that follow each other are read as one. Its length comes first, so the metrics are made twice.
        let metrics = family.samples.iter().map(move |sample| MetricFamily {
            metric: vec![metric(sample, escaping)],
            ..MetricFamily::default()
        });
        let header = header(family, escaping).encode_to_vec();
        let length = header.len() + metrics.clone().map(|part| part.encoded_len()).sum::<usize>();
        let mut delimiter = Vec::new();
        prost::encode_length_delimiter(length, &mut delimiter).expect("a vector takes everything");
        [delimiter, header].into_iter().chain(metrics.map(|part| part.encode_to_vec()))
    }))
}

/// Creates the message of one family, without its metrics.
pub(super) fn header(family: &FederatedFamily<'_>, escaping: EscapingScheme) -> MetricFamily {
    let metric_type = match family.kind {
        FamilyKind::Float => 3,
        FamilyKind::Classic | FamilyKind::Histogram => 4,
        FamilyKind::GaugeHistogram => 5,
    };
    MetricFamily {
        name: escape(family.name, escaping).into_owned(),
        metric_type: Some(metric_type),
        metric: Vec::new(),
    }
}

pub(super) fn metric(sample: &Newest, escaping: EscapingScheme) -> Metric {
    let pair = |(name, value): (std::borrow::Cow<'_, str>, &str)| LabelPair {
        name: Some(name.into_owned()),
        value: Some(value.to_owned()),
    };
    let (untyped, histogram) = match &sample.value {
        SampleValue::Float(value) => (Some(Untyped { value: Some(*value) }), None),
        SampleValue::Histogram(histogram) if histogram.uses_custom_buckets() => {
            (None, Some(classic(histogram)))
        }
        SampleValue::Histogram(histogram) => (None, Some(native(histogram))),
    };
    Metric {
        label: labels(sample, escaping).into_iter().map(pair).collect(),
        untyped,
        timestamp_ms: Some(sample.time_ms.0),
        histogram,
    }
}

/// Custom buckets have no schema in this format.
fn classic(histogram: &FloatHistogram) -> Histogram {
    let bucket = |(upper_bound, cumulative_count_float)| Bucket { upper_bound, cumulative_count_float };
    Histogram {
        sample_sum: histogram.sum,
        sample_count_float: histogram.count,
        bucket: cumulative(histogram).into_iter().map(bucket).collect(),
        ..Histogram::default()
    }
}

fn native(histogram: &FloatHistogram) -> Histogram {
    let span = |span: &HistogramSpan| BucketSpan { offset: span.offset, length: span.length };
    let mut positive_span: Vec<BucketSpan> = histogram.positive_spans.iter().map(span).collect();
    if positive_span.is_empty() {
        // A run of no buckets says that this is a native histogram, whatever else is missing.
        positive_span.push(BucketSpan::default());
    }
    Histogram {
        sample_sum: histogram.sum,
        sample_count_float: histogram.count,
        schema: histogram.schema,
        zero_threshold: histogram.zero_threshold,
        zero_count_float: histogram.zero_count,
        negative_span: histogram.negative_spans.iter().map(span).collect(),
        negative_count: histogram.negative_buckets.clone(),
        positive_span,
        positive_count: histogram.positive_buckets.clone(),
        ..Histogram::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::histogram::CounterResetHint;
    use model::{LabelSet, TimestampMs};
    use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};

    use super::super::families::{group, in_order};
    use super::*;

    #[test]
    fn a_scraper_reads_what_was_written() {
        let native = FloatHistogram {
            schema: 2,
            count: 9.5,
            sum: -1.0,
            zero_threshold: 0.001,
            zero_count: 1.5,
            positive_spans: vec![HistogramSpan { offset: -2, length: 2 }],
            positive_buckets: vec![2.0, 3.0],
            negative_spans: vec![HistogramSpan { offset: 4, length: 1 }],
            negative_buckets: vec![3.0],
            ..FloatHistogram::default()
        };
        let gauge = FloatHistogram { reset_hint: CounterResetHint::Gauge, ..native.clone() };
        let values = [
            SampleValue::Float(-0.5),
            SampleValue::Histogram(Arc::new(native)),
            SampleValue::Histogram(Arc::new(gauge)),
            SampleValue::Histogram(Arc::default()),
        ];
        for value in values {
            let labels = LabelSet::from_pairs([("__name__", "a.b"), ("instance", "x"), ("l", "v")]);
            let newest = in_order(vec![Newest {
                labels: labels.clone(),
                time_ms: TimestampMs(-7),
                value: value.clone(),
            }]);
            let bytes: Vec<u8> = write(&group(&newest), EscapingScheme::AllowUtf8).flatten().collect();
            let mut parser = ExpositionParser::new(ExpositionFormat::Protobuf, HistogramForm::Native, &bytes);
            let sample = loop {
                match parser.next_entry().expect("it is valid").expect("it has a sample") {
                    ExpositionEntry::Sample(sample) => break sample,
                    _ => continue,
                }
            };
            assert_eq!(parser.labels().expect("valid labels").build(), labels);
            assert_eq!(sample.time_ms, Some(TimestampMs(-7)));
            match (&sample.value, &value) {
                (SampleValue::Float(read), SampleValue::Float(written)) => assert_eq!(read, written),
                (SampleValue::Histogram(read), SampleValue::Histogram(written)) => {
                    assert!(read.equals(written), "{read:?} of {written:?}");
                    assert_eq!(
                        read.reset_hint == CounterResetHint::Gauge,
                        written.reset_hint == CounterResetHint::Gauge
                    );
                }
                (read, written) => panic!("{read:?} of {written:?}"),
            }
        }
    }
}
