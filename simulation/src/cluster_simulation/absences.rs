//! The hours after a loss: ingesters stay away for longer than every timer after which Norn acts by itself.
//!
//! 1. One ingester goes away, or all of its zone. It is replaced and forgotten where that is possible, and otherwise an alarm names it.
//! 2. Another one goes away, for a short or a long time.
//! 3. They return one by one, in any order.
//!
//! After each step, all work must go on if a majority is there, although the others are still away. The timers are shortened
//! and the load is light, so that a seed is cheap.

use std::time::Duration;

use alerts::Alarm;
use cluster::{ClusterLevel, MemberRole};
use model::NodeId;

use super::{ClusterSimulation, FaultEnd, RECOVERY_MAX, SETTLED_MAX, SimulationSize};
use crate::environment::{ClusterLayout, LEASE, REPLICAS};
use crate::machine::CrashKind;
use crate::network::{LinkFaults, MachineNumber};
use crate::random::SplitMix;
use crate::schedule::{InjectedFault, LinkDirection, ScheduledFault};

const ZONES: usize = 3;
const REPLACE_AFTER: Duration = Duration::from_secs(2);
const FORGET_AFTER: Duration = Duration::from_secs(4);
/// Outlasts an election, a lease, [`FORGET_AFTER`] and the wait before the level is raised, one after the other. It also outlasts
/// the three heartbeats after which the bucket's owner counts as dead.
const LONG_ABSENCE: Duration = Duration::from_secs(10);
/// Longer than any run: the scenario itself ends an absence.
pub(super) const UNTIL_RECALLED: Duration = Duration::from_secs(86_400);
/// How soon all work must succeed once a majority is there.
pub(super) const RESUME_MAX: Duration = Duration::from_secs(20);

impl SimulationSize {
    /// Draws the size of a cluster for long absences. Any six seeds in a row have three, five and six ingesters, with zones and without.
    pub(crate) fn absences(seed: u64) -> Self {
        let mut random = SplitMix::new(seed, "size");
        let ingesters = [3, 5, 6][(seed % 3) as usize];
        let has_grown = ingesters > REPLICAS && random.chance(400);
        let layout = ClusterLayout {
            first_ingester_count: if has_grown { REPLICAS } else { ingesters },
            zones: if seed.is_multiple_of(2) { ZONES } else { 0 },
            write_pause_ms: (800, 1600),
            read_pause_ms: (400, 1200),
            replace_after: REPLACE_AFTER,
            forget_after: FORGET_AFTER,
            without_room: (has_grown && random.chance(500)).then_some(ingesters - 1),
            // No fault here needs to know the leaders.
            looks_a_status: 25,
            ..ClusterLayout::SMALL
        };
        let queriers = usize::from(random.chance(200));
        Self {
            layout,
            ingesters,
            writers: 1,
            queriers,
            gateways: queriers,
            readers: 1 - queriers,
            rulers: 1,
            shards: 2,
            // The users of a querier add series during the first absence.
            split_series: queriers as u64 * 5,
            fault: LONG_ABSENCE,
        }
    }
}

impl ClusterSimulation {
    /// Runs long absences in place of the seed's schedule.
    pub(crate) fn run_absences(&mut self) {
        let SimulationSize { ingesters, layout, .. } = self.size;
        let mut random = SplitMix::new(self.environment.seed, "absences");
        let first = random.below(ingesters as u64) as usize;
        let mut away: Vec<MachineNumber> = if random.chance(400) {
            (first % ZONES..ingesters).step_by(ZONES).collect()
        } else {
            vec![first]
        };
        let others: Vec<MachineNumber> = (0..ingesters).filter(|number| !away.contains(number)).collect();
        let second = *random.pick(&others);
        let cut_off = *random.pick(&[None, None, Some(first), Some(second)]);
        println!(
            "seed {}: of {ingesters} in {} zones, {away:?} and then {second} go away",
            self.environment.seed, layout.zones
        );

        self.clear_schedule();
        // It keeps the level down until it is forgotten, or returns with the newest release.
        if first < layout.first_ingester_count && cut_off != Some(first) && random.chance(300) {
            self.machines[first].level = ClusterLevel::LAST_RELEASE;
        }
        self.start_and_grow();
        // Heartbeats fetch the causes of alarms only after the first request for them.
        self.wait("a whole cluster raises no alarm", RESUME_MAX, |simulation| {
            simulation.wrong_alarm(second, &[])
        });

        for number in &away {
            self.send_away(*number, cut_off);
        }
        self.pass_time(LONG_ABSENCE);
        if self.must_work(&away) {
            self.wait_for_work(&away);
            self.wait("an alarm is raised just when redundancy is lost", RESUME_MAX, |simulation| {
                simulation.wrong_alarm(second, &away)
            });
        }

        self.send_away(second, cut_off);
        away.push(second);
        // The shorter time ends around the moment at which its replicas are rebuilt.
        let lasts = if random.chance(300) { LONG_ABSENCE } else { LEASE + random.millis(0, 3000) };
        self.pass_time(lasts);
        while !away.is_empty() {
            if self.must_work(&away) {
                self.wait_for_work(&away);
            }
            self.bring_back(away.remove(random.below(away.len() as u64) as usize));
        }
        self.wait_for_work(&away);
        self.finish_with_full_redundancy();
    }

    /// Removes the faults and the old releases that the seed has drawn.
    pub(super) fn clear_schedule(&mut self) {
        self.events.clear();
        self.machines.iter_mut().for_each(|machine| machine.level = ClusterLevel::NEWEST);
    }

    pub(super) fn finish_with_full_redundancy(&mut self) {
        // Rules come first, since they may need a querier, which stops with the writes.
        self.wait_for_level_and_rules();
        self.stop_writes_and_settle();
        self.compare_replicas();
        self.wait("redundancy returns with the ingesters", SETTLED_MAX, Self::incomplete);
    }

    pub(super) fn start_and_grow(&mut self) {
        let joiners = self.size.layout.first_ingester_count..self.size.ingesters;
        for number in (0..self.machines.len()).filter(|number| !joiners.contains(number)) {
            self.start(number);
        }
        self.wait("a new cluster does all its work", RECOVERY_MAX, Self::work_not_begun);
        joiners.for_each(|number| self.start(number));
        self.wait("all ingesters join", SETTLED_MAX, Self::incomplete);
    }

    /// Says what the cluster lacks of its ingesters and voters.
    fn incomplete(&self) -> Option<String> {
        let state = self.invariants.newest();
        let live = state.live(MemberRole::Ingester).count();
        let voters = state.control.voters.len();
        let voters_wanted = if self.size.ingesters < 5 { 3 } else { 5 };
        if live < self.size.ingesters || voters < voters_wanted {
            return Some(format!("{live} ingesters live, and {voters} vote in the control group"));
        }
        state.missing_redundancy().map(|missing| missing.to_string()).or_else(|| self.unsettled())
    }

    pub(super) fn pass_time(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until && self.holds() {
            self.tick();
        }
    }

    /// Takes the power of an ingester, or only its network if it is the one to be `cut_off`.
    fn send_away(&mut self, number: MachineNumber, cut_off: Option<MachineNumber>) {
        let fault = if cut_off == Some(number) {
            InjectedFault::Links(
                number,
                LinkDirection::Both,
                LinkFaults { cut: true, ..LinkFaults::default() },
            )
        } else {
            InjectedFault::Down(vec![number], CrashKind::Power)
        };
        self.begin(ScheduledFault { at: self.now, lasts: UNTIL_RECALLED, fault });
    }

    fn bring_back(&mut self, number: MachineNumber) {
        self.machines[number].level = ClusterLevel::NEWEST;
        for (at, end) in &mut self.ends {
            if matches!(end, FaultEnd::Start(own) | FaultEnd::Heal(InjectedFault::Links(own, ..)) if *own == number)
            {
                *at = self.now;
            }
        }
    }

    /// Returns whether the cluster must work without these ingesters. Without one it always must, whatever the planner has done.
    fn must_work(&self, away: &[MachineNumber]) -> bool {
        let state = self.invariants.newest();
        away.len() == 1
            || state.groups().all(|(_, group)| {
                self.name_absent(group.hosts(), away).len() * 2 < group.known_voters().len()
            })
    }

    /// Returns the names of those nodes that are away.
    fn name_absent(&self, nodes: impl Iterator<Item = NodeId>, away: &[MachineNumber]) -> Vec<String> {
        let members = nodes.filter_map(|node| self.invariants.newest().members.get(&node));
        let names = members.map(|member| member.name.clone());
        names.filter(|name| away.iter().any(|number| *name == format!("ingester-{number}"))).collect()
    }

    /// Runs until each kind of work has succeeded again.
    pub(super) fn wait_for_work(&mut self, away: &[MachineNumber]) {
        let since = self.now;
        self.wait("work goes on while a minority is away", RESUME_MAX, |simulation| {
            let (work, at) = simulation.environment.progress.oldest()?;
            (at <= since).then(|| format!("without {away:?}, no {work} since {at:.1?}"))
        });
    }

    /// Says how the alarm that a running ingester hears of differs from what is true.
    pub(super) fn wrong_alarm(&self, witness: MachineNumber, away: &[MachineNumber]) -> Option<String> {
        let mut missed = Vec::new();
        for (_, group) in self.invariants.newest().groups() {
            let absent = self.name_absent(group.voters.iter().copied(), away);
            if (absent.len() + 1) * 2 >= group.voters.len() {
                missed.extend(absent);
            }
        }
        let cause = self.find_redundancy_alarm(witness);
        let is_right = match &cause {
            Some(cause) => !missed.is_empty() && missed.iter().all(|name| cause.contains(name)),
            None => missed.is_empty(),
        };
        (!is_right).then(|| format!("{missed:?} are missed, and the alarm says {cause:?}"))
    }

    /// Returns the cause of the alarm for lost redundancy, if a running ingester hears of one.
    pub(super) fn find_redundancy_alarm(&self, witness: MachineNumber) -> Option<String> {
        let running = self.machines[witness].slot.lock().clone();
        let causes = running.map(|running| running.session.alarm_causes()).unwrap_or_default();
        let cause =
            causes.iter().find(|cause| cause.alarm == Alarm::RedundancyLost.name() && !cause.text.is_empty());
        cause.map(|cause| cause.text.clone())
    }
}
