//! Translates a request to a write.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use config::OtlpConfig;
use model::{FloatHistogram, LabelSet, MetricMetadata, MetricType, TimestampMs};
use storage::{
    GrowingReservation, RequestMemory, RequestMemoryError, SeriesLabels, SeriesWrite, WriteRequest,
};

use crate::error::PointError;
use crate::labels::{PointLabels, ScopeLabels, identity_labels};
use crate::names::{NameKind, metric_name, unit_name};
use crate::origin::OriginHash;
use crate::points::{DataPoint, PointTemporality};
use crate::wire::metric::Data;
use crate::wire::{
    AggregationTemporality, ExportMetricsServiceRequest, InstrumentationScope, KeyValue, Metric,
    ResourceMetrics, ScopeMetrics,
};

/// The interval between samples of `target_info`: half of the queries' lookback.
const TARGET_INFO_STEP_MS: i64 = 150_000;
/// How many samples of `target_info` one resource gets at most; a request covers a few seconds or minutes.
const TARGET_INFO_MAX: i64 = 100;
/// The maximum number of `target_info` samples for all resources of a request. Two points that are far apart already
/// cause a hundred. The limit allows one or two for each resource of the largest request.
const TARGET_INFO_SAMPLES_MAX: usize = 1_000_000;

/// How many bytes the labels of all series of a request take at most: one long attribute of a resource would otherwise be
/// multiplied by its points.
const LABEL_BYTES_MAX: usize = 64 << 20;
/// How many bytes of labels may be built for each byte of a request's protobuf form, beyond [`LABEL_BYTES_MAX`]. This bounds
/// its time: a label set is built for each point and bucket, also when the series is known. It allows 2 KiB for a bucket.
const BUILT_BYTES_PER_BYTE: u64 = 128;
/// How many bytes of labels are built for the largest request.
const BUILT_BYTES_MAX: u64 = 4 << 30;
/// The memory of a series without labels and points: itself, its entry in the index, and the spare room of its lists.
const SERIES_BYTES: usize = size_of::<SeriesWrite>() + 128;
/// The memory of a sample with its start.
const POINT_BYTES: usize = 32;
/// The memory of a delta's origin.
const ORIGIN_BYTES: usize = 16;

/// A translated request.
#[derive(Debug, Default, PartialEq)]
pub struct TranslatedRequest {
    /// The data that can be stored. The series of `target_info` come last, since a shard names only the first sample that it
    /// refuses, and the sender needs to know which of its own metrics is lost.
    pub request: WriteRequest,
    /// How many points the sender gave, with those that are left out.
    pub points: u64,
    /// How many points are left out.
    pub rejected: u64,
    /// Why the first of them was left out, with its metric, job and instance.
    pub reason: Option<String>,
}

/// Translates a request.
///
/// # Errors
/// When `memory` refuses. No part is returned then, since the sender tries all of it again.
pub fn translate(
    request: &ExportMetricsServiceRequest,
    rules: &OtlpConfig,
    memory: &RequestMemory,
) -> Result<TranslatedRequest, RequestMemoryError> {
    let mut out = SeriesCollector::new(rules, prost::Message::encoded_len(request), memory);
    for resource in &request.resource_metrics {
        out.resource(resource);
    }
    out.reserved?;
    let mut translation = out.translation;
    let scopes = request.resource_metrics.iter().flat_map(|resource| &resource.scope_metrics);
    translation.points = scopes.flat_map(|scope| &scope.metrics).map(points).sum::<usize>() as u64;
    move_target_info_last(&mut translation.request.series);
    for series in &mut translation.request.series {
        in_time_order(&mut series.samples, |(time_ms, _)| *time_ms);
        in_time_order(&mut series.histograms, |(time_ms, _)| *time_ms);
        in_time_order(&mut series.starts, |(time_ms, _)| *time_ms);
        in_time_order(&mut series.origins, |(time_ms, _)| *time_ms);
        in_time_order(&mut series.exemplars, |exemplar| exemplar.time_ms);
    }
    Ok(translation)
}

fn move_target_info_last(series: &mut Vec<SeriesWrite>) {
    let is_target_info = |one: &mut SeriesWrite| match &one.labels {
        SeriesLabels::Set(labels) => labels.metric_name() == "target_info",
        SeriesLabels::Sent(_) => false,
    };
    let mut infos: Vec<SeriesWrite> = series.extract_if(.., is_target_info).collect();
    series.append(&mut infos);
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
    /// That of the current metric.
    pub(crate) temporality: PointTemporality,
    /// The time and origin of the current point, if it is a delta.
    delta_origin: (TimestampMs, u64),
    /// By labels, and whether the series has deltas.
    indexes: HashMap<(LabelSet, bool), usize>,
    label_bytes: usize,
    built_bytes: u64,
    /// This request's limit, which grows with its size by [`BUILT_BYTES_PER_BYTE`].
    built_bytes_max: u64,
    translation: TranslatedRequest,
    /// The first and the last time of the current resource.
    times: Option<(TimestampMs, TimestampMs)>,
    /// By the index of a series of `target_info`: several resources may have the same labels.
    target_info_times: HashMap<usize, KnownTimes>,
    target_info_samples: usize,
    points: usize,
    deltas: usize,
    /// The first refusal stays.
    reserved: Result<GrowingReservation, RequestMemoryError>,
}

impl<'a> SeriesCollector<'a> {
    fn new(rules: &'a OtlpConfig, request_bytes: usize, memory: &RequestMemory) -> Self {
        let in_proportion = LABEL_BYTES_MAX as u64 + request_bytes as u64 * BUILT_BYTES_PER_BYTE;
        Self {
            rules,
            temporality: PointTemporality::Cumulative,
            delta_origin: (TimestampMs::ZERO, 0),
            indexes: HashMap::new(),
            label_bytes: 0,
            built_bytes: 0,
            built_bytes_max: in_proportion.min(BUILT_BYTES_MAX),
            translation: TranslatedRequest::default(),
            times: None,
            target_info_times: HashMap::new(),
            target_info_samples: 0,
            points: 0,
            deltas: 0,
            reserved: Ok(memory.growing()),
        }
    }

    /// Returns whether there is room for another label set.
    ///
    /// # Errors
    /// Fails when there is no room.
    pub(crate) fn room(&mut self) -> Result<(), PointError> {
        self.reserve()?;
        if self.label_bytes > LABEL_BYTES_MAX {
            return Err(PointError::SeriesLabelsTooLarge { bytes_max: LABEL_BYTES_MAX });
        }
        if self.built_bytes > self.built_bytes_max {
            return Err(PointError::PointLabelsTooLarge { bytes_max: self.built_bytes_max });
        }
        Ok(())
    }

    /// Reserves the memory of what was collected so far.
    fn reserve(&mut self) -> Result<(), RequestMemoryError> {
        let points = self.points + self.target_info_samples;
        let bytes = self.label_bytes
            + self.indexes.len() * SERIES_BYTES
            + points * POINT_BYTES
            + self.deltas * ORIGIN_BYTES;
        let grown = self.reserved.as_mut().map_err(|error| *error)?.grow_to(bytes);
        grown.inspect_err(|error| self.reserved = Err(*error))
    }

    /// Returns the index of the series with the labels that [`PointLabels::label_set`] builds; adds the series if it is new.
    /// The caller adds one sample to it, whose origin is noted here.
    pub(crate) fn index_of(
        &mut self,
        labels: &PointLabels<'_>,
        name: &str,
        more: Option<(&str, &str)>,
    ) -> usize {
        self.points += 1;
        self.built_bytes += labels.cost_bytes() + name.len() as u64;
        let series = &mut self.translation.request.series;
        let label_bytes = &mut self.label_bytes;
        let is_delta = self.temporality != PointTemporality::Cumulative;
        let index = *self.indexes.entry((labels.label_set(name, more), is_delta)).or_insert_with_key(
            |(labels, _)| {
                *label_bytes += labels.as_bytes().len();
                series.push(SeriesWrite { is_delta, ..SeriesWrite::new(labels.clone()) });
                series.len() - 1
            },
        );
        if is_delta {
            series[index].origins.push(self.delta_origin);
            self.deltas += 1;
        }
        index
    }

    /// Returns the series at an index from [`Self::index_of`].
    pub(crate) fn series_at(&mut self, index: usize) -> &mut SeriesWrite {
        &mut self.translation.request.series[index]
    }

    /// Returns the series that [`Self::index_of`] finds or adds.
    pub(crate) fn series(
        &mut self,
        labels: &PointLabels<'_>,
        name: &str,
        more: Option<(&str, &str)>,
    ) -> &mut SeriesWrite {
        let index = self.index_of(labels, name, more);
        self.series_at(index)
    }

    /// Adds a histogram, and returns its series.
    pub(crate) fn histogram(
        &mut self,
        labels: &PointLabels<'_>,
        name: &str,
        time_ms: TimestampMs,
        start_ms: TimestampMs,
        histogram: FloatHistogram,
    ) -> &mut SeriesWrite {
        let series = self.series(labels, name, None);
        series.histograms.push((time_ms, Arc::new(histogram)));
        if start_ms != TimestampMs::ZERO {
            series.starts.push((time_ms, start_ms));
        }
        series
    }

    fn reject(&mut self, metric: &str, points: usize, reason: &PointError) {
        self.translation.rejected += points as u64;
        self.translation.reason.get_or_insert_with(|| format!("{reason}: metric {metric:?}"));
    }

    fn reject_metrics<'m>(&mut self, metrics: impl IntoIterator<Item = &'m Metric>, reason: &PointError) {
        for metric in metrics {
            self.reject(&metric.name, points(metric), reason);
        }
    }

    /// Adds the points of a resource. If the first rejected point is among them, its reason also names the resource.
    fn resource(&mut self, metrics: &ResourceMetrics) {
        let attributes = metrics.resource.as_ref().map_or(&[][..], |resource| &resource.attributes);
        let had_reason = self.translation.reason.is_some();
        self.add_scopes(attributes, metrics);
        if let Some(reason) = self.translation.reason.as_mut().filter(|_| !had_reason) {
            let identity = identity_labels(attributes).into_iter().rev();
            reason.extend(identity.map(|(name, value)| format!(", {name} {value:?}")));
        }
    }

    fn add_scopes(&mut self, attributes: &[KeyValue], metrics: &ResourceMetrics) {
        let all = metrics.scope_metrics.iter().flat_map(|scope| &scope.metrics);
        let mut origin = match ScopeLabels::from_resource(attributes, self.rules) {
            Ok(origin) => origin,
            Err(reason) => return self.reject_metrics(all, &reason.into()),
        };
        self.times = None;
        let resource_hash = OriginHash::default().with_attributes(attributes);
        for scope in &metrics.scope_metrics {
            if let Err(reason) = origin.set_scope(scope, self.rules) {
                self.reject_metrics(&scope.metrics, &reason.into());
                continue;
            }
            let scope_hash = hash_scope(resource_hash, scope);
            for metric in &scope.metrics {
                if let Err(reason) = self.metric(metric, &origin, scope_hash) {
                    self.reject_metrics([metric], &reason);
                }
            }
        }
        self.temporality = PointTemporality::Cumulative;
        if let Err(reason) = self.target_info(attributes, &origin) {
            self.reject("target_info", 1, &reason);
        }
    }

    /// Adds the points of a metric. The error is a reason to leave all of them out.
    fn metric(
        &mut self,
        metric: &Metric,
        origin: &ScopeLabels,
        scope_hash: OriginHash,
    ) -> Result<(), PointError> {
        let unreadable = || PointError::UnsupportedType { name: metric.name.clone() };
        let data = metric.data.as_ref().ok_or_else(unreadable)?;
        self.temporality = match (temporality(data), data) {
            (AggregationTemporality::Cumulative, _) => PointTemporality::Cumulative,
            (AggregationTemporality::Delta, Data::Sum(sum)) if sum.is_monotonic => {
                PointTemporality::MonotonicDelta
            }
            (AggregationTemporality::Delta, _) => PointTemporality::Delta,
            (AggregationTemporality::Unspecified, _) => {
                return Err(PointError::Temporality { name: metric.name.clone() });
            }
        };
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
        let hash = scope_hash.with_text(&metric.name);
        match data {
            Data::Gauge(gauge) => {
                let known = self.translation.request.series.len();
                self.points(&gauge.data_points, &family, origin, hash);
                self.translation.request.series[known..].iter_mut().for_each(|series| series.is_gauge = true);
            }
            Data::Sum(sum) => self.points(&sum.data_points, &family, origin, hash),
            Data::Histogram(histogram) => self.points(&histogram.data_points, &family, origin, hash),
            Data::ExponentialHistogram(histogram) => {
                self.points(&histogram.data_points, &family, origin, hash)
            }
            Data::Summary(summary) => self.points(&summary.data_points, &family, origin, hash),
        }
        Ok(())
    }

    fn points<P: DataPoint>(
        &mut self,
        points: &[P],
        family: &str,
        origin: &ScopeLabels,
        metric_hash: OriginHash,
    ) {
        for point in points {
            if self.temporality != PointTemporality::Cumulative {
                self.delta_origin = (point.time_ms(), point.origin(metric_hash).0);
            }
            let labels = self
                .room()
                .and_then(|()| origin.labels(point.attributes(), self.rules).map_err(PointError::Name));
            if let Err(reason) = labels.and_then(|labels| point.add(family, &labels, self)) {
                self.reject(family, 1, &reason);
                continue;
            }
            let time_ms = point.time_ms();
            let (first, last) = self.times.unwrap_or((time_ms, time_ms));
            self.times = Some((first.min(time_ms), last.max(time_ms)));
        }
    }

    /// Adds the series with the other attributes of a resource, for as long as its points last.
    fn target_info(&mut self, attributes: &[KeyValue], origin: &ScopeLabels) -> Result<(), PointError> {
        let Some((first, last)) = self.times else { return Ok(()) };
        let Some(labels) = origin.target_info(attributes, self.rules)? else { return Ok(()) };
        self.room()?;
        if self.target_info_samples >= TARGET_INFO_SAMPLES_MAX {
            return Err(PointError::TooMuchTargetInfo { samples_max: TARGET_INFO_SAMPLES_MAX });
        }
        let oldest = last - TARGET_INFO_STEP_MS * TARGET_INFO_MAX;
        // Align to the step, so that requests with the same stale point repeat the same samples, and add no new ones.
        let first =
            if first < oldest { oldest.align_down(TARGET_INFO_STEP_MS) + TARGET_INFO_STEP_MS } else { first };
        let times = (first.0..last.0).step_by(TARGET_INFO_STEP_MS as usize).map(TimestampMs).chain([last]);
        let index = self.index_of(&labels, "target_info", None);
        let samples = &mut self.translation.request.series[index].samples;
        let known = self.target_info_times.entry(index).or_default();
        known.times.extend(samples[known.samples_read..].iter().map(|(time_ms, _)| *time_ms));
        known.samples_read = samples.len();
        samples.extend(times.filter(|time_ms| !known.times.contains(time_ms)).map(|time_ms| (time_ms, 1.0)));
        self.target_info_samples += samples.len() - known.samples_read;
        Ok(())
    }
}

/// Adds a scope to the origin of its resource. A scope that is left out equals an empty one.
fn hash_scope(resource_hash: OriginHash, metrics: &ScopeMetrics) -> OriginHash {
    let empty = InstrumentationScope::default();
    let scope = metrics.scope.as_ref().unwrap_or(&empty);
    resource_hash.with_text(&scope.name).with_text(&scope.version).with_attributes(&scope.attributes)
}

/// Counts the points of a metric; one that was not understood counts as one point.
fn points(metric: &Metric) -> usize {
    match &metric.data {
        None => 1,
        Some(Data::Gauge(gauge)) => gauge.data_points.len(),
        Some(Data::Sum(sum)) => sum.data_points.len(),
        Some(Data::Histogram(histogram)) => histogram.data_points.len(),
        Some(Data::ExponentialHistogram(histogram)) => histogram.data_points.len(),
        Some(Data::Summary(summary)) => summary.data_points.len(),
    }
}

/// Returns the temporality of a metric; kinds that have none are stored like cumulative ones.
fn temporality(data: &Data) -> AggregationTemporality {
    match data {
        Data::Gauge(_) | Data::Summary(_) => AggregationTemporality::Cumulative,
        Data::Sum(sum) => sum.aggregation_temporality(),
        Data::Histogram(histogram) => histogram.aggregation_temporality(),
        Data::ExponentialHistogram(histogram) => histogram.aggregation_temporality(),
    }
}
