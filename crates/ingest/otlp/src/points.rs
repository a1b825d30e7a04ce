//! Points of metrics as samples of series.
//!
//! A point without a value ends its series. Histograms and summaries are several series each, as classic ones
//! are, unless histograms are configured to be native.

use model::histogram::EXPONENTIAL_SCHEMA_MAX;
use model::{Exemplar, LabelSet, TimestampMs};
use storage::SeriesWrite;

use crate::error::PointError;
use crate::histograms;
use crate::labels::PointLabels;
use crate::origin::OriginHash;
use crate::translate::SeriesCollector;
use crate::wire::{
    Exemplar as SentExemplar, ExponentialHistogramDataPoint, HistogramDataPoint, NumberDataPoint,
    SummaryDataPoint, exemplar, number_data_point,
};
use crate::{attributes, wire};

/// The flag of a point without a value.
const NO_VALUE: u32 = 1;
/// Maximum total characters in the labels of an exemplar; beyond it, only the trace is named.
const EXEMPLAR_CHARS_MAX: usize = 128;

/// The interval of a delta that names no start: the SDKs' default interval of exports.
const DELTA_INTERVAL_MS: i64 = 60_000;

/// What the value of a point means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PointTemporality {
    /// A total, or a gauge's value.
    Cumulative,
    /// The change since the point's start.
    Delta,
    /// A change that is never negative.
    MonotonicDelta,
}

impl PointTemporality {
    /// Refuses a delta that would spoil the total of its series.
    fn check(self, family: &str, value: f64) -> Result<(), PointError> {
        let is_valid = match self {
            Self::Cumulative => true,
            Self::Delta => value.is_finite(),
            Self::MonotonicDelta => value.is_finite() && value >= 0.0,
        };
        if is_valid { Ok(()) } else { Err(PointError::InvalidDelta { family: family.to_owned(), value }) }
    }
}

/// Timestamps of a data point.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PointTimes {
    time_ms: TimestampMs,
    /// 0 for unknown.
    start_ms: TimestampMs,
    is_end: bool,
}

impl PointTimes {
    fn new(time_ns: u64, start_ns: u64, flags: u32) -> Self {
        let ms = |ns: u64| TimestampMs((ns / 1_000_000) as i64);
        Self { time_ms: ms(time_ns), start_ms: ms(start_ns), is_end: flags & NO_VALUE != 0 }
    }

    /// Checks the value of a point, and gives a delta a start if it has none before its end.
    fn checked(
        mut self,
        temporality: PointTemporality,
        family: &str,
        value: f64,
    ) -> Result<Self, PointError> {
        if !self.is_end {
            temporality.check(family, value)?;
        }
        let has_start = self.start_ms != TimestampMs::ZERO && self.start_ms < self.time_ms;
        if temporality != PointTemporality::Cumulative && !has_start {
            self.start_ms = self.time_ms - DELTA_INTERVAL_MS;
        }
        Ok(self)
    }
}

/// Common parts of all kinds of data points.
pub(crate) trait DataPoint {
    fn when(&self) -> PointTimes;
    fn attributes(&self) -> &[wire::KeyValue];
    /// Adds its attributes, exact times and content to the origin of its metric.
    fn origin(&self, metric: OriginHash) -> OriginHash;
    /// Adds its exemplars to an origin, and its value unless that is one number, which the shard compares itself.
    fn hash_content(&self, origin: OriginHash) -> OriginHash;
    /// Adds its samples; `labels` have no name yet.
    ///
    /// # Errors
    /// The reason why it cannot be stored.
    fn add(
        &self,
        family: &str,
        labels: &PointLabels<'_>,
        out: &mut SeriesCollector<'_>,
    ) -> Result<(), PointError>;

    /// Returns its time in ms.
    fn time_ms(&self) -> TimestampMs {
        self.when().time_ms
    }
}

macro_rules! common {
    () => {
        fn when(&self) -> PointTimes {
            PointTimes::new(self.time_unix_nano, self.start_time_unix_nano, self.flags)
        }

        fn attributes(&self) -> &[wire::KeyValue] {
            &self.attributes
        }

        fn origin(&self, metric: OriginHash) -> OriginHash {
            let origin = metric
                .with_attributes(&self.attributes)
                .with_number(self.start_time_unix_nano)
                .with_number(self.time_unix_nano);
            self.hash_content(origin)
        }
    };
}

/// Adds one float.
fn add_float(series: &mut SeriesWrite, when: PointTimes, value: f64) {
    series.samples.push((when.time_ms, if when.is_end { model::stale_nan() } else { value }));
    if when.start_ms != TimestampMs::ZERO && !when.is_end {
        series.starts.push((when.time_ms, when.start_ms));
    }
}

impl DataPoint for NumberDataPoint {
    common!();

    fn hash_content(&self, origin: OriginHash) -> OriginHash {
        origin.with_exemplars(&self.exemplars)
    }

    fn add(
        &self,
        family: &str,
        labels: &PointLabels<'_>,
        out: &mut SeriesCollector<'_>,
    ) -> Result<(), PointError> {
        let value = match self.value {
            Some(number_data_point::Value::AsDouble(value)) => value,
            Some(number_data_point::Value::AsInt(value)) => value as f64,
            None if self.when().is_end => model::stale_nan(),
            None => {
                return Err(PointError::MissingValue { family: family.to_owned() });
            }
        };
        let when = self.when().checked(out.temporality, family, value)?;
        let series = out.series(labels, family, None);
        add_float(series, when, value);
        series.exemplars.extend(self.exemplars.iter().map(exemplar));
        Ok(())
    }
}

impl DataPoint for HistogramDataPoint {
    common!();

    fn hash_content(&self, origin: OriginHash) -> OriginHash {
        origin.with_explicit_histogram(self).with_exemplars(&self.exemplars)
    }

    fn add(
        &self,
        family: &str,
        labels: &PointLabels<'_>,
        out: &mut SeriesCollector<'_>,
    ) -> Result<(), PointError> {
        let when = self.when().checked(out.temporality, family, self.sum.unwrap_or_default())?;
        if out.rules.converts_histograms {
            let histogram = if when.is_end { histograms::stale() } else { histograms::explicit(self)? };
            let series = out.histogram(labels, family, when.time_ms, when.start_ms, histogram);
            series.exemplars.extend(self.exemplars.iter().map(exemplar));
            return Ok(());
        }
        if let Some(sum) = self.sum {
            add_float(out.series(labels, &format!("{family}_sum"), None), when, sum);
        }
        add_float(out.series(labels, &format!("{family}_count"), None), when, self.count as f64);
        let bucket = format!("{family}_bucket");
        let mut count = 0u64;
        // An exemplar belongs to the first bound that is not below it. Only a bound above all earlier ones can be
        // that one, so these ascend in whatever order they were sent.
        let mut bounds: Vec<(f64, usize)> = Vec::new();
        // The bucket of all observations is always there, also when it is given a bound.
        let given = self.explicit_bounds.iter().zip(&self.bucket_counts);
        for (bound, more) in given.filter(|(bound, _)| **bound != f64::INFINITY) {
            out.room()?;
            count = count.saturating_add(*more);
            let index = out.index_of(labels, &bucket, Some(("le", &model::float::format_plain(*bound))));
            add_float(out.series_at(index), when, count as f64);
            if !bound.is_nan() && bounds.last().is_none_or(|(highest, _)| bound > highest) {
                bounds.push((*bound, index));
            }
        }
        let last = out.index_of(labels, &bucket, Some(("le", "+Inf")));
        add_float(out.series_at(last), when, self.count as f64);
        bounds.push((f64::INFINITY, last));
        for exemplar in self.exemplars.iter().map(exemplar) {
            if !exemplar.value.is_nan() {
                let (_, index) = bounds[bounds.partition_point(|(bound, _)| *bound < exemplar.value)];
                out.series_at(index).exemplars.push(exemplar);
            }
        }
        Ok(())
    }
}

impl DataPoint for ExponentialHistogramDataPoint {
    common!();

    fn hash_content(&self, origin: OriginHash) -> OriginHash {
        origin.with_exponential_histogram(self).with_exemplars(&self.exemplars)
    }

    fn add(
        &self,
        family: &str,
        labels: &PointLabels<'_>,
        out: &mut SeriesCollector<'_>,
    ) -> Result<(), PointError> {
        let when = self.when().checked(out.temporality, family, self.sum.unwrap_or_default())?;
        let mut histogram = if when.is_end { histograms::stale() } else { histograms::exponential(self)? };
        if out.temporality != PointTemporality::Cumulative && !when.is_end && histogram.buckets_len() == 0 {
            // SDKs give such a point the scale 0, which the total would keep.
            histogram.schema = EXPONENTIAL_SCHEMA_MAX;
        }
        let series = out.histogram(labels, family, when.time_ms, when.start_ms, histogram);
        series.exemplars.extend(self.exemplars.iter().map(exemplar));
        Ok(())
    }
}

impl DataPoint for SummaryDataPoint {
    common!();

    fn hash_content(&self, origin: OriginHash) -> OriginHash {
        // A summary is never a delta.
        origin
    }

    fn add(
        &self,
        family: &str,
        labels: &PointLabels<'_>,
        out: &mut SeriesCollector<'_>,
    ) -> Result<(), PointError> {
        let when = self.when();
        add_float(out.series(labels, &format!("{family}_sum"), None), when, self.sum);
        add_float(out.series(labels, &format!("{family}_count"), None), when, self.count as f64);
        for quantile in &self.quantile_values {
            out.room()?;
            let displayed = model::float::format_plain(quantile.quantile);
            let series = out.series(labels, family, Some(("quantile", &displayed)));
            // A quantile is not a counter, so it has no start.
            add_float(series, PointTimes { start_ms: TimestampMs::ZERO, ..when }, quantile.value);
        }
        Ok(())
    }
}

/// Converts an exemplar: its trace and span, and the attributes that the series lacks where they are short enough.
fn exemplar(sent: &SentExemplar) -> Exemplar {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let ids = [("trace_id", hex(&sent.trace_id)), ("span_id", hex(&sent.span_id))];
    // An attribute must not replace the trace id or span id.
    let is_taken = |key: &str| ids.iter().any(|(name, id)| *name == key && !id.is_empty());
    let others = sent.filtered_attributes.iter().filter(|other| !is_taken(&other.key));
    let others = others.map(|other| (other.key.clone(), attributes::text(other.value.as_ref()).into_owned()));
    let others: Vec<_> = others.collect();
    let mut labels: Vec<(String, String)> = ids.map(|(name, id)| (name.to_owned(), id)).into();
    let chars = |labels: &[(String, String)]| {
        let reported = labels.iter().filter(|(_, value)| !value.is_empty());
        reported.map(|(name, value)| name.chars().count() + value.chars().count()).sum::<usize>()
    };
    if chars(&labels) + chars(&others) <= EXEMPLAR_CHARS_MAX {
        labels.extend(others);
    }
    let value = match sent.value {
        Some(exemplar::Value::AsDouble(value)) => value,
        Some(exemplar::Value::AsInt(value)) => value as f64,
        None => 0.0,
    };
    Exemplar {
        labels: LabelSet::from_pairs(labels),
        value,
        time_ms: TimestampMs((sent.time_unix_nano / 1_000_000) as i64),
    }
}
