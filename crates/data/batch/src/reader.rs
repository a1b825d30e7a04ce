//! The reader of batches: checks everything before it returns anything.

use std::sync::Arc;

use model::varint::ByteCursor;
use model::{Exemplar, FloatHistogram, LabelSet, MetricMetadata, MetricType, SeriesRef, TimestampMs};

use crate::SampleSender;
use crate::{BatchError, BatchOutcome};

/// The largest batch that is read: far above what writers gather (about 1 MiB), and what bounds a reader's memory.
pub const BATCH_BYTES_MAX: usize = 64 << 20;

/// The version of batches that contain only floats.
pub(crate) const VERSION: u8 = 1;
/// The version of batches with histograms or start timestamps: they have one more column.
pub(crate) const VERSION_WIDE: u8 = 2;
/// The version of batches with exemplars: they have two more columns, the first of which may be empty.
pub(crate) const VERSION_EXEMPLARS: u8 = 3;
/// The version of reservations: they have the columns of [`VERSION`], and no samples.
pub(crate) const VERSION_RESERVATION: u8 = 4;
pub(crate) const WIDE_START: u8 = 1;
pub(crate) const WIDE_HISTOGRAM: u8 = 2;
pub(crate) const WIDE_DELTA: u8 = 4;
pub(crate) const WIDE_ORIGIN: u8 = 8;
pub(crate) const WIDE_MOVABLE: u8 = 16;
pub(crate) const WIDE_FROM_ZERO: u8 = 32;
pub(crate) const WIDE_PREVIOUS_TOTAL: u8 = 64;
pub(crate) const WIDE_SENDER: u8 = 128;
pub(crate) const TIMES_EQUAL: u8 = 0;
pub(crate) const TIMES_EACH: u8 = 1;
pub(crate) const RUN_REF: u64 = 0;
pub(crate) const RUN_DECLARED: u64 = 1;

/// The minimum size of a declared series, family, run and sample.
const DECLARED_BYTES_MIN: usize = 1;
const METADATA_BYTES_MIN: usize = 4;
const RUN_BYTES_MIN: usize = 1;
const SAMPLE_BYTES_MIN: usize = 9;
pub(crate) const VALUE_BYTES: usize = 8;

/// Metric types by their code in a batch. Codes are never given a second meaning.
const METRIC_TYPES: [MetricType; 8] = [
    MetricType::Unknown,
    MetricType::Counter,
    MetricType::Gauge,
    MetricType::Histogram,
    MetricType::GaugeHistogram,
    MetricType::Summary,
    MetricType::Info,
    MetricType::StateSet,
];

pub(crate) fn metric_type_code(metric_type: MetricType) -> u8 {
    let code = METRIC_TYPES.iter().position(|candidate| *candidate == metric_type);
    code.expect("every metric type has a code") as u8
}

/// How a sample names its series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesSlot {
    /// By the ref that the shard gave it; the shard may not know it any more.
    Ref(SeriesRef),
    /// By its index among [`AppendBatch::declared`], always in range.
    Declared(u32),
}

/// A sample as decoded from a batch.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BatchSample {
    /// The series, by reference or by position in the batch.
    pub series: SeriesSlot,
    /// Its time in ms.
    pub time_ms: TimestampMs,
    /// Its value, bit for bit as the writer pushed it.
    pub value: f64,
}

/// The histogram and start timestamp of a sample.
#[derive(Clone, Debug, PartialEq)]
pub struct WideSample {
    /// Its position among the samples.
    pub position: u32,
    /// When its counter started (ms), 0 if unknown.
    pub start_ms: TimestampMs,
    /// The value, or `None` when the sample's float is the value.
    pub histogram: Option<Arc<FloatHistogram>>,
    /// Whether the value is the change since `start_ms`, to be added to the series' total.
    pub is_delta: bool,
    /// Only a delta has one. Those in stored logs from before cluster level 9 have none.
    pub origin: Option<DeltaOrigin>,
    /// Whether the series gets a zero at `start_ms`, if that is after all its samples. Never for a delta.
    pub is_from_zero: bool,
    /// Who sent it, where several may write its series. Level 11.
    pub sender: SampleSender,
}

/// What a writer knows of a delta beyond its series, interval and amount. A shard applies the rules of level 9 to a delta that has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeltaOrigin {
    /// A hash of all else that the sender gave. A retry has the same one.
    pub hash: u64,
    /// Whether the delta may be added at a later time if its window is closed: the shard has had its total since, and still has it.
    pub is_movable: bool,
    /// Whether the total is repeated just before the delta raises it. Level 11.
    pub repeats_total: bool,
}

/// An exemplar with the labels of its series.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchExemplar {
    /// The labels of its series, which may be unknown to the shard.
    pub series: LabelSet,
    /// The exemplar itself.
    pub exemplar: Exemplar,
}

/// A decoded batch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AppendBatch {
    declared: Vec<LabelSet>,
    metadata: Vec<MetricMetadata>,
    samples: Vec<BatchSample>,
    wide: Vec<WideSample>,
    exemplars: Vec<BatchExemplar>,
    is_reservation: bool,
}

impl AppendBatch {
    /// Reads a batch.
    ///
    /// # Errors
    /// [`BatchError`] with the location when the bytes are not a batch that a [`crate::BatchBuilder`] could have
    /// written.
    pub fn decode(bytes: &[u8]) -> Result<Self, BatchError> {
        if bytes.len() > BATCH_BYTES_MAX {
            return Err(BatchError::TooLarge { size_bytes: bytes.len(), max_bytes: BATCH_BYTES_MAX });
        }
        let mut cursor = ByteCursor::new(bytes);
        let (columns, is_reservation) = match cursor.byte()? {
            version @ (VERSION | VERSION_WIDE | VERSION_EXEMPLARS) => (version, false),
            VERSION_RESERVATION => (VERSION, true),
            version => return Err(BatchError::UnknownVersion { version }),
        };
        let declared = cursor.count(DECLARED_BYTES_MIN)?;
        let metadata = cursor.count(METADATA_BYTES_MIN)?;
        let samples = cursor.count(SAMPLE_BYTES_MIN)?;
        if is_reservation && samples > 0 {
            return Err(cursor.malformed("a reservation has samples").into());
        }
        let runs = cursor.count(RUN_BYTES_MIN)?;
        let slots_bytes = cursor.count(1)?;
        let wide_bytes = if columns >= VERSION_WIDE { cursor.count(1)? } else { 0 };
        let exemplars_bytes = if columns >= VERSION_EXEMPLARS { cursor.count(1)? } else { 0 };
        let declared = read_declared(&mut cursor, declared)?;
        let metadata = (0..metadata).map(|_| read_metadata(&mut cursor)).collect::<Result<_, _>>()?;
        let exemplars = read_exemplars(cursor.column(exemplars_bytes)?)?;
        let (samples, wide) =
            read_samples(&mut cursor, samples, runs, [slots_bytes, wide_bytes], declared.len())?;
        cursor.finish()?;
        Ok(Self { declared, metadata, samples, wide, exemplars, is_reservation })
    }

    /// Returns whether the batch asks for room for its declared series, within the limits, before they have samples.
    pub fn is_reservation(&self) -> bool {
        self.is_reservation
    }

    /// Returns the declared series; a sample's [`SeriesSlot::Declared`] is an index into these.
    pub fn declared(&self) -> &[LabelSet] {
        &self.declared
    }

    /// Returns the samples in the order in which they were pushed.
    pub fn samples(&self) -> &[BatchSample] {
        &self.samples
    }

    pub(crate) fn samples_mut(&mut self) -> &mut [BatchSample] {
        &mut self.samples
    }

    /// Returns the histograms and start timestamps of samples, in the order of their positions; most batches have none.
    pub fn wide(&self) -> &[WideSample] {
        &self.wide
    }

    /// Iterates over the times from which applying the batch has changed a series, or may have: a delta may add a sample after its start.
    pub fn changed_times(&self, outcome: &BatchOutcome) -> impl Iterator<Item = (SeriesSlot, TimestampMs)> {
        let has_zero = move |wide: &WideSample| outcome.added_zeros.binary_search(&wide.position).is_ok();
        let earlier = self.wide.iter().filter(move |wide| wide.is_delta || has_zero(wide));
        let starts = earlier.map(|wide| (self.samples[wide.position as usize].series, wide.start_ms));
        self.samples.iter().map(|sample| (sample.series, sample.time_ms)).chain(starts)
    }

    /// Returns the exemplars in the order in which they were pushed.
    pub fn exemplars(&self) -> &[BatchExemplar] {
        &self.exemplars
    }

    /// Returns the metadata of metric families.
    pub fn metadata(&self) -> &[MetricMetadata] {
        &self.metadata
    }
}

fn read_declared(cursor: &mut ByteCursor<'_>, count: usize) -> Result<Vec<LabelSet>, BatchError> {
    (0..count)
        .map(|index| {
            let bytes = cursor.bytes()?;
            LabelSet::from_bytes(bytes).map_err(|source| BatchError::Labels { index, source })
        })
        .collect()
}

fn read_metadata(cursor: &mut ByteCursor<'_>) -> Result<MetricMetadata, BatchError> {
    let family = cursor.text()?.to_owned();
    let code = usize::from(cursor.byte()?);
    let metric_type =
        *METRIC_TYPES.get(code).ok_or_else(|| cursor.malformed("the type of a metric is unknown"))?;
    Ok(MetricMetadata {
        family,
        metric_type,
        help: cursor.text()?.to_owned(),
        unit: cursor.text()?.to_owned(),
    })
}

fn read_exemplars(mut column: ByteCursor<'_>) -> Result<Vec<BatchExemplar>, BatchError> {
    let mut exemplars = Vec::<BatchExemplar>::new();
    let mut time_ms = TimestampMs::ZERO;
    while !column.is_at_end() {
        let labels = |bytes, column: &ByteCursor<'_>| {
            LabelSet::from_bytes(bytes).map_err(|_| column.malformed("labels of an exemplar are invalid"))
        };
        let series = match column.bytes()? {
            [] => exemplars.last().map(|last| last.series.clone()),
            bytes => Some(labels(bytes, &column)?),
        };
        let series = series.ok_or_else(|| column.malformed("the first exemplar names no series"))?;
        time_ms = time_ms.wrapping_add(column.signed()?);
        let value = f64::from_bits(column.word()?);
        let labels = labels(column.bytes()?, &column)?;
        exemplars.push(BatchExemplar { series, exemplar: Exemplar { labels, value, time_ms } });
    }
    Ok(exemplars)
}

/// Reads the runs, then walks the columns in step. `bytes` are the lengths of the slots and of the wide column.
fn read_samples(
    cursor: &mut ByteCursor<'_>,
    samples: usize,
    runs: usize,
    [slots_bytes, wide_bytes]: [usize; 2],
    declared: usize,
) -> Result<(Vec<BatchSample>, Vec<WideSample>), BatchError> {
    let runs: Vec<u64> = (0..runs).map(|_| cursor.unsigned()).collect::<Result<_, _>>()?;
    let total = runs.iter().try_fold(0u64, |total, run| total.checked_add(run >> 1));
    if total != Some(samples as u64) || runs.iter().any(|run| run >> 1 == 0) {
        return Err(cursor.malformed("runs do not add up to the samples").into());
    }
    let slots = cursor.column(slots_bytes)?;
    let wide = read_wide(cursor.column(wide_bytes)?, samples)?;
    let times_are_equal = match cursor.byte()? {
        TIMES_EQUAL => true,
        TIMES_EACH => false,
        _ => return Err(cursor.malformed("the form of the timestamps is unknown").into()),
    };
    let times_bytes = cursor.remaining().checked_sub(samples * VALUE_BYTES);
    let times_bytes = times_bytes.ok_or_else(|| cursor.malformed("values are missing"))?;
    let mut times = cursor.column(times_bytes)?;
    let values = cursor.take(samples * VALUE_BYTES)?;
    if times_are_equal {
        let time_ms = TimestampMs(times.signed()?);
        times.finish()?;
        Ok((read_rows(&runs, slots, declared, values, || Ok(time_ms))?, wide))
    } else {
        let mut time_ms = TimestampMs::ZERO;
        let rows = read_rows(&runs, slots, declared, values, || {
            time_ms = time_ms.wrapping_add(times.signed()?);
            Ok(time_ms)
        })?;
        times.finish()?;
        Ok((rows, wide))
    }
}

fn read_wide(mut column: ByteCursor<'_>, samples: usize) -> Result<Vec<WideSample>, BatchError> {
    let mut wide = Vec::new();
    let mut next = 0u64;
    let mut last_start_ms = TimestampMs::ZERO;
    while !column.is_at_end() {
        let position = next.checked_add(column.unsigned()?).filter(|position| *position < samples as u64);
        let position = position.ok_or_else(|| column.malformed("a histogram is past the last sample"))?;
        next = position + 1;
        let form = column.byte()?;
        if !is_known_form(form) {
            return Err(column.malformed("the form of a sample is unknown").into());
        }
        let mut start_ms = TimestampMs::ZERO;
        if form & WIDE_START != 0 {
            last_start_ms = last_start_ms.wrapping_add(column.signed()?);
            start_ms = last_start_ms;
        }
        let hash = (form & WIDE_ORIGIN != 0).then(|| column.word()).transpose()?;
        let origin = hash.map(|hash| DeltaOrigin {
            hash,
            is_movable: form & WIDE_MOVABLE != 0,
            repeats_total: form & WIDE_PREVIOUS_TOTAL != 0,
        });
        let sender =
            if form & WIDE_SENDER == 0 { SampleSender::default() } else { SampleSender::read(&mut column)? };
        let histogram = if form & WIDE_HISTOGRAM == 0 {
            None
        } else {
            Some(Arc::new(FloatHistogram::read_from(&mut column)?))
        };
        wide.push(WideSample {
            position: position as u32,
            start_ms,
            histogram,
            is_delta: form & WIDE_DELTA != 0,
            origin,
            is_from_zero: form & WIDE_FROM_ZERO != 0,
            sender,
        });
    }
    Ok(wide)
}

/// Returns whether a builder writes this form. Only a delta has an origin, and only one with an origin has further flags.
fn is_known_form(form: u8) -> bool {
    let kind = form & !(WIDE_START | WIDE_HISTOGRAM | WIDE_SENDER);
    let has_origin = kind & !(WIDE_MOVABLE | WIDE_PREVIOUS_TOTAL) == WIDE_DELTA | WIDE_ORIGIN;
    form != 0 && (has_origin || [0, WIDE_FROM_ZERO, WIDE_DELTA].contains(&kind))
}

fn read_rows(
    runs: &[u64],
    mut slots: ByteCursor<'_>,
    declared: usize,
    values: &[u8],
    mut next_time: impl FnMut() -> Result<TimestampMs, BatchError>,
) -> Result<Vec<BatchSample>, BatchError> {
    let mut rows = Vec::with_capacity(values.len() / VALUE_BYTES);
    let mut values = values.as_chunks::<VALUE_BYTES>().0.iter();
    let mut last_ref = 0u64;
    let mut last_declared = 0i64;
    for run in runs {
        let is_declared = run & 1 == RUN_DECLARED;
        for value in values.by_ref().take((run >> 1) as usize) {
            let delta = slots.signed()?;
            let series = if is_declared {
                last_declared = last_declared.wrapping_add(delta);
                let index = u32::try_from(last_declared).ok().filter(|index| (*index as usize) < declared);
                SeriesSlot::Declared(
                    index.ok_or_else(|| slots.malformed("a sample's series is not declared"))?,
                )
            } else {
                last_ref = last_ref.wrapping_add(delta as u64);
                SeriesSlot::Ref(SeriesRef(last_ref))
            };
            let value = u64::from_le_bytes(*value);
            rows.push(BatchSample { series, time_ms: next_time()?, value: f64::from_bits(value) });
        }
    }
    slots.finish()?;
    Ok(rows)
}
