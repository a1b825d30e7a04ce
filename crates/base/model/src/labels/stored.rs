//! Walks the stored form of label sets. Queries do this several times for each series, so the usual set, ASCII
//! with texts below 16 KiB, needs no function call per string.

use std::cmp::Ordering;
use std::ops::Range;

use crate::varint::ByteCursor;

/// Why reading a stored form cannot fail.
const CHECKED: &str = "a label set is checked when it is made";

/// Compares stored forms label by label.
pub(super) fn compare(a: &[u8], b: &[u8]) -> Ordering {
    let same = common_prefix(a, b);
    // The text that holds the first difference decides; up to there the lengths of both are the same.
    if same == a.len().min(b.len()) {
        return a.len().cmp(&b.len());
    }
    let mut start = 0;
    loop {
        let text = text_at(a, start);
        if same < text.start {
            return a[text].cmp(&b[text_at(b, start)]);
        }
        if same < text.end {
            return a[same].cmp(&b[same]);
        }
        start = text.end;
    }
}

/// Returns the byte range of the string whose length begins at `start` of a stored form.
#[inline(always)]
fn text_at(bytes: &[u8], start: usize) -> Range<usize> {
    match bytes[start] {
        length @ ..0x80 => start + 1..start + 1 + usize::from(length),
        low if bytes[start + 1] < 0x80 => {
            start + 2..start + 2 + (usize::from(low & 0x7f) | usize::from(bytes[start + 1]) << 7)
        }
        _ => long_text_at(bytes, start),
    }
}

#[cold]
fn long_text_at(bytes: &[u8], start: usize) -> Range<usize> {
    let mut cursor = ByteCursor::new(&bytes[start..]);
    let length = cursor.bytes().expect(CHECKED).len();
    let end = start + cursor.offset();
    end - length..end
}

/// Iterates over the labels of a stored form: the name of each, and its own stored form.
#[inline]
pub(super) fn stored_labels(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let name = (!bytes.is_empty()).then(|| text_at(bytes, 0))?;
        let label = bytes.split_off(..text_at(bytes, name.end).end)?;
        Some((&label[name], label))
    })
}

/// Returns how many bytes two texts have in common at their start.
fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let mut same = 0;
    for (a, b) in a.as_chunks().0.iter().zip(b.as_chunks().0) {
        let differing = u64::from_le_bytes(*a) ^ u64::from_le_bytes(*b);
        if differing != 0 {
            return same + differing.trailing_zeros() as usize / 8;
        }
        same += 8;
    }
    same + a[same..].iter().zip(&b[same..]).take_while(|(a, b)| a == b).count()
}

/// Returns whether arbitrary bytes are a valid set of the usual kind; after `false` they may still be valid.
pub(super) fn is_valid_ascii(bytes: &[u8]) -> bool {
    fn take_text<'a>(rest: &mut &'a [u8], long_texts: &mut usize) -> Option<&'a [u8]> {
        let mut length = usize::from(*rest.split_off_first().filter(|length| **length > 0)?);
        if length >= 0x80 {
            let high = rest.split_off_first().filter(|high| (1..0x80).contains(*high))?;
            length = length & 0x7f | usize::from(*high) << 7;
            *long_texts += 1;
        }
        rest.split_off(..length)
    }
    // Sums that fit a byte let the compiler add many at a time. This pass also brings the bytes into the cache in their order.
    let high_bits: usize =
        bytes.chunks(128).map(|part| usize::from(part.iter().map(|byte| byte >> 7).sum::<u8>())).sum();
    let mut rest = bytes;
    let mut long_texts = 0;
    let mut previous: &[u8] = b"";
    while !rest.is_empty() {
        match (take_text(&mut rest, &mut long_texts), take_text(&mut rest, &mut long_texts)) {
            (Some(name), Some(_)) if name.iter().gt(previous) => previous = name,
            _ => return false,
        }
    }
    // The length of a long text, such as the `id` of a cgroup, has one high bit. Any other belongs to a text.
    high_bits == long_texts
}

/// Returns the value within the stored form of one label.
pub(super) fn value_of_label(label: &[u8]) -> &[u8] {
    &label[text_at(label, text_at(label, 0).end)]
}

/// Inserts the labels of `defaults` whose names a stored form lacks. It begins at `start`, and ends with the bytes.
pub(super) fn insert_defaults(bytes: &mut Vec<u8>, start: usize, defaults: &[u8]) {
    let mut at = start;
    for (name, default) in stored_labels(defaults) {
        let earlier = stored_labels(&bytes[at..]).take_while(|(own, _)| own.iter().lt(name));
        at += earlier.map(|(_, label)| label.len()).sum::<usize>();
        if stored_labels(&bytes[at..]).next().is_none_or(|(own, _)| own != name) {
            let end = bytes.len();
            bytes.extend_from_slice(default);
            bytes.copy_within(at..end, at + default.len());
            bytes[at..][..default.len()].copy_from_slice(default);
        }
    }
}

/// Returns the value of a label, or `""`.
pub(super) fn value_of<'a>(bytes: &'a [u8], name: &str) -> &'a str {
    let mut start = 0;
    while start < bytes.len() {
        let found = text_at(bytes, start);
        let value = text_at(bytes, found.end);
        match bytes[found].iter().cmp(name.as_bytes()) {
            Ordering::Less => start = value.end,
            Ordering::Equal => return str::from_utf8(&bytes[value]).expect(CHECKED),
            Ordering::Greater => break,
        }
    }
    ""
}

/// Iterator over `(name, value)` in name order.
#[derive(Clone)]
pub struct LabelIter<'a> {
    bytes: &'a [u8],
    /// All the bytes if they are UTF-8, lengths included; otherwise empty, and each text is validated by itself.
    whole: &'a str,
    /// Where the next label begins.
    pub(super) offset: usize,
}

impl<'a> LabelIter<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, whole: str::from_utf8(bytes).unwrap_or_default(), offset: 0 }
    }

    #[inline(always)]
    fn text(&mut self) -> &'a str {
        let text = text_at(self.bytes, self.offset);
        self.offset = text.end;
        self.whole.get(text.clone()).unwrap_or_else(|| str::from_utf8(&self.bytes[text]).expect(CHECKED))
    }
}

impl<'a> Iterator for LabelIter<'a> {
    type Item = (&'a str, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        (self.offset < self.bytes.len()).then(|| (self.text(), self.text()))
    }
}
