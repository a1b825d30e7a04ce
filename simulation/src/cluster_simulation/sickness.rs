//! Ingesters that live and do not work as they should: a disk hangs for good, all disks become slow one after another, or an
//! ingester answers at another one's address.
//!
//! A lease shows none of these, and none loses a sample. So each run checks what Norn does about its fault: it reports and
//! repairs lost redundancy, and leaves alone what it cannot improve. A repair is proved by the loss of another ingester.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{GroupName, ReplicaFault};
use model::NodeId;
use proto::control::GroupStatus;

use super::absences::{RESUME_MAX, UNTIL_RECALLED};
use super::lasting::{GAP_MAX, SLOW_SYNCS_MAX};
use super::{ClusterSimulation, RESTART_PAUSE, SETTLED_MAX, SimulationSize};
use crate::environment::{ClusterLayout, REPLICAS};
use crate::machine::CrashKind;
use crate::network::MachineNumber;
use crate::random::SplitMix;
use crate::schedule::{InjectedFault, ScheduledFault};

const REPLACE_AFTER: Duration = Duration::from_secs(2);
/// What a hung disk may take to raise the alarm: ten seconds to count as hung, five until the next survey, [`REPLACE_AFTER`],
/// and a few for a new control leader and for heartbeats.
const ALARM_MAX: Duration = Duration::from_secs(25);
/// What the rebuild may take after the alarm, which has a head start of 30 seconds.
const REBUILD_MAX: Duration = Duration::from_secs(40);
/// How long a hung disk is watched after the alarm where no ingester is spare: until a rebuild would have begun.
const WITHOUT_SPARE: Duration = Duration::from_secs(25);
/// The time of a slow sync, ms: minimum and maximum.
const SLOW_SYNC_MS: (u64, u64) = (300, 1500);
/// The time until the next disk becomes slow, ms: minimum and maximum.
const NEXT_SLOW_MS: (u64, u64) = (1_000, 8_000);
/// How long all disks are slow. It outlasts the probation of a leader that gave way, after which it would lead again.
const ALL_SLOW: Duration = Duration::from_secs(25);
/// A leader may still give way for this long and [`NOTICE_SYNCS`] after a majority has become slow: it learns that by probes.
const NOTICE: Duration = Duration::from_secs(3);
const NOTICE_SYNCS: u32 = 4;
/// How long a name resolves to its former address, ms: minimum and maximum.
const STALE_NAME_MS: (u64, u64) = (4_000, 10_000);

/// What is wrong in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sickness {
    HungDisk,
    SlowDisks,
    /// Two ingesters restart with each other's addresses.
    SwappedAddresses,
    /// An ingester restarts with the address of one that is down, and that one returns with a new address.
    InheritedAddress,
}

impl Sickness {
    fn from_seed(seed: u64) -> Self {
        [Self::HungDisk, Self::SlowDisks, Self::SwappedAddresses, Self::InheritedAddress][(seed % 4) as usize]
    }
}

impl SimulationSize {
    /// Draws the size of a sick cluster. Any twelve seeds in a row have each fault with three, four and five ingesters.
    pub(crate) fn sick(seed: u64) -> Self {
        let ingesters = [4, 3, 5][(seed % 3) as usize];
        let mut layout = ClusterLayout {
            first_ingester_count: ingesters,
            write_pause_ms: (800, 1600),
            read_pause_ms: (400, 1200),
            replace_after: REPLACE_AFTER,
            looks_a_status: 11,
            ..ClusterLayout::SMALL
        };
        match Sickness::from_seed(seed) {
            Sickness::HungDisk => {}
            // The short lease of the other runs would be over within two syncs.
            Sickness::SlowDisks => layout.lease = ::ingester::IngesterConfig::LEASE,
            // A rebuild would hide that a replica is cut off.
            Sickness::SwappedAddresses | Sickness::InheritedAddress => {
                layout.replace_after = ::ingester::IngesterConfig::REPLACE_AFTER;
            }
        }
        let queriers = usize::from(SplitMix::new(seed, "size").chance(400));
        Self {
            layout,
            ingesters,
            writers: 1,
            queriers,
            gateways: queriers,
            readers: 1 - queriers,
            rulers: 1,
            shards: 2,
            split_series: 0,
            fault: Duration::ZERO,
        }
    }
}

impl ClusterSimulation {
    /// Runs one sickness in place of the seed's schedule.
    pub(crate) fn run_sick(&mut self) {
        let seed = self.environment.seed;
        let sickness = Sickness::from_seed(seed);
        let SimulationSize { ingesters, queriers, .. } = self.size;
        println!("seed {seed}: {sickness:?}, {ingesters} ingesters, {queriers} queriers");
        self.clear_schedule();
        self.start_and_grow();
        if !self.holds() {
            return;
        }
        let mut random = SplitMix::new(seed, "sickness");
        let order = self.draw_order(&mut random);
        match sickness {
            Sickness::HungDisk => self.hang_disk(order[0], order[1]),
            Sickness::SlowDisks => self.slow_disks_down(&order, &mut random),
            Sickness::SwappedAddresses | Sickness::InheritedAddress => {
                self.reuse_addresses(sickness, [order[0], order[1]], &mut random);
                self.survive_loss_of(order[2]);
            }
        }
        self.heal();
        self.wait_for_work(&[]);
        self.finish_with_full_redundancy();
    }

    /// Returns all ingesters in a random order, those first that vote on one of the shards.
    fn draw_order(&self, random: &mut SplitMix) -> Vec<MachineNumber> {
        let shards: Vec<_> = self.invariants.newest().shard_map.shards.values().collect();
        let voters = &random.pick(&shards).voters;
        let mut order: Vec<MachineNumber> = (0..self.size.ingesters).collect();
        order.sort_by_cached_key(|number| (!voters.contains(&node_on(*number)), random.next()));
        order
    }

    fn hang_disk(&mut self, hung: MachineNumber, other: MachineNumber) {
        // Heartbeats fetch the causes of alarms only after the first request for them.
        self.wait("a whole cluster raises no alarm", RESUME_MAX, |simulation| {
            simulation.wrong_alarm(other, &[])
        });
        let voters = self.list_voters();
        self.begin_lasting(InjectedFault::SlowDisk(hung, UNTIL_RECALLED));
        self.count("hung-disks");
        let words = format!("ingester-{hung} {}", ReplicaFault::HungDisk.describe(1));
        self.wait_at_work("a hung disk raises the alarm", ALARM_MAX, |simulation| {
            let cause = simulation.find_redundancy_alarm(other).unwrap_or_default();
            (!cause.contains(&words)).then(|| format!("the alarm says {cause:?}"))
        });
        self.count("hung-alarms");

        if self.size.ingesters > REPLICAS {
            self.wait_at_work("the replicas of a hung disk are rebuilt", REBUILD_MAX, |simulation| {
                let mut held = simulation.invariants.newest().shard_map.replicas_on(node_on(hung));
                held.next()
                    .map(|(shard, _)| format!("it has shard {shard}"))
                    .or_else(|| simulation.unsettled())
            });
            self.wait_at_work("the alarm ends with the rebuild", RESUME_MAX, |simulation| {
                simulation.find_redundancy_alarm(other)
            });
            self.count("hung-rebuilds");
            self.survive_loss_of(other);
        } else {
            let until = self.now + WITHOUT_SPARE;
            while self.now < until && self.holds() {
                self.tick();
                self.check_gap(GAP_MAX);
                self.check_voters("no voter leaves without a successor", &voters);
            }
            // A new control leader may need a moment to raise it again.
            self.wait_at_work("the alarm lasts while no ingester is spare", RESUME_MAX, |simulation| {
                simulation.wrong_alarm(other, &[hung])
            });
            self.count("hung-without-spare");
        }
        // Only a restart ends the sync.
        self.crash(hung, CrashKind::Power, RESTART_PAUSE);
    }

    /// Makes the disks slow in this order. From when a majority of a group is slow, it must keep its leader.
    fn slow_disks_down(&mut self, order: &[MachineNumber], random: &mut SplitMix) {
        let sync = random.millis(SLOW_SYNC_MS.0, SLOW_SYNC_MS.1);
        let mut slow_from = BTreeMap::new();
        let mut at = self.now;
        for &number in order {
            at += random.millis(NEXT_SLOW_MS.0, NEXT_SLOW_MS.1);
            let fault = InjectedFault::SlowDisk(number, sync);
            self.events.insert(0, ScheduledFault { at, lasts: UNTIL_RECALLED, fault });
            slow_from.insert(node_on(number), at);
        }
        println!("seed {}: syncs take {sync:?} from {slow_from:.1?}", self.environment.seed);
        let voters = self.list_voters();
        let mut terms = self.list_terms();
        while self.now < at + ALL_SLOW && self.holds() {
            self.tick();
            self.check_gap(GAP_MAX + sync * SLOW_SYNCS_MAX);
            self.check_voters("no replica is moved because disks are slow", &voters);
            for (group, term) in self.list_terms() {
                if terms.insert(group, term).is_none_or(|before| before == term) {
                    continue;
                }
                let mut times: Vec<Duration> = voters[&group].iter().map(|node| slow_from[node]).collect();
                times.sort_unstable();
                let majority_from = times[times.len() / 2];
                if self.now > majority_from + NOTICE + sync * NOTICE_SYNCS {
                    let how =
                        format!("{group} has term {term}, and a slow majority since {majority_from:.1?}");
                    self.environment.violations.record("leaders stay while most disks are slow", &how);
                }
                self.count("slow-early-elections");
            }
        }
        self.check_syncs_are_slow(sync);
        self.count("slow-clusters");
    }

    /// Checks that the fault has reached every log.
    fn check_syncs_are_slow(&self, sync: Duration) {
        for machine in self.machines[..self.size.ingesters].iter().filter(|_| self.holds()) {
            if machine.sync_time < sync / 2 {
                let how = format!("ingester-{} says {:?}", machine.machine.number, machine.sync_time);
                self.environment.violations.record("an ingester knows that its disk is slow", &how);
            }
        }
    }

    /// Restarts two ingesters, of which `heir` gets the address that `former` had, while names still resolve as before.
    fn reuse_addresses(&mut self, sickness: Sickness, pair: [MachineNumber; 2], random: &mut SplitMix) {
        let [former, heir] = pair;
        let stale = random.millis(STALE_NAME_MS.0, STALE_NAME_MS.1);
        let network = self.environment.network.clone();
        network.misdirect(former, heir);
        if sickness == Sickness::SwappedAddresses {
            network.misdirect(heir, former);
            self.crash(former, CrashKind::Kill, RESTART_PAUSE);
        } else {
            self.crash(former, CrashKind::Kill, stale);
        }
        self.crash(heir, CrashKind::Kill, RESTART_PAUSE);
        self.pass_time(stale);
        network.correct_names();
        let connections = network.count_wrong_connections();
        if connections == 0 {
            self.environment.violations.record("the simulation reuses an address", &"nobody has called it");
        }
        *self.counts.entry("wrong-connections").or_default() += connections;

        self.wait_for_work(&[]);
        // Each must be reached under its own name: as a follower by its peers, and as a leader by all who write and read.
        let goals = self.list_maxima(|status| status.last_log_index);
        self.wait_at_work("every replica gets the entries again", RESUME_MAX, |simulation| {
            simulation.find_replica_behind(&goals)
        });
        self.wait_at_work("the preferred leaders lead again", SETTLED_MAX, Self::find_unpreferred_leader);
        self.wait_for_work(&[]);
        self.count("address-recoveries");
    }

    /// Proves that the redundancy is back.
    fn survive_loss_of(&mut self, number: MachineNumber) {
        self.begin_lasting(InjectedFault::Down(vec![number], CrashKind::Power));
        // What was under way at the loss proves nothing.
        self.pass_time(RESTART_PAUSE);
        self.wait_for_work(&[number]);
        self.count("losses-survived");
    }

    fn begin_lasting(&mut self, fault: InjectedFault) {
        self.begin(ScheduledFault { at: self.now, lasts: UNTIL_RECALLED, fault });
    }

    /// Counts a step that was passed.
    fn count(&mut self, step: &'static str) {
        if self.holds() {
            *self.counts.entry(step).or_default() += 1;
            self.environment.trace.note(step, &[], &[]);
        }
    }

    /// Like [`Self::wait`], while no kind of work may pause for long.
    fn wait_at_work(&mut self, promise: &str, at_most: Duration, lacking: impl Fn(&Self) -> Option<String>) {
        self.wait(promise, at_most, |simulation| {
            simulation.check_gap(GAP_MAX);
            lacking(simulation)
        });
    }

    fn check_gap(&self, gap_max: Duration) {
        if let Some((work, at)) =
            self.environment.progress.oldest().filter(|(_, at)| *at + gap_max < self.now)
        {
            let how = format!("no {work} since {at:.1?}");
            self.environment.violations.record("work goes on beside a sick ingester", &how);
        }
    }

    fn check_voters(&self, promise: &str, before: &BTreeMap<GroupName, Vec<NodeId>>) {
        let voters = self.list_voters();
        if voters != *before {
            self.environment.violations.record(promise, &format!("{before:?} became {voters:?}"));
        }
    }

    /// Returns the planned voters of each group, sorted.
    fn list_voters(&self) -> BTreeMap<GroupName, Vec<NodeId>> {
        let mut voters = BTreeMap::new();
        for (group, placement) in self.invariants.newest().groups() {
            let mut replicas = placement.replicas.clone();
            replicas.sort_unstable();
            voters.insert(group, replicas);
        }
        voters
    }

    fn list_terms(&self) -> BTreeMap<GroupName, u64> {
        self.list_maxima(|status| status.term)
    }

    /// Returns for each group the highest value among its replicas.
    fn list_maxima(&self, value: fn(&GroupStatus) -> u64) -> BTreeMap<GroupName, u64> {
        let mut maxima: BTreeMap<GroupName, u64> = BTreeMap::new();
        for status in self.machines.iter().flat_map(|machine| &machine.groups) {
            let maximum = maxima.entry(GroupName::from_number(status.group)).or_default();
            *maximum = value(status).max(*maximum);
        }
        maxima
    }

    fn find_status(&self, group: GroupName, node: NodeId) -> Option<&GroupStatus> {
        let machine = self.machines.iter().find(|machine| node_on(machine.machine.number) == node)?;
        machine.groups.iter().find(|status| GroupName::from_number(status.group) == group)
    }

    fn find_replica_behind(&self, goals: &BTreeMap<GroupName, u64>) -> Option<String> {
        for (group, placement) in self.invariants.newest().groups() {
            for &node in &placement.voters {
                let applied = self.find_status(group, node).map(|status| status.applied_index);
                let goal = goals.get(&group).copied();
                if applied.is_none() || applied < goal {
                    return Some(format!("node {node} has {applied:?} of {goal:?} entries of {group}"));
                }
            }
        }
        None
    }

    fn find_unpreferred_leader(&self) -> Option<String> {
        for (shard, placement) in &self.invariants.newest().shard_map.shards {
            let preferred = placement.replicas[0];
            let status = self.find_status(GroupName::Shard(*shard), preferred);
            if status.is_none_or(|status| status.state != "leader") {
                return Some(format!("node {preferred} does not lead shard {shard}"));
            }
        }
        None
    }
}

/// Returns the node of an ingester. All of them have founded the cluster, and none loses its disk.
fn node_on(machine: MachineNumber) -> NodeId {
    NodeId(machine as u64 + 1)
}
