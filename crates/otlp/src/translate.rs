//! Translates a request to a write.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use config::OtlpConfig;
use model::{FloatHistogram, LabelSet, MetricMetadata, MetricType, TimestampMs};
use storage::{SeriesWrite, WriteRequest};

use crate::labels::{LabelPairs, ScopeLabels, cost_bytes, label_set};
use crate::names::{NameKind, metric_name, unit_name};
use crate::points::DataPoint;
use crate::wire::metric::Data;
use crate::wire::{AggregationTemporality, ExportMetricsServiceRequest, KeyValue, Metric, ResourceMetrics};

/// The interval between samples of `target_info`: half of the queries' lookback.
const TARGET_INFO_STEP_MS: i64 = 150_000;
/// How many samples of `target_info` one resource gets at most; a request covers a few seconds or minutes.
const TARGET_INFO_MAX: i64 = 100;

/// How many bytes the labels of all series of a request take at most: one long attribute of a resource would otherwise be
/// multiplied by its points.
const LABEL_BYTES_MAX: usize = 64 << 20;
/// How many bytes of labels are built for a request at most, which bounds its time: they are built again for each point
/// and bucket, also when the series is known or the point is left out. The largest body has room for two million
/// buckets; this allows 2 KiB for each.
const BUILT_BYTES_MAX: u64 = 4 << 30;

/// A translated request.
#[derive(Debug, Default, PartialEq)]
pub struct TranslatedRequest {
    /// The data that can be stored.
    pub request: WriteRequest,
    /// How many points are left out.
    pub rejected: u64,
    /// Why the first point was left out.
    pub reason: Option<String>,
}

/// Translates a request.
pub fn translate(request: &ExportMetricsServiceRequest, rules: &OtlpConfig) -> TranslatedRequest {
    let mut out = SeriesCollector::new(rules);
    for resource in &request.resource_metrics {
        out.resource(resource);
    }
    let mut translation = out.translation;
    for series in &mut translation.request.series {
        in_time_order(&mut series.samples, |(time_ms, _)| *time_ms);
        in_time_order(&mut series.histograms, |(time_ms, _)| *time_ms);
        in_time_order(&mut series.starts, |(time_ms, _)| *time_ms);
        in_time_order(&mut series.exemplars, |exemplar| exemplar.time_ms);
    }
    translation
}

fn in_time_order<T>(points: &mut [T], time_ms: impl Fn(&T) -> TimestampMs) {
    if !points.is_sorted_by_key(&time_ms) {
        points.sort_by_key(time_ms);
    }
}

/// The times of the first samples of a series.
#[derive(Default)]
struct KnownTimes {
    times: HashSet<TimestampMs>,
    samples_read: usize,
}

/// Collects the samples of each series.
pub(crate) struct SeriesCollector<'a> {
    pub(crate) rules: &'a OtlpConfig,
    places: HashMap<LabelSet, usize>,
    label_bytes: usize,
    /// Counts towards [`BUILT_BYTES_MAX`].
    built_bytes: u64,
    translation: TranslatedRequest,
    /// The first and the last time of the current resource.
    times: Option<(TimestampMs, TimestampMs)>,
    /// By the index of a series of `target_info`: several resources may have the same labels.
    target_info_times: HashMap<usize, KnownTimes>,
}

impl<'a> SeriesCollector<'a> {
    fn new(rules: &'a OtlpConfig) -> Self {
        Self {
            rules,
            places: HashMap::new(),
            label_bytes: 0,
            built_bytes: 0,
            translation: TranslatedRequest::default(),
            times: None,
            target_info_times: HashMap::new(),
        }
    }

    /// Returns whether there is room for another label set.
    ///
    /// # Errors
    /// A message when there is no room.
    pub(crate) fn room(&self) -> Result<(), String> {
        if self.label_bytes > LABEL_BYTES_MAX {
            return Err(format!(
                "the labels of all series take more than {LABEL_BYTES_MAX} bytes: send smaller batches"
            ));
        }
        if self.built_bytes > BUILT_BYTES_MAX {
            return Err(format!(
                "the labels of all points and buckets take more than {BUILT_BYTES_MAX} bytes: send smaller batches"
            ));
        }
        Ok(())
    }

    /// Returns the index of the series with the labels that [`label_set`] builds; adds the series if it is new.
    pub(crate) fn place(&mut self, pairs: &LabelPairs, name: &str, more: Option<(&str, &str)>) -> usize {
        self.built_bytes += cost_bytes(pairs) + name.len() as u64;
        let series = &mut self.translation.request.series;
        let label_bytes = &mut self.label_bytes;
        *self.places.entry(label_set(pairs, name, more)).or_insert_with_key(|labels| {
            *label_bytes += labels.as_bytes().len();
            series.push(SeriesWrite::new(labels.clone()));
            series.len() - 1
        })
    }

    /// Returns the series at an index from [`Self::place`].
    pub(crate) fn series_at(&mut self, place: usize) -> &mut SeriesWrite {
        &mut self.translation.request.series[place]
    }

    /// Returns the series that [`Self::place`] finds or adds.
    pub(crate) fn series(
        &mut self,
        pairs: &LabelPairs,
        name: &str,
        more: Option<(&str, &str)>,
    ) -> &mut SeriesWrite {
        let place = self.place(pairs, name, more);
        self.series_at(place)
    }

    /// Adds a histogram, and returns its series.
    pub(crate) fn histogram(
        &mut self,
        pairs: &LabelPairs,
        name: &str,
        time_ms: TimestampMs,
        start_ms: TimestampMs,
        histogram: FloatHistogram,
    ) -> &mut SeriesWrite {
        let series = self.series(pairs, name, None);
        series.histograms.push((time_ms, Arc::new(histogram)));
        if start_ms != TimestampMs::ZERO {
            series.starts.push((time_ms, start_ms));
        }
        series
    }

    fn reject(&mut self, points: usize, reason: String) {
        self.translation.rejected += points as u64;
        self.translation.reason.get_or_insert(reason);
    }

    fn resource(&mut self, metrics: &ResourceMetrics) {
        let attributes = metrics.resource.as_ref().map_or(&[][..], |resource| &resource.attributes);
        let all = || metrics.scope_metrics.iter().flat_map(|scope| &scope.metrics);
        let mut origin = match ScopeLabels::of_resource(attributes, self.rules) {
            Ok(origin) => origin,
            Err(reason) => return self.reject(all().map(points).sum(), reason),
        };
        self.times = None;
        for scope in &metrics.scope_metrics {
            if let Err(reason) = origin.set_scope(scope, self.rules) {
                self.reject(scope.metrics.iter().map(points).sum(), reason);
                continue;
            }
            for metric in &scope.metrics {
                if let Err(reason) = self.metric(metric, &origin) {
                    self.reject(points(metric), reason);
                }
            }
        }
        if let Err(reason) = self.target_info(attributes, &origin) {
            self.reject(0, reason);
        }
    }

    /// Adds the points of a metric. The error is a reason to leave all of them out.
    fn metric(&mut self, metric: &Metric, origin: &ScopeLabels) -> Result<(), String> {
        let data = metric.data.as_ref().ok_or("unsupported metric type")?;
        check_temporality(metric, data)?;
        let (kind, metric_type) = match data {
            Data::Sum(sum) if sum.is_monotonic => (NameKind::Counter, MetricType::Counter),
            Data::Sum(_) => (NameKind::Other, MetricType::Gauge),
            Data::Gauge(_) => (NameKind::Gauge, MetricType::Gauge),
            Data::Histogram(_) | Data::ExponentialHistogram(_) => (NameKind::Other, MetricType::Histogram),
            Data::Summary(_) => (NameKind::Other, MetricType::Summary),
        };
        let family = metric_name(&metric.name, &metric.unit, kind, self.rules.strategy)?;
        self.translation.request.metadata.push(MetricMetadata {
            family: family.clone(),
            metric_type,
            help: metric.description.clone(),
            unit: unit_name(&metric.unit, self.rules.strategy),
        });
        match data {
            Data::Gauge(gauge) => self.points(&gauge.data_points, &family, origin),
            Data::Sum(sum) => self.points(&sum.data_points, &family, origin),
            Data::Histogram(histogram) => self.points(&histogram.data_points, &family, origin),
            Data::ExponentialHistogram(histogram) => self.points(&histogram.data_points, &family, origin),
            Data::Summary(summary) => self.points(&summary.data_points, &family, origin),
        }
        Ok(())
    }

    fn points<P: DataPoint>(&mut self, points: &[P], family: &str, origin: &ScopeLabels) {
        for point in points {
            let labels = self.room().and_then(|()| {
                self.built_bytes += origin.cost_bytes();
                origin.labels(point.attributes(), self.rules)
            });
            if let Err(reason) = labels.and_then(|labels| point.add(family, &labels, self)) {
                self.reject(1, reason);
                continue;
            }
            let time_ms = point.time_ms();
            let (first, last) = self.times.unwrap_or((time_ms, time_ms));
            self.times = Some((first.min(time_ms), last.max(time_ms)));
        }
    }

    /// Adds the series with the other attributes of a resource, for as long as its points last.
    fn target_info(&mut self, attributes: &[KeyValue], origin: &ScopeLabels) -> Result<(), String> {
        let Some((first, last)) = self.times else { return Ok(()) };
        let Some(labels) = origin.target_info(attributes, self.rules)? else { return Ok(()) };
        let first = first.max(last - TARGET_INFO_STEP_MS * TARGET_INFO_MAX);
        let times = (first.0..last.0).step_by(TARGET_INFO_STEP_MS as usize).map(TimestampMs).chain([last]);
        let place = self.place(&labels, "target_info", None);
        let samples = &mut self.translation.request.series[place].samples;
        let known = self.target_info_times.entry(place).or_default();
        known.times.extend(samples[known.samples_read..].iter().map(|(time_ms, _)| *time_ms));
        known.samples_read = samples.len();
        samples.extend(times.filter(|time_ms| !known.times.contains(time_ms)).map(|time_ms| (time_ms, 1.0)));
        Ok(())
    }
}

/// Counts the points of a metric.
fn points(metric: &Metric) -> usize {
    match &metric.data {
        None => 0,
        Some(Data::Gauge(gauge)) => gauge.data_points.len(),
        Some(Data::Sum(sum)) => sum.data_points.len(),
        Some(Data::Histogram(histogram)) => histogram.data_points.len(),
        Some(Data::ExponentialHistogram(histogram)) => histogram.data_points.len(),
        Some(Data::Summary(summary)) => summary.data_points.len(),
    }
}

/// Refuses metrics with delta temporality.
fn check_temporality(metric: &Metric, data: &Data) -> Result<(), String> {
    let temporality = match data {
        Data::Gauge(_) | Data::Summary(_) => return Ok(()),
        Data::Sum(sum) => sum.aggregation_temporality(),
        Data::Histogram(histogram) => histogram.aggregation_temporality(),
        Data::ExponentialHistogram(histogram) => histogram.aggregation_temporality(),
    };
    match temporality {
        AggregationTemporality::Cumulative => Ok(()),
        _ => Err(format!("invalid temporality and type combination for metric {:?}", metric.name)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::wire::any_value::Value;
    use crate::wire::{
        AnyValue, Gauge, HistogramDataPoint, NumberDataPoint, Resource, ScopeMetrics, metric,
        number_data_point,
    };

    fn attribute(key: &str, value: &str) -> KeyValue {
        let value = AnyValue { value: Some(Value::StringValue(value.to_owned())) };
        KeyValue { key: key.to_owned(), value: Some(value) }
    }

    fn request(attributes: Vec<KeyValue>, metrics: Vec<Metric>) -> ExportMetricsServiceRequest {
        let scope = ScopeMetrics { metrics, ..ScopeMetrics::default() };
        let resource =
            ResourceMetrics { resource: Some(Resource { attributes }), scope_metrics: vec![scope] };
        ExportMetricsServiceRequest { resource_metrics: vec![resource] }
    }

    fn gauge(name: &str, points: &[(u64, &str)]) -> Metric {
        let point = |(time_ms, state): &(u64, &str)| NumberDataPoint {
            time_unix_nano: time_ms * 1_000_000,
            value: Some(number_data_point::Value::AsDouble(1.5)),
            attributes: vec![attribute("state", state)],
            ..NumberDataPoint::default()
        };
        let data_points = points.iter().map(point).collect();
        Metric {
            name: name.into(),
            data: Some(metric::Data::Gauge(Gauge { data_points })),
            ..Metric::default()
        }
    }

    fn classic_histogram(bounds: &[f64], exemplars: &[f64]) -> Metric {
        let exemplar = |value: &f64| crate::wire::Exemplar {
            value: Some(crate::wire::exemplar::Value::AsDouble(*value)),
            ..crate::wire::Exemplar::default()
        };
        let point = HistogramDataPoint {
            bucket_counts: vec![0; bounds.len() + 1],
            explicit_bounds: bounds.to_vec(),
            exemplars: exemplars.iter().map(exemplar).collect(),
            ..HistogramDataPoint::default()
        };
        let histogram = crate::wire::Histogram { data_points: vec![point], aggregation_temporality: 2 };
        Metric { name: "h".into(), data: Some(metric::Data::Histogram(histogram)), ..Metric::default() }
    }

    /// Returns the values of the exemplars of each bucket's series.
    fn exemplars_by_bucket(bounds: &[f64], exemplars: &[f64]) -> Vec<Vec<f64>> {
        let sent = request(Vec::new(), vec![classic_histogram(bounds, exemplars)]);
        let translation = translate(&sent, &OtlpConfig::default());
        // The first series is the count.
        let buckets = translation.request.series.iter().skip(1);
        buckets.map(|series| series.exemplars.iter().map(|exemplar| exemplar.value).collect()).collect()
    }

    fn shown(translation: &TranslatedRequest) -> Vec<String> {
        let series = translation.request.series.iter();
        series.map(|series| format!("{} {:?}", series.labels.decode().unwrap(), series.samples)).collect()
    }

    #[test]
    fn a_resource_tells_what_else_is_known_of_it() {
        let attributes = [attribute("service.name", "shop"), attribute("host.name", "h")];
        let metrics = vec![gauge("level", &[(400_000, "a"), (7, "a"), (9, "b")])];
        let translation = translate(&request(attributes.to_vec(), metrics), &OtlpConfig::default());
        let expected = [
            "level{job=\"shop\", state=\"a\"} [(7, 1.5), (400000, 1.5)]",
            "level{job=\"shop\", state=\"b\"} [(9, 1.5)]",
            "target_info{host_name=\"h\", job=\"shop\"} [(7, 1.0), (150007, 1.0), (300007, 1.0), (400000, 1.0)]",
        ];
        assert_eq!(shown(&translation), expected);
        assert_eq!((translation.rejected, translation.reason), (0, None));
        // The service's name alone is in `job` already.
        let translation = translate(
            &request(attributes[..1].to_vec(), vec![gauge("x", &[(7, "")])]),
            &OtlpConfig::default(),
        );
        assert_eq!(shown(&translation), ["x{job=\"shop\"} [(7, 1.5)]"]);
    }

    #[test]
    fn a_long_attribute_is_not_multiplied_without_end() {
        let rules = OtlpConfig {
            promoted: config::otlp::PromotedAttributes::AllBut(Default::default()),
            ..OtlpConfig::default()
        };
        let long = vec![attribute("long", &"x".repeat(1 << 20))];
        let bounds: Vec<f64> = (0..999).map(f64::from).collect();
        let metrics = vec![classic_histogram(&bounds, &[]), gauge("x", &[(7, "a"), (8, "b")])];
        let translation = translate(&request(long, metrics), &rules);
        assert_eq!(translation.rejected, 3);
        assert!(translation.request.series.len() < 70);
    }

    #[test]
    fn equal_bounds_share_a_series() {
        assert_eq!(exemplars_by_bucket(&[1.0; 1000], &[0.5, 2.0]), [[0.5], [2.0]]);
    }

    #[test]
    fn an_exemplar_goes_to_the_first_bound_that_is_not_below_it() {
        let bounds = [f64::NAN, f64::NEG_INFINITY, 5.0, 1.0, f64::NAN, 7.0];
        let exemplars = [f64::NAN, f64::NEG_INFINITY, 0.5, 5.0, 6.0, 8.0, f64::INFINITY];
        let expected =
            [vec![], vec![f64::NEG_INFINITY], vec![0.5, 5.0], vec![], vec![6.0], vec![8.0, f64::INFINITY]];
        assert_eq!(exemplars_by_bucket(&bounds, &exemplars), expected);
    }

    #[test]
    fn many_exemplars_find_their_bucket_among_many_bounds() {
        let bounds: Vec<f64> = (0..20_000).map(f64::from).collect();
        let found = exemplars_by_bucket(&bounds, &vec![1e9; 20_000]);
        assert_eq!(found[20_000].len(), 20_000);
    }

    #[test]
    fn labels_count_each_time_they_are_built() {
        let rules = OtlpConfig::default();
        let too_coarse = crate::wire::ExponentialHistogramDataPoint { scale: -5, ..Default::default() };
        let too_coarse = crate::wire::ExponentialHistogram {
            data_points: vec![too_coarse; 20],
            aggregation_temporality: 2,
        };
        let data = Some(metric::Data::ExponentialHistogram(too_coarse));
        for (metric, rejected) in [
            (gauge("x", &[(7, ""); 20]), 16),
            (classic_histogram(&[1.0; 20], &[]), 2),
            (Metric { name: "h".into(), data, ..Metric::default() }, 21),
        ] {
            let long = vec![attribute("service.name", &"x".repeat(1000))];
            let sent = request(long, vec![metric, gauge("late", &[(7, "")])]);
            let mut out = SeriesCollector::new(&rules);
            out.built_bytes = BUILT_BYTES_MAX - 10_000;
            out.resource(&sent.resource_metrics[0]);
            assert_eq!(out.translation.rejected, rejected);
            assert!(out.room().is_err_and(|reason| reason.contains("all points and buckets")));
        }
    }

    #[test]
    fn resources_with_the_same_labels_share_their_target_info() {
        let resource = |at: u64| {
            let attributes = vec![attribute("service.name", "shop"), attribute("host.name", "h")];
            let first_ms = at % 600;
            let metric = gauge("x", &[(first_ms, ""), (first_ms + 15_000_000, "")]);
            request(attributes, vec![metric]).resource_metrics
        };
        let sent = ExportMetricsServiceRequest { resource_metrics: (0..700).flat_map(resource).collect() };
        let translation = translate(&sent, &OtlpConfig::default());
        let times = translation.request.series[1].samples.iter().map(|(time_ms, _)| time_ms.0);
        let expected = (0..=100_i64).flat_map(|step| (0..600).map(move |at| step * TARGET_INFO_STEP_MS + at));
        assert!(times.eq(expected));
    }

    proptest! {
        #[test]
        fn no_bytes_are_too_strange(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            // Field by field, so that more than noise comes through.
            for bytes in [bytes.clone(), [&[0x0a, bytes.len() as u8 & 0x7f][..], &bytes].concat()] {
                if let Ok(request) = crate::from_protobuf(&bytes) {
                    translate(&request, &OtlpConfig::default());
                }
            }
            drop(crate::from_json(&bytes));
        }
    }
}
