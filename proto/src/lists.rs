//! Lists of label names, values and sets, joined into one field, so that protobuf does no work for each entry.
//!
//! An entry is its length as a varint, and its bytes. A querier asks its ingesters and gateways for this form. Other clusters
//! answer with repeated fields.

use bytes::Bytes;
use model::varint::{ByteCursor, ReadError, push_bytes};
use model::{ErrorKind, LabelSet};

use crate::convert::label_sets_to_wire;
use crate::store::{ListForm, SeriesResponse, Served, StringsResponse};
use crate::weight::{LIST_DECODED_BYTES_MAX, WeightError};

/// Maximum number of entries: a decoded one takes this much besides its bytes.
const ENTRIES_MAX: usize = LIST_DECODED_BYTES_MAX / size_of::<String>();

/// A frame of a list ends with the entry that takes it to this many bytes.
const FRAME_BYTES: usize = 1 << 20;

/// The entries of a list, not yet checked. Equal lists have equal bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinedList(Bytes);

/// Why a list cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// It has too many entries.
    #[error("{}", WeightError::TooLarge)]
    TooLarge,
    /// An entry is cut short.
    #[error("a peer sent a malformed list: {0}")]
    Truncated(ReadError),
    /// An entry of a list of texts is not UTF-8.
    #[error("a peer sent a malformed list: {0}")]
    Text(std::str::Utf8Error),
    /// An entry of a list of series is not a label set.
    #[error("a peer sent a malformed list: {0}")]
    Labels(model::labels::LabelError),
}

impl ListError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::TooLarge => ErrorKind::LimitExceeded,
            Self::Truncated(_) | Self::Text(_) | Self::Labels(_) => ErrorKind::Corrupt,
        }
    }
}

impl JoinedList {
    fn new<'a>(entries: impl Iterator<Item = &'a [u8]> + Clone) -> Self {
        let mut bytes = Vec::with_capacity(entries.clone().map(|entry| entry.len() + 2).sum());
        entries.for_each(|entry| push_bytes(&mut bytes, entry));
        Self(bytes.into())
    }

    /// Returns whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the memory that the entries take once they are read, if each takes `entry_bytes` besides its own.
    pub fn decoded_bytes(&self, entry_bytes: usize) -> usize {
        self.0.len() + self.entries().count() * entry_bytes
    }

    /// Returns the entries as texts.
    ///
    /// # Errors
    /// When there are too many, or one is cut short or not UTF-8.
    pub fn texts(&self) -> Result<Vec<String>, ListError> {
        self.read(|entry| str::from_utf8(entry).map(str::to_owned).map_err(ListError::Text))
    }

    /// Returns the entries as label sets.
    ///
    /// # Errors
    /// When there are too many, or one is cut short or not a valid label set.
    pub fn label_sets(&self) -> Result<Vec<LabelSet>, ListError> {
        self.read(|entry| LabelSet::from_bytes(entry).map_err(ListError::Labels))
    }

    fn read<T>(&self, convert: impl Fn(&[u8]) -> Result<T, ListError>) -> Result<Vec<T>, ListError> {
        let count = self.entries().count();
        if count > ENTRIES_MAX {
            return Err(ListError::TooLarge);
        }
        let mut read = Vec::with_capacity(count);
        for entry in self.entries() {
            read.push(convert(entry.map_err(ListError::Truncated)?)?);
        }
        Ok(read)
    }

    /// Iterates over the entries, up to the first error.
    fn entries(&self) -> impl Iterator<Item = Result<&[u8], ReadError>> {
        let mut cursor = Some(ByteCursor::new(&self.0));
        std::iter::from_fn(move || {
            let entry = cursor.as_mut().filter(|cursor| !cursor.is_at_end())?.bytes();
            cursor.take_if(|_| entry.is_err());
            Some(entry)
        })
    }
}

impl StringsResponse {
    /// Creates a response in the form that was asked for.
    pub fn new(texts: &[String], form: ListForm, served: Vec<Served>) -> Self {
        match form {
            ListForm::Repeated => Self { values: texts.to_vec(), joined: Bytes::new(), served },
            ListForm::Joined => Self {
                values: Vec::new(),
                joined: JoinedList::new(texts.iter().map(String::as_bytes)).0,
                served,
            },
        }
    }

    /// Returns the joined list, and how heads were read.
    pub fn into_parts(self) -> (JoinedList, Vec<Served>) {
        (JoinedList(self.joined), self.served)
    }
}

impl SeriesResponse {
    /// Takes the label sets of the next frame of a list; `None` when there are no more.
    pub fn next_frame(sets: &mut impl Iterator<Item = LabelSet>) -> Option<Self> {
        let mut joined = Vec::new();
        while joined.len() < FRAME_BYTES
            && let Some(labels) = sets.next()
        {
            push_bytes(&mut joined, labels.as_bytes());
        }
        (!joined.is_empty()).then(|| Self { joined: joined.into(), ..Self::default() })
    }

    /// Creates a response in the form that was asked for.
    pub fn new(sets: &[LabelSet], form: ListForm, served: Vec<Served>) -> Self {
        match form {
            ListForm::Repeated => Self { labels: label_sets_to_wire(sets), joined: Bytes::new(), served },
            ListForm::Joined => Self {
                labels: Vec::new(),
                joined: JoinedList::new(sets.iter().map(LabelSet::as_bytes)).0,
                served,
            },
        }
    }

    /// Returns the joined list, and how heads were read.
    pub fn into_parts(self) -> (JoinedList, Vec<Served>) {
        (JoinedList(self.joined), self.served)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joined_list_reads_back() {
        let texts = ["", "a", "é", &"x".repeat(300)].map(str::to_owned);
        let sets = texts.clone().map(|value| LabelSet::from_pairs([("pod", value)]));
        for count in 0..=texts.len() {
            let (list, _) = StringsResponse::new(&texts[..count], ListForm::Joined, Vec::new()).into_parts();
            assert_eq!(list.texts().as_deref(), Ok(&texts[..count]));
            let (list, _) = SeriesResponse::new(&sets[..count], ListForm::Joined, Vec::new()).into_parts();
            assert_eq!(list.label_sets().as_deref(), Ok(&sets[..count]));
        }
    }

    #[test]
    fn a_list_that_is_malformed_or_too_long_is_refused() {
        let kind = |bytes: Vec<u8>| JoinedList(bytes.into()).texts().map_err(|error| error.kind());
        assert_eq!(kind(b"\x01a\x05ab".to_vec()), Err(ErrorKind::Corrupt), "cut short");
        assert_eq!(kind(b"\x01\xff".to_vec()), Err(ErrorKind::Corrupt), "not UTF-8");
        assert_eq!(kind(vec![0; ENTRIES_MAX + 1]), Err(ErrorKind::LimitExceeded));
    }
}
