//! Simulates whole clusters in virtual time: real ingesters, control group, sessions and writers on simulated machines,
//! networks, disks and object stores that fail according to a seed, while all guarantees of Norn are checked.
//!
//! `cargo run -p simulation -- --seeds 100` runs random seeds; `--seed 7` replays one exactly. Each seed runs in its
//! own process. See `tests/README.md`.
//!
//! Read in this order: `cluster_simulation` (the sequence of events), `machine`, `network`, `ingester`, `clients`, `queriers` and
//! `rulers` (the processes), `schedule` (faults), `history`, `alert_history`, `survival` and `invariants` (checks), `ambient`
//! (time and random numbers).

mod alert_history;
mod alertmanager;
mod ambient;
mod arguments;
mod clients;
mod cluster_simulation;
mod environment;
mod fleet;
mod history;
mod ingester;
mod invariants;
mod machine;
mod named;
mod network;
mod objects;
mod progress;
mod queriers;
mod random;
mod receiver;
mod rulers;
mod schedule;
mod signals;
mod survival;
#[cfg(test)]
mod tests;
mod trace;
mod weeks;

use std::process::ExitCode;

use arguments::{PrintOptions, RunMode, Scenario};
use cluster_simulation::{ClusterSimulation, SimulationSize};
use environment::SimulationEnvironment;
use trace::EventTrace;

fn main() -> ExitCode {
    let holds = match arguments::read(std::env::args().skip(1)) {
        Ok(RunMode::One { seed, prints, scenario }) => one(seed, prints, scenario),
        Ok(RunMode::Many(seeds)) => fleet::run(seeds).is_empty(),
        Ok(RunMode::Named) => fleet::run_these(&named::NAMED).is_empty(),
        Err(reason) => {
            eprintln!("{reason}\n{}", arguments::USAGE);
            return ExitCode::from(2);
        }
    };
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs one seed in this process; returns whether everything held.
fn one(seed: u64, prints: PrintOptions, scenario: Scenario) -> bool {
    if prints.logs {
        service::logs::init("debug", "logfmt").expect("nobody else has begun to log");
    }
    let began = ambient::real_time();
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    std::fs::write(directory.path().join(rulers::RULE_FILE), rulers::RULES).expect("it is writable");
    std::env::set_current_dir(&directory).expect("it is there");
    ambient::begin(seed);
    let size = match scenario {
        Scenario::ManyFaults => SimulationSize::draw(seed),
        Scenario::LastingFault => SimulationSize::lasting(seed),
        Scenario::LongAbsences => SimulationSize::absences(seed),
        Scenario::Sickness => SimulationSize::sick(seed),
        Scenario::Sending => SimulationSize::sending(seed),
        Scenario::Large(ingesters) => SimulationSize::large(ingesters),
    };
    let environment = SimulationEnvironment::new(seed, size, EventTrace::new(prints.trace));
    let violations = environment.violations.clone();
    std::panic::set_hook(Box::new(move |panic| {
        eprintln!("{panic}\n{}", std::backtrace::Backtrace::capture());
        violations.record("nothing panics", &panic);
    }));
    let mut simulation = ClusterSimulation::new(environment.clone(), size);
    match scenario {
        Scenario::ManyFaults => simulation.run(),
        Scenario::LastingFault => simulation.run_lasting(),
        Scenario::LongAbsences => simulation.run_absences(),
        Scenario::Sickness => simulation.run_sick(),
        Scenario::Sending => simulation.run_sending(),
        Scenario::Large(_) => simulation.run_large(),
    }
    // The weeks do not depend on the scenario, and the other scenarios run enough of them.
    let weeks = if matches!(scenario, Scenario::LongAbsences | Scenario::Sickness | Scenario::Sending) {
        Ok(String::new())
    } else {
        weeks::run(seed)
    };
    let weeks = weeks.unwrap_or_else(|(promise, how)| {
        environment.violations.record(promise, &how);
        String::new()
    });
    let (hash, events) = environment.trace.digest();
    let took = ambient::real_time() - began;
    let simulated = simulation.elapsed();
    let violations = environment.violations.all();
    println!(
        "seed {seed}: {} in {:.1} s of {:.1} s, {} samples, {events} events, trace {hash:016x}",
        if violations.is_empty() { "holds" } else { "BROKEN" },
        took.as_secs_f64(),
        simulated.as_secs_f64(),
        environment.history.lock().kept(),
    );
    println!("{} {} {weeks}", fleet::REACHED, simulation.reached());
    violations.iter().for_each(|violation| println!("seed {seed}: {violation}"));
    violations.is_empty()
}
