//! The key and the series of a cached line. The usual line is only a handle, which holds both.

use std::hash::BuildHasher;
use std::sync::Arc;

use writer::SeriesHandle;

use crate::collect::conversion::HistogramPart;

/// The series that a line belongs to.
#[derive(Clone, Default)]
pub(crate) struct LineSeries {
    /// `None` if metric relabelling drops the series, or if it is only part of a converted histogram.
    pub(crate) series: Option<SeriesHandle>,
    /// Part of the converted histogram, if any.
    pub(crate) part: Option<Arc<HistogramPart>>,
    /// Whether it has no series because of `norn.dropped_series`.
    pub(crate) is_dropped: bool,
}

pub(super) enum LineContent {
    /// The entry can be used for another line.
    Free,
    /// A series whose handle has the line's key.
    Series(SeriesHandle),
    /// A line that is dropped, or that belongs to a converted histogram.
    Other(Box<OtherLine>),
}

pub(super) struct OtherLine {
    key: Box<[u8]>,
    meaning: LineSeries,
}

impl LineContent {
    pub(super) fn new(key: &[u8], meaning: LineSeries) -> Self {
        match meaning {
            LineSeries { series: Some(series), part: None, .. } if is_same_key(series.key_parts(), key) => {
                Self::Series(series)
            }
            meaning => Self::Other(Box::new(OtherLine { key: key.into(), meaning })),
        }
    }

    pub(super) fn is_free(&self) -> bool {
        matches!(self, Self::Free)
    }

    #[inline]
    pub(super) fn key_parts(&self) -> [&[u8]; 3] {
        match self {
            Self::Free => [&[], &[], &[]],
            Self::Series(series) => series.key_parts(),
            Self::Other(other) => [&*other.key, &[], &[]],
        }
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        is_same_key(self.key_parts(), key)
    }

    #[inline]
    pub(super) fn key_bytes(&self) -> usize {
        self.key_parts().iter().map(|part| part.len()).sum()
    }

    /// Hashes the whole key, since the hash must not depend on where its parts end.
    pub(super) fn hash_key(&self, hasher: &impl BuildHasher) -> u64 {
        hasher.hash_one(self.key_parts().concat().as_slice())
    }

    pub(super) fn series(&self) -> Option<&SeriesHandle> {
        match self {
            Self::Free => None,
            Self::Series(series) => Some(series),
            Self::Other(other) => other.meaning.series.as_ref(),
        }
    }

    #[inline]
    pub(super) fn meaning(&self) -> LineSeries {
        match self {
            Self::Free => LineSeries::default(),
            Self::Series(series) => LineSeries { series: Some(series.clone()), ..LineSeries::default() },
            Self::Other(other) => other.meaning.clone(),
        }
    }
}

fn is_same_key([prefix, middle, suffix]: [&[u8]; 3], key: &[u8]) -> bool {
    key.strip_prefix(prefix).and_then(|rest| rest.strip_prefix(middle)) == Some(suffix)
}
