//! Sorting for code that is not hot.
//!
//! The standard library compiles its whole sort again for each comparison closure, and for each iterator that is collected into
//! a B-tree. These methods share one sort, and pay for that with an indirect call per comparison
//! (`docs/decisions/0034-release-profile.md`).

use std::cmp::Ordering;

/// Stable sorts that all callers share. Unless the items are in order already, they allocate a number per item.
pub trait SharedSort<T> {
    /// Sorts as [`slice::sort_by`] does.
    fn sort_shared_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts as [`slice::sort_by_key`] does.
    fn sort_shared_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.sort_shared_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Sorts as [`slice::sort`] does.
    fn sort_shared(&mut self)
    where
        T: Ord,
    {
        self.sort_shared_by(T::cmp);
    }
}

impl<T> SharedSort<T> for [T] {
    fn sort_shared_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        for (place, other) in swaps.into_iter().enumerate() {
            self.swap(place, other);
        }
    }
}

/// Returns for each place, from the first on, the place to swap it with; nothing if the items are in order.
fn sorting_swaps(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..count).all(|place| compare(place - 1, place).is_le()) {
        return Vec::new();
    }
    let mut swaps: Vec<usize> = (0..count).collect();
    swaps.sort_by(|a, b| compare(*a, *b));
    for place in 0..count {
        // The item that belongs here has been swapped away from each earlier place that it was in.
        while swaps[place] < place {
            swaps[place] = swaps[swaps[place]];
        }
    }
    swaps
}

/// Collects into B-trees without a sort.
pub trait InsertAll: Iterator + Sized {
    /// Collects as [`Iterator::collect`] does, by inserting one item after another.
    fn insert_all<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> InsertAll for I {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_stable_sort(keys in proptest::collection::vec(0..12u8, 0..200)) {
            let mut sorted: Vec<(usize, u8)> = keys.into_iter().enumerate().collect();
            let mut expected = sorted.clone();
            sorted.sort_shared_by_key(|(_, key)| *key);
            expected.sort_by_key(|(_, key)| *key);
            prop_assert_eq!(sorted, expected);
        }
    }

    #[test]
    fn the_last_value_of_a_key_stays() {
        let pairs = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert_eq!(pairs.into_iter().insert_all::<BTreeMap<_, _>>(), BTreeMap::from(pairs));
    }
}
