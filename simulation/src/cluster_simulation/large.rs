//! A large cluster in three zones: half of its ingesters found it, the level is raised under load, the other half joins, and a zone
//! is lost. Each ingester has the same load at every size, so the messages of two sizes can be compared.

use std::time::Duration;

use cluster::ClusterLevel;

use super::{ClusterSimulation, MachinePurpose, RECOVERY_MAX, SETTLED_MAX, SimulationSize};
use crate::environment::ClusterLayout;
use crate::machine::CrashKind;

const ZONES: usize = 3;
/// Shards for ten ingesters.
const SHARDS_PER_TEN: usize = 32;
/// Series for each ingester.
const SERIES_EACH: usize = 6;
/// Messages are counted in this many slices of time, which together cover a window.
const SLICES: u64 = 20;
const SLICE: Duration = Duration::from_millis(250);
/// How soon after the loss of a zone every series must have a new sample.
const RESUME_MAX: Duration = Duration::from_secs(5);

impl SimulationSize {
    /// Returns the size of a large cluster.
    pub(crate) fn large(ingesters: usize) -> Self {
        let layout = ClusterLayout {
            first_ingester_count: ingesters / 2,
            zones: ZONES,
            series_a_writer: (ingesters * SERIES_EACH / ZONES) as u32,
            write_pause_ms: (400, 1000),
            reads_at_once: 1,
            replace_after: Duration::from_secs(300),
            ..ClusterLayout::SMALL
        };
        let shards = (ingesters * SHARDS_PER_TEN / 10) as u32;
        let fault = Duration::from_secs(1);
        Self {
            layout,
            ingesters,
            writers: ZONES,
            queriers: 0,
            gateways: 0,
            readers: 1,
            rulers: 1,
            shards,
            split_series: 0,
            fault,
        }
    }
}

impl ClusterSimulation {
    /// Runs a large cluster in place of the seed's faults, and prints what it measures.
    pub(crate) fn run_large(&mut self) {
        let SimulationSize { ingesters, writers, shards, layout, .. } = self.size;
        self.events.clear();
        self.machines.iter_mut().for_each(|machine| machine.level = ClusterLevel::NEWEST);
        // The first ingester and the reader keep the level down.
        let old = [0, ingesters + writers];
        old.iter().for_each(|number| self.machines[*number].level = ClusterLevel::LAST_RELEASE);
        let joiners = layout.first_ingester_count..ingesters;
        for number in (0..self.machines.len()).filter(|number| !joiners.contains(number)) {
            self.start(number);
        }
        self.wait_for_writes("a new cluster takes writes", RECOVERY_MAX);
        old.iter().for_each(|number| self.upgrade(*number, Duration::from_millis(100)));
        let unraised = |simulation: &Self| {
            (simulation.invariants.newest().level < ClusterLevel::NEWEST).then(|| "not yet".to_owned())
        };
        self.wait("the level is raised under load", SETTLED_MAX, unraised);
        println!(
            "{} ingesters with {shards} shards have level {} after {:.1?}",
            layout.first_ingester_count,
            ClusterLevel::NEWEST,
            self.now
        );

        let began = self.now;
        joiners.for_each(|number| self.start(number));
        self.wait("new ingesters get their share", SETTLED_MAX, Self::unbalanced);
        println!("{ingesters} ingesters are balanced after {:.1?}", self.now - began);

        self.count_messages();

        let began = self.now;
        for number in (0..ingesters).step_by(ZONES) {
            self.crash(number, CrashKind::Power, RESUME_MAX * 2);
        }
        self.wait_for_writes("writes resume after the loss of a zone", RESUME_MAX);
        println!("without a zone, all series have new samples after {:.1?}", self.now - began);
        self.heal();
        self.finish();
    }

    /// Prints the messages of an ingester, apart for slices in which no block is published: every member hears of each, and windows of five
    /// seconds have 1,440 times as many as real ones.
    fn count_messages(&mut self) {
        let ingesters = self.size.ingesters;
        let mut all = vec![0; ingesters];
        let mut quiet = vec![0; ingesters];
        let mut quiet_slices = 0;
        self.environment.network.take_frames();
        for _ in 0..SLICES {
            let (until, blocks) = (self.now + SLICE, self.invariants.newest().catalogue.block_count());
            self.wait("time passes", SLICE * 2, |simulation| (simulation.now < until).then(String::new));
            let is_quiet = self.invariants.newest().catalogue.block_count() == blocks;
            quiet_slices += u64::from(is_quiet);
            for (number, frames) in self.environment.network.take_frames().range(..ingesters) {
                all[*number] += frames;
                quiet[*number] += frames * u64::from(is_quiet);
            }
        }
        for (when, frames, slices) in [("in all", all, SLICES), ("between publications", quiet, quiet_slices)]
        {
            if slices == 0 {
                continue;
            }
            let rate = |frames: u64| frames * 1000 / (slices * SLICE.as_millis() as u64);
            let mean = rate(frames.iter().sum::<u64>() / ingesters as u64);
            let most = rate(frames.into_iter().max().unwrap_or(0));
            println!("{when}, an ingester sends {mean} messages a second, the busiest {most}");
        }
    }

    /// Says what is left to do until all replicas have moved, and no ingester has two more than another.
    fn unbalanced(&self) -> Option<String> {
        let state = self.invariants.newest();
        let nodes = state.members.values().filter(|member| member.role == cluster::MemberRole::Ingester);
        let counts: Vec<usize> =
            nodes.map(|member| state.shard_map.replicas_on(member.node).count()).collect();
        let ingesters =
            self.machines.iter().filter(|machine| machine.purpose == MachinePurpose::Ingester).count();
        let is_even =
            counts.iter().max().zip(counts.iter().min()).is_some_and(|(most, least)| most - least < 2);
        let is_settled = state.shard_map.shards.values().all(|shard| shard.settled);
        (counts.len() < ingesters || !is_even || !is_settled).then(|| format!("replicas of each: {counts:?}"))
    }
}
