//! Why a request, or some of its points, are refused. Senders see these messages.

use model::ErrorKind;
use model::histogram::{HISTOGRAM_BUCKETS_MAX, HistogramError};
use model::protobuf::FieldError;
use storage::{RequestMemoryError, StorageError};

/// Why a whole request is refused before it is decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WeightError {
    #[error("not a protobuf of ExportMetricsServiceRequest: {source}")]
    Malformed { source: FieldError },
    #[error(
        "the request takes more than the {bytes_max} bytes allowed once it is decoded: send smaller batches"
    )]
    TooLarge { bytes_max: usize },
}

impl From<WeightError> for StorageError {
    fn from(error: WeightError) -> Self {
        Self::new(ErrorKind::Invalid, error.to_string())
    }
}

/// Why a metric or an attribute has no valid name, in Prometheus's words.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum NameError {
    #[error("normalization for metric {name:?} resulted in empty name")]
    EmptyMetric { name: String },
    #[error("normalization for metric {name:?} resulted in invalid name {normalized:?}")]
    InvalidMetric { name: String, normalized: String },
    #[error("label name is empty")]
    EmptyLabel,
    #[error("label name {name:?} contains only underscores")]
    OnlyUnderscores { name: String },
    #[error("normalization for label name {name:?} resulted in invalid name {normalized:?}")]
    InvalidLabel { name: String, normalized: String },
}

/// Why points are rejected, while the rest of their request is stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PointError {
    #[error("cannot convert exponential to native histogram. Scale must be >= -4, was {scale}")]
    Scale { scale: i32 },
    #[error(
        "histogram has more than the {HISTOGRAM_BUCKETS_MAX} buckets that are stored: send fewer buckets"
    )]
    TooManyBuckets,
    #[error("a bucket has the index {index}, out of range")]
    BucketIndex { index: i64 },
    #[error("metric {family:?} has the delta {value}, which cannot be added up")]
    InvalidDelta { family: String, value: f64 },
    #[error("a point of metric {family:?} has no value, or one that is no number")]
    MissingValue { family: String },
    #[error("the labels of all series take more than {bytes_max} bytes: send smaller batches")]
    SeriesLabelsTooLarge { bytes_max: usize },
    #[error("the labels of all points and buckets take more than {bytes_max} bytes: send smaller batches")]
    PointLabelsTooLarge { bytes_max: u64 },
    #[error("unsupported metric type, or malformed points, in metric {name:?}")]
    UnsupportedType { name: String },
    #[error("invalid temporality and type combination for metric {name:?}")]
    Temporality { name: String },
    #[error("the resources make more than {samples_max} samples of target_info: send smaller batches")]
    TooMuchTargetInfo { samples_max: usize },
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Histogram(#[from] HistogramError),
    #[error(transparent)]
    Memory(#[from] RequestMemoryError),
}
