//! The limits of a running query, its counters, and the flag that stops it.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use storage::{QueryMemory, WorkPool};
use tokio::sync::Notify;

use crate::engine::CostLimits;
use crate::error::QueryError;

/// Why a query stops before its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopReason {
    Timeout = 1,
    Cancelled = 2,
}

/// A query's current usage, and a flag that stops it. Shared by all of its workers.
#[derive(Debug)]
pub(crate) struct QueryBudget {
    run: Arc<RunState>,
    /// How many samples are held.
    held: AtomicU64,
    /// Held by the part of the query that reads a long range.
    pub(crate) long_read: tokio::sync::Mutex<()>,
    pub(crate) memory: QueryMemory,
}

/// What all attempts of a query share.
#[derive(Debug, Default)]
struct RunState {
    samples_max: u64,
    timeout: Duration,
    held_peak: AtomicU64,
    read: AtomicU64,
    busy_nanos: AtomicU64,
    stopped: AtomicU8,
    woken: Notify,
    cost: OnceLock<CostLimits>,
}

impl QueryBudget {
    pub(crate) fn new(samples_max: u64, timeout: Duration, memory: QueryMemory) -> Self {
        let run = Arc::new(RunState { samples_max, timeout, ..RunState::default() });
        Self { run, held: AtomicU64::new(0), long_read: tokio::sync::Mutex::default(), memory }
    }

    /// Returns the budget for work that may fail without failing the query. The samples that it holds are forgotten with it.
    pub(crate) fn for_attempt(&self) -> Self {
        Self {
            run: Arc::clone(&self.run),
            held: AtomicU64::new(self.held.load(Ordering::Relaxed)),
            long_read: tokio::sync::Mutex::default(),
            memory: self.memory.clone(),
        }
    }

    pub(crate) fn work_pool(&self) -> WorkPool {
        self.memory.work_pool()
    }

    /// Counts samples that were decoded under another budget.
    pub(crate) fn add_read(&self, samples: u64) {
        self.run.read.fetch_add(samples, Ordering::Relaxed);
    }

    /// Sets the cost limits of the query; only the first call counts.
    pub(crate) fn limit(&self, cost: CostLimits) {
        let _ = self.run.cost.set(cost);
    }

    /// Fails when this many series or samples exceed the query's cost limits.
    pub(crate) fn within_cost(&self, series: u64, samples_read: u64) -> Result<(), QueryError> {
        let Some(cost) = self.run.cost.get() else { return Ok(()) };
        if cost.series_max.is_some_and(|max| series > max) {
            return Err(QueryError::TooManySeries);
        }
        if cost.samples_read_max.is_some_and(|max| samples_read > max) {
            return Err(QueryError::TooManySamplesRead);
        }
        Ok(())
    }

    /// Stops the query; the first reason counts.
    pub(crate) fn stop(&self, reason: StopReason) {
        let _ = self.run.stopped.compare_exchange(0, reason as u8, Ordering::SeqCst, Ordering::SeqCst);
        self.run.woken.notify_waiters();
    }

    /// Waits until the query is stopped.
    pub(crate) async fn stopped(&self) -> QueryError {
        loop {
            let mut woken = std::pin::pin!(self.run.woken.notified());
            // From here on a wake-up is not missed, so the flag is checked afterwards.
            woken.as_mut().enable();
            if let Err(error) = self.check() {
                return error;
            }
            woken.await;
        }
    }

    /// Fails when the query was stopped. If its time slice is over, this blocks while other queries run, so the caller
    /// must hold no lock that others need.
    pub(crate) fn check(&self) -> Result<(), QueryError> {
        storage::take_turns();
        match self.run.stopped.load(Ordering::SeqCst) {
            0 => Ok(()),
            1 => Err(QueryError::Timeout { limit: self.run.timeout }),
            _ => Err(QueryError::Cancelled),
        }
    }

    /// Counts samples that are kept from now on.
    pub(crate) fn hold(&self, samples: usize) -> Result<(), QueryError> {
        let held = self.held.fetch_add(samples as u64, Ordering::Relaxed) + samples as u64;
        self.within_samples(held)
    }

    /// Releases samples that were held.
    pub(crate) fn release(&self, samples: usize) {
        self.held.fetch_sub(samples as u64, Ordering::Relaxed);
    }

    /// Counts decoded samples; fails when the query has read too many, or when these and the held samples exceed the
    /// limit.
    pub(crate) fn read(&self, samples: usize) -> Result<(), QueryError> {
        let read = self.run.read.fetch_add(samples as u64, Ordering::Relaxed) + samples as u64;
        self.within_cost(0, read)?;
        self.within_samples(self.held.load(Ordering::Relaxed) + samples as u64)
    }

    fn within_samples(&self, held: u64) -> Result<(), QueryError> {
        // This runs for each series, and the peak seldom moves.
        if held > self.samples_peak() {
            self.run.held_peak.fetch_max(held, Ordering::Relaxed);
        }
        if held > self.run.samples_max {
            return Err(QueryError::TooManySamples { samples_max: self.run.samples_max });
        }
        Ok(())
    }

    /// Adds the time that a worker spent on a block.
    pub(crate) fn worked(&self, time: Duration) {
        self.run.busy_nanos.fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Returns the time that all workers together spent on blocks.
    pub(crate) fn busy(&self) -> Duration {
        Duration::from_nanos(self.run.busy_nanos.load(Ordering::Relaxed))
    }

    /// Returns how many samples were decoded so far.
    pub(crate) fn samples_read(&self) -> u64 {
        self.run.read.load(Ordering::Relaxed)
    }

    /// Returns the peak number of samples that were held at a time.
    pub(crate) fn samples_peak(&self) -> u64 {
        self.run.held_peak.load(Ordering::Relaxed)
    }

    /// Fails when rows that store this many steps in all are too large for the query's sample limit.
    pub(crate) fn cells(&self, cells: usize) -> Result<(), QueryError> {
        /// A row stores the gaps between its samples too, so a table may be this much larger than its samples.
        const CELLS_PER_SAMPLE_MAX: u64 = 8;
        if cells as u64 > self.run.samples_max.saturating_mul(CELLS_PER_SAMPLE_MAX) {
            return Err(QueryError::TooManySamples { samples_max: self.run.samples_max });
        }
        Ok(())
    }
}
