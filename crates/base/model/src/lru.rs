//! A map with a weight limit that evicts the least recently used entries.

use std::hash::{Hash, RandomState};

use hashlink::LinkedHashMap;

#[derive(Debug)]
struct LruSlot<V> {
    value: V,
    weight: u64,
}

/// Values by key, each with a weight. The total weight stays within the limit, except for a single heavier entry.
#[derive(Debug)]
pub struct LruMap<K, V> {
    /// In the order of use, oldest first. Users choose some keys, so the hasher is one that resists forged collisions.
    slots: LinkedHashMap<K, LruSlot<V>, RandomState>,
    weight: u64,
    weight_max: u64,
}

impl<K: Eq + Hash, V> LruMap<K, V> {
    /// Creates an empty map with a limit for its total weight.
    pub fn new(weight_max: u64) -> Self {
        Self { slots: LinkedHashMap::default(), weight: 0, weight_max }
    }

    /// Returns a value and counts that as a use.
    pub fn get(&mut self, key: &K) -> Option<&V> {
        self.slots.to_back(key).map(|slot| &slot.value)
    }

    /// Adds or replaces a value; returns the evicted and replaced entries, oldest first. Never evicts the new entry.
    pub fn insert(&mut self, key: K, value: V, weight: u64) -> Vec<(K, V)> {
        let mut gone = Vec::from_iter(self.remove_entry(&key));
        self.weight += weight;
        self.slots.insert(key, LruSlot { value, weight });
        self.shrink(self.weight_max, 1, &mut gone);
        gone
    }

    /// Changes the limit; returns the evicted entries, oldest first.
    pub fn set_weight_max(&mut self, weight_max: u64) -> Vec<(K, V)> {
        self.weight_max = weight_max;
        let mut gone = Vec::new();
        self.shrink(weight_max, 0, &mut gone);
        gone
    }

    /// Evicts entries of at least this weight, or all; returns them, oldest first. The limit stays.
    pub fn evict(&mut self, weight: u64) -> Vec<(K, V)> {
        let mut gone = Vec::new();
        self.shrink(self.weight.saturating_sub(weight), 0, &mut gone);
        gone
    }

    fn shrink(&mut self, weight_max: u64, keep_min: usize, gone: &mut Vec<(K, V)>) {
        while self.weight > weight_max && self.slots.len() > keep_min {
            let Some((key, oldest)) = self.slots.pop_front() else { break };
            self.weight -= oldest.weight;
            gone.push((key, oldest.value));
        }
    }

    /// Adds entries that are older than all existing ones, newest first, while they fit; returns the keys of the
    /// others. Existing keys are not changed.
    pub fn insert_oldest(&mut self, newest_first: Vec<(K, V, u64)>) -> Vec<K> {
        let mut gone = Vec::new();
        for (key, value, weight) in newest_first {
            if self.slots.contains_key(&key) {
                continue;
            }
            if self.weight + weight > self.weight_max {
                gone.push(key);
                continue;
            }
            self.weight += weight;
            self.slots.insert_front(key, LruSlot { value, weight });
        }
        gone
    }

    /// Returns whether a value exists, without counting that as a use.
    pub fn contains(&self, key: &K) -> bool {
        self.slots.contains_key(key)
    }

    /// Removes and returns a value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.remove_entry(key).map(|(_, value)| value)
    }

    fn remove_entry(&mut self, key: &K) -> Option<(K, V)> {
        let (key, slot) = self.slots.remove_entry(key)?;
        self.weight -= slot.weight;
        Some((key, slot.value))
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the total weight of the entries.
    pub fn weight(&self) -> u64 {
        self.weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_goes_first() {
        let mut lru = LruMap::new(10);
        assert_eq!(lru.insert("a", 1, 4), []);
        assert_eq!(lru.insert("b", 2, 4), []);
        assert_eq!(lru.get(&"a"), Some(&1));
        assert_eq!(lru.insert("c", 3, 4), [("b", 2)]);
        assert_eq!((lru.len(), lru.weight()), (2, 8));
        assert_eq!(lru.insert("a", 9, 1), [("a", 1)]);
        assert_eq!((lru.len(), lru.weight()), (2, 5));
        assert_eq!(lru.insert("huge", 4, 100), [("c", 3), ("a", 9)]);
        assert_eq!((lru.len(), lru.weight()), (1, 100));
        assert_eq!(lru.insert("d", 5, 1), [("huge", 4)]);
        assert_eq!(lru.remove(&"d"), Some(5));
        assert_eq!((lru.len(), lru.weight(), lru.get(&"d")), (0, 0, None));
    }

    #[test]
    fn entries_of_an_earlier_time_go_before_all_others() {
        let mut lru = LruMap::new(10);
        lru.insert("new", 1, 4);
        let gone = lru.insert_oldest(vec![("b", 2, 3), ("new", 9, 1), ("c", 3, 5), ("d", 4, 2)]);
        assert_eq!((gone, lru.weight(), lru.get(&"new")), (vec!["c"], 9, Some(&1)));
        assert_eq!(lru.insert("e", 5, 2), [("d", 4)]);
        assert_eq!(lru.insert("f", 6, 2), [("b", 2)]);
        assert!(lru.contains(&"new"));
        assert_eq!(lru.set_weight_max(6), [("new", 1)]);
        assert_eq!((lru.set_weight_max(0).len(), lru.weight()), (2, 0));
    }
}
