//! How each fault of the schedule is applied, and how it ends.

use std::time::Duration;

use cluster::{ClusterLevel, ControlCommand};
use session::LiveMembership;
use tokio::time::Instant;
use wal::memory::MemoryDisk;

use super::{ClusterMachine, ClusterSimulation, FaultEnd, RESTART_PAUSE, temporary_directory};
use crate::machine::CrashKind;
use crate::network::{LinkFaults, MachineNumber};
use crate::schedule::{InjectedFault, LinkDirection, ScheduledFault};

impl ClusterSimulation {
    pub(super) fn begin(&mut self, event: ScheduledFault) {
        let ScheduledFault { lasts, fault, .. } = event;
        self.environment.trace.note("fault", &[], format!("{fault:?} for {lasts:?}").as_bytes());
        match &fault {
            InjectedFault::Down(numbers, how) => {
                numbers.iter().for_each(|number| self.crash(*number, *how, lasts));
                return;
            }
            InjectedFault::Leader(host, how) => {
                let led = |host: &ClusterMachine| std::iter::repeat_n(host.machine.number, host.leads());
                let leaders: Vec<MachineNumber> = self.machines.iter().flat_map(led).collect();
                if !leaders.is_empty() {
                    self.crash(leaders[host % leaders.len()], *how, lasts);
                }
                return;
            }
            InjectedFault::Upgrade(number) => return self.upgrade(*number, lasts),
            InjectedFault::LoseDisk(number) => {
                self.crash(*number, CrashKind::Power, lasts);
                let host = &mut self.machines[*number];
                host.machine.disk = MemoryDisk::default();
                host.directory = temporary_directory();
                return;
            }
            InjectedFault::Links(number, direction, faults) => {
                self.set_faults(*number, self.machines.len(), *direction, *faults)
            }
            InjectedFault::Peers(number, direction, faults) => {
                self.set_faults(*number, self.size.ingesters, *direction, *faults)
            }
            InjectedFault::Between(one, other, faults) => self.set_link(*one, *other, *faults),
            InjectedFault::SlowDisk(number, delay) => {
                self.machines[*number].machine.disk.set_sync_delay(*delay)
            }
            InjectedFault::SyncFails(number) => self.machines[*number].machine.fail_syncs(),
            InjectedFault::FullDisk(number) => self.machines[*number].machine.set_disk_full(true),
            InjectedFault::Clock(number, error_ms) => {
                self.machines[*number].machine.clocks.wall_error_ms = *error_ms
            }
            InjectedFault::Pause(number) => self.machines[*number].machine.paused_until = self.now + lasts,
            InjectedFault::Suspend(number) => {
                let machine = &mut self.machines[*number].machine;
                machine.paused_until = self.now + lasts;
                machine.is_suspended = true;
            }
            InjectedFault::Objects(per_mille) => self.environment.objects.set_failing(*per_mille),
            InjectedFault::Drain(number) => self.drain(*number, true),
        }
        self.ends.push((self.now + lasts, FaultEnd::Heal(fault)));
    }

    pub(super) fn end(&mut self, fault: &InjectedFault) {
        match fault {
            InjectedFault::Links(number, direction, _) => {
                self.set_faults(*number, self.machines.len(), *direction, LinkFaults::default());
            }
            InjectedFault::Peers(number, direction, _) => {
                self.set_faults(*number, self.size.ingesters, *direction, LinkFaults::default());
            }
            InjectedFault::Between(one, other, _) => self.set_link(*one, *other, LinkFaults::default()),
            InjectedFault::SlowDisk(number, _) => {
                self.machines[*number].machine.disk.set_sync_delay(Duration::ZERO)
            }
            InjectedFault::FullDisk(number) => self.machines[*number].machine.set_disk_full(false),
            InjectedFault::Clock(number, _) => self.machines[*number].machine.clocks.wall_error_ms = 0,
            InjectedFault::Objects(_) => self.environment.objects.set_failing(0),
            InjectedFault::Drain(number) => self.drain(*number, false),
            // A restarted machine has a working disk.
            InjectedFault::Down(..)
            | InjectedFault::Leader(..)
            | InjectedFault::LoseDisk(_)
            | InjectedFault::SyncFails(_)
            | InjectedFault::Upgrade(_)
            | InjectedFault::Pause(_)
            | InjectedFault::Suspend(_) => {}
        }
    }

    pub(super) fn upgrade(&mut self, number: MachineNumber, lasts: Duration) {
        self.machines[number].level = ClusterLevel::NEWEST;
        self.crash(number, CrashKind::Kill, lasts);
    }

    /// Asks the cluster to drain an ingester, or to stop draining it.
    fn drain(&self, number: MachineNumber, draining: bool) {
        let machine = &self.machines[number];
        let Some(running) = machine.slot.lock().clone() else { return };
        machine.machine.spawn(async move {
            while let Some(LiveMembership { node, .. }) = running.session.membership() {
                if running.session.propose(&ControlCommand::Drain { node, draining }).await.is_ok() {
                    break;
                }
            }
        });
    }

    /// Ends all faults at once, and upgrades all machines to the newest release.
    pub(super) fn heal(&mut self) {
        self.events.clear();
        for (_, end) in std::mem::take(&mut self.ends) {
            match end {
                FaultEnd::Start(number) => self.start(number),
                FaultEnd::Heal(fault) => self.end(&fault),
            }
        }
        for number in 0..self.machines.len() {
            if self.machines[number].level < ClusterLevel::NEWEST {
                self.upgrade(number, RESTART_PAUSE);
            }
        }
        for machine in &mut self.machines {
            machine.machine.paused_until = machine.machine.paused_until.min(self.now);
        }
        self.environment.network.heal();
        self.environment.trace.note("healed", &[], &[]);
    }

    /// Sets the faults of the links between a machine and the first `others` machines.
    fn set_faults(&self, number: MachineNumber, others: usize, direction: LinkDirection, faults: LinkFaults) {
        for other in (0..others).filter(|other| *other != number) {
            if direction != LinkDirection::Out {
                self.set_link(other, number, faults);
            }
            if direction != LinkDirection::In {
                self.set_link(number, other, faults);
            }
        }
    }

    fn set_link(&self, from: MachineNumber, to: MachineNumber, faults: LinkFaults) {
        self.environment.network.set_faults(from, to, faults, Instant::now());
    }
}
