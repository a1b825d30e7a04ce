//! Whether the rollout of the ingesters' StatefulSet can stop a shard. Pure.
//!
//! Kubernetes replaces the pods from the highest number down. It waits until each is ready, and never looks at the lower ones.
//! So an ingester that is down is back before any with a lower number stops, or else the rollout stays at it. That admits the
//! revert of a change that broke the first replaced pod, whether that pod crashes, is Pending or lacks its image.
//!
//! A change can also break only a later pod, such as one whose node lacks the room. Its revert is admitted too, since a pod that waits to stop
//! has an outdated peer replaced first.

use std::collections::BTreeSet;

use cluster::redundancy::list_names;

use super::scaling::PlannedSet;
use crate::contact::UnreadState;

/// The remedy for a rollout that would stop a working ingester before it reaches the broken one.
pub(super) const REPAIR_FIRST: &str = "start or replace what is down first. If this upgrade is the cure, set doctor.allowDegraded=true \
    for it, and then delete the pods that are down, so that they get it first";

/// What an upgrade does to the pods of the ingesters.
pub(super) struct Rollout<'a> {
    pub(super) set: PlannedSet<'a>,
    /// Whether the pods get another template.
    pub(super) replaces_pods: bool,
    /// Whether the set shrinks.
    pub(super) removes_pods: bool,
    /// The numbers of the pods that Kubernetes is known to call ready.
    pub(super) ready: BTreeSet<u32>,
    /// The numbers of the pods that have an unfinished change which this upgrade reverts.
    pub(super) reverted: BTreeSet<u32>,
}

impl<'a> Rollout<'a> {
    /// Returns what must be assumed while the installed set is unknown.
    pub(super) fn new(set: PlannedSet<'a>) -> Self {
        Self {
            set,
            replaces_pods: true,
            removes_pods: true,
            ready: BTreeSet::new(),
            reverted: BTreeSet::new(),
        }
    }

    pub(super) fn stops_pods(&self) -> bool {
        self.replaces_pods || self.removes_pods
    }

    /// Returns whether one of the voters that are `up` stops before one that is `down` is back. Takes the names of the voters of a
    /// group that has none to spare.
    pub(super) fn takes_majority(&self, up: &[&str], down: &[&str]) -> bool {
        let down = down.iter().filter_map(|name| self.set.find_ordinal(name));
        let staying = down.filter(|ordinal| *ordinal < self.set.replicas);
        let first_back =
            staying.map(|ordinal| if self.reverted.contains(&ordinal) { u32::MAX } else { ordinal }).max();
        up.iter().any(|name| match self.set.find_ordinal(name) {
            Some(ordinal) if ordinal >= self.set.replicas => true,
            Some(ordinal) => self.replaces_pods && first_back.is_none_or(|back| back < ordinal),
            // Nothing is known of the turn of an ingester with another name.
            None => self.stops_pods(),
        })
    }

    /// Judges by the pods alone, for a cluster whose state cannot be read. Returns the remedy if the rollout must not begin.
    pub(super) fn check_unread(&self, unread: &UnreadState) -> Option<String> {
        // Without a ready pod this is an installation, or the cure of a total outage.
        let highest_ready = *self.ready.last().filter(|_| self.stops_pods())?;
        if matches!(unread, UnreadState::Refused(_)) {
            return Some(
                "new pods could not join with this key, so put the cluster's key into the Secret".to_owned(),
            );
        }
        if highest_ready >= self.set.replicas {
            return Some(
                "a removal of ingesters cannot be checked, so make it an upgrade of its own".to_owned(),
            );
        }
        let unready = (0..highest_ready)
            .filter(|ordinal| !self.ready.contains(ordinal) && !self.reverted.contains(ordinal));
        let unready: Vec<String> = unready.map(|ordinal| format!("{}-{ordinal}", self.set.name)).collect();
        (!unready.is_empty())
            .then(|| format!("Kubernetes finds {} not ready, so {REPAIR_FIRST}", list_names(unready.iter())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replace(replicas: u32) -> Rollout<'static> {
        Rollout::new(PlannedSet { name: "db", replicas })
    }

    #[test]
    fn a_majority_is_kept_if_a_broken_voter_is_replaced_before_all_that_work() {
        let shrink = |replicas| Rollout { replaces_pods: false, ..replace(replicas) };
        let keep = Rollout { removes_pods: false, ..shrink(3) };
        for (rollout, up, down, expected) in [
            (replace(3), "db-0 db-1", "db-2", false),
            (replace(3), "db-0 db-2", "db-1", true),
            (replace(3), "db-1 db-2", "db-0", true),
            (replace(12), "db-2 db-9", "db-10", false),
            (replace(5), "db-1 db-2 db-3", "db-0 db-4", false),
            (replace(3), "db-0 db-1", "", true),
            (replace(3), "db-0 other-1", "db-2", true),
            (replace(5), "db-0 db-1", "db-5", true),
            (shrink(5), "db-0 db-1", "db-5", false),
            (shrink(5), "db-1 db-5", "db-0", true),
            (Rollout { reverted: [0, 1, 2].into(), ..replace(3) }, "db-1 db-2", "db-0", false),
            (Rollout { reverted: [2].into(), ..replace(3) }, "db-1 db-2", "db-0", true),
            (keep, "db-1 db-2", "db-0", false),
        ] {
            let names = |text: &'static str| text.split(' ').collect::<Vec<_>>();
            assert_eq!(rollout.takes_majority(&names(up), &names(down)), expected, "{up} beside {down}");
        }
    }

    #[test]
    fn without_a_state_the_ready_pods_decide() {
        let silent = UnreadState::Silent(String::new());
        let refused = UnreadState::Refused(String::new());
        for (unread, ready, expected) in [
            (&silent, &[][..], None),
            (&refused, &[], None),
            (&silent, &[0, 1, 2], None),
            (&silent, &[0, 1], None),
            (&silent, &[1, 2], Some("db-0 not ready")),
            (&silent, &[0, 1, 2, 3], Some("a removal")),
            (&refused, &[0, 1, 2], Some("the cluster's key")),
        ] {
            let rollout = Rollout { ready: ready.iter().copied().collect(), ..replace(3) };
            let remedy = rollout.check_unread(unread);
            assert_eq!(remedy.is_some(), expected.is_some(), "{ready:?}: {remedy:?}");
            assert!(remedy.unwrap_or_default().contains(expected.unwrap_or_default()), "{ready:?}");
            let keep = Rollout { replaces_pods: false, removes_pods: false, ..rollout };
            assert_eq!(keep.check_unread(unread), None);
        }
    }
}
