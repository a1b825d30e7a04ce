//! Decides which scraper owns each target: a pure function of the control state.
//!
//! Each scraper decides by its own copy of the state, and copies lag by different amounts. A scraper that leaves has stopped
//! before the others hear of it. One that joins takes targets from scrapers that still run, so it waits first.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ControlState, MemberRole, rendezvous};
use model::NodeId;
use session::LiveMembership;

use crate::target::ScrapeTarget;

/// Time for running scrapers to hear that another one has joined. A target that moves and is due during this time misses that
/// scrape.
const HAND_OVER_WAIT: Duration = Duration::from_secs(2);

/// The inputs of the decision. Equal values mean equal ownership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TargetOwnership {
    /// This scraper, while its membership is valid.
    own: Option<NodeId>,
    /// All live scrapers, ordered by id.
    live: Vec<NodeId>,
}

impl TargetOwnership {
    /// Reads the inputs from the control state. A member that is not live there with the same epoch owns nothing.
    pub(crate) fn new(membership: Option<LiveMembership>, state: &ControlState) -> Self {
        let own = membership.filter(|m| state.is_current(m.node, m.epoch)).map(|m| m.node);
        let mut live: Vec<NodeId> = state.live(MemberRole::Scraper).map(|member| member.node).collect();
        live.sort_unstable();
        let own = own.filter(|node| live.contains(node));
        Self { own, live }
    }

    /// Returns whether this scraper is a member.
    pub(crate) fn is_member(&self) -> bool {
        self.own.is_some()
    }

    /// Returns how long to wait before the first scrape, when this ownership follows `before`.
    pub(crate) fn hand_over_wait(&self, before: &Self) -> Duration {
        let has_joined = self.own.is_some() && self.own != before.own;
        if has_joined && self.live.len() > 1 { HAND_OVER_WAIT } else { Duration::ZERO }
    }

    /// Returns whether this scraper owns the target with this identity.
    pub(crate) fn owns(&self, identity: u64) -> bool {
        self.own.is_some()
            && rendezvous::owner(&identity.to_le_bytes(), self.live.iter().copied()) == self.own
    }

    /// Returns the targets of this scraper.
    pub(crate) fn owned<'a>(
        &self,
        targets: &'a [Arc<ScrapeTarget>],
    ) -> impl Iterator<Item = &'a Arc<ScrapeTarget>> {
        targets.iter().filter(|target| self.owns(target.identity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ownership(own: u64, live: &[u64]) -> TargetOwnership {
        TargetOwnership { own: Some(NodeId(own)), live: live.iter().copied().map(NodeId).collect() }
    }

    #[test]
    fn each_target_has_exactly_one_owner() {
        let live = [3, 5, 9];
        for identity in 0..1000 {
            let owners = live.iter().filter(|own| ownership(**own, &live).owns(identity)).count();
            assert_eq!(owners, 1, "target {identity}");
        }
    }

    #[test]
    fn a_scraper_that_leaves_moves_only_its_own_targets() {
        for identity in 0..1000 {
            let before = ownership(3, &[3, 5, 9]).owns(identity);
            let after = ownership(3, &[3, 9]).owns(identity);
            assert!(!before || after, "target {identity} was taken from a scraper that stayed");
        }
    }

    #[test]
    fn only_a_scraper_that_joins_others_waits() {
        let outside = TargetOwnership::default();
        assert_eq!(ownership(3, &[3, 5]).hand_over_wait(&outside), HAND_OVER_WAIT);
        assert_eq!(ownership(3, &[3]).hand_over_wait(&outside), Duration::ZERO, "it is alone");
        assert_eq!(ownership(3, &[3, 9]).hand_over_wait(&ownership(3, &[3, 5, 9])), Duration::ZERO, "5 left");
        assert_eq!(ownership(3, &[3, 5]).hand_over_wait(&ownership(3, &[3])), Duration::ZERO, "5 joined");
    }

    #[test]
    fn without_membership_nothing_is_owned() {
        let lapsed = TargetOwnership { own: None, live: vec![NodeId(1)] };
        assert!(!lapsed.is_member() && !(0..100).any(|identity| lapsed.owns(identity)));
        assert_eq!(TargetOwnership::new(None, &ControlState::default()), TargetOwnership::default());
    }
}
