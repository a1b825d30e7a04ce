//! Merges the sorted lists of many blocks: values that most blocks have are compared, not copied.

use std::cmp::Ordering;

use storage::{MemoryError, MemoryReservation};

/// The size of a value besides its bytes: its allocation, and its entries in the lists while they are merged.
const VALUE_OVERHEAD_BYTES: usize = 96;

/// A sorted list without duplicates, within a query's memory.
pub(crate) struct SortedUnion<T> {
    values: Vec<T>,
    limit: usize,
    bytes_of: fn(&T) -> usize,
    bytes: usize,
    memory: MemoryReservation,
}

impl<T> SortedUnion<T> {
    /// Creates an empty list that keeps the first `limit` values; `bytes_of` returns the size of a value.
    pub(crate) fn new(limit: usize, bytes_of: fn(&T) -> usize, memory: MemoryReservation) -> Self {
        Self { values: Vec::new(), limit, bytes_of, bytes: 0, memory }
    }

    /// Adds new values from an ascending list; calls `own` only for those. Takes linear time in both lists.
    ///
    /// # Errors
    /// If memory is refused. The list is of no use then.
    pub(crate) fn add<U>(
        &mut self,
        ascending: impl IntoIterator<Item = U>,
        compare: impl Fn(&T, &U) -> Ordering,
        own: impl Fn(U) -> T,
    ) -> Result<(), MemoryError> {
        let mut position = 0;
        let mut new = Vec::new();
        for value in ascending {
            while self.values.get(position).is_some_and(|known| compare(known, &value).is_lt()) {
                position += 1;
            }
            if position + new.len() >= self.limit {
                break;
            }
            if self.values.get(position).is_none_or(|known| compare(known, &value).is_gt()) {
                let value = own(value);
                self.bytes += (self.bytes_of)(&value);
                new.push((position, value));
                let overhead_bytes = (self.values.len() + new.len()) * VALUE_OVERHEAD_BYTES;
                self.memory.grow_to((self.bytes + overhead_bytes) as u64)?;
            }
        }
        if new.is_empty() {
            return Ok(());
        }
        let mut merged = Vec::with_capacity(self.values.len() + new.len());
        let mut known = std::mem::take(&mut self.values).into_iter();
        let mut taken = 0;
        for (position, value) in new {
            merged.extend(known.by_ref().take(position - taken));
            taken = position;
            merged.push(value);
        }
        merged.extend(known);
        self.bytes -= merged.iter().skip(self.limit).map(self.bytes_of).sum::<usize>();
        merged.truncate(self.limit);
        self.values = merged;
        Ok(())
    }

    /// Returns the size of all values.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the merged list, and its memory.
    pub(crate) fn into_values(self) -> (Vec<T>, MemoryReservation) {
        (self.values, self.memory)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use seeded_random::{RandomNumbers, choose_seed};

    use super::*;

    #[test]
    fn lists_are_united_like_sets() {
        let mut random = RandomNumbers::new(choose_seed(7));
        for _ in 0..500 {
            let limit = 1 + random.below(12);
            let memory = storage::QueryMemory::unlimited().empty();
            let mut union = SortedUnion::new(limit, |value: &u64| *value as usize, memory);
            let mut naive = BTreeSet::new();
            for _ in 0..random.below(6) {
                let list: BTreeSet<u64> = (0..random.below(8)).map(|_| random.below(20) as u64).collect();
                union.add(&list, |known: &u64, value| known.cmp(value), |value| *value).unwrap();
                naive.extend(list);
            }
            let naive: Vec<u64> = naive.into_iter().take(limit).collect();
            assert_eq!(union.bytes() as u64, naive.iter().sum::<u64>());
            assert_eq!(union.into_values().0, naive);
        }
    }
}
