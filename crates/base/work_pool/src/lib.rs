//! The threads on which the long work of reads runs: one pool for rules, and one for people.
//!
//! The system divides processor time equally among threads. With a thread for each read, a crowd of viewers would leave too little
//! for rules, and for the async threads that carry heartbeats and writes. So a pool runs one job for each core, and
//! each job gives way to waiting ones after a *time slice* of 10 ms (`turns`). A job that can be divided hands its
//! parts to the pool's helpers, of which there is also one for each core.
//!
//! Not here: the work of writes and disks, which has the runtime's other blocking threads.

mod turns;

use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Instant;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use rayon::prelude::*;
use rayon::{ThreadPool, ThreadPoolBuilder};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, spawn_blocking};

pub use self::turns::take_turns;
use self::turns::{TIME_SLICE, TurnQueue};

/// Seconds, from a free thread to a pool that is far behind.
const WAIT_BUCKETS: [f64; 6] = [0.001, 0.01, 0.05, 0.25, 1.0, 5.0];

type PoolLabels = [(&'static str, &'static str); 1];

static CORES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZero::get));
static WAITS: LazyLock<Family<PoolLabels, Histogram>> =
    LazyLock::new(|| Family::new_with_constructor(|| Histogram::new(WAIT_BUCKETS)));
/// In the order of [`WorkPool`].
static POOLS: LazyLock<[PoolThreads; 2]> = LazyLock::new(|| ["rules", "people"].map(PoolThreads::new));

/// One of the two pools of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkPool {
    /// For the queries of rulers.
    Rules,
    /// For all that a client can ask for.
    People,
}

struct PoolThreads {
    name: &'static str,
    queue: Arc<TurnQueue>,
    /// Started at their first use, since most roles never divide a job.
    helpers: OnceLock<ThreadPool>,
}

impl PoolThreads {
    fn new(name: &'static str) -> Self {
        let queue = TurnQueue::new(WorkPool::width(), WAITS.get_or_create_owned(&[("pool", name)]));
        Self { name, queue, helpers: OnceLock::new() }
    }
}

impl WorkPool {
    /// Returns how many jobs a pool runs at once: the number of cores that this process may use.
    pub fn width() -> usize {
        *CORES
    }

    /// Adds the metrics of both pools to a registry.
    pub fn register(registry: &mut Registry) {
        LazyLock::force(&POOLS);
        let help = "Time that the long work of reads waited for a turn on a thread";
        registry.register("norn_work_pool_wait_seconds", help, WAITS.clone());
    }

    /// Runs a job once the pool has room for it. A long job should call [`take_turns`] often. Cancel-safe: a job that
    /// has not begun is dropped.
    ///
    /// A single-threaded runtime bypasses the pool. Its clock may be virtual, and would keep advancing while the jobs
    /// of another runtime fill the pool.
    ///
    /// # Errors
    /// If the job panicked.
    pub async fn run<T: Send + 'static>(
        self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        // As a box, so that the runtime's code for a task is compiled once. Sending fails when the caller has gone.
        let job: turns::Job = Box::new(move || drop(sender.send(job())));
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            spawn_blocking(job).await?;
        } else {
            Arc::clone(&POOLS[self as usize].queue).run(job).await?;
        }
        Ok(receiver.try_recv().expect("the job has ended without a panic"))
    }

    /// Runs a part of a job whose parallel iterators use this pool's helpers, and blocks until it has ended.
    pub fn divide<T: Send>(self, part: impl FnOnce() -> T + Send) -> T {
        let PoolThreads { name, helpers, .. } = &POOLS[self as usize];
        take_turns();
        let helpers = helpers.get_or_init(|| {
            let builder = ThreadPoolBuilder::new().thread_name(move |number| format!("{name}-{number}"));
            builder.num_threads(Self::width()).build().expect("threads can be started")
        });
        helpers.install(part)
    }

    /// Has the helpers run the parts `0..count` of a job, and blocks until they have ended. Helpers cannot give way within
    /// a part, so beside other jobs they return after each time slice, and the job takes turns.
    ///
    /// # Errors
    /// That of a part which has failed. No further part begins then.
    pub fn run_parts<E: Send>(
        self,
        count: usize,
        run: &(dyn Fn(usize) -> Result<(), E> + Sync),
    ) -> Result<(), E> {
        let queue = &POOLS[self as usize].queue;
        let next = AtomicUsize::new(0);
        let run_time_slice = |began: Instant| loop {
            let part = next.fetch_add(1, Ordering::Relaxed);
            if part >= count {
                return Ok(());
            }
            run(part).inspect_err(|_| next.store(count, Ordering::Relaxed))?;
            if queue.count_jobs() > 1 && began.elapsed() >= TIME_SLICE {
                return Ok(());
            }
        };
        while next.load(Ordering::Relaxed) < count {
            self.divide(|| {
                let began = Instant::now();
                (0..Self::width().min(count)).into_par_iter().try_for_each(|_| run_time_slice(began))
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_job_of_endless_parts_leaves_the_helpers_to_a_later_one() {
        let is_overtaken = Arc::new(AtomicBool::new(false));
        let (begin, mut begun) = tokio::sync::mpsc::unbounded_channel();
        let seen = Arc::clone(&is_overtaken);
        let endless = tokio::spawn(WorkPool::Rules.run(move || {
            WorkPool::Rules.run_parts(usize::MAX / 2, &|part| {
                if part == 0 {
                    begin.send(()).unwrap();
                }
                if seen.load(Ordering::Relaxed) { Err("overtaken") } else { Ok(()) }
            })
        }));
        begun.recv().await.unwrap();
        let later = move || WorkPool::Rules.divide(|| is_overtaken.store(true, Ordering::Relaxed));
        WorkPool::Rules.run(later).await.unwrap();
        assert_eq!(endless.await.unwrap().unwrap(), Err("overtaken"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rules_run_while_people_have_all_their_turns() {
        let people = &POOLS[WorkPool::People as usize].queue;
        let mut turns = Vec::new();
        for _ in 0..WorkPool::width() {
            turns.push(people.wait_for_turn().await);
        }
        let name_helper = |pool: WorkPool| {
            pool.run(move || pool.divide(|| std::thread::current().name().unwrap().to_owned()))
        };
        let waiting = tokio::spawn(name_helper(WorkPool::People));
        assert!(name_helper(WorkPool::Rules).await.unwrap().starts_with("rules-"));
        assert!(!waiting.is_finished());
        drop(turns);
        assert!(waiting.await.unwrap().unwrap().starts_with("people-"));
    }
}
