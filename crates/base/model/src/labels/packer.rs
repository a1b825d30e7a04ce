//! Writes many label sets into few buffers.
//!
//! With an allocation for each set, a pass over a large table waits for memory at every row: for the reference count, and then for
//! the text. Packed sets lie in the order in which they are read, and neighbours have one count.

use super::stored::insert_defaults;
use super::{ARC_HEADER_BYTES, LabelError, LabelSet, check_stored};

/// The size of a buffer, unless one set is larger. It is small, because the last row that a filter leaves keeps all of it alive.
const BUFFER_BYTES_MAX: usize = (8 << 10) - ARC_HEADER_BYTES;

/// A list of label sets that is being written. Whoever keeps single ones of them for long calls [`LabelSet::unpack`].
#[derive(Default)]
pub struct LabelPacker {
    /// The sets before the open buffer.
    sets: Vec<LabelSet>,
    open: Vec<u8>,
    /// Where each set of the open buffer ends.
    ends: Vec<usize>,
}

impl LabelPacker {
    /// Creates a list with room for this many sets.
    pub fn with_capacity(sets: usize) -> Self {
        Self { sets: Vec::with_capacity(sets), ..Self::default() }
    }

    /// Appends a set from its stored form.
    ///
    /// # Errors
    /// Fails like [`LabelSet::from_bytes`].
    pub fn push_bytes(&mut self, bytes: &[u8]) -> Result<(), LabelError> {
        check_stored(bytes).map(|()| self.push_valid(bytes))
    }

    /// Appends a stored form that was made of other sets. Like [`LabelSet::from_parts`], it is not checked in release builds.
    pub fn push_valid(&mut self, bytes: &[u8]) {
        debug_assert!(check_stored(bytes).is_ok(), "the bytes are labels in order");
        self.make_room(bytes.len());
        self.open.extend_from_slice(bytes);
        self.ends.push(self.open.len());
    }

    /// Appends what [`LabelSet::with_defaults`] returns.
    pub fn push_with_defaults(&mut self, labels: &LabelSet, defaults: &LabelSet) {
        self.make_room(labels.as_bytes().len() + defaults.as_bytes().len());
        let start = self.open.len();
        self.open.extend_from_slice(labels.as_bytes());
        insert_defaults(&mut self.open, start, defaults.as_bytes());
        self.ends.push(self.open.len());
    }

    /// Appends a set that stays in its buffer.
    pub fn push_shared(&mut self, labels: LabelSet) {
        self.close_buffer();
        self.sets.push(labels);
    }

    /// Returns the stored form of a set that was appended.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&[u8]> {
        let Some(index) = index.checked_sub(self.sets.len()) else {
            return Some(self.sets[index].as_bytes());
        };
        let end = *self.ends.get(index)?;
        Some(&self.open[self.ends[..index].last().copied().unwrap_or(0)..end])
    }

    /// Returns the sets in the order in which they were appended.
    pub fn finish(mut self) -> Vec<LabelSet> {
        self.close_buffer();
        self.sets
    }

    fn make_room(&mut self, bytes: usize) {
        if self.open.len() + bytes > BUFFER_BYTES_MAX {
            self.close_buffer();
        }
    }

    fn close_buffer(&mut self) {
        if self.ends.is_empty() {
            return;
        }
        let all = LabelSet::copy_of(&self.open);
        let mut start = 0;
        self.sets.extend(self.ends.drain(..).map(|end| all.slice(std::mem::replace(&mut start, end)..end)));
        self.open.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn packed_sets_equal_those_with_an_allocation_each(
            steps in prop::collection::vec((prop::collection::vec(("[a-d]", 0..4000usize), 0..4), 0..3), 0..20),
        ) {
            let defaults = LabelSet::from_pairs([("b", "default")]);
            let mut packer = LabelPacker::default();
            let mut expected = Vec::new();
            for (pairs, way) in steps {
                let labels = LabelSet::from_pairs(pairs.into_iter().map(|(name, len)| (name, "x".repeat(len))));
                match way {
                    0 => packer.push_with_defaults(&labels, &defaults),
                    1 => packer.push_bytes(labels.as_bytes()).unwrap(),
                    _ => packer.push_shared(labels.clone()),
                }
                expected.push(if way == 0 { labels.with_defaults(&defaults) } else { labels });
                prop_assert!(packer.push_bytes(b"\x01a").is_err());
                for index in 0..=expected.len() {
                    prop_assert_eq!(packer.get(index), expected.get(index).map(LabelSet::as_bytes));
                }
            }
            let packed = packer.finish();
            prop_assert_eq!(&packed, &expected);
            prop_assert_eq!(packed.iter().collect::<HashSet<_>>(), expected.iter().collect());
            let order = |sets: &[LabelSet]| sets.windows(2).map(|pair| pair[0].cmp(&pair[1])).collect::<Vec<_>>();
            prop_assert_eq!(order(&packed), order(&expected));
        }
    }

    #[test]
    fn a_buffer_counts_whole_for_those_who_alone_hold_it() {
        let mut packer = LabelPacker::default();
        (0..4).for_each(|_| packer.push_valid(b"\x01a\x01b"));
        let mut sets = packer.finish();
        assert_eq!(LabelSet::sum_unshared_bytes(&sets), 16 + ARC_HEADER_BYTES);
        assert_eq!(LabelSet::sum_unshared_bytes(&sets.clone()), 0);
        sets.truncate(1);
        assert_eq!(sets[0].unshared_bytes(), 16 + ARC_HEADER_BYTES);
        assert_eq!(sets.remove(0).unpack().unshared_bytes(), 4 + ARC_HEADER_BYTES);
    }
}
