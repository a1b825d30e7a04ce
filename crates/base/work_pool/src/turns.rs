//! Lets a few jobs run at once, each on a blocking thread, and has long ones give way to those that wait.
//!
//! 1. A job waits for a permit, in order of arrival and without a thread.
//! 2. A task watches the job run, and marks its time slice as over after [`TIME_SLICE`].
//! 3. The job sees the mark in [`take_turns`], returns its permit, and goes to the end of the queue.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::{JoinError, spawn_blocking};

/// Long enough that changing threads costs little, and short enough that a small job hardly notices the large ones before it.
pub(crate) const TIME_SLICE: Duration = Duration::from_millis(10);
/// A job that overruns its time slice by this much loses its permit, and goes on outside the pool. A costly pattern
/// cannot be interrupted, and must not hold up everybody until it ends.
const OVERRUN_MAX: Duration = Duration::from_secs(1);

pub(crate) type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    static RUNNING: RefCell<Option<Arc<JobTurn>>> = const { RefCell::new(None) };
}

/// The queue of one pool, with a permit for each job that may run. The admission of queries limits how many jobs wait.
pub(crate) struct TurnQueue {
    turns: Arc<Semaphore>,
    waits: Histogram,
    /// How many jobs run or wait.
    jobs: AtomicUsize,
}

/// What a job shares with the task that watches it.
struct JobTurn {
    queue: Arc<TurnQueue>,
    permit: Mutex<Option<OwnedSemaphorePermit>>,
    is_over: AtomicBool,
}

/// Returns the permit of this thread's job when dropped, also when the job panics.
struct EndTurn;

impl Drop for EndTurn {
    fn drop(&mut self) {
        if let Some(turn) = RUNNING.take() {
            *turn.permit.lock() = None;
        }
    }
}

/// Counts a job among those of its queue until it is dropped.
struct CountedJob<'a>(&'a AtomicUsize);

impl<'a> CountedJob<'a> {
    fn new(jobs: &'a AtomicUsize) -> Self {
        jobs.fetch_add(1, Ordering::Relaxed);
        Self(jobs)
    }
}

impl Drop for CountedJob<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl TurnQueue {
    pub(crate) fn new(width: usize, waits: Histogram) -> Arc<Self> {
        Arc::new(Self { turns: Arc::new(Semaphore::new(width)), waits, jobs: AtomicUsize::new(0) })
    }

    pub(crate) fn count_jobs(&self) -> usize {
        self.jobs.load(Ordering::Relaxed)
    }

    pub(crate) async fn wait_for_turn(&self) -> OwnedSemaphorePermit {
        let began = Instant::now();
        let permit = Arc::clone(&self.turns).acquire_owned().await.expect("the semaphore is never closed");
        self.waits.observe(began.elapsed().as_secs_f64());
        permit
    }

    pub(crate) async fn run(self: Arc<Self>, job: Job) -> Result<(), JoinError> {
        let (_caller, caller_left) = oneshot::channel::<()>();
        // A task waits for the permit, because the caller may be a response that its client has stopped reading.
        let watcher = tokio::spawn(async move {
            let _counted = CountedJob::new(&self.jobs);
            let permit = tokio::select! {
                biased;
                _ = caller_left => return Ok(()),
                permit = self.wait_for_turn() => Mutex::new(Some(permit)),
            };
            let turn = JobTurn { queue: Arc::clone(&self), permit, is_over: AtomicBool::new(false) };
            run_watched(job, Arc::new(turn)).await
        });
        watcher.await?
    }
}

async fn run_watched(job: Job, turn: Arc<JobTurn>) -> Result<(), JoinError> {
    let own_turn = Arc::clone(&turn);
    let mut thread = spawn_blocking(move || {
        RUNNING.set(Some(own_turn));
        let _end = EndTurn;
        job();
    });
    let mut marked_at = Instant::now();
    loop {
        if let Ok(outcome) = tokio::time::timeout(TIME_SLICE, &mut thread).await {
            return outcome;
        }
        if !turn.is_over.swap(true, Ordering::Relaxed) {
            marked_at = Instant::now();
        } else if marked_at.elapsed() >= OVERRUN_MAX {
            *turn.permit.lock() = None;
        }
    }
}

/// Lets the waiting jobs run first, if this thread's job has used up its time slice. Blocks until the job may go on. It
/// does nothing outside a pool, and is cheap enough to call for each series. The caller must hold no lock that others
/// need.
pub fn take_turns() {
    RUNNING.with_borrow(|turn| {
        if let Some(turn) = turn
            && turn.is_over.load(Ordering::Relaxed)
        {
            *turn.permit.lock() = None;
            let permit = Handle::current().block_on(turn.queue.wait_for_turn());
            turn.is_over.store(false, Ordering::Relaxed);
            *turn.permit.lock() = Some(permit);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a job that ends only after a later one has run, with one permit for both. Returns whether the first job
    /// held the permit at its end.
    async fn overtake(step: fn()) -> bool {
        let queue = TurnQueue::new(1, Histogram::new([1.0]));
        let (begin, begun) = oneshot::channel();
        let (finish, mut finished) = oneshot::channel();
        let (report, reported) = oneshot::channel();
        tokio::spawn(Arc::clone(&queue).run(Box::new(move || {
            begin.send(()).unwrap();
            while finished.try_recv().is_err() {
                step();
            }
            report.send(RUNNING.with_borrow(|turn| turn.as_ref().unwrap().permit.lock().is_some())).unwrap();
        })));
        begun.await.unwrap();
        queue.run(Box::new(move || finish.send(()).unwrap())).await.unwrap();
        reported.await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_job_gives_way_and_gets_another_turn() {
        assert!(overtake(take_turns).await);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_job_that_cannot_give_way_loses_its_turn() {
        assert!(!overtake(std::thread::yield_now).await);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_job_is_dropped_when_its_caller_leaves_and_a_panic_frees_its_turn() {
        let queue = TurnQueue::new(1, Histogram::new([1.0]));
        assert!(Arc::clone(&queue).run(Box::new(|| panic!("a bug"))).await.is_err());
        let _turn = queue.wait_for_turn().await;
        let (report, reported) = oneshot::channel();
        let waiting = Arc::clone(&queue).run(Box::new(move || report.send(()).unwrap()));
        assert!(tokio::time::timeout(Duration::ZERO, waiting).await.is_err());
        assert!(reported.await.is_err());
    }
}
