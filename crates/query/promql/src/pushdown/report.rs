//! Reports which process evaluated which part of a query.

use crate::exec::PartialResult;
use crate::plan::NodeTask;

/// The parts of a query that other processes evaluated; empty when nothing was pushed down.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PushdownReport {
    /// In the order of partitions and times.
    pub runs: Vec<PushdownRun>,
}

/// The work of one evaluator.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PushdownRun {
    /// The name of the evaluator.
    pub owner: String,
    /// The nodes of the tree by index, and for each the first step and how many.
    pub nodes: Vec<(usize, usize, usize)>,
    /// Series selected, counted once for each distinct selector.
    pub series: u64,
    /// How many samples the evaluator decoded.
    pub samples_read: u64,
    /// Rows of the response.
    pub rows: u64,
    /// Bytes of the response; 0 if it was evaluated here.
    pub bytes: u64,
    /// How long it took, network included.
    pub seconds: f64,
}

impl PushdownRun {
    /// The owner name of parts that the engine evaluated itself, from raw samples.
    pub const HERE: &'static str = "here";

    pub(super) fn record_results(&mut self, tasks: &[NodeTask], parts: &[PartialResult]) {
        self.nodes = tasks.iter().map(|task| (task.node.index(), task.first, task.steps)).collect();
        for part in parts {
            self.series = self.series.saturating_add(part.stats.series);
            self.samples_read = self.samples_read.saturating_add(part.stats.samples_read);
            self.rows += part.rows();
        }
    }
}
