//! The client side of remote write: it sends one request to a receiver, and says what became of its samples.
//!
//! It keeps no sample. The ingesters read them from storage and decide when to retry (`docs/design/ingestion.md#remote-write`).
//!
//! [`ReceiverClient`] has `encode` write a request, `send` post it, and `verdict` judge the response.

mod client;
mod encode;
mod send;
mod verdict;

use model::{Exemplar, LabelSet, SampleValue, TimestampMs};

pub use client::{DeliveryOutcome, ReceiverClient};
pub use encode::MetadataByFamily;
pub use verdict::RollbackCause;

/// Invalid configuration of a receiver.
#[derive(Debug, thiserror::Error)]
#[error("{url}: {reason}")]
pub struct RemoteWriteError {
    /// URL of the remote-write endpoint.
    url: String,
    /// A description of the problem.
    reason: String,
}

/// A sample or exemplar to send.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteItem {
    /// Labels of the series.
    pub labels: LabelSet,
    /// The sample or exemplar.
    pub what: RemoteValue,
}

/// Content of an item.
#[derive(Clone, Debug, PartialEq)]
pub enum RemoteValue {
    /// A float or histogram sample.
    Sample {
        /// Timestamp in milliseconds.
        time_ms: TimestampMs,
        /// The start timestamp; 0 if unknown.
        start_ms: TimestampMs,
        /// Float or histogram.
        value: SampleValue,
    },
    /// An exemplar with its own timestamp.
    Exemplar(Exemplar),
}

impl RemoteItem {
    /// Returns the timestamp of a sample; `None` for an exemplar.
    pub fn sample_time_ms(&self) -> Option<TimestampMs> {
        match self.what {
            RemoteValue::Sample { time_ms, .. } => Some(time_ms),
            RemoteValue::Exemplar(_) => None,
        }
    }
}

/// Returns how many of the items are samples.
pub fn count_samples(items: &[RemoteItem]) -> u64 {
    items.iter().filter_map(RemoteItem::sample_time_ms).count() as u64
}

/// Writes a time for the log in RFC 3339, so that it can be pasted into `norn admin resend`.
pub fn format_time(time_ms: TimestampMs) -> String {
    jiff::Timestamp::from(time_ms).to_string()
}
