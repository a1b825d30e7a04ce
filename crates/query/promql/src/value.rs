//! The result of a query: its value, annotations and statistics.

use std::sync::Arc;
use std::time::Duration;

use model::{FloatHistogram, LabelSet, TimestampMs};
use storage::MemoryReservation;

use crate::annotation::AnnotationLocation;
use crate::exec::RaisedSteps;
use crate::explain::QueryExplanation;
use crate::pushdown::PushdownReport;

/// The result of a query.
#[derive(Clone, Debug)]
pub struct QueryResult {
    /// The value of the whole query.
    pub value: QueryValue,
    /// Warnings for the user: those of the storage first, then the query's own, sorted.
    pub warnings: Vec<String>,
    /// Hints for the author of the query, sorted.
    pub infos: Vec<String>,
    /// Cost of the evaluation.
    pub stats: QueryStats,
    /// The samples that selectors looked at, by step, if requested; without those of other processes.
    pub step_samples: Vec<u64>,
    /// How it was evaluated, when that was asked for.
    pub explanation: Option<Box<QueryExplanation>>,
    /// The parts that other processes evaluated.
    pub pushdown: PushdownReport,
    /// How many steps were taken from an earlier result; the statistics cover only the other steps.
    pub reused_steps: usize,
    /// The memory that the value takes, held until the last clone of the result is gone.
    pub memory: Arc<MemoryReservation>,
    /// The steps behind infos about raised counts, of the nodes that have the query's steps.
    pub(crate) raised: Vec<(AnnotationLocation, RaisedSteps)>,
}

impl QueryResult {
    /// Returns a result that needed no evaluation.
    pub fn from_value(value: QueryValue, memory: MemoryReservation) -> Self {
        Self {
            value,
            warnings: Vec::new(),
            infos: Vec::new(),
            stats: QueryStats::default(),
            step_samples: Vec::new(),
            explanation: None,
            pushdown: PushdownReport::default(),
            reused_steps: 0,
            memory: Arc::new(memory),
            raised: Vec::new(),
        }
    }

    /// Returns the warnings and infos that are about the data at this moment, such as a missing shard, and not about the query.
    pub fn passing_notices(&self) -> impl Iterator<Item = &String> {
        self.warnings.iter().chain(&self.infos).filter(|text| !text.starts_with("PromQL "))
    }
}

/// The cost of a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryStats {
    /// Series selected, counted once for each distinct selector.
    pub series: u64,
    /// How many samples were decoded from storage.
    pub samples_read: u64,
    /// Peak number of samples held at a time.
    pub samples_peak: u64,
    /// Peak number of bytes reserved at a time.
    pub memory_bytes_peak: u64,
    /// Time until all series were selected and all pushed-down parts had arrived.
    pub preparation: Duration,
    /// How long the evaluation took after that.
    pub evaluation: Duration,
}

/// A value of one of the four types.
#[derive(Clone, Debug, PartialEq)]
pub enum QueryValue {
    /// A float without labels.
    Scalar {
        /// The query's time.
        time_ms: TimestampMs,
        /// The value at that time.
        value: f64,
    },
    /// A string literal as the whole query.
    String {
        /// The query's time.
        time_ms: TimestampMs,
        /// The text; bytes that are not UTF-8 are replaced.
        value: String,
    },
    /// One sample per series.
    Vector(Vec<VectorSample>),
    /// Many samples per series.
    Matrix(Vec<MatrixSeries>),
}

impl QueryValue {
    /// Gives each series' labels an allocation of their own, since a cache may keep a few of them. That frees their buffers.
    pub(crate) fn unpack_labels(&mut self) {
        let unpack = |labels: &mut LabelSet| *labels = labels.clone().unpack();
        match self {
            Self::Scalar { .. } | Self::String { .. } => {}
            Self::Vector(samples) => samples.iter_mut().for_each(|sample| unpack(&mut sample.labels)),
            Self::Matrix(series) => series.iter_mut().for_each(|one| unpack(&mut one.labels)),
        }
    }

    /// Returns the size of a copy that outlives the query, which may be the last to hold its labels and histograms.
    pub fn kept_bytes(&self) -> u64 {
        match self {
            Self::Scalar { .. } | Self::String { .. } => self.size_bytes(),
            Self::Vector(samples) => samples.iter().map(VectorSample::kept_bytes).sum(),
            Self::Matrix(series) => series.iter().map(MatrixSeries::kept_bytes).sum(),
        }
    }

    /// Returns the size of the value in bytes, without shared labels and histograms.
    pub fn size_bytes(&self) -> u64 {
        match self {
            Self::Scalar { .. } => 0,
            Self::String { value, .. } => value.len() as u64,
            Self::Vector(samples) => samples.iter().map(VectorSample::size_bytes).sum(),
            Self::Matrix(series) => series.iter().map(MatrixSeries::size_bytes).sum(),
        }
    }
}

/// One sample with its labels.
#[derive(Clone, Debug, PartialEq)]
pub struct VectorSample {
    /// The labels of the result, which may be empty.
    pub labels: LabelSet,
    /// The query's time.
    pub time_ms: TimestampMs,
    /// The float; without meaning when there is a histogram.
    pub value: f64,
    /// The histogram, if the sample is one.
    pub histogram: Option<Arc<FloatHistogram>>,
}

/// Samples with their labels.
#[derive(Clone, Debug, PartialEq)]
pub struct MatrixSeries {
    /// The labels of the result, which may be empty.
    pub labels: LabelSet,
    /// `(ms, value)` in time order.
    pub points: Vec<(TimestampMs, f64)>,
    /// `(ms, histogram)` in time order.
    pub histograms: Vec<(TimestampMs, Arc<FloatHistogram>)>,
}

impl VectorSample {
    fn kept_bytes(&self) -> u64 {
        let histogram = self.histogram.as_ref().map_or(0, |histogram| histogram.size_bytes());
        (size_of::<Self>() + self.labels.as_bytes().len() + histogram) as u64
    }

    fn size_bytes(&self) -> u64 {
        let histogram: usize = self.histogram.iter().map(unshared_bytes).sum();
        (size_of::<Self>() + self.labels.unshared_bytes() + histogram) as u64
    }
}

impl MatrixSeries {
    pub(crate) fn kept_bytes(&self) -> u64 {
        let points = self.points.len() * size_of::<(TimestampMs, f64)>();
        let histograms: usize = self
            .histograms
            .iter()
            .map(|(_, histogram)| size_of::<TimestampMs>() + histogram.size_bytes())
            .sum();
        (size_of::<Self>() + self.labels.as_bytes().len() + points + histograms) as u64
    }

    /// Returns the size of the series in bytes, without shared labels.
    pub(crate) fn size_bytes(&self) -> u64 {
        let points = self.points.capacity() * size_of::<(TimestampMs, f64)>();
        let histograms = self.histograms.capacity() * size_of::<(TimestampMs, Arc<FloatHistogram>)>();
        let heap: usize = self.histograms.iter().map(|(_, histogram)| unshared_bytes(histogram)).sum();
        (size_of::<Self>() + self.labels.unshared_bytes() + points + histograms + heap) as u64
    }
}

/// Returns how many bytes are freed when this clone of a histogram is dropped: 0 while another clone exists.
pub(crate) fn unshared_bytes(histogram: &Arc<FloatHistogram>) -> usize {
    if Arc::strong_count(histogram) > 1 { 0 } else { histogram.size_bytes() }
}
