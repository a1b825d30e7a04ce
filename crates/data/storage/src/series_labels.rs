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
    /// Decodes the bytes. The error is the reason, in words for the sender, why the series cannot be stored.
    pub decode: fn(&[u8]) -> Result<LabelSet, String>,
}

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
    /// Returns the reason, worded for the sender, why the sent labels cannot be stored.
    pub fn decode(&self) -> Result<LabelSet, String> {
        match self {
            Self::Set(labels) => Ok(labels.clone()),
            Self::Sent(sent) => (sent.decode)(&sent.bytes),
        }
    }
}
