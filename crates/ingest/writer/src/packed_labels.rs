//! The labels of a scraped series, kept as references into texts that a scraper holds anyway.
//!
//! A scraper needs the *key* of a series, which is its text in the target's response, to recognise it in every scrape. It needs the
//! labels only when a shard does not know the series. Nearly all of their bytes are in the key or among the target's labels, so they
//! are kept as a list of pieces to copy from there. The key in turn takes its start and its end from a neighbour's (`shared_text`).
//!
//! Invariant: a piece refers only to bytes that were compared with those it stands for. Unpacking is therefore exact, whatever the
//! format of the key and whatever relabelling did.

use std::sync::Arc;

use model::LabelSet;
use model::labels::METRIC_NAME;
use model::varint::{ByteCursor, ReadError, push_bytes, push_unsigned, unsigned_len};

use crate::shared_text::{CommonEnds, SharedText, TextSharing, narrow_length};

/// How much of a key is searched for each name and value, so that a huge line does not take quadratic time.
const SEARCHED_BYTES_MAX: usize = 4096;

/// A piece begins with a varint, which has its kind in this many low bits and its length in the others.
const KIND_BITS: u32 = 2;
/// A name or value that the key has. Its offset follows.
const IN_KEY: u64 = 0;
/// Adjacent labels of the target. Their offset in its stored form follows.
const IN_TARGET: u64 = 1;
/// A name or value that is found nowhere else. Its bytes follow.
const LITERAL: u64 = 2;
/// The name `__name__`, which every series has and hardly any key.
const NAME_LABEL: u64 = 3;

/// The key and the labels of a scraped series.
pub(crate) struct PackedLabels {
    /// The middle of the key, which is not shared, and then the pieces.
    bytes: Box<[u8]>,
    shared: Arc<SharedText>,
    ends: CommonEnds,
    middle_bytes: u32,
    unpacked_bytes: u32,
}

impl PackedLabels {
    pub(crate) fn pack(labels: &LabelSet, key: &[u8], sharing: &mut TextSharing) -> Self {
        let (shared, ends) = sharing.choose_text(key);
        let middle = &key[ends.prefix_bytes as usize..key.len() - ends.suffix_bytes as usize];
        let mut bytes = Vec::with_capacity(middle.len() + labels.as_bytes().len());
        bytes.extend_from_slice(middle);
        let mut target_labels = shared.target.iter().peekable();
        // The bytes of the target's labels that have matched and are not written yet. They end at the next of `target_labels`.
        let mut run = 0..0;
        for label in labels {
            while let Some(skipped) = target_labels.next_if(|other| *other < label) {
                flush_run(&mut bytes, &mut run);
                run.end += stored_bytes(skipped);
                run.start = run.end;
            }
            if target_labels.next_if_eq(&label).is_some() {
                run.end += stored_bytes(label);
            } else {
                flush_run(&mut bytes, &mut run);
                push_text(&mut bytes, label.0, key);
                push_text(&mut bytes, label.1, key);
            }
        }
        flush_run(&mut bytes, &mut run);
        let packed = Self {
            bytes: bytes.as_slice().into(),
            shared: Arc::clone(&shared),
            ends,
            middle_bytes: narrow_length(middle.len()),
            unpacked_bytes: u32::try_from(labels.as_bytes().len()).unwrap_or(u32::MAX),
        };
        debug_assert_eq!(packed.unpack(), *labels);
        packed
    }

    #[inline]
    pub(crate) fn key_parts(&self) -> [&[u8]; 3] {
        let shared = &self.shared.key;
        [
            &shared[..self.ends.prefix_bytes as usize],
            &self.bytes[..self.middle_bytes as usize],
            &shared[shared.len() - self.ends.suffix_bytes as usize..],
        ]
    }

    /// Returns the size of the labels in their stored form.
    pub(crate) fn unpacked_bytes(&self) -> usize {
        self.unpacked_bytes as usize
    }

    pub(crate) fn unpack(&self) -> LabelSet {
        let stored = self.join_pieces().expect("`pack` wrote whole pieces");
        LabelSet::from_bytes(&stored).expect("the pieces were cut from a label set")
    }

    fn join_pieces(&self) -> Result<Vec<u8>, ReadError> {
        let key = self.key_parts().concat();
        let target = self.shared.target.as_bytes();
        let mut pieces = ByteCursor::new(&self.bytes[self.middle_bytes as usize..]);
        let mut stored = Vec::with_capacity(self.unpacked_bytes());
        while !pieces.is_at_end() {
            let header = pieces.unsigned()?;
            let length = (header >> KIND_BITS) as usize;
            match header % (1 << KIND_BITS) {
                IN_KEY => push_bytes(&mut stored, &key[pieces.unsigned()? as usize..][..length]),
                IN_TARGET => stored.extend_from_slice(&target[pieces.unsigned()? as usize..][..length]),
                LITERAL => push_bytes(&mut stored, pieces.take(length)?),
                _ => push_bytes(&mut stored, METRIC_NAME.as_bytes()),
            }
        }
        Ok(stored)
    }
}

/// Returns the size of a label in the stored form of a set.
fn stored_bytes((name, value): (&str, &str)) -> usize {
    unsigned_len(name.len() as u64) + name.len() + unsigned_len(value.len() as u64) + value.len()
}

fn push_header(out: &mut Vec<u8>, kind: u64, length: usize) {
    push_unsigned(out, ((length as u64) << KIND_BITS) | kind);
}

/// Writes the piece for a run of the target's labels, and empties the run.
fn flush_run(out: &mut Vec<u8>, run: &mut std::ops::Range<usize>) {
    if run.start < run.end {
        push_header(out, IN_TARGET, run.end - run.start);
        push_unsigned(out, run.start as u64);
        run.start = run.end;
    }
}

/// Writes the piece for a name or a value.
fn push_text(out: &mut Vec<u8>, text: &str, key: &[u8]) {
    let searched = &key[..key.len().min(SEARCHED_BYTES_MAX)];
    if text == METRIC_NAME {
        push_header(out, NAME_LABEL, 0);
    } else if let Some(offset) = memchr::memmem::find(searched, text.as_bytes()) {
        push_header(out, IN_KEY, text.len());
        push_unsigned(out, offset as u64);
    } else {
        push_header(out, LITERAL, text.len());
        out.extend_from_slice(text.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_labels_take_a_few_bytes_beside_their_key() {
        let key = br#"http_requests_total{route="/api/orders",code="200"}"#;
        let target = LabelSet::from_pairs([("instance", "shop-0:80"), ("job", "shop"), ("pod", "shop-0")]);
        let own = [("__name__", "http_requests_total"), ("route", "/api/orders"), ("code", "200")];
        let labels = LabelSet::from_pairs(own).with_defaults(&target);
        let packed = PackedLabels::pack(&labels, key, &mut TextSharing::new(&target));
        assert_eq!(packed.unpack(), labels);
        assert_eq!(packed.bytes.len() - key.len(), 14);
    }

    #[test]
    fn any_labels_come_back_with_any_key_and_target() {
        let long = "ü\"\n".repeat(40);
        let values = ["", "1", METRIC_NAME, long.as_str()];
        let mut sets = Vec::new();
        for number in 0..64 {
            let chosen = [number % 4, number / 4 % 4, number / 16].map(|at| values[at]);
            sets.push(LabelSet::from_pairs([METRIC_NAME, "a", "ab"].into_iter().zip(chosen)));
        }
        let text = format!("m{{ab=\"{long}\",a=\"1\"}}").into_bytes();
        let partly_searched = [vec![0xff; SEARCHED_BYTES_MAX - 20], text.clone()].concat();
        for key in [Vec::new(), text, partly_searched] {
            for labels in &sets {
                for target in &sets {
                    let packed = PackedLabels::pack(labels, &key, &mut TextSharing::new(target));
                    assert_eq!(packed.unpack(), *labels, "with the target {target}");
                    assert_eq!(packed.key_parts().concat(), key);
                    assert_eq!(packed.unpacked_bytes(), labels.as_bytes().len());
                }
            }
        }
    }

    #[test]
    fn a_key_and_its_labels_come_back_after_any_neighbours() {
        // In repeated bytes, a common prefix and a common suffix could overlap.
        let long = "a".repeat(60);
        let parts = ["", "a", "b", long.as_str()];
        let mut keys: Vec<String> = Vec::new();
        for number in 0..64_usize {
            keys.push([number % 4, number / 4 % 4, number / 16].map(|at| parts[at]).concat());
        }
        let target = LabelSet::from_pairs([("job", "shop")]);
        for neighbour in &keys {
            for other in &keys {
                let mut sharing = TextSharing::new(&target);
                for key in [neighbour, neighbour, other, other] {
                    let labels = LabelSet::from_pairs([("b", key.as_str()), ("job", "shop")]);
                    let packed = PackedLabels::pack(&labels, key.as_bytes(), &mut sharing);
                    assert_eq!(packed.key_parts().concat(), key.as_bytes(), "after {neighbour}");
                    assert_eq!(packed.unpack(), labels, "after {neighbour}");
                }
            }
        }
    }
}
