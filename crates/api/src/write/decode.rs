//! From a compressed body to a [`WriteRequest`], whichever message it is.

use bytes::Bytes;
use model::histogram::HistogramError;
use model::protobuf::FieldError;
use storage::WriteRequest;

use super::{BODY_BYTES_MAX, v1, v2};

/// Maximum decoded size of one request: eight times the largest body, as for OpenTelemetry.
const DECODED_BYTES_MAX: usize = 256 << 20;

/// The messages that senders choose from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// Message `prometheus.WriteRequest` of version 1.
    V1,
    /// Message `io.prometheus.write.v2.Request` of version 2.
    V2,
}

/// Why a body cannot be read at all.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WriteError {
    #[error("the request body cannot be read: {reason}")]
    Body { reason: String },
    #[error("snappy: corrupt input: {reason}; the body must be one snappy block (not framed)")]
    Snappy { reason: String },
    #[error(
        "the body decompresses to {bytes} bytes, more than the {BODY_BYTES_MAX} allowed: send smaller batches"
    )]
    TooLarge { bytes: usize },
    #[error(
        "the labels of all series take more than the {BODY_BYTES_MAX} bytes allowed: send smaller batches"
    )]
    TooManyLabels,
    #[error(
        "once decoded, the request takes more than the {DECODED_BYTES_MAX} bytes allowed: send smaller batches"
    )]
    DecodedTooLarge,
    #[error("not a protobuf of the message that the content type names: {0}")]
    Protobuf(#[from] FieldError),
}

/// The decoded content of a body.
#[derive(Debug, Default, PartialEq)]
pub(super) struct DecodedWrite {
    /// The data that can be stored.
    pub(super) request: WriteRequest,
    /// A description of the data that cannot be stored, with counts and the first reason.
    pub(super) invalid: Option<String>,
}

/// How many more bytes the decoded request may take. An empty message has two bytes, and up to 200 once decoded.
pub(super) struct Room(pub(super) usize);

impl Default for Room {
    fn default() -> Self {
        Self(DECODED_BYTES_MAX)
    }
}

impl Room {
    /// Counts decoded bytes; fails when there is no room for them.
    pub(super) fn take(&mut self, bytes: usize) -> Result<(), WriteError> {
        let Some(left) = self.0.checked_sub(bytes) else { return Err(WriteError::DecodedTooLarge) };
        self.0 = left;
        Ok(())
    }
}

/// Counts of invalid data that is left out.
#[derive(Default)]
pub(super) struct Invalid {
    series: u64,
    histograms: u64,
    first: Option<String>,
}

impl Invalid {
    /// Counts a series.
    pub(super) fn series(&mut self, reason: String) {
        self.series += 1;
        self.first.get_or_insert(reason);
    }

    /// Counts a histogram.
    pub(super) fn histogram(&mut self, reason: &HistogramError) {
        self.histograms += 1;
        self.first.get_or_insert_with(|| reason.to_string());
    }

    /// Returns the counts and the first reason; `None` when nothing was invalid.
    pub(super) fn describe(self) -> Option<String> {
        let counts = [(self.series, "series"), (self.histograms, "histograms")];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts.map(|(count, what)| format!("{count} {what}")).collect();
        self.first.map(|first| format!("{first} ({} refused)", counts.join(" and ")))
    }
}

/// Decompresses and decodes a body.
pub(super) fn decode(message: Message, body: &[u8]) -> Result<DecodedWrite, WriteError> {
    let fault = |error: snap::Error| WriteError::Snappy { reason: error.to_string() };
    let bytes = snap::raw::decompress_len(body).map_err(fault)?;
    if bytes > BODY_BYTES_MAX {
        return Err(WriteError::TooLarge { bytes });
    }
    let bytes = Bytes::from(snap::raw::Decoder::new().decompress_vec(body).map_err(fault)?);
    match message {
        Message::V1 => v1::decode_request(&bytes),
        Message::V2 => v2::decode_request(&bytes),
    }
}
