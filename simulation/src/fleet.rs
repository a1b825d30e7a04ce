//! Runs many seeds, each in its own process, so that no run affects the next one.

use std::collections::BTreeMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::arguments::{Scenario, SeedRange};

/// Start of the last line of a run, which lists event counts: words, each followed by a number.
pub(crate) const REACHED: &str = "reached:";

/// The most processor time of one run.
const RUN_MAX: Duration = Duration::from_secs(600);
/// Ends a run that is blocked, and so uses none.
const WAIT_MAX: Duration = Duration::from_secs(3600);
/// Pause between checks whether a run has ended.
const POLL_PAUSE: Duration = Duration::from_millis(5);

/// Total event counts of many runs.
type EventCounts = Mutex<BTreeMap<String, u64>>;

/// Runs seeds on all cores; returns those that failed.
pub(crate) fn run(seeds: SeedRange) -> Vec<u64> {
    let SeedRange { first, count, at_most, until_broken, scenario } = seeds;
    // Short enough to read aloud.
    let first = first.unwrap_or_else(|| RandomState::new().hash_one(()) % 1_000_000_000);
    let began = Instant::now();
    let next = AtomicU64::new(0);
    let reached = EventCounts::default();
    let over = AtomicBool::new(false);
    let work = || {
        let mut broken = Vec::new();
        while began.elapsed() < at_most && !over.load(Ordering::Relaxed) {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                break;
            }
            let seed = first.wrapping_add(number);
            if !run_one(seed, scenario, &reached) {
                broken.push(seed);
                over.fetch_or(until_broken, Ordering::Relaxed);
            }
        }
        broken
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut broken: Vec<u64> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker only waits")).collect()
    });
    broken.sort_unstable();
    conclude(next.load(Ordering::Relaxed).min(count), &broken, scenario, &reached);
    broken
}

/// Runs seeds one after the other; returns those that failed.
pub(crate) fn run_these(seeds: &[(u64, &str)]) -> Vec<u64> {
    let reached = EventCounts::default();
    let is_broken = |(seed, found): &&(u64, &str)| {
        println!("seed {seed} once found: {found}");
        !run_one(*seed, Scenario::ManyFaults, &reached)
    };
    let broken: Vec<u64> = seeds.iter().filter(is_broken).map(|(seed, _)| *seed).collect();
    conclude(seeds.len() as u64, &broken, Scenario::ManyFaults, &reached);
    broken
}

fn conclude(ran: u64, broken: &[u64], scenario: Scenario, reached: &EventCounts) {
    let reached: Vec<String> = reached.lock().iter().map(|(what, count)| format!("{what} {count}")).collect();
    println!("{REACHED} {}", reached.join(" "));
    println!("{} passed, {} failed", ran - broken.len() as u64, broken.len());
    for seed in broken {
        println!("replay with: cargo run -p simulation -- {}", arguments_of(*seed, scenario).join(" "));
    }
}

/// Returns the command line that runs one seed.
fn arguments_of(seed: u64, scenario: Scenario) -> Vec<String> {
    let mut arguments = vec!["--seed".to_owned(), seed.to_string()];
    match scenario {
        Scenario::ManyFaults => {}
        Scenario::LastingFault => arguments.push("--lasting".to_owned()),
        Scenario::LongAbsences => arguments.push("--absences".to_owned()),
        Scenario::Sickness => arguments.push("--sick".to_owned()),
        Scenario::Sending => arguments.push("--sending".to_owned()),
        Scenario::Large(ingesters) => arguments.extend(["--large".to_owned(), ingesters.to_string()]),
    }
    arguments
}

/// Runs one seed and prints its output; returns whether everything held.
fn run_one(seed: u64, scenario: Scenario, reached: &EventCounts) -> bool {
    let program = std::env::current_exe().expect("a program that runs has a path");
    let mut command = Command::new(program);
    command.args(arguments_of(seed, scenario)).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("a program that runs can be started again");
    // Virtual time stands still while a task never yields, so measure real time.
    let began = Instant::now();
    while child.try_wait().is_ok_and(|ended| ended.is_none()) {
        if is_stuck(child.id(), began.elapsed()) {
            println!("seed {seed}: BROKEN: a task never yields, or the run is very slow");
            // The process may have ended just now.
            drop(child.kill());
            break;
        }
        std::thread::sleep(POLL_PAUSE);
    }
    let output = child.wait_with_output();
    let Output { status, stdout, stderr } = output.expect("what a child says can be read");
    let said = String::from_utf8_lossy(&stdout);
    for line in said.lines() {
        match line.strip_prefix(REACHED) {
            Some(counts) => count(counts, &mut reached.lock()),
            None => println!("{line}"),
        }
    }
    if !status.success() {
        println!("seed {seed}: {status}\n{}", String::from_utf8_lossy(&stderr));
    }
    status.success()
}

/// Returns whether a run is past its limits. On a busy machine, it may have waited for a processor most of the time.
fn is_stuck(pid: u32, elapsed: Duration) -> bool {
    let read_processor_time = || {
        let stat = procfs::process::Process::new(pid as i32).and_then(|process| process.stat()).ok()?;
        Some(Duration::from_secs((stat.utime + stat.stime) / procfs::ticks_per_second()))
    };
    elapsed > WAIT_MAX || elapsed > RUN_MAX && read_processor_time().is_some_and(|used| used > RUN_MAX)
}

fn count(counts: &str, reached: &mut BTreeMap<String, u64>) {
    let mut words = counts.split_whitespace();
    while let (Some(what), Some(Ok(number))) = (words.next(), words.next().map(str::parse::<u64>)) {
        *reached.entry(what.to_owned()).or_default() += number;
    }
}
