//! The steps of a run, drawn from a seed or read from text, and what each means for a cluster.

use std::fmt;

use crate::fault::{Action, BUCKET, Fault, PROMETHEUS_PAIR, Part, Site, catalogue};
use crate::harness::RandomNumbers;
use crate::operation::{Operation, OperationKind};

/// Every drawn schedule begins with the faults that must not touch alerts at all, and with processes that do not know their cluster.
const FIRST_STEPS: &str =
    "kill:us/all,freeze:bucket,freeze:eu/chat,cut:us/querier-0/ingesters,restart:eu/all";
/// What a step usually takes, recovery included. Only the number of steps depends on these.
const SHORT_STEP_SECONDS: u64 = 40;
const LONG_STEP_SECONDS: u64 = 320;
/// Every so many steps one is long, so that long steps take about half of a run.
const LONG_STEP_PERIOD: usize = 8;

/// Faults that are injected together and healed together, or operations that run at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) faults: Vec<Fault>,
    pub(crate) operations: Vec<Operation>,
    /// Whether it lasts until the alarm must have come and Watchdog must have stopped.
    pub(crate) is_long: bool,
}

/// What a step does to the alerting of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Impact {
    /// Nothing that rules over recent data and the pager need is touched.
    Unaffected,
    /// Another process has to take over.
    Degraded,
    /// Rules cannot be evaluated, or notifications cannot be sent.
    Outage,
}

impl Step {
    pub(crate) fn impact(&self, site: Site) -> Impact {
        let roles = ["ingester", "querier", "ruler", "alertmanager"];
        if self.down(site, "ingester") >= 2
            || self.has(OperationKind::Recovery, site)
            || roles.iter().any(|role| !self.survives(site, role))
        {
            Impact::Outage
        } else if roles.iter().any(|role| self.down(site, role) > 0)
            || PROMETHEUS_PAIR.iter().any(|name| self.stops(name))
            || self.operations.iter().any(|operation| operation.kind == OperationKind::Failover)
        {
            Impact::Degraded
        } else {
            Impact::Unaffected
        }
    }

    pub(crate) fn has(&self, kind: OperationKind, site: Site) -> bool {
        self.operations.contains(&Operation { kind, site })
    }

    /// Returns whether at least one process of a role keeps running.
    pub(crate) fn survives(&self, site: Site, role: &str) -> bool {
        self.down(site, role) < site.processes(role).len()
    }

    /// Returns whether a process is left that can raise an alarm, and one that can deliver it.
    pub(crate) fn can_raise_alarm(&self, site: Site) -> bool {
        self.survives(site, "alertmanager")
            && (site.runs_norn_as("alertmanager") || self.survives(site, "ruler"))
    }

    pub(crate) fn blocks_bucket(&self, site: Site) -> bool {
        self.stops(BUCKET) || self.faults.iter().any(|fault| fault.part == Part::BucketLink(site))
    }

    fn down(&self, site: Site, role: &str) -> usize {
        site.processes(role).iter().filter(|name| self.stops(name)).count()
    }

    fn stops(&self, process: &str) -> bool {
        self.faults.iter().flat_map(Fault::processes).any(|name| name == process)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults = self.faults.iter().map(|fault| fault.name.clone());
        let names: Vec<String> = faults.chain(self.operations.iter().map(Operation::to_string)).collect();
        write!(formatter, "{}{}", names.join("+"), if self.is_long { "@long" } else { "" })
    }
}

/// Reads steps as they are displayed, separated by commas.
pub(crate) fn parse(text: &str) -> Result<Vec<Step>, String> {
    let catalogue = catalogue();
    let step = |text: &str| {
        if let Some(operations) = text.split('+').map(Operation::named).collect() {
            return step_of(operations);
        }
        let mut faults: Vec<Fault> = Vec::new();
        for name in text.trim_end_matches("@long").split('+') {
            if Operation::named(name).is_some() {
                return Err(format!("{name} is an operation: it takes neither a fault nor @long"));
            }
            let fault = catalogue.iter().find(|fault| fault.name == name);
            let fault = fault.ok_or_else(|| format!("unknown fault {name:?}: see tests/README.md"))?;
            if let Some(other) = faults.iter().find(|other| !other.goes_with(fault)) {
                return Err(format!("{} and {name} cannot be combined: use two steps", other.name));
            }
            faults.push(fault.clone());
        }
        let is_long = text.ends_with("@long");
        if is_long && faults.iter().any(|fault| fault.action == Action::Restart) {
            return Err(format!("{text}: a restart ends by itself, so it takes no @long"));
        }
        Ok(Step { faults, is_long, ..Step::default() })
    };
    text.split(',').map(str::trim).map(step).collect()
}

fn step_of(operations: Vec<Operation>) -> Result<Step, String> {
    for (index, operation) in operations.iter().enumerate() {
        if let Some(other) = operations[..index].iter().find(|other| !other.kind.goes_with(operation.kind)) {
            return Err(format!("{other} and {operation} cannot be combined: use two steps"));
        }
    }
    Ok(Step { operations, ..Step::default() })
}

/// Draws each operation once, and faults for about this many minutes. A longer run begins with the steps of a shorter one.
pub(crate) fn draw(seed: u64, minutes: u64) -> Vec<Step> {
    let mut steps = draw_faults(seed, minutes);
    // The drawn faults come last, so that they meet a recovered cluster and late samples.
    let drawn = steps.split_off(FIRST_STEPS.split(',').count());
    steps.into_iter().chain(draw_operations(seed)).chain(drawn).collect()
}

/// The recovery comes last, and in the cluster that has a backup: it has to bring back what the others left.
fn draw_operations(seed: u64) -> Vec<Step> {
    use OperationKind::{Backup, CatchUp, Failover, LabelChange, Recovery, RetentionTypo, WrongDelete};
    let mut random = RandomNumbers::new(!seed);
    let recovered = Site::BOTH[random.below(2)];
    let mut groups: Vec<&[OperationKind]> =
        vec![&[LabelChange, CatchUp], &[RetentionTypo, Failover], &[WrongDelete, Backup]];
    for index in 1..groups.len() {
        groups.swap(index, random.below(index + 1));
    }
    groups.push(&[Recovery]);
    let mut operation = |&kind: &OperationKind| {
        let site = if matches!(kind, Backup | Recovery) { recovered } else { Site::BOTH[random.below(2)] };
        Operation { kind, site }
    };
    let step = |kinds: &[OperationKind]| step_of(kinds.iter().map(&mut operation).collect());
    groups.into_iter().map(step).collect::<Result<_, _>>().expect("each group goes together")
}

fn draw_faults(seed: u64, minutes: u64) -> Vec<Step> {
    let mut random = RandomNumbers::new(seed);
    let catalogue = catalogue();
    let mut steps = parse(FIRST_STEPS).expect("names of the catalogue");
    let mut seconds = steps.len() as u64 * SHORT_STEP_SECONDS;
    loop {
        let is_long = (steps.len() + 1).is_multiple_of(LONG_STEP_PERIOD);
        seconds += if is_long { LONG_STEP_SECONDS } else { SHORT_STEP_SECONDS };
        if seconds > minutes * 60 {
            return steps;
        }
        let choices = catalogue.iter().filter(|fault| !is_long || fault.action != Action::Restart);
        let firsts: Vec<&Fault> = choices.clone().filter(|fault| !is_long || is_outage(fault)).collect();
        let mut faults = vec![random.pick(&firsts).clone()];
        if random.percent(if is_long { 80 } else { 40 }) {
            let seconds: Vec<&Fault> = choices.filter(|fault| fault.goes_with(&faults[0])).collect();
            faults.push(random.pick(&seconds).clone());
        }
        steps.push(Step { faults, is_long, ..Step::default() });
    }
}

fn is_outage(fault: &Fault) -> bool {
    let alone = Step { faults: vec![fault.clone()], ..Step::default() };
    Site::BOTH.iter().any(|site| alone.impact(*site) == Impact::Outage)
}

#[test]
fn a_printed_schedule_reproduces_the_run() {
    for seed in 0..20 {
        let steps = draw(seed, 60);
        let names: Vec<String> = steps.iter().map(Step::to_string).collect();
        assert_eq!(parse(&names.join(",")).as_ref(), Ok(&steps));
        assert!(steps.starts_with(&draw(seed, 4)) && steps.iter().any(|step| step.is_long));
    }
}

#[test]
fn the_shortest_schedule_has_each_operation_once() {
    for seed in 0..20 {
        let operations = draw(seed, 0).into_iter().flat_map(|step| step.operations);
        let mut kinds: Vec<OperationKind> = operations.map(|operation| operation.kind).collect();
        kinds.sort();
        assert_eq!(kinds, OperationKind::ALL);
    }
}
