//! The text that neighbouring series of a target share.
//!
//! The *key* of a series is its text in the target's response. The keys of adjacent lines mostly differ in one label value, such as a
//! bucket's bound. So one of them is kept whole, and the others keep only what lies between their common prefix and suffix with it.

use std::sync::Arc;

use model::LabelSet;

/// A key becomes the shared one if that would save a similar key at least this much. It is the size of a [`SharedText`] in its `Arc`.
const SAVED_BYTES_MIN: usize = 48;

/// What several series refer to. It never changes, and lives as long as the last of them.
pub(crate) struct SharedText {
    pub(crate) key: Box<[u8]>,
    pub(crate) target: LabelSet,
}

/// How much of the start and of the end of a key another key also has. The two never overlap, in either key.
#[derive(Clone, Copy, Default)]
pub(crate) struct CommonEnds {
    pub(crate) prefix_bytes: u32,
    pub(crate) suffix_bytes: u32,
}

/// Chooses the text that each new series of one scrape shares with those before it.
pub struct TextSharing {
    /// Has an empty key, for series that resemble no other.
    target_only: Arc<SharedText>,
    current: Arc<SharedText>,
    previous_key: Vec<u8>,
}

impl TextSharing {
    /// Starts with only the labels of the target to share.
    pub fn new(target: &LabelSet) -> Self {
        let target_only = Arc::new(SharedText { key: Box::default(), target: target.clone() });
        Self { current: Arc::clone(&target_only), target_only, previous_key: Vec::new() }
    }

    /// Returns the text for the next series, and what its key has in common with that text's.
    pub(crate) fn choose_text(&mut self, key: &[u8]) -> (Arc<SharedText>, CommonEnds) {
        let mut ends = CommonEnds::find(key, &self.current.key);
        // A key that resembles the previous one probably resembles the next one too.
        if CommonEnds::find(key, &self.previous_key).bytes() >= ends.bytes() + SAVED_BYTES_MIN {
            self.current = Arc::new(SharedText { key: key.into(), target: self.current.target.clone() });
            ends = CommonEnds::find(key, key);
        }
        key.clone_into(&mut self.previous_key);
        let text = if ends.bytes() == 0 { &self.target_only } else { &self.current };
        (Arc::clone(text), ends)
    }
}

impl CommonEnds {
    /// Compares two keys. Less than half of `other` counts as nothing: a small series must not keep a huge key in memory, since
    /// the scraper's limit counts only the series' own size.
    fn find(key: &[u8], other: &[u8]) -> Self {
        let prefix = key.iter().zip(other).take_while(|(left, right)| left == right).count();
        let backwards = key[prefix..].iter().rev().zip(other[prefix..].iter().rev());
        let suffix = backwards.take_while(|(left, right)| left == right).count();
        if 2 * (prefix + suffix) < other.len() {
            return Self::default();
        }
        Self { prefix_bytes: narrow_length(prefix), suffix_bytes: narrow_length(suffix) }
    }

    fn bytes(self) -> usize {
        self.prefix_bytes as usize + self.suffix_bytes as usize
    }
}

/// Converts the length of a part of a key to the type in which it is kept.
pub(crate) fn narrow_length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a scraped body is smaller than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_series_does_not_keep_a_huge_key() {
        let mut sharing = TextSharing::new(&LabelSet::empty());
        let kept = [1000, 1001, 100, 1002].map(|bytes| sharing.choose_text(&vec![b'm'; bytes]).0.key.len());
        assert_eq!(kept, [0, 1001, 0, 1001]);
    }
}
