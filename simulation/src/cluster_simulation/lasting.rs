//! A cluster with queriers and gateways in which one node, disk or link fails, for longer than several windows and a split.
//! In some seeds a node is down while another is slow.
//! While the fault lasts, no response may be wrong, and writes, queries and rules must go on.

use std::time::Duration;

use cluster::ClusterLevel;

use super::{ClusterSimulation, RECOVERY_MAX, SimulationSize};
use crate::environment::{ClusterLayout, REPLICAS};
use crate::machine::CrashKind;
use crate::network::LinkFaults;
use crate::random::SplitMix;
use crate::schedule::{DIRECTIONS, InjectedFault, LinkDirection, ScheduledFault};

/// When the fault begins: before the users push more series, which makes shards split.
const FAULT_FROM: Duration = Duration::from_secs(10);
const FAULT_LASTS: Duration = Duration::from_secs(25);
const SECOND_FAULT_AFTER: Duration = Duration::from_secs(8);
/// Longer than the gap that two faults may cause, so that a cluster that stays down is noticed.
const SECOND_FAULT_LASTS: Duration = Duration::from_secs(24);
/// The longest time without a success.
pub(super) const GAP_MAX: Duration = Duration::from_secs(10);
/// Where several parts fail and a majority needs a slow disk, Norn is only promised to stay up. After an election that disk
/// saves a vote and the leader, finds the end of the common log, and takes the missing entries and a write. Each of these five
/// steps waits for a sync under way, and for its own.
pub(super) const SLOW_SYNCS_MAX: u32 = 10;
/// A machine that freezes does so for this long, once in each [`FREEZE_INTERVAL`].
const FREEZE: Duration = Duration::from_secs(3);
const FREEZE_INTERVAL: Duration = Duration::from_secs(8);
/// How long a machine needs after a suspend to reach the other ingesters again.
const RECONNECT: Duration = Duration::from_millis(500);

impl SimulationSize {
    /// Draws the size of a cluster for a lasting fault: three ingesters, or five in one of four.
    pub(crate) fn lasting(seed: u64) -> Self {
        let mut random = SplitMix::new(seed, "size");
        // Nothing is rebuilt elsewhere, which would end the fault's effect.
        let replace_after = Duration::from_secs(300);
        let layout = ClusterLayout {
            series_a_writer: 2,
            write_pause_ms: (200, 600),
            // A leader that wakes from a suspend could give a stale response only for a moment, and some read must meet it.
            reads_at_once: 8,
            replace_after,
            ..ClusterLayout::SMALL
        };
        Self {
            layout,
            ingesters: if random.chance(250) { REPLICAS + 2 } else { REPLICAS },
            writers: 2,
            queriers: 2,
            gateways: 2,
            readers: 1,
            rulers: 1,
            shards: 3,
            split_series: random.below(2) * 6,
            fault: FAULT_LASTS,
        }
    }
}

impl ClusterSimulation {
    /// Runs one lasting fault in place of the seed's schedule.
    pub(crate) fn run_lasting(&mut self) {
        self.events = self.draw_lasting();
        self.events.sort_by_key(|event| std::cmp::Reverse(event.at));
        let faults: Vec<&InjectedFault> =
            self.events.iter().rev().take(2).map(|event| &event.fault).collect();
        println!("seed {}: {faults:?}", self.environment.seed);
        let gap_max = gap_max(&faults);
        // A second fault may come before the cluster has got over the first, and then has a gap of its own.
        let counted_from = if let [second, _first] = &self.events[..] { second.at } else { Duration::ZERO };
        let ends = self.events.iter().map(|event| event.at + event.lasts);
        let end = ends.fold(FAULT_FROM + FAULT_LASTS, Duration::max);
        for number in 0..self.machines.len() {
            self.machines[number].level = ClusterLevel::NEWEST;
            self.start(number);
        }
        self.wait("a new cluster does all its work", FAULT_FROM, Self::work_not_begun);
        while self.now < end && self.holds() {
            self.tick();
            if let Some((work, at)) = self.environment.progress.oldest()
                && counted_from.max(at) + gap_max < self.now
            {
                let how = format!("no {work} since {at:.1?}");
                self.environment.violations.record("work goes on while one part fails", &how);
            }
        }
        self.heal();
        self.wait_for_writes("writes succeed again once all is healed", RECOVERY_MAX);
        self.finish();
    }

    pub(super) fn work_not_begun(&self) -> Option<String> {
        let SimulationSize { writers, queriers, layout, .. } = self.size;
        // Each series of the writers, pushes and queries at each querier, and rules.
        let wanted = writers * layout.series_a_writer as usize + queriers * 2 + 1;
        let kinds = self.environment.progress.kinds();
        (kinds < wanted).then(|| format!("{kinds} of {wanted} kinds of work have succeeded"))
    }

    fn draw_lasting(&self) -> Vec<ScheduledFault> {
        let SimulationSize { ingesters, writers, queriers, gateways, .. } = self.size;
        let mut random = SplitMix::new(self.environment.seed, "lasting fault");
        let one = random.below(ingesters as u64) as usize;
        let peer = (one + 1 + random.below(ingesters as u64 - 1) as usize) % ingesters;
        let client = ingesters + random.below((writers + queriers) as u64) as usize;
        let querier = ingesters + writers + random.below(queriers as u64) as usize;
        let gateway = ingesters + writers + queriers + random.below(gateways as u64) as usize;
        let direction = *random.pick(&DIRECTIONS);
        let cut = LinkFaults { cut: true, ..LinkFaults::default() };
        let slow = LinkFaults { slow_ms: 100 + random.below(400), ..LinkFaults::default() };
        let mut second = SplitMix::new(self.environment.seed, "second fault");
        if second.chance(100) {
            let sync = second.millis(200, 1000);
            return down_and_slow(peer, InjectedFault::SlowDisk(one, sync), second.chance(500));
        }
        if second.chance(100) {
            let far = LinkFaults { slow_ms: 100 + second.below(300), ..LinkFaults::default() };
            return down_and_slow(
                peer,
                InjectedFault::Links(one, LinkDirection::Both, far),
                second.chance(500),
            );
        }
        let faults = match random.below(16) {
            0 => vec![InjectedFault::Down(vec![one], CrashKind::Power)],
            1 => vec![InjectedFault::Links(one, direction, cut)],
            2..=3 => vec![InjectedFault::Peers(one, direction, cut)],
            4 => vec![InjectedFault::Between(one, peer, cut)],
            5 => vec![InjectedFault::Between(one, peer, cut), InjectedFault::Between(peer, one, cut)],
            6 => vec![InjectedFault::Between(client, one, cut)],
            7 => vec![InjectedFault::Between(querier, gateway, cut)],
            8 => vec![InjectedFault::Links(one, LinkDirection::Both, slow)],
            9 => {
                let slow = LinkFaults { slow_ms: slow.slow_ms / 2, ..slow };
                (0..ingesters).map(|each| InjectedFault::Peers(each, LinkDirection::Out, slow)).collect()
            }
            10 => vec![InjectedFault::SlowDisk(one, random.millis(200, 2000))],
            11 => vec![InjectedFault::SlowDisk(one, FAULT_LASTS)],
            12 => {
                let sync = random.millis(200, 800);
                (0..ingesters).map(|each| InjectedFault::SlowDisk(each, sync)).collect()
            }
            13 => return freezes(&[(InjectedFault::Pause(one), FREEZE)]),
            _ => {
                let reconnects = InjectedFault::Peers(one, LinkDirection::Both, cut);
                return freezes(&[(InjectedFault::Suspend(one), FREEZE), (reconnects, FREEZE + RECONNECT)]);
            }
        };
        faults.into_iter().map(|fault| ScheduledFault { at: FAULT_FROM, lasts: FAULT_LASTS, fault }).collect()
    }
}

/// Returns the longest time without a success under faults, of which the first two are enough.
fn gap_max(faults: &[&InjectedFault]) -> Duration {
    let mut gap = GAP_MAX;
    for fault in faults {
        if let InjectedFault::SlowDisk(_, sync) = fault
            && faults.len() > 1
        {
            gap = GAP_MAX + *sync * SLOW_SYNCS_MAX;
        }
    }
    gap
}

/// One ingester is down, as for a restart, while another is slow. The second fault begins once the first has been noticed.
fn down_and_slow(down: usize, slow: InjectedFault, is_down_first: bool) -> Vec<ScheduledFault> {
    let down = InjectedFault::Down(vec![down], CrashKind::Power);
    let (first, second) = if is_down_first { (down, slow) } else { (slow, down) };
    vec![
        ScheduledFault { at: FAULT_FROM, lasts: SECOND_FAULT_AFTER + SECOND_FAULT_LASTS, fault: first },
        ScheduledFault { at: FAULT_FROM + SECOND_FAULT_AFTER, lasts: SECOND_FAULT_LASTS, fault: second },
    ]
}

/// Repeats faults, each with its duration, for as long as a lasting fault would take.
fn freezes(faults: &[(InjectedFault, Duration)]) -> Vec<ScheduledFault> {
    let mut events = Vec::new();
    let mut at = FAULT_FROM;
    while at + FREEZE_INTERVAL <= FAULT_FROM + FAULT_LASTS {
        events.extend(faults.iter().map(|(fault, lasts)| ScheduledFault {
            at,
            lasts: *lasts,
            fault: fault.clone(),
        }));
        at += FREEZE_INTERVAL;
    }
    events
}
