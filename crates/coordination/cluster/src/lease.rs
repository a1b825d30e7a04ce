//! Leases: rights of one member at a time, such as compaction or the evaluation of a rule group.
//!
//! A lease lasts as long as the membership of its holder: renewing the membership renews all its leases, so the cost of
//! renewal depends on the number of nodes, not leases. Every commit under a lease names its epoch.

use std::ops::Deref;

use model::{Epoch, NodeId};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

/// A right of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Member that holds the lease.
    pub holder: NodeId,
    /// Greater than the epoch of every earlier holder.
    pub epoch: Epoch,
}

/// Leases in the order of their names. The versions of a state share them: a clone copies nothing, and a change only one path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Leases(RedBlackTreeMapSync<String, Lease>);

impl Leases {
    /// Returns how many leases are held.
    pub fn len(&self) -> usize {
        self.0.size()
    }

    /// Returns whether no lease is held.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn insert(&mut self, name: String, lease: Lease) {
        self.0.insert_mut(name, lease);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove_mut(name);
    }

    /// Ends the leases of one member.
    pub(crate) fn remove_held_by(&mut self, holder: NodeId) {
        let before = self.0.clone();
        for (name, _) in before.iter().filter(|(_, lease)| lease.holder == holder) {
            self.remove(name);
        }
    }
}

impl Deref for Leases {
    type Target = RedBlackTreeMapSync<String, Lease>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn held_by(holder: u64) -> Lease {
        Lease { holder: NodeId(holder), epoch: Epoch(holder) }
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
