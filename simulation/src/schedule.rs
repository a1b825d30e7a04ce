//! The schedule of faults, drawn from the seed; faults may overlap.

use std::ops::Range;
use std::time::Duration;

use crate::environment::REPLICAS;
use crate::machine::CrashKind;
use crate::network::{LinkFaults, MachineNumber};
use crate::random::SplitMix;

/// Pause between the starts of two faults, ms: minimum and maximum.
const PAUSE_MS: (u64, u64) = (50, 1_500);
/// Duration of a fault, ms: minimum and maximum.
const LASTS_MS: (u64, u64) = (100, 5_000);
/// Pause between the starts of two faults of rulers, ms: minimum and maximum.
const RULER_PAUSE_MS: (u64, u64) = (300, 2_500);
/// Duration of such a fault, ms: minimum and maximum.
const RULER_LASTS_MS: (u64, u64) = (500, 6_000);
pub(crate) const DIRECTIONS: [LinkDirection; 3] =
    [LinkDirection::In, LinkDirection::Out, LinkDirection::Both];

/// Affected links of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkDirection {
    In,
    Out,
    Both,
}

/// A fault to inject.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum InjectedFault {
    /// Machines crash and restart.
    Down(Vec<MachineNumber>, CrashKind),
    /// The leader of a group crashes: of all current leaders, the one at this position, modulo their number.
    Leader(usize, CrashKind),
    /// A machine crashes and restarts with an empty disk.
    LoseDisk(MachineNumber),
    /// The links between a machine and all others become faulty.
    Links(MachineNumber, LinkDirection, LinkFaults),
    /// The links between an ingester and all other ingesters become faulty.
    Peers(MachineNumber, LinkDirection, LinkFaults),
    /// The links between two machines become faulty.
    Between(MachineNumber, MachineNumber, LinkFaults),
    /// Each sync of a disk takes this long.
    SlowDisk(MachineNumber, Duration),
    /// The next sync of a disk fails, and its process stops.
    SyncFails(MachineNumber),
    /// A disk is full.
    FullDisk(MachineNumber),
    /// A wall clock is wrong by this many milliseconds.
    Clock(MachineNumber, i64),
    /// A machine does nothing, while its clocks run on.
    Pause(MachineNumber),
    /// A machine does nothing, and its monotonic clock stands still.
    Suspend(MachineNumber),
    /// This many of a thousand requests to the object store fail.
    Objects(u64),
    /// A machine restarts with a binary that reads all cluster levels.
    Upgrade(MachineNumber),
    /// An ingester is drained, and may get replicas again later. Lasts longer than other faults.
    Drain(MachineNumber),
}

/// A fault with its start and duration.
#[derive(Clone, Debug)]
pub(crate) struct ScheduledFault {
    pub(crate) at: Duration,
    pub(crate) lasts: Duration,
    pub(crate) fault: InjectedFault,
}

/// Draws faults for `ingesters` ingesters, which run on the first of `machines` machines.
pub(crate) fn draw(
    seed: u64,
    from: Duration,
    until: Duration,
    ingesters: usize,
    machines: usize,
) -> Vec<ScheduledFault> {
    let mut random = SplitMix::new(seed, "schedule");
    let mut events = Vec::new();
    let mut at = from;
    // At most one disk is lost: the majority of every shard must keep theirs.
    let mut disks_to_lose = random.below(2);
    // If one ingester is draining and another is down for long, only two voters remain, and no disk may be lost.
    let drains = disks_to_lose == 0;
    while at < until {
        let mut fault = fault(&mut random, ingesters, machines);
        if disks_to_lose > 0 && random.chance(150) {
            disks_to_lose -= 1;
            fault = InjectedFault::LoseDisk(random.below(ingesters as u64) as usize);
        }
        if matches!(fault, InjectedFault::Drain(_)) && !drains {
            continue;
        }
        let lasts = random.millis(LASTS_MS.0, LASTS_MS.1);
        // Others must first receive the replicas they take over.
        let lasts = if matches!(fault, InjectedFault::Drain(_)) { lasts * 3 } else { lasts };
        events.push(ScheduledFault { at, lasts, fault });
        at += random.millis(PAUSE_MS.0, PAUSE_MS.1);
    }
    events
}

/// Draws the faults of rulers. Some last longer than a lease, so that others take their rule groups over.
pub(crate) fn ruler_faults(
    seed: u64,
    from: Duration,
    until: Duration,
    rulers: Range<MachineNumber>,
) -> Vec<ScheduledFault> {
    let mut random = SplitMix::new(seed, "rulers");
    let rulers: Vec<MachineNumber> = rulers.collect();
    let mut events = Vec::new();
    let mut at = from;
    while at < until {
        at += random.millis(RULER_PAUSE_MS.0, RULER_PAUSE_MS.1);
        let ruler = *random.pick(&rulers);
        let direction = *random.pick(&DIRECTIONS);
        let cut = LinkFaults { cut: true, ..LinkFaults::default() };
        let fault = match random.below(3) {
            0 => InjectedFault::Down(vec![ruler], CrashKind::Kill),
            1 => InjectedFault::Pause(ruler),
            _ => InjectedFault::Links(ruler, direction, cut),
        };
        events.push(ScheduledFault { at, lasts: random.millis(RULER_LASTS_MS.0, RULER_LASTS_MS.1), fault });
    }
    events
}

/// Draws the upgrades of machines that start with the level of the last release; half of the simulations have some.
pub(crate) fn upgrades(seed: u64, from: Duration, until: Duration, machines: usize) -> Vec<ScheduledFault> {
    let mut random = SplitMix::new(seed, "upgrades");
    if random.chance(500) {
        return Vec::new();
    }
    let mut events = Vec::new();
    for machine in 0..machines {
        if random.chance(700) {
            let at = from + random.millis(0, (until - from).as_millis() as u64);
            let lasts = random.millis(LASTS_MS.0, LASTS_MS.1);
            events.push(ScheduledFault { at, lasts, fault: InjectedFault::Upgrade(machine) });
        }
    }
    events
}

fn fault(random: &mut SplitMix, ingesters: usize, machines: usize) -> InjectedFault {
    let ingesters: Vec<MachineNumber> = (0..ingesters).collect();
    let machines: Vec<MachineNumber> = (0..machines).collect();
    let one = *random.pick(&ingesters);
    let other = *random.pick(&ingesters);
    let any = *random.pick(&machines);
    let how = *random.pick(&[CrashKind::Kill, CrashKind::Power, CrashKind::Power]);
    let direction = *random.pick(&DIRECTIONS);
    let cut = LinkFaults { cut: true, ..LinkFaults::default() };
    let slow = LinkFaults { slow_ms: 20 + random.below(500), ..LinkFaults::default() };
    let lossy = LinkFaults { lossy_per_mille: 50 + random.below(300), ..LinkFaults::default() };
    let faults = *random.pick(&[cut, cut, slow, lossy]);
    match random.below(18) {
        0..=1 => InjectedFault::Down(vec![one], how),
        2..=3 => InjectedFault::Leader(random.below(100) as usize, how),
        4 => InjectedFault::Down(ingesters.clone(), how),
        5 => InjectedFault::Down(if one == other { vec![one] } else { vec![one, other] }, how),
        6..=7 => InjectedFault::Links(one, direction, faults),
        8 => InjectedFault::Between(one, any, faults),
        9 => InjectedFault::SlowDisk(one, Duration::from_millis(1 + random.below(600))),
        10 => InjectedFault::SyncFails(one),
        11 => InjectedFault::FullDisk(one),
        12 => InjectedFault::Clock(any, i64::try_from(random.below(600_000)).unwrap_or(0) - 300_000),
        13 => InjectedFault::Pause(any),
        14..=16 if ingesters.len() > REPLICAS => InjectedFault::Drain(one),
        _ => InjectedFault::Objects(100 + random.below(900)),
    }
}
