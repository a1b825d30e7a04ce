//! Why a block cannot be written. `BlockError` adds the series or the file.

use std::io;

use model::TimestampMs;
use parquet::errors::ParquetError;

/// Why the samples of a series cannot be stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SamplesError {
    #[error("{timestamps} timestamps but {values} values")]
    UnequalLengths { timestamps: usize, values: usize },
    #[error("a histogram's spans are not those of its buckets")]
    HistogramSpans,
    #[error("has {samples} samples, at most {} can be stored", i32::MAX)]
    TooMany { samples: usize },
    #[error("timestamp {time_ms} follows {previous_ms}")]
    OutOfOrder { time_ms: TimestampMs, previous_ms: TimestampMs },
    #[error("samples from {first} to {last} are outside [{start}, {end})")]
    OutsideRange { first: TimestampMs, last: TimestampMs, start: TimestampMs, end: TimestampMs },
}

/// Why `series.parquet` cannot be written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EncodeError {
    #[error("the {section} takes {bytes} bytes, at most {bytes_max} can be read")]
    SectionTooLarge { section: &'static str, bytes: usize, bytes_max: usize },
    #[error(transparent)]
    Parquet(#[from] ParquetError),
    #[error(transparent)]
    Io(#[from] io::Error),
}
