//! The samples that a query has selected of one series.

use model::{SampleValue, TimestampMs};

use crate::{EncodedChunk, OpenChunk, OpenWide};

/// The samples of one series, in the form that is cheapest to take from a head.
#[derive(Clone, Debug)]
pub enum SelectedSamples {
    /// One float without a start timestamp. A head knows its newest without decoding, and most rules need no other.
    Float(TimestampMs, f64),
    /// The same for one histogram, or one float with a start timestamp.
    Wide {
        /// The sample's time.
        time_ms: TimestampMs,
        /// Its start of counting; 0 if unknown.
        start_ms: TimestampMs,
        /// Its value.
        value: SampleValue,
    },
    /// Chunks, which may overlap in time.
    Chunks(Vec<EncodedChunk>),
}

impl SelectedSamples {
    /// Returns them as chunks, to be sent or to be merged with others.
    pub fn into_chunks(self) -> Vec<EncodedChunk> {
        match self {
            Self::Float(time_ms, value) => {
                let mut chunk = OpenChunk::new();
                chunk.append(time_ms, value);
                vec![chunk.to_encoded()]
            }
            Self::Wide { time_ms, start_ms, value } => {
                let mut chunk = OpenWide::new(&value);
                chunk.append(time_ms, start_ms, value);
                vec![chunk.to_encoded()]
            }
            Self::Chunks(chunks) => chunks,
        }
    }

    /// Moves the samples that another source has of the same series behind these.
    pub fn append(&mut self, other: &mut Self) {
        let mut chunks = std::mem::replace(self, Self::Chunks(Vec::new())).into_chunks();
        chunks.extend(std::mem::replace(other, Self::Chunks(Vec::new())).into_chunks());
        *self = Self::Chunks(chunks);
    }

    /// Returns how much heap memory they hold.
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Wide { value: SampleValue::Histogram(histogram), .. } => histogram.size_bytes(),
            Self::Float(..) | Self::Wide { .. } => 0,
            Self::Chunks(chunks) => {
                chunks.iter().map(|chunk| chunk.data.len() + size_of::<EncodedChunk>()).sum()
            }
        }
    }
}
