//! Decides which scraper owns each target: a pure function of the control state and the target's job, placement and zone.
//!
//! Only the scrapers that have discovered the most of a job take part in it; all do while none has reported it.
//!
//! Of those, a target is hashed among the scrapers of its zone, since traffic between zones costs money. It is hashed among all scrapers if its
//! zone is unknown or has none, and so is the excess of a zone whose scrapers would be overloaded. Zones count only while every
//! scraper has joined with one: a scraper that cannot know the zones of targets, or must not use them, joins without.
//!
//! Each scraper decides by its own copy of the state, and copies lag by different amounts. A scraper that leaves has stopped
//! before the others hear of it. One that takes targets from scrapers that still run waits first (`hand_over`).

pub(crate) mod job_reports;
pub(crate) mod owners;
pub(crate) mod unscraped;
pub(crate) mod zone_counts;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{ControlState, DiscoveredJobs, MemberRole, ScrapeJobKey, TargetCounts, rendezvous};
use model::NodeId;
use session::LiveMembership;

use crate::target::ScrapeTarget;
use crate::target_list::populate::DiscardedTarget;

/// A zone's scrapers keep this many percent of an even share of all targets, and at least [`KEPT_TARGETS_MIN`] each.
const LOAD_PERCENT_MAX: u64 = 150;
const KEPT_TARGETS_MIN: u64 = 100;
/// The share of its targets that a zone keeps changes in steps of a sixteenth, so that most new reports of counts move
/// no target.
const SHARE_STEPS: u64 = 16;

/// The inputs of the decision. Equal values mean equal ownership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TargetOwnership {
    /// This scraper, while it is a member.
    own: Option<LiveMembership>,
    /// All live scrapers, ordered by id.
    live: Vec<NodeId>,
    /// Empty while zones do not count.
    zones: BTreeMap<String, ZoneScrapers>,
    /// What the scrapers have discovered.
    jobs: BTreeMap<NodeId, Arc<DiscoveredJobs>>,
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
        let own = membership.filter(|m| state.is_current(m.node, m.epoch));
        let scrapers: Vec<(NodeId, &str)> =
            state.live(MemberRole::Scraper).map(|member| (member.node, member.zone.as_str())).collect();
        Self { jobs: state.scrape_jobs.clone(), ..Self::from_scrapers(own, &scrapers, &state.target_counts) }
    }

    /// `scrapers` are the live ones with their zones, ordered by id.
    fn from_scrapers(
        own: Option<LiveMembership>,
        scrapers: &[(NodeId, &str)],
        counts: &TargetCounts,
    ) -> Self {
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
        Self { own: own.filter(|own| live.contains(&own.node)), live, zones, jobs: BTreeMap::new() }
    }

    /// Returns whether this scraper is a member.
    pub(crate) fn is_member(&self) -> bool {
        self.own.is_some()
    }

    /// Returns the membership once its share is known. A scraper that has joined again owns no job until it has reported them.
    pub(crate) fn settled_membership(&self) -> Option<LiveMembership> {
        self.own.filter(|own| self.jobs.contains_key(&own.node))
    }

    /// Returns whether another scraper has discovered more of a job than this one, which lacks `missing_sources`.
    pub(crate) fn is_behind(&self, job: &str, missing_sources: u32) -> bool {
        let job = ScrapeJobKey::from_name(job);
        let peers = self.live.iter().filter(|node| self.is_live_peer(**node));
        peers.filter_map(|node| self.missing_sources(*node, job)).any(|of_peer| of_peer < missing_sources)
    }

    /// Returns whether targets are scraped from their own zones.
    pub(crate) fn uses_zones(&self) -> bool {
        !self.zones.is_empty()
    }

    /// Returns whether this is the scraper that reports the numbers of targets: the oldest one, whose discovery is complete.
    pub(crate) fn reports_counts(&self) -> bool {
        self.uses_zones() && self.own_node() == self.live.first().copied()
    }

    /// Returns whether this scraper has joined others, when this ownership follows `before`.
    pub(crate) fn has_joined_others(&self, before: &Self) -> bool {
        self.own.is_some() && self.own != before.own && self.live.len() > 1
    }

    /// Returns whether a node is another scraper that still runs.
    pub(crate) fn is_live_peer(&self, node: NodeId) -> bool {
        self.own_node() != Some(node) && self.live.contains(&node)
    }

    /// Returns the owner of a target.
    pub(crate) fn owner(&self, target: &ScrapeTarget) -> Option<NodeId> {
        self.choose(&target.job.job_name, target.placement, &target.zone)
    }

    /// Returns whether this scraper owns a target.
    pub(crate) fn owns(&self, target: &ScrapeTarget) -> bool {
        self.is_own(self.owner(target))
    }

    /// Returns the dropped targets that this scraper lists: those that it would own, without a zone.
    pub(crate) fn list_shown(&self, dropped: &[DiscardedTarget]) -> Vec<DiscardedTarget> {
        let Some(own) = self.own_node() else { return Vec::new() };
        let mut shown = Vec::new();
        for of_job in dropped.chunk_by(|a, b| Arc::ptr_eq(&a.job, &b.job)) {
            let job = ScrapeJobKey::from_name(&of_job[0].job.job_name);
            let candidates: Vec<NodeId> = self.candidates(job, &self.live).collect();
            if !candidates.contains(&own) {
                continue;
            }
            // Most targets lose to one of the first few scrapers, so the others cost nothing.
            let is_own = |target: &&DiscardedTarget| {
                let key = target.identity.to_le_bytes();
                candidates.iter().all(|other| rendezvous::owner(&key, [own, *other]) == Some(own))
            };
            shown.extend(of_job.iter().filter(is_own).cloned());
        }
        shown
    }

    fn choose(&self, job: &str, hash: u64, zone: &str) -> Option<NodeId> {
        let job = ScrapeJobKey::from_name(job);
        let in_zone = self.zones.get(zone).filter(|in_zone| hash % SHARE_STEPS < in_zone.kept_steps);
        let in_zone = in_zone.map_or(&[][..], |in_zone| &in_zone.nodes);
        [in_zone, &self.live]
            .into_iter()
            .filter(|nodes| !nodes.is_empty())
            .find_map(|nodes| rendezvous::owner(&hash.to_le_bytes(), self.candidates(job, nodes)))
    }

    /// Returns those of some scrapers that have discovered the most of a job, compared with all live ones.
    fn candidates(&self, job: ScrapeJobKey, nodes: &[NodeId]) -> impl Iterator<Item = NodeId> {
        let fewest = self.live.iter().filter_map(|node| self.missing_sources(*node, job)).min();
        nodes.iter().copied().filter(move |node| self.missing_sources(*node, job) == fewest)
    }

    fn missing_sources(&self, node: NodeId, job: ScrapeJobKey) -> Option<u32> {
        self.jobs.get(&node)?.missing_sources(job)
    }

    fn own_node(&self) -> Option<NodeId> {
        self.own.map(|own| own.node)
    }

    /// Returns whether an owner is this scraper.
    pub(crate) fn is_own(&self, owner: Option<NodeId>) -> bool {
        owner.is_some() && owner == self.own_node()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::Epoch;

    use super::*;

    fn ownership(own: u64, live: &[u64]) -> TargetOwnership {
        let scrapers: Vec<(NodeId, &str)> = live.iter().map(|node| (NodeId(*node), "")).collect();
        let own = LiveMembership { node: NodeId(own), epoch: Epoch(1) };
        TargetOwnership::from_scrapers(Some(own), &scrapers, &TargetCounts::default())
    }

    fn owns(ownership: &TargetOwnership, hash: u64) -> bool {
        ownership.is_own(ownership.choose("job", hash, ""))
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
            let owner = ownership.choose("job", identity, zone).expect("there are scrapers").0 as usize;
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
    fn a_job_is_shared_among_those_that_have_discovered_the_most_of_it() {
        let scrapers = [(NodeId(0), "a"), (NodeId(1), "b"), (NodeId(2), "b")];
        for (missing_sources, zone, expected) in [
            ([Some(0), Some(0), Some(0)], "", &[0, 1, 2][..]),
            ([Some(0), Some(1), None], "", &[0]),
            ([Some(1), Some(2), Some(1)], "", &[0, 2]),
            ([None, None, None], "", &[0, 1, 2]),
            ([Some(0), Some(0), Some(1)], "b", &[1]),
            ([Some(1), Some(0), Some(0)], "a", &[1, 2]),
        ] {
            let mut jobs = BTreeMap::new();
            for ((node, _), missing) in scrapers.iter().zip(missing_sources) {
                jobs.insert(*node, Arc::new(DiscoveredJobs::new(missing.map(|missing| ("job", missing)))));
            }
            let all = TargetOwnership::from_scrapers(None, &scrapers, &TargetCounts::default());
            let ownership = TargetOwnership { jobs, ..all };
            let owners = (0..100).filter_map(|hash| ownership.choose("job", hash, zone));
            let owners: BTreeSet<u64> = owners.map(|node| node.0).collect();
            assert_eq!(Vec::from_iter(owners), expected, "{missing_sources:?} in {zone:?}");
        }
    }

    #[test]
    fn each_target_has_exactly_one_owner() {
        let live = [3, 5, 9];
        for identity in 0..1000 {
            let owners = live.iter().filter(|own| owns(&ownership(**own, &live), identity)).count();
            assert_eq!(owners, 1, "target {identity}");
        }
    }

    #[test]
    fn a_scraper_that_leaves_moves_only_its_own_targets() {
        for identity in 0..1000 {
            let before = owns(&ownership(3, &[3, 5, 9]), identity);
            let after = owns(&ownership(3, &[3, 9]), identity);
            assert!(!before || after, "target {identity} was taken from a scraper that stayed");
        }
    }

    #[test]
    fn only_a_scraper_that_joins_others_waits() {
        let outside = TargetOwnership::default();
        assert!(ownership(3, &[3, 5]).has_joined_others(&outside));
        assert!(!ownership(3, &[3]).has_joined_others(&outside), "it is alone");
        assert!(!ownership(3, &[3, 9]).has_joined_others(&ownership(3, &[3, 5, 9])), "5 left");
        assert!(!ownership(3, &[3, 5]).has_joined_others(&ownership(3, &[3])), "5 joined");
    }

    #[test]
    fn without_membership_nothing_is_owned() {
        let lapsed = TargetOwnership { own: None, ..ownership(1, &[1]) };
        assert!(!lapsed.is_member() && !(0..100).any(|identity| owns(&lapsed, identity)));
        assert_eq!(TargetOwnership::new(None, &ControlState::newest()), TargetOwnership::default());
    }
}
