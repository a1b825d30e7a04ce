//! An append-only list whose clones share memory: a write copies only the affected block.
//!
//! So a list of any length can be frozen at once, and its owner pays for the copies later, in small pieces.

use std::sync::Arc;

/// How many items are copied at a time, at most.
const BLOCK_ITEMS: usize = 256;

/// A list in blocks that its clones share until they change.
#[derive(Clone, Debug)]
pub(crate) struct SharedBlocks<T>(Vec<Arc<Vec<T>>>);

impl<T: Clone> SharedBlocks<T> {
    pub(crate) fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn len(&self) -> usize {
        self.0.last().map_or(0, |last| (self.0.len() - 1) * BLOCK_ITEMS + last.len())
    }

    pub(crate) fn get(&self, at: usize) -> Option<&T> {
        self.0.get(at / BLOCK_ITEMS)?.get(at % BLOCK_ITEMS)
    }

    /// Returns an item to be changed.
    ///
    /// # Panics
    /// When there is none.
    pub(crate) fn get_mut(&mut self, at: usize) -> &mut T {
        &mut Arc::make_mut(&mut self.0[at / BLOCK_ITEMS])[at % BLOCK_ITEMS]
    }

    pub(crate) fn push(&mut self, item: T) {
        if self.len().is_multiple_of(BLOCK_ITEMS) {
            self.0.push(Arc::default());
        }
        Arc::make_mut(self.0.last_mut().expect("there is a block with room")).push(item);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn clones_keep_what_they_had(count in 0..3 * BLOCK_ITEMS, written in any::<prop::sample::Index>()) {
            let mut list = SharedBlocks::new();
            (0..count).for_each(|item| list.push(item));
            let frozen = list.clone();
            if count > 0 {
                *list.get_mut(written.index(count)) = usize::MAX;
            }
            list.push(count);
            prop_assert!((0..count).all(|at| frozen.get(at) == Some(&at)));
            prop_assert_eq!((frozen.len(), frozen.get(count), list.len()), (count, None, count + 1));
            prop_assert_eq!(list.get(count), Some(&count));
            let changed = (0..count).filter(|at| list.get(*at) != Some(at));
            prop_assert!(changed.eq((count > 0).then(|| written.index(count))));
        }
    }
}
