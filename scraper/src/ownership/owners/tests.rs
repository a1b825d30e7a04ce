//! Remembered owners are those of the plain computation, and only changed targets cost one.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{
    ClusterSettings, ControlCommand, ControlResponse, ControlState, DiscoveredJobs, MemberRole, ScrapeJobKey,
    TargetCounts, rendezvous,
};
use discovery::{FoundTargets, ScrapeConfig, TargetGroup};
use model::LabelSet;
use seeded_random::{RandomNumbers, choose_seed};
use session::LiveMembership;

use super::*;
use crate::target_list::tests::jobs;
use crate::target_list::{ListMaker, TargetList};

const JOBS: [&str; 2] = ["all", "some"];
const ZONES: [&str; 3] = ["a", "b", "c"];

/// Pods, and two jobs that discover them. One of them drops about half.
struct PodLists {
    jobs: Vec<Arc<ScrapeConfig>>,
    pods: BTreeMap<usize, Arc<TargetGroup>>,
    maker: ListMaker,
}

impl PodLists {
    fn new() -> Self {
        let jobs = jobs(
            "scrape_configs:
               - {job_name: all, file_sd_configs: [{files: [a.yml]}]}
               - job_name: some
                 file_sd_configs: [{files: [a.yml]}]
                 relabel_configs: [{source_labels: [pod], regex: '.*[0-4]', action: drop}]",
        );
        Self { jobs, pods: BTreeMap::new(), maker: ListMaker::default() }
    }

    fn set_pod(&mut self, number: usize, host: usize, zone: &str) {
        let labels = LabelSet::from_pairs([
            ("__address__", format!("host-{host}:1")),
            ("__meta_ec2_availability_zone", zone.to_owned()),
            ("pod", number.to_string()),
        ]);
        self.pods.insert(number, Arc::new(TargetGroup { targets: vec![labels], ..TargetGroup::default() }));
    }

    fn make(&mut self) -> TargetList {
        self.maker.make(&self.jobs, |_| FoundTargets::Groups(self.pods.values().cloned().collect()))
    }
}

/// Returns a cluster with a scraper in each of these zones, and the membership of the first.
fn create_cluster(zones: &[&str]) -> (ControlState, LiveMembership) {
    let mut state = ControlState::newest();
    state.apply(ControlCommand::Establish { settings: ClusterSettings::default(), ingesters: Vec::new() });
    let mut memberships = Vec::new();
    for (number, zone) in zones.iter().enumerate() {
        let response = state.apply(ControlCommand::Join {
            name: format!("scraper-{number}"),
            role: MemberRole::Scraper,
            zone: (*zone).to_owned(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: String::new(),
            claimed: None,
        });
        let ControlResponse::Joined { node, epoch } = response else { panic!("{response:?}") };
        memberships.push(LiveMembership { node, epoch });
    }
    (state, memberships[0])
}

fn generate_cluster(random: &mut RandomNumbers) -> (ControlState, LiveMembership) {
    let scrapers = 1 + random.below(7);
    let zones: Vec<&str> =
        (0..scrapers).map(|_| if random.percent(5) { "" } else { random.pick(&ZONES) }).collect();
    let (mut state, own) = create_cluster(&zones);
    let nodes: Vec<NodeId> = state.members.keys().copied().collect();
    for node in nodes {
        let mut reported = Vec::new();
        for job in JOBS {
            if random.percent(80) {
                reported.push((job, u32::from(random.percent(20))));
            }
        }
        state.scrape_jobs.insert(node, Arc::new(DiscoveredJobs::new(reported)));
    }
    let counted = ZONES.into_iter().flat_map(|zone| vec![zone; random.below(3000)]);
    state.target_counts = TargetCounts::from_zones(counted);
    (state, own)
}

/// Computes an owner as the last release does. Scrapers that run side by side must agree, so a change needs a cluster level.
fn compute_owner(state: &ControlState, job: &str, hash: u64, zone: &str) -> Option<NodeId> {
    let live: Vec<_> = state.live(MemberRole::Scraper).collect();
    let missing = |node| state.scrape_jobs.get(&node)?.missing_sources(ScrapeJobKey::from_name(job));
    let fewest = live.iter().filter_map(|member| missing(member.node)).min();
    let in_zone = live.iter().filter(|member| member.zone == zone).count() as u64;
    let capacity = (state.target_counts.total * 150 / 100 / live.len() as u64).max(100) * in_zone;
    let kept_steps = capacity * 16 / state.target_counts.in_zone(zone).max(1);
    let stays_in_zone = live.iter().all(|member| !member.zone.is_empty()) && hash % 16 < kept_steps;
    let candidates = || live.iter().filter(|member| missing(member.node) == fewest);
    let local = candidates().filter(|member| stays_in_zone && member.zone == zone);
    rendezvous::owner(&hash.to_le_bytes(), local.map(|member| member.node))
        .or_else(|| rendezvous::owner(&hash.to_le_bytes(), candidates().map(|member| member.node)))
}

#[test]
fn every_target_has_the_owner_that_the_last_release_computes() {
    let mut random = RandomNumbers::new(choose_seed(1));
    let mut lists = PodLists::new();
    let mut owners = TargetOwners::default();
    let (mut state, mut own) = generate_cluster(&mut random);
    let mut scraped = BTreeSet::new();
    for step in 0..300 {
        if random.percent(15) {
            (state, own) = generate_cluster(&mut random);
        }
        for _ in 0..random.below(5) {
            lists.pods.remove(&random.below(60));
            // Pods that share an address change the placements of their neighbours.
            let number = random.below(60);
            let host = if random.percent(15) { 0 } else { number };
            lists.set_pod(number, host, random.pick(&["a", "b", "c", ""]));
        }
        let list = lists.make();
        let ownership = TargetOwnership::new(Some(own), &state);
        let changes = owners.update(&ownership, &list.targets);
        scraped.retain(|identity| changes.removed.iter().all(|removed| removed.identity != *identity));
        for AssignedTarget { target, is_own, .. } in changes.assigned {
            scraped.remove(&target.identity);
            scraped.extend(is_own.then_some(target.identity));
        }

        let plain = PodLists { pods: lists.pods.clone(), ..PodLists::new() }.make();
        let mut expected = BTreeSet::new();
        for target in &plain.targets {
            let owner = compute_owner(&state, &target.job.job_name, target.placement, &target.zone);
            assert_eq!(owners.targets[&target.identity].owner, owner, "step {step}: {}", target.labels);
            expected.extend((owner == Some(own.node)).then_some(target.identity));
        }
        assert_eq!((&scraped, owners.targets.len()), (&expected, plain.targets.len()), "step {step}");
        let shown = ownership.list_shown(&list.dropped).into_iter().map(|dropped| dropped.identity);
        let expected = plain.dropped.iter().map(|dropped| dropped.identity);
        let expected = expected.filter(|hash| compute_owner(&state, "some", *hash, "") == Some(own.node));
        assert_eq!(Vec::from_iter(shown), Vec::from_iter(expected), "step {step}");
    }
}

#[test]
fn a_replaced_pod_costs_the_owners_of_its_own_targets() {
    for (pods, scrapers) in [(10, 4), (1000, 40)] {
        let (state, own) = create_cluster(&vec!["a"; scrapers]);
        let ownership = TargetOwnership::new(Some(own), &state);
        let mut lists = PodLists::new();
        (0..pods).for_each(|number| lists.set_pod(number, number, "a"));
        let mut owners = TargetOwners::default();
        assert_eq!(owners.update(&ownership, &lists.make().targets).assigned.len(), pods * 3 / 2);
        lists.pods.remove(&7);
        lists.set_pod(5007, 5007, "a");
        let changes = owners.update(&ownership, &lists.make().targets);
        assert_eq!((changes.assigned.len(), changes.removed.len()), (JOBS.len(), JOBS.len()));
    }
}

#[test]
fn targets_with_one_address_cost_nothing_while_their_job_stays_the_same() {
    let (state, own) = create_cluster(&["a"]);
    let ownership = TargetOwnership::new(Some(own), &state);
    let mut lists = PodLists::new();
    (0..20).for_each(|number| lists.set_pod(number, 0, "a"));
    let mut owners = TargetOwners::default();
    assert_eq!(owners.update(&ownership, &lists.make().targets).assigned.len(), 30);
    assert_eq!(owners.update(&ownership, &lists.make().targets).assigned.len(), 0);
}
