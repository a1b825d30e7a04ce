//! Leases: rights of one member at a time, such as compaction or the evaluation of a rule group.
//!
//! A lease lasts as long as the membership of its holder: renewing the membership renews all its leases, so the cost of
//! renewal depends on the number of nodes, not leases. Every commit under a lease names its epoch.

use std::collections::BTreeMap;
use std::ops::Index;
use std::sync::Arc;

use model::{Epoch, NodeId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

/// A right of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Member that holds the lease.
    pub holder: NodeId,
    /// Greater than the epoch of every earlier holder.
    pub epoch: Epoch,
}

type LeasePage = BTreeMap<String, Lease>;

/// Leases by name, in up to 256 pages that the versions of a state share. A clone copies nothing, and a change copies one page.
///
/// They are encoded as one map in the order of their names, so the pages are no part of any format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leases {
    /// None is empty, so equal leases have equal pages.
    pages: Arc<BTreeMap<u8, Arc<LeasePage>>>,
    count: usize,
}

impl Leases {
    /// Returns the lease with a name, if it is held.
    pub fn get(&self, name: &str) -> Option<&Lease> {
        self.pages.get(&find_page(name))?.get(name)
    }

    /// Returns whether a lease is held.
    pub fn contains_key(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Returns how many leases are held.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns whether no lease is held.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns all leases in the order of their names. It sorts them first.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &Lease)> {
        let mut all: Vec<(&String, &Lease)> = self.pages.values().flat_map(|page| page.iter()).collect();
        all.sort_unstable_by_key(|(name, _)| *name);
        all.into_iter()
    }

    /// Returns the names of [`Self::iter`].
    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.iter().map(|(name, _)| name)
    }

    /// Returns the leases of [`Self::iter`].
    pub fn values(&self) -> impl Iterator<Item = &Lease> {
        self.iter().map(|(_, lease)| lease)
    }

    pub(crate) fn insert(&mut self, name: String, lease: Lease) {
        let page = Arc::make_mut(&mut self.pages).entry(find_page(&name)).or_default();
        if Arc::make_mut(page).insert(name, lease).is_none() {
            self.count += 1;
        }
    }

    pub(crate) fn remove(&mut self, name: &str) {
        let key = find_page(name);
        let pages = Arc::make_mut(&mut self.pages);
        let Some(page) = pages.get_mut(&key) else { return };
        if Arc::make_mut(page).remove(name).is_some() {
            self.count -= 1;
        }
        if page.is_empty() {
            pages.remove(&key);
        }
    }

    /// Ends the leases of one member. It reads all pages, and copies only those with such a lease.
    pub(crate) fn remove_held_by(&mut self, holder: NodeId) {
        let all = self.pages.values().flat_map(|page| page.iter());
        let held = all.filter(|(_, lease)| lease.holder == holder);
        let names: Vec<String> = held.map(|(name, _)| name.clone()).collect();
        for name in names {
            self.remove(&name);
        }
    }
}

fn find_page(name: &str) -> u8 {
    xxh3_64(name.as_bytes()).to_le_bytes()[0]
}

impl Index<&str> for Leases {
    type Output = Lease;

    fn index(&self, name: &str) -> &Lease {
        self.get(name).expect("the caller knows that the lease is held")
    }
}

impl Serialize for Leases {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Leases {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut leases = Self::default();
        for (name, lease) in LeasePage::deserialize(deserializer)? {
            leases.insert(name, lease);
        }
        Ok(leases)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn held_by(holder: u64) -> Lease {
        Lease { holder: NodeId(holder), epoch: Epoch(holder) }
    }

    /// Returns how many leases of a version are not in the pages of an earlier one.
    fn count_copied(leases: &Leases, before: &Leases) -> usize {
        let is_shared = |key: &u8, page: &Arc<LeasePage>| {
            before.pages.get(key).is_some_and(|known| Arc::ptr_eq(known, page))
        };
        leases.pages.iter().filter(|(key, page)| !is_shared(key, page)).map(|(_, page)| page.len()).sum()
    }

    #[test]
    fn a_change_copies_less_than_a_hundredth_of_the_leases() {
        let mut before = Leases::default();
        for group in 0..10_000 {
            before.insert(format!("ruler/rules.yml/{group}"), held_by(1));
        }
        let mut leases = before.clone();
        leases.remove_held_by(NodeId(2));
        assert!(Arc::ptr_eq(&leases.pages, &before.pages));
        leases.remove("ruler/rules.yml/7");
        leases.insert("ruler/rules.yml/7".to_owned(), held_by(2));
        assert!((1..100).contains(&count_copied(&leases, &before)));
        assert_eq!(before["ruler/rules.yml/7"], held_by(1));
    }

    proptest! {
        #[test]
        fn leases_behave_and_are_encoded_like_a_map(
            steps in prop::collection::vec((0..20_u8, "[a-h]{1,2}", 0..3_u64), 0..150),
        ) {
            let mut leases = Leases::default();
            let mut map = BTreeMap::new();
            for (kind, name, holder) in steps {
                match kind {
                    0 => {
                        leases.remove_held_by(NodeId(holder));
                        map.retain(|_, lease: &mut Lease| lease.holder != NodeId(holder));
                    }
                    1..7 => {
                        leases.remove(&name);
                        map.remove(&name);
                    }
                    _ => {
                        leases.insert(name.clone(), held_by(holder));
                        map.insert(name.clone(), held_by(holder));
                    }
                }
                prop_assert_eq!((leases.len(), leases.get(&name)), (map.len(), map.get(&name)));
            }
            let text = serde_json::to_string(&map).unwrap();
            prop_assert_eq!(&serde_json::to_string(&leases).unwrap(), &text);
            prop_assert_eq!(serde_json::from_str::<Leases>(&text).unwrap(), leases);
        }
    }
}
