//! The meter lets an operator reserve memory before it allocates, count samples, add annotations, and see
//! whether the query was stopped.
//!
//! Each node has a meter of its own. The node's charges add up until it is evaluated; then only the size of its
//! result stays reserved.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use storage::{MemoryReservation, WorkPool};

use super::note::{EvalNote, EvalNotes};
use super::workers::EvalWorkers;
use super::{QueryBudget, RaisedSteps};
use crate::annotation::{AnnotationLevel, AnnotationLocation, QueryAnnotations};
use crate::ast::{NodeId, PositionRange};
use crate::error::QueryError;

/// How much more than it uses a [`BlockMemory`] reserves at most.
const AHEAD_BYTES_MAX: u64 = 16 << 10;

/// Counts the memory and samples of one node, and collects its annotations. Shared by all workers of the node.
pub(super) struct Meter<'a> {
    node: NodeId,
    budget: &'a QueryBudget,
    /// The threads that may work on the node.
    pub(super) workers: EvalWorkers,
    memory: Mutex<MemoryReservation>,
    annotations: Mutex<QueryAnnotations>,
    is_unmergeable: AtomicBool,
}

/// The final state of a meter after its node is evaluated.
pub(super) struct MeterReading {
    /// The reservation for the result; its peak is that of the evaluation.
    pub(super) memory: MemoryReservation,
    pub(super) annotations: QueryAnnotations,
    /// Set by [`Meter::note_unmergeable`].
    pub(super) is_unmergeable: bool,
}

impl<'a> Meter<'a> {
    pub(super) fn new(node: NodeId, budget: &'a QueryBudget, workers: EvalWorkers) -> Self {
        Self {
            node,
            budget,
            workers,
            memory: Mutex::new(budget.memory.empty()),
            annotations: Mutex::default(),
            is_unmergeable: AtomicBool::new(false),
        }
    }

    /// Keeps the reservation for the result, and releases all other charges.
    pub(super) fn finish(self, result_bytes: u64) -> Result<MeterReading, QueryError> {
        let mut memory = self.memory.into_inner();
        memory.resize(result_bytes)?;
        Ok(MeterReading {
            memory,
            annotations: self.annotations.into_inner(),
            is_unmergeable: self.is_unmergeable.into_inner(),
        })
    }

    /// Returns all that is charged.
    pub(super) fn into_memory(self) -> MemoryReservation {
        self.memory.into_inner()
    }

    /// Fails when the query was stopped.
    pub(super) fn check(&self) -> Result<(), QueryError> {
        self.budget.check()
    }

    pub(super) fn work_pool(&self) -> WorkPool {
        self.budget.work_pool()
    }

    /// Runs work whose parallel iterators use the helpers of the query's pool, if it is large enough for them.
    pub(super) fn divide<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        if self.workers == EvalWorkers::Pool { self.work_pool().divide(work) } else { work() }
    }

    /// Reserves bytes, before they are allocated.
    pub(super) fn charge(&self, bytes: usize) -> Result<(), QueryError> {
        Ok(self.memory.lock().grow(bytes as u64)?)
    }

    /// Releases bytes that were charged and are freed before the node ends.
    pub(super) fn give_back(&self, bytes: usize) {
        self.memory.lock().shrink(bytes as u64);
    }

    /// Returns a guard for the memory that one worker holds while it works on a block.
    pub(super) fn block_memory(&self) -> MemoryReservation {
        self.budget.memory.empty()
    }

    /// Adds the memory of a block's result to the node's reservation.
    pub(super) fn keep_block(&self, block: MemoryReservation) {
        self.memory.lock().absorb(block);
    }

    /// Fails when rows that store this many steps in all are too large for the query's sample limit.
    pub(super) fn check_cells(&self, cells: usize) -> Result<(), QueryError> {
        self.budget.cells(cells)
    }

    /// Counts samples that are held from now on, and fails when the query holds too many.
    pub(super) fn hold(&self, samples: usize) -> Result<(), QueryError> {
        self.budget.hold(samples)
    }

    /// Releases samples that were held.
    pub(super) fn release(&self, samples: usize) {
        self.budget.release(samples);
    }

    /// Counts decoded samples, and fails when they are too many.
    pub(super) fn count_read(&self, samples: usize) -> Result<(), QueryError> {
        self.budget.read(samples)
    }

    /// Adds the time that a worker spent on a block.
    pub(super) fn worked(&self, time: Duration) {
        self.budget.worked(time);
    }

    pub(super) fn warn(&self, span: PositionRange, text: impl Into<String>) {
        self.annotate(AnnotationLevel::Warning, span, text.into());
    }

    pub(super) fn info(&self, span: PositionRange, text: impl Into<String>) {
        self.annotate(AnnotationLevel::Info, span, text.into());
    }

    /// Adds the info that counts of buckets were raised, and keeps its steps.
    pub(super) fn note_raised(&self, span: PositionRange, steps: RaisedSteps) {
        self.annotations.lock().add_raised(AnnotationLocation { node: self.node, span }, steps);
    }

    /// Adds a note about a metric, where its text names one.
    pub(super) fn note(&self, span: PositionRange, note: EvalNote, metric: &str) {
        self.annotate(note.level(), span, note.text(metric));
    }

    pub(super) fn notes(&self, span: PositionRange, notes: EvalNotes, metric: &str) {
        notes.0.into_iter().for_each(|note| self.note(span, note, metric));
    }

    fn annotate(&self, level: AnnotationLevel, span: PositionRange, text: String) {
        self.annotations.lock().add(level, text, AnnotationLocation { node: self.node, span });
    }

    /// Marks the result as not mergeable with those of other parts of the series, where the query is evaluated in
    /// parts.
    pub(super) fn note_unmergeable(&self) {
        self.is_unmergeable.store(true, Ordering::Relaxed);
    }
}

/// The memory of a result that one worker builds row by row. It reserves ahead, since all workers share the counters.
pub(super) struct BlockMemory<'a> {
    meter: &'a Meter<'a>,
    reserved: MemoryReservation,
    used_bytes: u64,
}

impl<'a> BlockMemory<'a> {
    pub(super) fn new(meter: &'a Meter<'a>) -> Self {
        Self { meter, reserved: meter.block_memory(), used_bytes: 0 }
    }

    /// Reserves bytes, before they are allocated.
    #[inline]
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), QueryError> {
        self.used_bytes = self.used_bytes.saturating_add(bytes as u64);
        if self.used_bytes > self.reserved.bytes() {
            self.reserved.resize(self.used_bytes.saturating_add(AHEAD_BYTES_MAX.min(self.used_bytes / 4)))?;
        }
        Ok(())
    }

    /// Adds the bytes in use to the node's reservation.
    pub(super) fn keep(mut self) {
        self.reserved.shrink(self.reserved.bytes().saturating_sub(self.used_bytes));
        self.meter.keep_block(self.reserved);
    }
}
