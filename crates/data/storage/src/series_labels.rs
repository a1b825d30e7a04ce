//! The labels of a series in a write: a label set, or the bytes a sender sent, decoded when needed.
//!
//! Most writes are of series whose ref the writer knows already. It recognises the bytes, so the labels of such a
//! series are not checked, sorted and copied again. The receiver of the bytes knows how to decode them
//! ([`SentLabels::decode`]).

use bytes::Bytes;
use model::LabelSet;

/// The full labels of a series, without external labels.
#[derive(Clone, Debug, PartialEq)]
pub enum SeriesLabels {
    /// A label set.
    Set(LabelSet),
    /// Labels as they were sent, not decoded yet.
    Sent(SentLabels),
}

/// Labels as they were sent.
#[derive(Clone, Debug)]
pub struct SentLabels {
    /// The bytes as sent. Equal bytes are equal labels; the reverse need not hold.
    pub bytes: Bytes,
    /// Decodes the bytes.
    pub decode: fn(&[u8]) -> Result<LabelSet, InvalidLabels>,
}

/// Why sent labels cannot be stored, worded for their sender.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidLabels(pub String);

impl PartialEq for SentLabels {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl From<LabelSet> for SeriesLabels {
    fn from(labels: LabelSet) -> Self {
        Self::Set(labels)
    }
}

impl SeriesLabels {
    /// Returns how many bytes they take.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Set(labels) => labels.as_bytes().len(),
            Self::Sent(sent) => sent.bytes.len(),
        }
    }

    /// Returns the label set; decodes sent labels each time.
    ///
    /// # Errors
    /// When the sent labels cannot be stored.
    pub fn decode(&self) -> Result<LabelSet, InvalidLabels> {
        match self {
            Self::Set(labels) => Ok(labels.clone()),
            Self::Sent(sent) => (sent.decode)(&sent.bytes),
        }
    }
}
