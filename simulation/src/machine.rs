//! A machine: its own tokio runtime with virtual time, a wall clock with an error, and a disk.
//!
//! A process runs entirely on its machine's runtime. A crash drops the runtime with all its tasks; what is durable on
//! the disk stays.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use wal::memory::MemoryDisk;

use crate::ambient::{self, MachineClocks};
use crate::ingester::ProcessExit;
use crate::network::{MachineNumber, SimulatedNetwork};
use crate::random::SplitMix;

/// How a machine crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// The process is killed: written data stays, synced or not.
    Kill,
    /// The power fails: unsynced data is lost, partly or completely.
    Power,
}

/// A simulated machine with one process.
pub(crate) struct SimulatedMachine {
    pub(crate) number: MachineNumber,
    /// `None` while the machine is down.
    runtime: Option<(Runtime, JoinHandle<ProcessExit>)>,
    pub(crate) disk: MemoryDisk,
    pub(crate) disk_is_bad: Arc<AtomicBool>,
    syncs_fail: bool,
    pub(crate) clocks: MachineClocks,
    /// The machine does nothing until this time, without noticing it.
    pub(crate) paused_until: Duration,
    /// Whether its monotonic clock stands still meanwhile.
    pub(crate) is_suspended: bool,
}

impl SimulatedMachine {
    pub(crate) fn new(number: MachineNumber) -> Self {
        let disk = MemoryDisk::default();
        Self {
            number,
            runtime: None,
            disk,
            disk_is_bad: Arc::default(),
            syncs_fail: false,
            clocks: MachineClocks::RIGHT,
            paused_until: Duration::ZERO,
            is_suspended: false,
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.runtime.is_some()
    }

    /// Starts the machine with one process.
    pub(crate) fn start(&mut self, process: impl Future<Output = ProcessExit> + Send + 'static) {
        assert!(self.runtime.is_none(), "machine {} is up", self.number);
        ambient::set_clocks(self.clocks);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without threads and sockets needs nothing that could lack");
        let process = runtime.spawn(process);
        self.runtime = Some((runtime, process));
    }

    /// Returns why the process stopped by itself, if it did. Call it once.
    pub(crate) fn exit(&mut self) -> Option<ProcessExit> {
        let (runtime, process) = self.runtime.as_mut().filter(|(_, process)| process.is_finished())?;
        // The panic hook reports panics.
        Some(runtime.block_on(process).unwrap_or(ProcessExit::Failed))
    }

    /// Runs another task on the machine; does nothing while it is down.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some((runtime, _)) = &self.runtime {
            runtime.spawn(work);
        }
    }

    /// Makes every sync of the disk fail.
    pub(crate) fn fail_syncs(&mut self) {
        self.disk.fail_syncs();
        self.syncs_fail = true;
        self.disk_is_bad.store(true, Ordering::Relaxed);
    }

    /// Fills the disk, or frees space.
    pub(crate) fn set_disk_full(&self, full: bool) {
        self.disk.set_full(full);
        self.disk_is_bad.store(full || self.syncs_fail, Ordering::Relaxed);
    }

    /// Runs the machine until a virtual time.
    pub(crate) fn run_until(&mut self, time: Duration) {
        let Some((runtime, _)) = self.runtime.as_ref().filter(|_| self.paused_until < time) else { return };
        ambient::set_clocks(self.clocks);
        runtime.block_on(async {
            let paused = self.paused_until.saturating_sub(ambient::true_elapsed());
            if std::mem::take(&mut self.is_suspended) {
                self.clocks.missed += paused;
                ambient::set_clocks(self.clocks);
            } else if !paused.is_zero() {
                // A machine that was paused sees its clock jump ahead.
                tokio::time::advance(paused).await;
            }
            sleep_until(Instant::now() + time.saturating_sub(ambient::true_elapsed())).await;
        });
    }

    /// Runs a future on the machine without advancing its time; `None` while it is down or suspended.
    pub(crate) fn look<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (runtime, _) = self.runtime.as_ref().filter(|_| self.paused_until <= ambient::elapsed())?;
        ambient::set_clocks(self.clocks);
        Some(runtime.block_on(work))
    }

    /// Crashes the machine.
    pub(crate) fn crash(&mut self, how: CrashKind, network: &SimulatedNetwork, random: &mut SplitMix) {
        // Replace the disk first: tasks dropped after this write to the discarded one.
        self.disk = self.disk.after_power_failure(|| how == CrashKind::Kill || random.chance(500));
        (self.disk_is_bad, self.syncs_fail) = (Arc::default(), false);
        network.disconnect(self.number);
        self.paused_until = Duration::ZERO;
        self.is_suspended = false;
        self.clocks.missed = Duration::ZERO;
        drop(self.runtime.take());
    }
}
