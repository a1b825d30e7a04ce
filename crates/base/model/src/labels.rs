//! Label sets: sorted, unique names, non-empty values, one flat allocation.
//!
//! A set is stored as one byte string of `(length, name, length, value)` in name order, shared by reference count: a
//! clone costs an increment, equality and hash run over the bytes. Lengths are those of [`crate::varint`]. An empty
//! value is the same as an absent label, as in Prometheus, so it is never stored.

mod filter;
mod stored;

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

pub use self::filter::NameFilter;
pub use self::stored::LabelIter;
use self::stored::{compare, insert_defaults, stored_labels, value_of_label};
pub use crate::go_literal::quote;
use crate::varint::{ByteCursor, push_bytes, unsigned_len};

/// The label that holds the metric's name.
pub const METRIC_NAME: &str = "__name__";

/// How many bytes the length of a text may take in stored bytes: enough for 4 GiB.
const LENGTH_BYTES_MAX: usize = 5;
/// The overhead of a shared allocation: two reference counts.
const ARC_HEADER_BYTES: usize = 16;
/// Enough for the labels of a container.
const PREFETCHES_MAX: usize = 3;

/// An immutable set of labels, the identity of a series.
///
/// Ordered like Prometheus's `labels.Compare`: label by label, name first, a prefix before its extension.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct LabelSet(Arc<[u8]>);

/// Why bytes are not a label set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelError {
    /// A length points past the end, or a text is not UTF-8.
    #[error("label set bytes are malformed at offset {offset}")]
    Malformed {
        /// Byte offset from the start of the set.
        offset: usize,
    },
    /// Names are not strictly ascending.
    #[error("label {name:?} is out of order or given twice")]
    Unordered {
        /// The later of the two names.
        name: String,
    },
    /// A name or value is empty.
    #[error("label name or value is empty after {name:?}")]
    Empty {
        /// The name before the gap, or the name whose value is empty.
        name: String,
    },
}

impl LabelSet {
    /// Returns the set without labels.
    pub fn empty() -> Self {
        Self(Arc::from([]))
    }

    /// Builds a set from pairs in any order; later pairs win over earlier ones of the same name, empty values remove.
    pub fn from_pairs<N: Into<String>, V: Into<String>>(pairs: impl IntoIterator<Item = (N, V)>) -> Self {
        Self::from_owned_pairs(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }

    // Not generic, so that the sort is compiled once.
    fn from_owned_pairs(mut labels: Vec<(String, String)>) -> Self {
        // The sort is stable, so the last pair of each name stays last.
        labels.sort_by(|a, b| a.0.cmp(&b.0));
        let is_last = |at: usize| labels.get(at + 1).is_none_or(|next| next.0 != labels[at].0);
        let labels = labels.iter().enumerate().filter(|(at, _)| is_last(*at));
        let labels = labels.map(|(_, (name, value))| (name.as_str(), value.as_str()));
        Self::from_sorted(labels.filter(|(name, value)| !name.is_empty() && !value.is_empty()))
            .expect("sorted, unique and without empty texts")
    }

    /// Builds a set from pairs that are already sorted by name, unique and without empty values; the fast path of decoders.
    ///
    /// # Errors
    /// [`LabelError`] when they are not.
    pub fn from_sorted<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, LabelError> {
        let mut bytes = Vec::with_capacity(256);
        let mut previous: &[u8] = b"";
        for (name, value) in pairs {
            check_pair(previous, name.as_bytes(), value.as_bytes())?;
            push_bytes(&mut bytes, name.as_bytes());
            push_bytes(&mut bytes, value.as_bytes());
            previous = name.as_bytes();
        }
        Ok(Self(bytes.into()))
    }

    /// Creates a set from bytes in the stored form, as [`LabelSet::as_bytes`] returns them.
    ///
    /// # Errors
    /// [`LabelError`] when the bytes are not a valid set; wire and disk readers rely on this check.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, LabelError> {
        if stored::is_valid_ascii(bytes) {
            return Ok(Self(bytes.into()));
        }
        let mut cursor = ByteCursor::new(bytes);
        let mut previous = &b""[..];
        while !cursor.is_at_end() {
            let name = read_text(&mut cursor)?;
            let value = read_text(&mut cursor)?;
            check_pair(previous, name, value)?;
            previous = name;
        }
        Ok(Self(bytes.into()))
    }

    /// Joins stored forms of single labels, or of runs of them, that were taken from label sets and are in name order. Does
    /// not check them in release builds: for indexes that keep labels apart.
    pub fn from_parts<'a>(parts: impl IntoIterator<Item = &'a [u8]>, scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        parts.into_iter().for_each(|part| scratch.extend_from_slice(part));
        debug_assert!(Self::from_bytes(scratch).is_ok(), "parts are labels in order");
        Self(scratch.as_slice().into())
    }

    /// Returns how many bytes are freed when this clone is dropped: none while another clone shares them.
    pub fn unshared_bytes(&self) -> usize {
        if Arc::strong_count(&self.0) > 1 { 0 } else { self.0.len() + ARC_HEADER_BYTES }
    }

    /// Returns the stored form: stable, usable as a key and on the wire.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Iterates over `(name, value)` in name order.
    pub fn iter(&self) -> LabelIter<'_> {
        LabelIter::new(&self.0)
    }

    /// Returns the value of a label, or `""` when it is absent. Linear in the number of labels.
    pub fn get(&self, name: &str) -> &str {
        stored::value_of(&self.0, name)
    }

    /// Returns the metric's name, or `""`.
    pub fn metric_name(&self) -> &str {
        self.get(METRIC_NAME)
    }

    /// Returns whether there is no label at all.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns how many labels there are. Linear.
    pub fn len(&self) -> usize {
        stored_labels(&self.0).count()
    }

    /// Returns the stable hash of the set: XXH3-64 over the stored form. It picks the slot, so it never changes.
    pub fn stable_hash(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.0)
    }

    /// Returns the hash that Prometheus samples series by (`limit_ratio`): XXH64 over the sorted names and values, each
    /// with its length before it, one byte or 255 and three bytes, lowest first.
    pub fn sampling_hash(&self) -> u64 {
        let mut bytes = Vec::with_capacity(self.0.len() + 8);
        for text in self.iter().flat_map(|(name, value)| [name, value]) {
            match u8::try_from(text.len()) {
                Ok(length) if length < u8::MAX => bytes.push(length),
                _ => {
                    bytes.push(u8::MAX);
                    bytes.extend_from_slice(&(text.len() as u32).to_le_bytes()[..3]);
                }
            }
            bytes.extend_from_slice(text.as_bytes());
        }
        xxhash_rust::xxh64::xxh64(&bytes, 0)
    }

    /// Returns a builder that starts with these labels.
    pub fn to_builder(&self) -> LabelSetBuilder {
        LabelSetBuilder { labels: self.iter().map(|(n, v)| (n.to_owned(), v.to_owned())).collect() }
    }

    /// Returns the set plus the labels of `defaults` whose names it lacks.
    pub fn with_defaults(&self, defaults: &Self) -> Self {
        let mut bytes = Vec::with_capacity(self.0.len() + defaults.0.len());
        bytes.extend_from_slice(&self.0);
        insert_defaults(&mut bytes, &defaults.0);
        Self(bytes.into())
    }

    /// Returns the labels that a predicate of name and value keeps, plus those of `defaults` whose names they lack.
    pub fn filtered_with_defaults(&self, keep: impl Fn(&[u8], &[u8]) -> bool, defaults: &Self) -> Self {
        let mut bytes = Vec::with_capacity(self.0.len() + defaults.0.len());
        for (name, label) in stored_labels(&self.0) {
            if keep(name, value_of_label(label)) {
                bytes.extend_from_slice(label);
            }
        }
        insert_defaults(&mut bytes, &defaults.0);
        Self(bytes.into())
    }

    /// Starts loading the set into the processor's cache. A walk jumps from length to length, and would wait for each line.
    #[inline]
    pub fn prefetch(&self) {
        self.0.chunks(crate::prefetch::BYTES_MAX).take(PREFETCHES_MAX).for_each(crate::prefetch);
    }

    /// Returns the set without the named labels.
    pub fn without(&self, names: &[&str]) -> Self {
        self.filtered(|name| !names.contains(&name))
    }

    /// Returns the set with only the named labels.
    pub fn only(&self, names: &[&str]) -> Self {
        self.filtered(|name| names.contains(&name))
    }

    /// Returns the set of the labels whose name is kept by a predicate. For many sets, a [`NameFilter`] is faster.
    pub fn filtered(&self, keep: impl Fn(&str) -> bool) -> Self {
        let mut bytes = Vec::with_capacity(self.0.len());
        let mut labels = self.iter();
        let mut start = 0;
        while let Some((name, _)) = labels.next() {
            if keep(name) {
                bytes.extend_from_slice(&self.0[start..labels.offset]);
            }
            start = labels.offset;
        }
        Self(bytes.into())
    }
}

#[inline]
fn check_pair(previous: &[u8], name: &[u8], value: &[u8]) -> Result<(), LabelError> {
    let owned = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
    if name.is_empty() {
        return Err(LabelError::Empty { name: owned(previous) });
    }
    if value.is_empty() {
        return Err(LabelError::Empty { name: owned(name) });
    }
    // Names mostly differ in their first byte, which is cheaper to find than to call memcmp.
    if name.iter().le(previous) {
        return Err(LabelError::Unordered { name: owned(name) });
    }
    Ok(())
}

/// Reads one text; an error names where it starts. A length in more bytes than it needs is refused: equal sets have equal
/// bytes, since hash and equality run over them.
fn read_text<'a>(cursor: &mut ByteCursor<'a>) -> Result<&'a [u8], LabelError> {
    let offset = cursor.offset();
    let length = cursor.count(1).ok().filter(|length| {
        let bytes = cursor.offset() - offset;
        bytes <= LENGTH_BYTES_MAX && bytes == unsigned_len(*length as u64)
    });
    let bytes = length.and_then(|length| cursor.take(length).ok());
    let bytes = bytes.filter(|bytes| std::str::from_utf8(bytes).is_ok());
    bytes.ok_or(LabelError::Malformed { offset })
}

impl<'a> IntoIterator for &'a LabelSet {
    type Item = (&'a str, &'a str);
    type IntoIter = LabelIter<'a>;

    fn into_iter(self) -> LabelIter<'a> {
        self.iter()
    }
}

impl PartialOrd for LabelSet {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for LabelSet {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { compare(&self.0, &other.0) }
    }
}

impl Default for LabelSet {
    fn default() -> Self {
        Self::empty()
    }
}

impl fmt::Display for LabelSet {
    /// Prints `name{label="value", ...}` as Prometheus does; names that are not legacy identifiers are quoted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.metric_name();
        let bare_name = is_legacy_metric_name(name);
        let mut parts: Vec<String> = Vec::new();
        if !name.is_empty() && !bare_name {
            parts.push(quote(name));
        }
        parts.extend(self.iter().filter(|(n, _)| *n != METRIC_NAME).map(|(n, v)| {
            let n = if is_legacy_label_name(n) { n.to_owned() } else { quote(n) };
            format!("{n}={}", quote(v))
        }));
        if bare_name {
            f.write_str(name)?;
        }
        if parts.is_empty() && bare_name { Ok(()) } else { write!(f, "{{{}}}", parts.join(", ")) }
    }
}

impl fmt::Debug for LabelSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns whether a name matches `[a-zA-Z_][a-zA-Z0-9_]*`.
pub fn is_legacy_label_name(name: &str) -> bool {
    !name.is_empty()
        && !name.as_bytes()[0].is_ascii_digit()
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Returns whether a name matches `[a-zA-Z_:][a-zA-Z0-9_:]*`.
pub fn is_legacy_metric_name(name: &str) -> bool {
    !name.is_empty()
        && !name.as_bytes()[0].is_ascii_digit()
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b':')
}

/// Collects labels in any order.
#[derive(Clone, Debug, Default)]
pub struct LabelSetBuilder {
    labels: Vec<(String, String)>,
}

impl LabelSetBuilder {
    /// Sets a label; an empty value removes it.
    pub fn set(&mut self, name: impl Into<String>, value: impl Into<String>) -> &mut Self {
        let name = name.into();
        let value = value.into();
        match self.labels.iter_mut().find(|(n, _)| *n == name) {
            Some((_, slot)) => *slot = value,
            None => self.labels.push((name, value)),
        }
        self
    }

    /// Removes a label.
    pub fn remove(&mut self, name: &str) -> &mut Self {
        self.labels.retain(|(n, _)| n != name);
        self
    }

    /// Returns the current value of a label, or `""`.
    pub fn get(&self, name: &str) -> &str {
        self.labels.iter().find(|(n, _)| n == name).map_or("", |(_, value)| value)
    }

    /// Iterates over what is set, in no order, also over empty values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter().map(|(n, v)| (n.as_str(), v.as_str()))
    }

    /// Returns the set: sorted, without empty names and values.
    pub fn build(&self) -> LabelSet {
        let mut labels: Vec<_> = self.iter().filter(|(n, v)| !n.is_empty() && !v.is_empty()).collect();
        labels.sort_unstable();
        LabelSet::from_sorted(labels).expect("sorted, unique and without empty texts")
    }
}

#[cfg(test)]
mod tests;
