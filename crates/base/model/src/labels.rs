//! Label sets: sorted, unique names, non-empty values, one flat string of bytes.
//!
//! A set is stored as one byte string of `(length, name, length, value)` in name order, shared by reference count: a
//! clone costs an increment, equality and hash run over the bytes. Lengths are those of [`crate::varint`]. An empty
//! value is the same as an absent label, as in Prometheus, so it is never stored.
//!
//! A set usually has an allocation of its own. Within a query, the sets of a table share buffers: see [`LabelPacker`].

mod filter;
mod packer;
mod stored;

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;

pub use self::filter::NameFilter;
pub use self::packer::LabelPacker;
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
#[derive(Clone)]
pub struct LabelSet {
    buffer: Arc<[u8]>,
    /// Where the stored form lies in the buffer.
    start: u32,
    end: u32,
}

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
        Self::copy_of(&[])
    }

    /// Copies a valid stored form into an allocation of its own.
    fn copy_of(bytes: &[u8]) -> Self {
        let end = u32::try_from(bytes.len())
            .expect("requests and queries are limited to less than 4 GiB of labels");
        Self { buffer: bytes.into(), start: 0, end }
    }

    /// Returns a run of whole labels as a set in the same buffer.
    #[inline]
    fn slice(&self, run: Range<usize>) -> Self {
        let buffer = Arc::clone(&self.buffer);
        Self { buffer, start: self.start + run.start as u32, end: self.start + run.end as u32 }
    }

    /// Returns whether the set keeps more than its own bytes alive.
    #[inline]
    pub fn is_packed(&self) -> bool {
        ((self.end - self.start) as usize) < self.buffer.len()
    }

    /// Returns the set in an allocation of its own. Call it for a set that outlives its table, as in a cache.
    pub fn unpack(self) -> Self {
        if self.is_packed() { Self::copy_of(self.as_bytes()) } else { self }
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
        Ok(Self::copy_of(&bytes))
    }

    /// Creates a set from bytes in the stored form, as [`LabelSet::as_bytes`] returns them.
    ///
    /// # Errors
    /// [`LabelError`] when the bytes are not a valid set; wire and disk readers rely on this check.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, LabelError> {
        check_stored(bytes).map(|()| Self::copy_of(bytes))
    }

    /// Joins stored forms of single labels, or of runs of them, that were taken from label sets and are in name order. Does
    /// not check them in release builds: for indexes that keep labels apart.
    pub fn from_parts<'a>(parts: impl IntoIterator<Item = &'a [u8]>, scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        parts.into_iter().for_each(|part| scratch.extend_from_slice(part));
        debug_assert!(check_stored(scratch).is_ok(), "parts are labels in order");
        Self::copy_of(scratch)
    }

    /// Returns how many bytes are freed when this clone is dropped: none while another clone shares them.
    pub fn unshared_bytes(&self) -> usize {
        if Arc::strong_count(&self.buffer) > 1 { 0 } else { self.buffer.len() + ARC_HEADER_BYTES }
    }

    /// Returns how many bytes are freed when all these sets are dropped: those of the buffers that nobody else holds.
    pub fn sum_unshared_bytes<'a>(sets: impl IntoIterator<Item = &'a Self>) -> usize {
        let mut holders_seen: HashMap<*const u8, usize> = HashMap::new();
        let mut bytes = 0;
        for set in sets {
            if !set.is_packed() || Arc::strong_count(&set.buffer) == 1 {
                bytes += set.unshared_bytes();
                continue;
            }
            let seen = holders_seen.entry(set.buffer.as_ptr()).or_default();
            *seen += 1;
            if *seen == Arc::strong_count(&set.buffer) {
                bytes += set.buffer.len() + ARC_HEADER_BYTES;
            }
        }
        bytes
    }

    /// Returns the stored form: stable, usable as a key and on the wire.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[self.start as usize..self.end as usize]
    }

    /// Iterates over `(name, value)` in name order.
    pub fn iter(&self) -> LabelIter<'_> {
        LabelIter::new(self.as_bytes())
    }

    /// Returns the value of a label, or `""` when it is absent. Linear in the number of labels.
    pub fn get(&self, name: &str) -> &str {
        stored::value_of(self.as_bytes(), name)
    }

    /// Returns the metric's name, or `""`.
    pub fn metric_name(&self) -> &str {
        self.get(METRIC_NAME)
    }

    /// Returns whether there is no label at all.
    pub fn is_empty(&self) -> bool {
        self.as_bytes().is_empty()
    }

    /// Returns how many labels there are. Linear.
    pub fn len(&self) -> usize {
        stored_labels(self.as_bytes()).count()
    }

    /// Returns the stable hash of the set: XXH3-64 over the stored form. It picks the slot, so it never changes.
    pub fn stable_hash(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.as_bytes())
    }

    /// Returns the hash that Prometheus samples series by (`limit_ratio`): XXH64 over the sorted names and values, each
    /// with its length before it, one byte or 255 and three bytes, lowest first.
    pub fn sampling_hash(&self) -> u64 {
        let mut bytes = Vec::with_capacity(self.as_bytes().len() + 8);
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
        let mut bytes = Vec::with_capacity(self.as_bytes().len() + defaults.as_bytes().len());
        bytes.extend_from_slice(self.as_bytes());
        insert_defaults(&mut bytes, 0, defaults.as_bytes());
        Self::copy_of(&bytes)
    }

    /// Returns the labels that a predicate of name and value keeps, plus those of `defaults` whose names they lack.
    pub fn filtered_with_defaults(&self, keep: impl Fn(&[u8], &[u8]) -> bool, defaults: &Self) -> Self {
        let mut bytes = Vec::with_capacity(self.as_bytes().len() + defaults.as_bytes().len());
        for (name, label) in stored_labels(self.as_bytes()) {
            if keep(name, value_of_label(label)) {
                bytes.extend_from_slice(label);
            }
        }
        insert_defaults(&mut bytes, 0, defaults.as_bytes());
        Self::copy_of(&bytes)
    }

    /// Starts loading the set into the processor's cache. A walk jumps from length to length, and would wait for each line.
    #[inline]
    pub fn prefetch(&self) {
        self.as_bytes().chunks(crate::prefetch::BYTES_MAX).take(PREFETCHES_MAX).for_each(crate::prefetch);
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
        let mut bytes = Vec::with_capacity(self.as_bytes().len());
        let mut labels = self.iter();
        let mut start = 0;
        while let Some((name, _)) = labels.next() {
            if keep(name) {
                bytes.extend_from_slice(&self.as_bytes()[start..labels.offset]);
            }
            start = labels.offset;
        }
        Self::copy_of(&bytes)
    }
}

fn check_stored(bytes: &[u8]) -> Result<(), LabelError> {
    if stored::is_valid_ascii(bytes) {
        return Ok(());
    }
    let mut cursor = ByteCursor::new(bytes);
    let mut previous = &b""[..];
    while !cursor.is_at_end() {
        let name = read_text(&mut cursor)?;
        let value = read_text(&mut cursor)?;
        check_pair(previous, name, value)?;
        previous = name;
    }
    Ok(())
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

impl PartialEq for LabelSet {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        let (own, other) = (self.as_bytes(), other.as_bytes());
        std::ptr::eq(own, other) || own == other
    }
}

impl Eq for LabelSet {}

impl Hash for LabelSet {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl PartialOrd for LabelSet {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for LabelSet {
    fn cmp(&self, other: &Self) -> Ordering {
        let (own, other) = (self.as_bytes(), other.as_bytes());
        if std::ptr::eq(own, other) { Ordering::Equal } else { compare(own, other) }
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
