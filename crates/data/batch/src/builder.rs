//! The writer of batches: each column grows as a byte string of its own, and they are joined at the end.

use bytes::Bytes;
use model::varint::{push_bytes, push_signed, push_unsigned};
use model::{Exemplar, FloatHistogram, LabelSet, MetricMetadata, SeriesRef, TimestampMs};

use crate::SampleSender;
use crate::reader::{
    RUN_DECLARED, RUN_REF, TIMES_EACH, TIMES_EQUAL, VERSION, VERSION_EXEMPLARS, VERSION_RESERVATION,
    VERSION_WIDE, WIDE_DELTA, WIDE_FROM_ZERO, WIDE_HISTOGRAM, WIDE_MOVABLE, WIDE_ORIGIN, WIDE_PREVIOUS_TOTAL,
    WIDE_SENDER, WIDE_START, metric_type_code,
};
use crate::{DeltaOrigin, WideSample};

/// The maximum size of the version, the counts and the lengths.
const HEADER_BYTES_MAX: usize = 1 + 7 * 10;

/// Fills one batch. The caller bounds it by checking [`BatchBuilder::size_bytes`].
#[derive(Clone, Debug, Default)]
pub struct BatchBuilder {
    declared: ByteColumn,
    metadata: ByteColumn,
    /// Completed runs; the current one is in `run`.
    runs: ByteColumn,
    run: SeriesRun,
    slots: Vec<u8>,
    last_ref: u64,
    last_declared: u32,
    times: Vec<u8>,
    first_ms: TimestampMs,
    last_ms: TimestampMs,
    times_differ: bool,
    values: Vec<u8>,
    /// The histograms and start timestamps of samples.
    wide: Vec<u8>,
    /// The position after the last sample in `wide`.
    wide_end: usize,
    last_start_ms: TimestampMs,
    /// For the next entry of `wide`.
    sender: SampleSender,
    exemplars: Vec<u8>,
    /// The series of the exemplar pushed last.
    exemplar_series: Option<LabelSet>,
    exemplar_ms: TimestampMs,
}

#[derive(Clone, Debug, Default)]
struct ByteColumn {
    count: u64,
    bytes: Vec<u8>,
}

/// Consecutive samples whose series are all refs, or all declared.
#[derive(Clone, Copy, Debug, Default)]
struct SeriesRun {
    kind: u64,
    len: u64,
}

impl BatchBuilder {
    /// Returns an empty builder.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an empty builder with room for this many samples.
    pub fn with_capacity(samples: usize) -> Self {
        Self {
            slots: Vec::with_capacity(samples * 2),
            times: Vec::with_capacity(samples * 2 + 8),
            values: Vec::with_capacity(samples * 8),
            ..Self::default()
        }
    }

    /// Declares a series and returns its index in this batch. Declaring it without a sample is allowed; declaring the
    /// same labels twice costs only bytes.
    pub fn declare(&mut self, labels: &LabelSet) -> u32 {
        let index = self.declared.count as u32;
        push_bytes(&mut self.declared.bytes, labels.as_bytes());
        self.declared.count += 1;
        index
    }

    /// Appends a sample of a series that the shard knows by its ref.
    pub fn push_ref(&mut self, series: SeriesRef, time_ms: TimestampMs, value: f64) {
        let delta = series.0.wrapping_sub(self.last_ref) as i64;
        self.last_ref = series.0;
        self.push(RUN_REF, delta, time_ms, value);
    }

    /// Appends a sample of a series declared in this batch.
    ///
    /// # Panics
    /// When `index` was not returned by [`BatchBuilder::declare`] of this builder.
    pub fn push_declared(&mut self, index: u32, time_ms: TimestampMs, value: f64) {
        assert!(u64::from(index) < self.declared.count, "a sample's series is declared before it");
        let delta = i64::from(index) - i64::from(self.last_declared);
        self.last_declared = index;
        self.push(RUN_DECLARED, delta, time_ms, value);
    }

    /// Sets the sender that the next call of [`BatchBuilder::widen_last`] or its like gives the last sample.
    pub fn with_sender(&mut self, sender: SampleSender) -> &mut Self {
        self.sender = sender;
        self
    }

    /// Adds a histogram (the float value then has no meaning), a start timestamp (ms, 0 for unknown), or both,
    /// to the last sample. At most once per sample.
    ///
    /// # Panics
    /// When there is no sample, and when the histogram is not [`FloatHistogram::is_storable`].
    pub fn widen_last(&mut self, start_ms: TimestampMs, histogram: Option<&FloatHistogram>) {
        self.widen(0, start_ms, None, histogram);
    }

    /// Like [`BatchBuilder::widen_last`], for a sample that is the change since `start_ms`.
    ///
    /// # Panics
    /// Like [`BatchBuilder::widen_last`].
    pub fn widen_last_as_delta(
        &mut self,
        start_ms: TimestampMs,
        origin: Option<DeltaOrigin>,
        histogram: Option<&FloatHistogram>,
    ) {
        self.widen(WIDE_DELTA, start_ms, origin, histogram);
    }

    /// Like [`BatchBuilder::widen_last`], and asks for a zero at `start_ms`: see [`WideSample::is_from_zero`].
    ///
    /// # Panics
    /// Like [`BatchBuilder::widen_last`].
    pub fn widen_last_from_zero(&mut self, start_ms: TimestampMs, histogram: Option<&FloatHistogram>) {
        self.widen(WIDE_FROM_ZERO, start_ms, None, histogram);
    }

    /// Gives the last sample what a sample of another batch had.
    pub(crate) fn widen_last_like(&mut self, wide: &WideSample) {
        let flags =
            if wide.is_delta { WIDE_DELTA } else { 0 } | if wide.is_from_zero { WIDE_FROM_ZERO } else { 0 };
        self.with_sender(wide.sender).widen(flags, wide.start_ms, wide.origin, wide.histogram.as_deref());
    }

    fn widen(
        &mut self,
        flags: u8,
        start_ms: TimestampMs,
        origin: Option<DeltaOrigin>,
        histogram: Option<&FloatHistogram>,
    ) {
        let sender = std::mem::take(&mut self.sender);
        let form = flags
            | if sender == SampleSender::default() { 0 } else { WIDE_SENDER }
            | if origin.is_some_and(|origin| origin.repeats_total) { WIDE_PREVIOUS_TOTAL } else { 0 }
            | if origin.is_some() { WIDE_ORIGIN } else { 0 }
            | if origin.is_some_and(|origin| origin.is_movable) { WIDE_MOVABLE } else { 0 }
            | if start_ms == TimestampMs::ZERO { 0 } else { WIDE_START }
            | if histogram.is_some() { WIDE_HISTOGRAM } else { 0 };
        if form == 0 {
            return;
        }
        let position = self.samples() - 1;
        push_unsigned(&mut self.wide, (position - self.wide_end) as u64);
        self.wide_end = position + 1;
        self.wide.push(form);
        if start_ms != TimestampMs::ZERO {
            push_signed(&mut self.wide, start_ms.wrapping_delta(self.last_start_ms));
            self.last_start_ms = start_ms;
        }
        if let Some(origin) = origin {
            self.wide.extend_from_slice(&origin.hash.to_le_bytes());
        }
        if form & WIDE_SENDER != 0 {
            sender.write(&mut self.wide);
        }
        if let Some(histogram) = histogram {
            histogram.write_to(&mut self.wide);
        }
    }

    fn push(&mut self, kind: u64, delta: i64, time_ms: TimestampMs, value: f64) {
        if self.run.kind != kind {
            self.end_run();
            self.run.kind = kind;
        }
        self.run.len += 1;
        push_signed(&mut self.slots, delta);
        if self.values.is_empty() {
            self.first_ms = time_ms;
        }
        push_signed(&mut self.times, time_ms.wrapping_delta(self.last_ms));
        self.last_ms = time_ms;
        self.times_differ |= time_ms != self.first_ms;
        self.values.extend_from_slice(&value.to_bits().to_le_bytes());
    }

    fn end_run(&mut self) {
        if self.run.len > 0 {
            push_unsigned(&mut self.runs.bytes, self.run.len << 1 | self.run.kind);
            self.runs.count += 1;
            self.run.len = 0;
        }
    }

    /// Adds the metadata of a metric family.
    pub fn push_metadata(&mut self, metadata: &MetricMetadata) {
        let out = &mut self.metadata.bytes;
        push_bytes(out, metadata.family.as_bytes());
        out.push(metric_type_code(metadata.metric_type));
        push_bytes(out, metadata.help.as_bytes());
        push_bytes(out, metadata.unit.as_bytes());
        self.metadata.count += 1;
    }

    /// Adds an exemplar. This does not declare its series.
    ///
    /// # Panics
    /// When the series has no labels.
    pub fn push_exemplar(&mut self, series: &LabelSet, exemplar: &Exemplar) {
        assert!(!series.is_empty(), "an exemplar is of a series with labels");
        let is_same = self.exemplar_series.as_ref() == Some(series);
        push_bytes(&mut self.exemplars, if is_same { &[] } else { series.as_bytes() });
        push_signed(&mut self.exemplars, exemplar.time_ms.wrapping_delta(self.exemplar_ms));
        self.exemplars.extend_from_slice(&exemplar.value.to_bits().to_le_bytes());
        push_bytes(&mut self.exemplars, exemplar.labels.as_bytes());
        self.exemplar_series = Some(series.clone());
        self.exemplar_ms = exemplar.time_ms;
    }

    /// Returns how many samples it holds.
    pub fn samples(&self) -> usize {
        self.values.len() / 8
    }

    /// Returns whether there is nothing in it: no sample, no declared series, no metadata, no exemplar.
    pub fn is_empty(&self) -> bool {
        let is_empty = self.values.is_empty() && self.declared.count == 0 && self.metadata.count == 0;
        is_empty && self.exemplars.is_empty()
    }

    /// Returns an upper bound of the batch's size.
    pub fn size_bytes(&self) -> usize {
        let columns = [
            &self.declared.bytes,
            &self.metadata.bytes,
            &self.runs.bytes,
            &self.slots,
            &self.wide,
            &self.exemplars,
            &self.times,
        ];
        let columns: usize = columns.iter().map(|column| column.len()).sum();
        HEADER_BYTES_MAX + columns + self.values.len() + 2 * 10
    }

    /// Returns the bytes of the batch.
    pub fn finish(self) -> Bytes {
        let version = match (self.exemplars.is_empty(), self.wide.is_empty()) {
            (true, true) => VERSION,
            (true, false) => VERSION_WIDE,
            (false, _) => VERSION_EXEMPLARS,
        };
        self.finish_as(version)
    }

    /// Returns the bytes of a reservation of the declared series.
    ///
    /// # Panics
    /// When the batch has samples or exemplars.
    pub fn finish_reservation(self) -> Bytes {
        assert!(self.values.is_empty() && self.exemplars.is_empty(), "a reservation only declares series");
        self.finish_as(VERSION_RESERVATION)
    }

    fn finish_as(mut self, version: u8) -> Bytes {
        self.end_run();
        let mut out = Vec::with_capacity(self.size_bytes());
        out.push(version);
        push_unsigned(&mut out, self.declared.count);
        push_unsigned(&mut out, self.metadata.count);
        push_unsigned(&mut out, self.samples() as u64);
        push_unsigned(&mut out, self.runs.count);
        push_unsigned(&mut out, self.slots.len() as u64);
        if matches!(version, VERSION_WIDE | VERSION_EXEMPLARS) {
            push_unsigned(&mut out, self.wide.len() as u64);
        }
        if version == VERSION_EXEMPLARS {
            push_unsigned(&mut out, self.exemplars.len() as u64);
        }
        out.extend_from_slice(&self.declared.bytes);
        out.extend_from_slice(&self.metadata.bytes);
        out.extend_from_slice(&self.exemplars);
        out.extend_from_slice(&self.runs.bytes);
        out.extend_from_slice(&self.slots);
        out.extend_from_slice(&self.wide);
        if self.times_differ {
            out.push(TIMES_EACH);
            out.extend_from_slice(&self.times);
        } else {
            out.push(TIMES_EQUAL);
            push_signed(&mut out, self.first_ms.0);
        }
        out.extend_from_slice(&self.values);
        Bytes::from(out)
    }
}
