//! The fleet test: two clusters that read each other, with real peers and load, under a seeded schedule of faults and operations.
//!
//! It looks for faults between features that are tested apart. `tests/README.md` says what it checks and how to run it.
//!
//! Order of reading: [`fault`], [`operation`], [`schedule`], [`fleet`], [`configuration`], [`step`], [`starts`], [`promise`], [`reference`].
//! The load is in [`target`], [`ledger`], [`history`] and [`dashboards`]; notifications arrive at [`receivers`].
//!
//! The tests [`balanced`] and [`lifetime`] share the harness.

mod balanced;
mod configuration;
mod dashboards;
mod fault;
mod fleet;
mod harness;
mod history;
mod ledger;
mod lifetime;
mod operation;
mod promise;
mod receivers;
mod reference;
mod schedule;
mod starts;
mod step;
mod target;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::configuration::Programs;
use crate::fault::Site;
use crate::fleet::Fleet;
use crate::harness::{RandomNumbers, clock, norn_binary, now_ms, tell};
use crate::schedule::Step;

const SEED: u64 = 1;
const MINUTES: u64 = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO, Prometheus and Alertmanager"]
async fn the_fleet_keeps_its_promises() {
    let programs = Programs {
        norn: program("NORN_FLEET_BINARY", Some(norn_binary())),
        minio: program("NORN_TEST_MINIO", None),
        prometheus: program("NORN_TEST_PROMETHEUS", None),
        alertmanager: program("NORN_TEST_ALERTMANAGER", None),
    };
    let seed = number("NORN_FLEET_SEED", SEED);
    let steps = match env::var("NORN_FLEET_FAULTS") {
        Ok(text) => schedule::parse(&text).unwrap_or_else(|error| panic!("NORN_FLEET_FAULTS: {error}")),
        Err(_) => schedule::draw(seed, number("NORN_FLEET_MINUTES", MINUTES)),
    };
    let dir = tempfile::Builder::new().prefix("norn-fleet-").tempdir().expect("a directory").keep();
    let names: Vec<String> = steps.iter().map(Step::to_string).collect();
    let run = format!("seed {seed}, NORN_FLEET_FAULTS={}, logs in {}", names.join(","), dir.display());
    tell(&run);

    let fleet = Fleet::start(&dir, &programs).await;
    let mut violations = run_steps(&fleet, &steps, seed).await;
    violations.extend(refused_calls(&dir));
    // Before the assertion, or each process would print the end of its log.
    drop(fleet);
    assert!(violations.is_empty(), "{run}\n{}", violations.join("\n"));
    fs::remove_dir_all(dir).expect("the test's directory");
}

/// Returns all violations, each with its time and fault. Stops early only if the fleet does not recover.
async fn run_steps(fleet: &Fleet, steps: &[Step], seed: u64) -> Vec<String> {
    let mut violations = Vec::new();
    let mut report = |at_ms: i64, when: &str, found: Vec<String>| {
        for violation in found {
            let line = format!("{} {when}: {violation}", clock(at_ms));
            tell(format_args!("BROKEN {line}"));
            violations.push(line);
        }
    };
    if let Err(reason) = step::wait_until_healthy(fleet).await {
        report(now_ms(), "before any fault", vec![reason]);
        return violations;
    }
    let mut judged_ms = 0;
    let mut random = RandomNumbers::new(seed);
    for step in steps {
        let sums = RefCell::default();
        let record = tokio::select! {
            record = step::run(fleet, step, judged_ms, &mut random) => record,
            never = starts::watch_sums(fleet, step, &sums) => match never {},
        };
        judged_ms = record.ended_ms;
        tell(format_args!("{} {step}: {}", clock(record.began_ms), promise::summary(&record)));
        report(record.began_ms, &step.to_string(), promise::judge(step, &record));
        let starts::GlobalSums { right, first_wrong } = sums.take();
        if right > 0 {
            tell(format_args!("{right} global sums were right"));
        }
        report(record.began_ms, &step.to_string(), Vec::from_iter(first_wrong));
        if record.recovery.is_err() {
            return violations;
        }
    }
    let found = reference::compare(fleet).await;
    report(now_ms(), "at the end", found);
    violations
}

/// Returns from each log the first call that a role's certificate did not allow. The harm of one may show only much later.
fn refused_calls(dir: &Path) -> Vec<String> {
    let files = Site::BOTH
        .into_iter()
        .flat_map(|site| fs::read_dir(dir.join(site.name())).expect("the cluster's directory"));
    let logs = files
        .map(|entry| entry.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "log"));
    let first_refusal = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("a log");
        let line = text
            .lines()
            .find(|line| line.contains("may not call") || line.contains("the certificate is that of"))?;
        Some(format!("{}: {line}", path.display()))
    };
    logs.filter_map(first_refusal).collect()
}

fn program(variable: &str, default: Option<&str>) -> PathBuf {
    let path = env::var_os(variable).map(PathBuf::from).or_else(|| default.map(PathBuf::from));
    let path = path.unwrap_or_else(|| panic!("{variable} is not set: see tests/README.md"));
    path.canonicalize().unwrap_or_else(|error| panic!("{variable}: {}: {error}", path.display()))
}

fn number(variable: &str, default: u64) -> u64 {
    let Ok(text) = env::var(variable) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{variable}: {text:?} is not a whole number"))
}
