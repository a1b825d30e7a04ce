//! The points of a pushed series: samples, histograms, exemplars and start timestamps.
//!
//! Both versions of remote write have these messages, with the same field numbers.

use std::sync::Arc;

use model::protobuf::{FieldValue, MessageFields};
use model::{Exemplar, FloatHistogram, LabelSet, MetricType, TimestampMs};
use storage::{SeriesLabels, SeriesWrite};

use super::decode::{Invalid, Room, WriteError};
use super::histogram::{SentPoint, decode_histogram};

/// The decoded size of a sample, or of a reference to a histogram, with the start that it may have.
const POINT_BYTES: usize = size_of::<(TimestampMs, f64)>() + size_of::<(TimestampMs, TimestampMs)>();

/// The points of one series.
#[derive(Default)]
pub(super) struct Points {
    samples: Vec<(TimestampMs, f64)>,
    histograms: Vec<(TimestampMs, Arc<FloatHistogram>)>,
    starts: Vec<(TimestampMs, TimestampMs)>,
    exemplars: Vec<Exemplar>,
}

impl Points {
    /// Returns whether there is nothing to store.
    pub(super) fn is_empty(&self) -> bool {
        self.samples.is_empty() && self.histograms.is_empty() && self.exemplars.is_empty()
    }

    /// Returns the number of samples and histograms.
    pub(super) fn sample_count(&self) -> usize {
        self.samples.len() + self.histograms.len()
    }

    /// Adds a sample, the message `Sample`.
    pub(super) fn push_sample(&mut self, bytes: &[u8], room: &mut Room) -> Result<(), WriteError> {
        let mut fields = MessageFields::new("a sample", bytes);
        let mut time_ms = TimestampMs::ZERO;
        let mut value = 0.0;
        let mut start_ms = TimestampMs::ZERO;
        while let Some(field) = fields.next()? {
            match field {
                (1, FieldValue::Fixed64(bits)) => value = f64::from_bits(bits),
                (2, FieldValue::Varint(ms)) => time_ms = TimestampMs(ms as i64),
                (3, FieldValue::Varint(ms)) => start_ms = TimestampMs(ms as i64),
                (1..=3, _) => return Err(fields.wrong_type().into()),
                _ => {}
            }
        }
        room.take(POINT_BYTES)?;
        self.samples.push((time_ms, value));
        self.push_start(time_ms, start_ms);
        Ok(())
    }

    /// Adds a histogram, the message `Histogram`; one that cannot be stored is counted.
    pub(super) fn push_histogram(
        &mut self,
        bytes: &[u8],
        invalid: &mut Invalid,
        room: &mut Room,
    ) -> Result<(), WriteError> {
        match decode_histogram(bytes)? {
            Ok(SentPoint { time_ms, start_ms, histogram }) => {
                room.take(POINT_BYTES + histogram.size_bytes())?;
                self.histograms.push((time_ms, Arc::new(histogram)));
                self.push_start(time_ms, start_ms);
            }
            Err(refusal) => invalid.histogram(&refusal),
        }
        Ok(())
    }

    /// Adds an exemplar, unless its labels are invalid.
    pub(super) fn push_exemplar(
        &mut self,
        labels: Option<LabelSet>,
        value: f64,
        time_ms: TimestampMs,
        room: &mut Room,
    ) -> Result<(), WriteError> {
        let Some(labels) = labels else { return Ok(()) };
        room.take(size_of::<Exemplar>() + labels.as_bytes().len())?;
        self.exemplars.push(Exemplar { labels, value, time_ms });
        Ok(())
    }

    fn push_start(&mut self, time_ms: TimestampMs, start_ms: TimestampMs) {
        if start_ms != TimestampMs::ZERO {
            self.starts.push((time_ms, start_ms));
        }
    }

    /// Gives all points the same start, as senders did before each had its own.
    pub(super) fn start_all(&mut self, start_ms: TimestampMs) {
        if start_ms != TimestampMs::ZERO && self.starts.is_empty() {
            let times = self.samples.iter().map(|(time_ms, _)| *time_ms);
            let times = times.chain(self.histograms.iter().map(|(time_ms, _)| *time_ms));
            self.starts = times.map(|time_ms| (time_ms, start_ms)).collect();
        }
    }

    /// Combines the points with the labels.
    pub(super) fn into_series(self, labels: SeriesLabels) -> SeriesWrite {
        let Self { samples, histograms, mut starts, exemplars } = self;
        if !starts.is_sorted() {
            starts.sort_unstable();
        }
        SeriesWrite { samples, histograms, starts, exemplars, ..SeriesWrite::new(labels) }
    }
}

/// Reads the enum `MetricType`.
pub(super) fn metric_type(kind: u64) -> MetricType {
    match kind {
        1 => MetricType::Counter,
        2 => MetricType::Gauge,
        3 => MetricType::Histogram,
        4 => MetricType::GaugeHistogram,
        5 => MetricType::Summary,
        6 => MetricType::Info,
        7 => MetricType::StateSet,
        _ => MetricType::Unknown,
    }
}
