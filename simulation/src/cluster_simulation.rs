//! Runs a simulated cluster: machines take turns, faults come and go, and all guarantees are checked after each tick.
//!
//! 1. Ingesters, writers and readers start.
//! 2. Faults start and end according to the schedule.
//! 3. All faults end. Writes must succeed again within [`RECOVERY_MAX`].
//! 4. Writers stop. Every window must be published within [`PUBLICATION_MAX`]; then the blocks must contain every
//!    sample.
//! 5. Every group must have its planned members within [`SETTLED_MAX`], no split may be unfinished, and replicas must
//!    be equal.

mod absences;
mod fault;
mod large;
mod lasting;
mod sending;
mod sickness;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::ClusterLevel;
use proto::control::control_client::ControlClient;
use proto::control::{GroupStatus, StatusRequest};
use tempfile::TempDir;
use wal::memory::MemoryDisk;

use crate::clients::{self, LeaseClaim};
use crate::environment::{ClusterLayout, REPLICAS, SimulationEnvironment, address_of};
use crate::ingester::{self, IngesterStart, ProcessExit, ProcessSlot};
use crate::invariants::InvariantChecker;
use crate::machine::{CrashKind, SimulatedMachine};
use crate::network::{DELAY_MIN, MachineNumber};
use crate::random::SplitMix;
use crate::rulers::{self, RULE_COUNT};
use crate::schedule::{InjectedFault, ScheduledFault};
use crate::{ambient, queriers, schedule};

/// Duration of a tick: shorter than any message, so no machine can notice another's actions within it.
const TICK: Duration = DELAY_MIN;
/// Number of ticks between two looks at which nodes may be asked for their status.
const STATUS_TICKS: u64 = 10;
/// The most ingesters that are checked in one tick.
const WATCHED_MAX: usize = 4;
/// Start of the faults: the cluster is bootstrapped by then.
const FAULTS_FROM: Duration = Duration::from_secs(2);
/// Total duration of the faults, ms: minimum and maximum.
const FAULTS_LAST_MS: (u64, u64) = (3_000, 18_000);
/// How long a process that stopped by itself stays down.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// Time after the last fault within which each series must accept samples again: broken connections are noticed,
/// memberships expire and are renewed, leaders are elected.
const RECOVERY_MAX: Duration = Duration::from_secs(40);
/// Time after the last sample within which everything must be in blocks. If most clocks were ahead, by at most five
/// minutes, a sample may be in a window that ends that much later.
const PUBLICATION_MAX: Duration = Duration::from_secs(600);
/// Time after that within which groups must have their planned members and report their replicas.
const SETTLED_MAX: Duration = Duration::from_secs(60);
/// Directory for files that are not on a simulated disk, if it exists: the tests should not depend on the real disk.
const MEMORY: &str = "/dev/shm";

/// Size of a simulated cluster, and duration of its faults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SimulationSize {
    pub(crate) layout: ClusterLayout,
    pub(crate) ingesters: usize,
    pub(crate) writers: usize,
    pub(crate) queriers: usize,
    pub(crate) gateways: usize,
    pub(crate) readers: usize,
    pub(crate) rulers: usize,
    pub(crate) shards: u32,
    /// Number of series above which a shard is split; 0 disables splits.
    pub(crate) split_series: u64,
    pub(crate) fault: Duration,
}

impl SimulationSize {
    /// Draws the size for a seed: half of the clusters have one ingester more than replicas, half split their shards.
    pub(crate) fn draw(seed: u64) -> Self {
        let mut random = SplitMix::new(seed, "size");
        Self {
            layout: ClusterLayout::SMALL,
            ingesters: REPLICAS + random.below(2) as usize,
            writers: 2,
            queriers: 0,
            gateways: 0,
            readers: 1,
            rulers: 2,
            shards: 1 + random.below(2) as u32,
            split_series: random.below(2) * (2 + random.below(3)),
            fault: random.millis(FAULTS_LAST_MS.0, FAULTS_LAST_MS.1),
        }
    }
}

/// Something to do at the end of a fault.
enum FaultEnd {
    /// Restarts a machine.
    Start(MachineNumber),
    Heal(InjectedFault),
}

/// Function of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MachinePurpose {
    Ingester,
    Writer(u32),
    Querier,
    Gateway,
    Reader,
    Ruler,
}

struct ClusterMachine {
    machine: SimulatedMachine,
    purpose: MachinePurpose,
    directory: TempDir,
    slot: ProcessSlot,
    claim: LeaseClaim,
    /// Highest cluster level that its binary reads.
    level: ClusterLevel,
    lives: u64,
    seen_version: u64,
    /// Latest status of the ingester's groups.
    groups: Vec<GroupStatus>,
    /// How long a sync takes, by the same status.
    sync_time: Duration,
}

/// A simulated cluster with its machines, faults and checks.
pub(crate) struct ClusterSimulation {
    size: SimulationSize,
    environment: SimulationEnvironment,
    machines: Vec<ClusterMachine>,
    events: Vec<ScheduledFault>,
    ends: Vec<(Duration, FaultEnd)>,
    random: SplitMix,
    invariants: InvariantChecker,
    /// How often a scenario has seen each of its own events.
    counts: BTreeMap<&'static str, u64>,
    now: Duration,
    ticks: u64,
}

impl ClusterSimulation {
    /// Creates the cluster of a seed; nothing runs yet.
    pub(crate) fn new(environment: SimulationEnvironment, size: SimulationSize) -> Self {
        let writers = (0..size.writers).map(|writer| MachinePurpose::Writer(writer as u32));
        let purposes = std::iter::repeat_n(MachinePurpose::Ingester, size.ingesters).chain(writers);
        let purposes = purposes.chain(std::iter::repeat_n(MachinePurpose::Querier, size.queriers));
        let purposes = purposes.chain(std::iter::repeat_n(MachinePurpose::Gateway, size.gateways));
        let purposes = purposes.chain(std::iter::repeat_n(MachinePurpose::Reader, size.readers));
        let purposes = purposes.chain(std::iter::repeat_n(MachinePurpose::Ruler, size.rulers));
        let mut machines: Vec<ClusterMachine> =
            purposes.enumerate().map(|(number, purpose)| ClusterMachine::new(number, purpose)).collect();
        let until = FAULTS_FROM + size.fault;
        // Rulers have faults of their own, and their clocks are right: slots follow from them.
        let first_ruler = machines.len() - size.rulers;
        let mut events = schedule::draw(environment.seed, FAULTS_FROM, until, size.ingesters, first_ruler);
        events.extend(schedule::ruler_faults(
            environment.seed,
            FAULTS_FROM,
            until,
            first_ruler..machines.len(),
        ));
        let upgrades = schedule::upgrades(environment.seed, FAULTS_FROM, until, first_ruler);
        for event in &upgrades {
            if let InjectedFault::Upgrade(number) = event.fault {
                machines[number].level = ClusterLevel::LAST_RELEASE;
            }
        }
        events.extend(upgrades);
        events.sort_by_key(|event| std::cmp::Reverse(event.at));
        Self {
            size,
            machines,
            events,
            ends: Vec::new(),
            random: SplitMix::new(environment.seed, "world"),
            invariants: InvariantChecker::default(),
            counts: BTreeMap::new(),
            now: Duration::ZERO,
            ticks: 0,
            environment,
        }
    }

    /// Runs the whole simulation, or up to the first violation.
    pub(crate) fn run(&mut self) {
        for number in 0..self.machines.len() {
            self.start(number);
        }
        let until = FAULTS_FROM + self.size.fault;
        while self.now < until && self.holds() {
            self.tick();
        }
        self.heal();
        self.wait_for_writes("writes succeed again once all is healed", RECOVERY_MAX);
        self.finish();
    }

    /// Runs until each series has a new sample.
    fn wait_for_writes(&mut self, promise: &str, at_most: Duration) {
        let series = self.size.writers * self.size.layout.series_a_writer as usize;
        let since_ms = self.wall_ms();
        let silent = |simulation: &Self| {
            let alive = simulation.environment.history.lock().alive_since(since_ms);
            (alive < series).then(|| format!("{alive} of {series} series have new samples"))
        };
        self.wait(promise, at_most, silent);
    }

    /// Stops the writers, and checks what must hold in the end.
    fn finish(&mut self) {
        self.stop_writes_and_settle();
        self.wait_for_level_and_rules();
        self.compare_replicas();
    }

    /// Also stops the queriers, since their users write.
    fn stop_writes_and_settle(&mut self) {
        for machine in self
            .machines
            .iter_mut()
            .filter(|machine| matches!(machine.purpose, MachinePurpose::Writer(_) | MachinePurpose::Querier))
        {
            machine.claim.forget();
            machine.machine.crash(CrashKind::Kill, &self.environment.network, &mut self.random);
        }
        let unpublished = |simulation: &Self| {
            let missing = simulation.environment.history.lock().not_in_blocks();
            missing.map(|(series, time_ms)| format!("no block has series {series} at {time_ms}"))
        };
        self.wait("every window is published in the end", PUBLICATION_MAX, unpublished);
        self.wait("every group has the members that it shall have in the end", SETTLED_MAX, Self::unsettled);
    }

    fn wait_for_level_and_rules(&mut self) {
        let unraised = |simulation: &Self| {
            let level = simulation.invariants.newest().level;
            (level < ClusterLevel::NEWEST).then(|| format!("it is {level}"))
        };
        self.wait("the cluster's level is raised once all members read it", SETTLED_MAX, unraised);
        let raised_ms = self.wall_ms();
        let unevaluated = |simulation: &Self| {
            let evaluated = simulation.environment.alerts.lock().evaluated_since(raised_ms);
            (evaluated < RULE_COUNT).then(|| format!("{evaluated} of {RULE_COUNT} are"))
        };
        self.wait("rules are evaluated in the end", SETTLED_MAX, unevaluated);
    }

    fn compare_replicas(&mut self) {
        let asks = self
            .machines
            .iter()
            .find_map(|machine| machine.slot.lock().clone().map(|running| (machine, running)));
        let Some((machine, running)) = asks.filter(|_| self.holds()) else { return };
        let is_done = Arc::new(AtomicBool::new(false));
        let newest = self.invariants.newest().version;
        machine.machine.spawn(clients::compare(
            self.environment.clone(),
            running.session,
            newest,
            is_done.clone(),
        ));
        let comparing = |_: &Self| (!is_done.load(Ordering::Relaxed)).then(|| "not finished".to_owned());
        self.wait("replicas can be compared", SETTLED_MAX, comparing);
    }

    /// Returns a description of a group whose members still have to change, or of an unfinished split.
    fn unsettled(&self) -> Option<String> {
        let state = self.invariants.newest();
        let shards = state.shard_map.shards.iter().map(|(shard, placement)| (shard.0, placement));
        let group = [(0, &state.control)].into_iter().chain(shards).find(|(_, placement)| !placement.settled);
        let Some((group, placement)) = group else {
            return state.shard_map.unfinished().map(|(shard, _)| format!("shard {shard} got no slots yet"));
        };
        let of = |machine: &ClusterMachine| {
            Some((machine.machine.number, machine.groups.iter().find(|one| one.group == group)?.clone()))
        };
        let replicas: Vec<(MachineNumber, GroupStatus)> = self.machines.iter().filter_map(of).collect();
        Some(format!("group {group}: planned {placement:?}, replicas {replicas:?}"))
    }

    /// Runs ticks until `lacking` returns `None`.
    fn wait(&mut self, promise: &str, at_most: Duration, lacking: impl Fn(&Self) -> Option<String>) {
        let until = self.now + at_most;
        while self.holds() {
            let Some(lacking) = lacking(self) else { return };
            if self.now >= until {
                let how = format!("not within {} s: {lacking}", at_most.as_secs());
                return self.environment.violations.record(promise, &how);
            }
            self.tick();
        }
    }

    /// Returns what a correct wall clock shows.
    fn wall_ms(&self) -> i64 {
        ambient::WALL_START_MS + self.now.as_millis() as i64
    }

    fn holds(&self) -> bool {
        self.environment.violations.all().is_empty()
    }

    /// Returns the elapsed virtual time.
    pub(crate) fn elapsed(&self) -> Duration {
        self.now
    }

    /// Returns event counts: words, each followed by a number.
    pub(crate) fn reached(&self) -> String {
        let mut parts = vec![self.invariants.reached(), self.environment.alerts.lock().reached()];
        parts.extend(self.counts.iter().map(|(event, count)| format!("{event} {count}")));
        parts.join(" ")
    }

    fn tick(&mut self) {
        self.now += TICK;
        self.ticks += 1;
        while let Some(event) = self.events.pop_if(|event| event.at <= self.now) {
            self.begin(event);
        }
        while let Some(at) = self.ends.iter().position(|(at, _)| *at <= self.now) {
            match self.ends.remove(at).1 {
                FaultEnd::Start(number) => self.start(number),
                FaultEnd::Heal(fault) => self.end(&fault),
            }
        }
        for machine in &mut self.machines {
            machine.machine.run_until(self.now);
        }
        ambient::set_elapsed(self.now);
        self.look();
    }

    fn look(&mut self) {
        let holders = self.machines.iter().filter(|machine| machine.claim.stands());
        self.invariants.a_right_has_one_holder_at_a_time(holders.count(), &self.environment);
        // Each look costs by the size of the cluster, so the ingesters of a large one take turns.
        let shifts = self.size.ingesters.div_ceil(WATCHED_MAX) as u64;
        let asks = self.ticks.is_multiple_of(STATUS_TICKS);
        let shift = self.ticks / STATUS_TICKS % shifts;
        let mut ended = Vec::new();
        for machine in self.machines.iter_mut().filter(|machine| machine.purpose == MachinePurpose::Ingester)
        {
            if let Some(exit) = machine.machine.exit() {
                ended.push((machine.machine.number, exit));
                continue;
            }
            let Some(running) = machine.slot.lock().clone() else { continue };
            if machine.machine.number as u64 % shifts != shift || (shifts > 1 && !asks) {
                continue;
            }
            if let Ok(state) = running.session.try_known().map(|session| session.state())
                && state.version != machine.seen_version
            {
                machine.seen_version = state.version;
                self.invariants.see_state(&state, &self.environment);
            }
            if !self.ticks.is_multiple_of(STATUS_TICKS * self.size.layout.looks_a_status) {
                continue;
            }
            let address = address_of(machine.machine.number);
            let channel = running.itself.channel(&address).expect("it serves itself under this address");
            let status = async move { ControlClient::new(channel).status(StatusRequest {}).await };
            if let Some(Ok(status)) = machine.machine.look(status) {
                let status = status.into_inner();
                self.invariants.note_leaders(status.node, &status.groups);
                self.invariants.members_read_what_is_written(status.node, &status.groups, &self.environment);
                machine.groups = status.groups;
                machine.sync_time = Duration::from_secs_f64(status.health.unwrap_or_default().fsync_seconds);
            }
        }
        for (number, exit) in ended {
            self.crash(number, CrashKind::Power, RESTART_PAUSE);
            if exit == ProcessExit::Dismissed {
                self.machines[number].machine.disk = MemoryDisk::default();
            }
        }
    }

    fn start(&mut self, number: MachineNumber) {
        let environment = self.environment.clone();
        let machine = &mut self.machines[number];
        if machine.machine.is_up() {
            return;
        }
        machine.lives += 1;
        environment.trace.note("start", &[number as u64, machine.lives], &[]);
        match machine.purpose {
            MachinePurpose::Ingester => {
                let start = IngesterStart {
                    environment,
                    machine: number,
                    level: machine.level,
                    life: machine.lives,
                    disk: machine.machine.disk.clone(),
                    disk_is_bad: machine.machine.disk_is_bad.clone(),
                    directory: machine.directory.path().to_owned(),
                    slot: machine.slot.clone(),
                };
                machine.machine.start(ingester::run(start));
            }
            MachinePurpose::Writer(writer) => {
                let first_series = writer * environment.layout.series_a_writer;
                machine.machine.start(clients::write(
                    environment,
                    number,
                    machine.level,
                    first_series,
                    machine.claim.clone(),
                ));
            }
            MachinePurpose::Querier => machine.machine.start(queriers::run_querier(environment, number)),
            MachinePurpose::Gateway => machine.machine.start(queriers::run_gateway(environment, number)),
            MachinePurpose::Reader => {
                machine.machine.start(clients::read(environment, number, machine.level))
            }
            MachinePurpose::Ruler => machine.machine.start(rulers::run(environment, (number, machine.lives))),
        }
    }

    fn crash(&mut self, number: MachineNumber, how: CrashKind, lasts: Duration) {
        let machine = &mut self.machines[number];
        if machine.machine.is_up() {
            machine.slot.lock().take();
            machine.groups.clear();
            machine.claim.forget();
            machine.machine.crash(how, &self.environment.network, &mut self.random);
            self.ends.push((self.now + lasts, FaultEnd::Start(number)));
        }
    }
}

impl ClusterMachine {
    /// Returns the number of groups that the ingester led according to its latest status.
    fn leads(&self) -> usize {
        self.groups.iter().filter(|group| group.state == "leader").count()
    }

    fn new(number: MachineNumber, purpose: MachinePurpose) -> Self {
        let machine = SimulatedMachine::new(number);
        let directory = temporary_directory();
        Self {
            machine,
            purpose,
            directory,
            slot: ProcessSlot::default(),
            claim: LeaseClaim::default(),
            level: ClusterLevel::NEWEST,
            lives: 0,
            seen_version: 0,
            groups: Vec::new(),
            sync_time: Duration::ZERO,
        }
    }
}

fn temporary_directory() -> TempDir {
    let memory = Path::new(MEMORY);
    let any = std::env::temp_dir();
    let directory = tempfile::tempdir_in(if memory.is_dir() { memory } else { &any });
    directory.expect("a temporary directory can be made")
}
