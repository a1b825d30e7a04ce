//! Decides which scraper owns each target: a pure function of the control state and the target's zone.
//!
//! A target is hashed among the scrapers of its zone, since traffic between zones costs money. It is hashed among all scrapers if its
//! zone is unknown or has none, and so is the excess of a zone whose scrapers would be overloaded. Zones count only while every
//! scraper has joined with one: a scraper that cannot know the zones of targets, or must not use them, joins without.
//!
//! Each scraper decides by its own copy of the state, and copies lag by different amounts. A scraper that leaves has stopped
//! before the others hear of it. One that takes targets from scrapers that still run waits first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterLevel, ControlState, MemberRole, TargetCounts, rendezvous};
use model::NodeId;
use session::LiveMembership;

use crate::target::ScrapeTarget;

/// Time for running scrapers to hear that a target has moved. If it is due during this time, it misses that scrape.
pub(crate) const HAND_OVER_WAIT: Duration = Duration::from_secs(2);
/// A zone's scrapers keep this many percent of an even share of all targets, and at least [`KEPT_TARGETS_MIN`] each.
const LOAD_PERCENT_MAX: u64 = 150;
const KEPT_TARGETS_MIN: u64 = 100;
/// A zone keeps its targets in steps of one part in this many, so that most reports of counts move none.
const SHARE_STEPS: u64 = 16;

/// The inputs of the decision. Equal values mean equal ownership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TargetOwnership {
    /// This scraper, while its membership is valid.
    own: Option<NodeId>,
    /// All live scrapers, ordered by id.
    live: Vec<NodeId>,
    /// Empty while zones do not count.
    zones: BTreeMap<String, ZoneScrapers>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ZoneScrapers {
    nodes: Vec<NodeId>,
    /// How many of [`SHARE_STEPS`] targets of the zone they keep.
    kept_steps: u64,
}

impl TargetOwnership {
    /// Reads the inputs from the control state. A member that is not live there with the same epoch owns nothing.
    pub(crate) fn new(membership: Option<LiveMembership>, state: &ControlState) -> Self {
        let own = membership.filter(|m| state.is_current(m.node, m.epoch)).map(|m| m.node);
        let uses_zones = state.level >= ClusterLevel::SCRAPE_ZONES;
        let mut scrapers = Vec::new();
        for member in state.live(MemberRole::Scraper) {
            scrapers.push((member.node, if uses_zones { member.zone.as_str() } else { "" }));
        }
        Self::from_scrapers(own, &scrapers, &state.target_counts)
    }

    /// `scrapers` are the live ones with their zones, ordered by id.
    fn from_scrapers(own: Option<NodeId>, scrapers: &[(NodeId, &str)], counts: &TargetCounts) -> Self {
        let live: Vec<NodeId> = scrapers.iter().map(|(node, _)| *node).collect();
        let mut zones: BTreeMap<String, ZoneScrapers> = BTreeMap::new();
        if scrapers.iter().all(|(_, zone)| !zone.is_empty()) {
            for (node, zone) in scrapers {
                zones.entry((*zone).to_owned()).or_default().nodes.push(*node);
            }
        }
        for (zone, in_zone) in &mut zones {
            let load_max = counts.total.saturating_mul(LOAD_PERCENT_MAX) / 100 / live.len() as u64;
            let capacity = load_max.max(KEPT_TARGETS_MIN).saturating_mul(in_zone.nodes.len() as u64);
            let steps = capacity.saturating_mul(SHARE_STEPS) / counts.in_zone(zone).max(1);
            in_zone.kept_steps = steps.min(SHARE_STEPS);
        }
        Self { own: own.filter(|node| live.contains(node)), live, zones }
    }

    /// Returns whether this scraper is a member.
    pub(crate) fn is_member(&self) -> bool {
        self.own.is_some()
    }

    /// Returns whether targets are scraped from their own zones.
    pub(crate) fn uses_zones(&self) -> bool {
        !self.zones.is_empty()
    }

    /// Returns whether this is the scraper that reports the numbers of targets: the oldest one, whose discovery is complete.
    pub(crate) fn reports_counts(&self) -> bool {
        self.uses_zones() && self.own == self.live.first().copied()
    }

    /// Returns how long to wait before the first scrape, when this ownership follows `before`.
    pub(crate) fn hand_over_wait(&self, before: &Self) -> Duration {
        let has_joined = self.own.is_some() && self.own != before.own;
        if has_joined && self.live.len() > 1 { HAND_OVER_WAIT } else { Duration::ZERO }
    }

    /// Returns whether a node is another scraper that still runs.
    pub(crate) fn is_live_peer(&self, node: NodeId) -> bool {
        self.own != Some(node) && self.live.contains(&node)
    }

    /// Returns the owner of the target with this identity and zone.
    pub(crate) fn owner(&self, identity: u64, zone: &str) -> Option<NodeId> {
        let in_zone = self.zones.get(zone).filter(|in_zone| identity % SHARE_STEPS < in_zone.kept_steps);
        let candidates = in_zone.map_or(&self.live, |in_zone| &in_zone.nodes);
        rendezvous::owner(&identity.to_le_bytes(), candidates.iter().copied())
    }

    /// Returns whether this scraper owns the target with this identity and zone.
    pub(crate) fn owns_in(&self, identity: u64, zone: &str) -> bool {
        self.own.is_some() && self.owner(identity, zone) == self.own
    }

    /// Returns whether this scraper owns a target.
    pub(crate) fn owns(&self, target: &ScrapeTarget) -> bool {
        self.owns_in(target.identity, &target.zone)
    }

    /// Returns the targets of this scraper.
    pub(crate) fn owned<'a>(
        &self,
        targets: &'a [Arc<ScrapeTarget>],
    ) -> impl Iterator<Item = &'a Arc<ScrapeTarget>> {
        targets.iter().filter(|target| self.owns(target))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ownership(own: u64, live: &[u64]) -> TargetOwnership {
        let scrapers: Vec<(NodeId, &str)> = live.iter().map(|node| (NodeId(*node), "")).collect();
        TargetOwnership::from_scrapers(Some(NodeId(own)), &scrapers, &TargetCounts::default())
    }

    /// Returns the percentage of targets that are scraped from another zone, and the most targets of one scraper.
    fn spread(scraper_zones: &[&str], targets: &[(&str, usize)]) -> (usize, usize) {
        let scrapers: Vec<(NodeId, &str)> = (0..).map(NodeId).zip(scraper_zones.iter().copied()).collect();
        let zones: Vec<&str> = targets.iter().flat_map(|(zone, count)| vec![*zone; *count]).collect();
        let counts = TargetCounts::from_zones(zones.iter().copied());
        let ownership = TargetOwnership::from_scrapers(None, &scrapers, &counts);
        let mut loads = vec![0; scrapers.len()];
        let mut crossing = 0;
        for (identity, zone) in (0..).zip(&zones) {
            let owner = ownership.owner(identity, zone).expect("there are scrapers").0 as usize;
            loads[owner] += 1;
            crossing += usize::from(scraper_zones[owner] != *zone);
        }
        (crossing * 100 / zones.len(), loads.into_iter().max().expect("there are scrapers"))
    }

    #[test]
    fn targets_stay_in_their_zone_unless_it_has_no_scrapers_or_too_few() {
        let even = [("a", 1000), ("b", 1000), ("c", 1000)];
        type ZoneTargets = (&'static str, usize);
        let cases: [(&[&str], &[ZoneTargets], _, _); 7] = [
            (&["a", "b", "c"], &even, 0..1, 1000),
            (&["a", "a", "b", "c"], &even, 0..1, 1000),
            (&["a", "b"], &even, 33..34, 1550),
            (&["a", "a", "a", "b", "b", "b", "c"], &even, 9..13, 750),
            (&["a", "b", "c"], &[("a", 3000)], 31..36, 2050),
            (&["a", "b", "c"], &[("a", 90)], 0..1, 90),
            (&["a", "b", "c", ""], &even, 72..78, 820),
        ];
        for (scrapers, targets, crossing_percent, load_max) in cases {
            let (crossing, load) = spread(scrapers, targets);
            assert!(crossing_percent.contains(&crossing), "{scrapers:?}, {targets:?}: {crossing} % cross");
            assert!(load <= load_max, "{scrapers:?}, {targets:?}: one has {load}");
        }
    }

    #[test]
    fn before_the_level_of_zones_targets_are_shared_as_in_earlier_releases() {
        let mut state = ControlState::default();
        let settings = cluster::ClusterSettings::default();
        state.apply(cluster::ControlCommand::Establish { settings, ingesters: Vec::new() });
        for zone in ["a", "b"] {
            state.apply(cluster::ControlCommand::Join {
                name: zone.to_owned(),
                role: MemberRole::Scraper,
                zone: zone.to_owned(),
                grpc_address: String::new(),
                http_address: String::new(),
                disk_id: String::new(),
                claimed: None,
            });
        }
        state.level = ClusterLevel(ClusterLevel::SCRAPE_ZONES.0 - 1);
        assert!(!TargetOwnership::new(None, &state).uses_zones());
        state.level = ClusterLevel::SCRAPE_ZONES;
        assert!(TargetOwnership::new(None, &state).uses_zones());
    }

    #[test]
    fn each_target_has_exactly_one_owner() {
        let live = [3, 5, 9];
        for identity in 0..1000 {
            let owners = live.iter().filter(|own| ownership(**own, &live).owns_in(identity, "")).count();
            assert_eq!(owners, 1, "target {identity}");
        }
    }

    #[test]
    fn a_scraper_that_leaves_moves_only_its_own_targets() {
        for identity in 0..1000 {
            let before = ownership(3, &[3, 5, 9]).owns_in(identity, "");
            let after = ownership(3, &[3, 9]).owns_in(identity, "");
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
        let lapsed = TargetOwnership { own: None, ..ownership(1, &[1]) };
        assert!(!lapsed.is_member() && !(0..100).any(|identity| lapsed.owns_in(identity, "")));
        assert_eq!(TargetOwnership::new(None, &ControlState::default()), TargetOwnership::default());
    }
}
