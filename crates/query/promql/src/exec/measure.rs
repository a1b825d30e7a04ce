//! Measures the nodes of a query, for explanations and statistics.

use std::time::{Duration, Instant};

use model::TimestampMs;
use parking_lot::Mutex;
use storage::Samples;

use super::QueryBudget;
use super::operands::{HeldResult, NodeResult};
use crate::plan::{NodePlan, StepGrid};

/// The cost of evaluating one node, without its operands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// Series of the result.
    pub series: u64,
    /// Samples of the result; a histogram counts as several.
    pub samples: u64,
    /// How many samples were decoded from storage.
    pub samples_read: u64,
    /// Bytes reserved while it was evaluated.
    pub memory_bytes: u64,
    /// Bytes of the result.
    pub result_bytes: u64,
    /// Elapsed wall-clock time.
    pub wall: Duration,
    /// The time that all workers together spent on it.
    pub busy: Duration,
}

/// The measurements of a whole query.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueryMeasurements {
    /// The statistics by node; `None` for nodes that were not evaluated separately.
    pub(crate) nodes: Vec<Option<NodeStats>>,
    /// By step of the query: the samples that selectors looked at. Empty unless they were to be counted.
    pub(crate) step_samples: Vec<u64>,
}

/// Counts the samples that selectors look at, by step of the query.
///
/// An instant selector looks at one sample per series and step, a range selector at all of its window, as in
/// Prometheus. Samples of a step-invariant node count at each step; those of a subquery count at the last.
#[derive(Debug)]
pub(super) struct StepSamples {
    query: StepGrid,
    counts: Mutex<Vec<u64>>,
}

impl StepSamples {
    pub(super) fn new(query: StepGrid) -> Self {
        Self { query, counts: Mutex::new(vec![0; query.steps]) }
    }

    pub(super) fn into_counts(self) -> Vec<u64> {
        self.counts.into_inner()
    }

    /// Counts the samples of a series that the steps of a selector look at.
    pub(super) fn count(&self, selector: &NodePlan, samples: &Samples) {
        let NodePlan { grid, reference, is_ranged, .. } = selector;
        let before = |time_ms: TimestampMs| samples.timestamps.partition_point(|time| *time <= time_ms);
        let seen = |step: usize| {
            let end_ms = reference.window_end(grid.time(step));
            let seen = before(end_ms) - before(end_ms.saturating_sub(reference.range_ms));
            if *is_ranged { seen as u64 } else { seen.min(1) as u64 }
        };
        self.add(*grid, &(0..grid.steps).map(seen).collect::<Vec<_>>());
    }

    fn add(&self, grid: StepGrid, seen: &[u64]) {
        let mut counts = self.counts.lock();
        if grid == self.query {
            counts.iter_mut().zip(seen).for_each(|(count, seen)| *count += seen);
        } else if let [seen] = seen {
            counts.iter_mut().for_each(|count| *count += seen);
        } else if let Some(last) = counts.last_mut() {
            *last += seen.iter().sum::<u64>();
        }
    }
}

/// Measures the evaluation of one node.
pub(super) struct NodeClock<'a> {
    budget: &'a QueryBudget,
    began: Instant,
    samples_read: u64,
    busy: Duration,
}

impl<'a> NodeClock<'a> {
    pub(super) fn start(budget: &'a QueryBudget) -> Self {
        Self { budget, began: Instant::now(), samples_read: budget.samples_read(), busy: budget.busy() }
    }

    /// Returns the cost of the evaluation, given its result.
    pub(super) fn stop(self, result: &HeldResult) -> NodeStats {
        let wall = self.began.elapsed();
        let HeldResult { data, samples, memory } = result;
        let (series, samples) = match data {
            NodeResult::Scalar(values) => (0, values.len()),
            NodeResult::Vector(vector) | NodeResult::Subquery(vector, _) => (vector.series.len(), *samples),
            NodeResult::Folded { series, .. } => (series.len(), *samples),
            NodeResult::Stored(series) => (series.len(), 0),
            NodeResult::Text(_) => (0, 0),
        };
        NodeStats {
            series: series as u64,
            samples: samples as u64,
            samples_read: self.budget.samples_read() - self.samples_read,
            memory_bytes: memory.peak(),
            result_bytes: memory.bytes(),
            wall,
            busy: wall.max(self.budget.busy() - self.busy),
        }
    }
}
