//! The lifetime test: what senders and operators do to one real cluster, in a seeded order, compared with a naive model after each step.
//!
//! `tests/README.md` says how to run it. Order of reading: [`model`], [`cluster`], [`steps`], [`writes`], [`changes`],
//! [`recoveries`], [`compare`].

mod changes;
mod cluster;
mod compare;
mod model;
mod recoveries;
mod steps;
mod writes;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, thread};

use self::cluster::{LifetimeCluster, PROCESSES};
use self::model::SampleModel;
use self::steps::LifeStep;
use self::writes::SenderState;
use crate::harness::{RandomNumbers, clock, now_ms, tell};
use crate::{number, program};

/// One seed's cluster, with what it should hold.
struct Life {
    cluster: LifetimeCluster,
    model: SampleModel,
    senders: SenderState,
    /// What the last backup should bring back.
    backed_up: Option<SampleModel>,
    /// For the details of steps. How much they draw depends on timing.
    random: RandomNumbers,
    /// When a delete, a setting or a rule was last changed.
    changed_ms: i64,
    /// The present step, for messages.
    step: String,
    differences: Vec<String>,
}

impl Life {
    fn differ(&mut self, text: &str) {
        let short: String = text.chars().take(900).collect();
        self.differences.push(format!("{} after {}: {short}", clock(now_ms()), self.step));
    }

    /// Runs a command of `norn` that must succeed; returns its output.
    fn must(&mut self, words: &[&str]) -> String {
        let (has_succeeded, text) = self.cluster.tool(words);
        if !has_succeeded {
            self.differ(&format!("norn {}: {text}", words.join(" ")));
        }
        text
    }
}

#[test]
#[ignore = "needs the released binaries"]
fn a_cluster_holds_what_the_model_says_all_its_life() {
    let first = number("NORN_LIFETIME_SEED", 1);
    let end = first + number("NORN_LIFETIME_SEEDS", 2);
    let next = AtomicU64::new(first);
    let work = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        seeds.take_while(|seed| *seed < end).filter(|seed| !holds(*seed)).collect::<Vec<u64>>()
    };
    let failed: Vec<u64> = thread::scope(|scope| {
        let workers: Vec<_> = (0..number("NORN_LIFETIME_AT_ONCE", 2)).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("seeds panic in their own threads"))
            .collect()
    });
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

/// Runs one seed, and says how it went. The directory of one that fails is kept.
fn holds(seed: u64) -> bool {
    let dir = tempfile::Builder::new().prefix("norn-lifetime-").tempdir().expect("a directory").keep();
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(Box::pin(live(seed, &dir)))
    };
    let differences = thread::scope(|scope| scope.spawn(run).join()).unwrap_or_else(|panic| {
        vec![panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "it panicked".to_owned())]
    });
    if differences.is_empty() {
        tell(format_args!("lifetime seed {seed} holds"));
        fs::remove_dir_all(dir).expect("the test's directory");
        return true;
    }
    tell(format_args!(
        "lifetime seed {seed} is BROKEN, logs in {}\n{}",
        dir.display(),
        differences.join("\n")
    ));
    false
}

/// Returns the differences of the first step that has some. Odd seeds begin with the last release.
async fn live(seed: u64, dir: &Path) -> Vec<String> {
    let last_release = ::cluster::ClusterLevel::LAST_RELEASE.first_release().expect("it is in the table");
    let earlier = (seed % 2 == 1).then(|| program("NORN_TEST_RELEASED", None).join(last_release));
    let schedule: Vec<LifeStep> = steps::draw(seed, earlier.is_some());
    let model = SampleModel::new(now_ms());
    let mut life = Life {
        cluster: LifetimeCluster::new(dir, earlier),
        senders: SenderState::new(model.begin_ms),
        model,
        backed_up: None,
        random: RandomNumbers::new(!seed),
        changed_ms: 0,
        step: String::new(),
        differences: Vec::new(),
    };
    life.cluster.start(&PROCESSES).await;
    for (number, step) in schedule.into_iter().enumerate() {
        life.step = format!("step {number}, {step:?}");
        life.cluster.note(&life.step);
        life.write_current().await;
        life.take(step).await;
        life.compare(step).await;
        if !life.differences.is_empty() {
            break;
        }
    }
    life.differences
}
