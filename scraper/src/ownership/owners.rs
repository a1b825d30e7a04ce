//! Remembers the owner of each target, and finds what has changed since the last list.
//!
//! Computing an owner takes a hash for each scraper. While the ownership stays the same, that is done only for the targets that are
//! new or changed. A list keeps the allocation of each other target, so one comparison of addresses recognizes it.

use std::sync::Arc;

use hashbrown::HashMap;
use model::NodeId;

use crate::ownership::TargetOwnership;
use crate::target::ScrapeTarget;

/// The targets of the last list by their identity, with their owners under one ownership.
#[derive(Default)]
pub(crate) struct TargetOwners {
    ownership: TargetOwnership,
    targets: HashMap<u64, KnownTarget>,
    /// The number of the last update.
    update: u64,
}

struct KnownTarget {
    target: Arc<ScrapeTarget>,
    owner: Option<NodeId>,
    /// The last update whose list had the target.
    listed_in: u64,
}

/// How a list and its owners differ from the last ones.
#[derive(Default)]
pub(crate) struct TargetChanges {
    /// The targets whose owner was computed, in the order of the list: the new and changed ones, or all if the ownership has changed.
    pub(crate) assigned: Vec<AssignedTarget>,
    pub(crate) removed: Vec<Arc<ScrapeTarget>>,
}

/// A target whose loop may have to start or end.
pub(crate) struct AssignedTarget {
    pub(crate) target: Arc<ScrapeTarget>,
    pub(crate) is_own: bool,
    /// Who had the target with this identity before.
    pub(crate) former_owner: Option<NodeId>,
}

impl TargetChanges {
    /// Returns the identities of the assigned and the removed targets.
    pub(crate) fn list_identities(&self) -> impl Iterator<Item = u64> {
        let assigned = self.assigned.iter().map(|assigned| &assigned.target);
        assigned.chain(&self.removed).map(|target| target.identity)
    }
}

impl TargetOwners {
    /// Returns the ownership of the last update.
    pub(crate) fn ownership(&self) -> &TargetOwnership {
        &self.ownership
    }

    /// Moves on to a list, in which no identity occurs twice.
    pub(crate) fn update(
        &mut self,
        ownership: &TargetOwnership,
        list: &[Arc<ScrapeTarget>],
    ) -> TargetChanges {
        let keeps_owners = self.ownership == *ownership;
        self.ownership.clone_from(ownership);
        self.update += 1;
        let mut changes = TargetChanges::default();
        for target in list {
            if let Some(known) = self.targets.get_mut(&target.identity)
                && keeps_owners
                && Arc::ptr_eq(&known.target, target)
            {
                known.listed_in = self.update;
                continue;
            }
            let owner = ownership.owner(target);
            let known = KnownTarget { target: Arc::clone(target), owner, listed_in: self.update };
            let former_owner = self.targets.insert(target.identity, known).and_then(|former| former.owner);
            let is_own = ownership.is_own(owner);
            changes.assigned.push(AssignedTarget { target: Arc::clone(target), is_own, former_owner });
        }
        let removed = self.targets.extract_if(|_, known| known.listed_in != self.update);
        changes.removed.extend(removed.map(|(_, known)| known.target));
        changes
    }
}

#[cfg(test)]
mod tests;
