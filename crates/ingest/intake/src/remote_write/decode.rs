//! From a compressed body to a [`WriteRequest`], whichever message it is.

use bytes::Bytes;
use model::ErrorKind;
use model::histogram::HistogramError;
use model::protobuf::FieldError;
use storage::{GrowingReservation, RequestMemory, RequestMemoryError, StorageError, WriteRequest};

use super::{BODY_BYTES_MAX, v1, v2};
use crate::{Protocol, PushRefusal, RefusalReason};

/// Maximum decoded size of one request: eight times the largest body, as for OpenTelemetry.
pub(super) const DECODED_BYTES_MAX: usize = 256 << 20;
/// The temporary memory for each byte of the series that is being decoded: a packed number of one byte becomes eight.
const SCRATCH_BYTES_PER_BYTE: usize = 8;

/// The messages that senders choose from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// Message `prometheus.WriteRequest` of version 1.
    V1,
    /// Message `io.prometheus.write.v2.Request` of version 2.
    V2,
}

impl Message {
    pub(super) fn protocol(self) -> Protocol {
        match self {
            Self::V1 => Protocol::RemoteWrite1,
            Self::V2 => Protocol::RemoteWrite2,
        }
    }
}

/// Why a body cannot be read at all.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WriteError {
    #[error(transparent)]
    Memory(#[from] RequestMemoryError),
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

impl From<WriteError> for StorageError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Memory(error) => error.into(),
            error => Self::new(ErrorKind::Invalid, error.to_string()),
        }
    }
}

/// The decoded content of a body.
#[derive(Debug, Default, PartialEq)]
pub(super) struct DecodedWrite {
    /// The data that can be stored.
    pub(super) request: WriteRequest,
    /// The data that cannot be stored.
    pub(super) invalid: Option<PushRefusal>,
}

/// Counts the memory of a decoded request. An empty message has two bytes, and up to 200 once decoded.
pub(super) struct Room {
    bytes: usize,
    bytes_max: usize,
    decoded: GrowingReservation,
    scratch: GrowingReservation,
    /// For the labels that version 2 builds from its symbols, which have a limit of their own.
    pub(super) labels: GrowingReservation,
}

impl Room {
    pub(super) fn new(bytes_max: usize, memory: &RequestMemory) -> Self {
        Self {
            bytes: 0,
            bytes_max,
            decoded: memory.growing(),
            scratch: memory.growing(),
            labels: memory.growing(),
        }
    }

    /// Counts decoded bytes; fails when there is no room for them.
    pub(super) fn take(&mut self, bytes: usize) -> Result<(), WriteError> {
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            return Err(WriteError::DecodedTooLarge);
        }
        Ok(self.decoded.grow_to(self.bytes)?)
    }

    /// Reserves what the decoder needs only while it reads the message of one series.
    pub(super) fn begin_series(&mut self, message: &[u8]) -> Result<(), WriteError> {
        Ok(self.scratch.grow_to(SCRATCH_BYTES_PER_BYTE * message.len())?)
    }
}

/// Counts of invalid data that is left out.
#[derive(Default)]
pub(super) struct Invalid {
    series: u64,
    /// The samples and histograms of those series.
    series_samples: u64,
    histograms: u64,
    first: Option<String>,
    /// Whether `first` is about a histogram of the series that is being read, whose labels may come last.
    pub(super) lacks_series: bool,
}

impl Invalid {
    /// Counts a series.
    pub(super) fn series(&mut self, reason: String, samples: usize) {
        self.series += 1;
        self.series_samples += samples as u64;
        self.first.get_or_insert(reason);
    }

    /// Counts a histogram.
    pub(super) fn histogram(&mut self, reason: &HistogramError) {
        self.histograms += 1;
        self.lacks_series |= self.first.is_none();
        self.first.get_or_insert_with(|| reason.to_string());
    }

    /// Adds the name of its series to the reason for the first histogram.
    pub(super) fn name_series(&mut self, series: &str) {
        self.first = self.first.take().map(|reason| format!("{reason}: series {series}"));
        self.lacks_series = false;
    }

    /// Returns the counts and the first reason; `None` when nothing was invalid.
    pub(super) fn describe(self) -> Option<PushRefusal> {
        let counts = [(self.series, "series"), (self.histograms, "histograms")];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let counts: Vec<String> = counts.map(|(count, what)| format!("{count} {what}")).collect();
        let example = format!("{} ({} refused)", self.first?, counts.join(" and "));
        let samples = self.series_samples + self.histograms;
        Some(PushRefusal { reason: RefusalReason::Invalid, samples, example })
    }
}

/// Decompresses and decodes a body.
pub(super) fn decode(
    message: Message,
    body: &[u8],
    memory: &RequestMemory,
) -> Result<DecodedWrite, WriteError> {
    let to_error = |error: snap::Error| WriteError::Snappy { reason: error.to_string() };
    let bytes = snap::raw::decompress_len(body).map_err(to_error)?;
    if bytes > BODY_BYTES_MAX {
        return Err(WriteError::TooLarge { bytes });
    }
    memory.reserve(bytes)?;
    let room = Room::new(DECODED_BYTES_MAX, memory);
    let bytes = Bytes::from(snap::raw::Decoder::new().decompress_vec(body).map_err(to_error)?);
    match message {
        Message::V1 => v1::decode_within(&bytes, room),
        Message::V2 => v2::decode_within(&bytes, room),
    }
}
