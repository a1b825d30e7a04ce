//! Adds up what the selects, the other processes and the slices of a plan report besides their series.

use crate::annotation::QueryAnnotations;
use crate::ast::Expr;
use crate::exec::{NodeStats, PartialResult};
use crate::pushdown::PushdownReport;

/// What happened to one node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NodeRun {
    /// Whether this process has evaluated it.
    pub(crate) is_here: bool,
    /// Whether its result was merged from those of other processes.
    pub(crate) is_merged: bool,
    pub(crate) stats: Option<NodeStats>,
    /// How many series it selected here.
    pub(crate) selected: Option<u64>,
    /// How many series it selected in other processes, at least.
    pub(crate) selected_elsewhere: u64,
}

/// The totals of a plan. Numbers of peers are not trusted, so sums saturate.
#[derive(Default)]
pub(crate) struct PlanTotals {
    /// The warnings of the storage.
    pub(crate) warnings: Vec<String>,
    pub(crate) annotations: QueryAnnotations,
    pub(crate) pushdown: PushdownReport,
    /// The series of all selects; of slices, those of the one that has the most.
    pub(crate) series: u64,
    pub(crate) remote_samples_read: u64,
    /// By node.
    pub(crate) nodes: Vec<NodeRun>,
    /// Whether a series lacks the external labels that the caller relies on.
    pub(crate) has_other_labels: bool,
    /// Whether a slice has found that its rows cannot be merged with those of other parts.
    pub(crate) is_unmergeable: bool,
}

impl PlanTotals {
    pub(crate) fn new(expr: &Expr) -> Self {
        Self { nodes: vec![NodeRun::default(); expr.nodes.len()], ..Self::default() }
    }

    /// Adds the response of another process.
    pub(crate) fn add_part(&mut self, part: PartialResult) {
        self.series = self.series.saturating_add(part.stats.series);
        self.remote_samples_read = self.remote_samples_read.saturating_add(part.stats.samples_read);
        self.warnings.extend(part.warnings);
        self.annotations.extend(part.annotations);
    }

    /// Adds the totals of other nodes.
    pub(crate) fn add_nodes(&mut self, other: Self) {
        let series = self.series.saturating_add(other.series);
        self.add_slice(other);
        self.series = series;
    }

    /// Adds the totals of the same nodes at other steps.
    pub(crate) fn add_slice(&mut self, other: Self) {
        self.series = self.series.max(other.series);
        self.remote_samples_read = self.remote_samples_read.saturating_add(other.remote_samples_read);
        self.warnings.extend(other.warnings);
        self.warnings.sort();
        self.warnings.dedup();
        self.annotations.extend(other.annotations);
        self.pushdown.runs.extend(other.pushdown.runs);
        self.has_other_labels |= other.has_other_labels;
        self.is_unmergeable |= other.is_unmergeable;
        for (node, other) in self.nodes.iter_mut().zip(other.nodes) {
            node.is_here |= other.is_here;
            node.is_merged |= other.is_merged;
            node.selected = node.selected.max(other.selected);
            node.selected_elsewhere = node.selected_elsewhere.max(other.selected_elsewhere);
            node.add_stats(other.stats);
        }
    }

    /// Adds the statistics of an evaluation, by node.
    pub(crate) fn add_stats(&mut self, stats: &[Option<NodeStats>]) {
        self.nodes.iter_mut().zip(stats).for_each(|(node, stats)| node.add_stats(*stats));
    }
}

impl NodeRun {
    /// Work adds up over slices, while memory is needed for one at a time.
    fn add_stats(&mut self, more: Option<NodeStats>) {
        let Some(more) = more else { return };
        let stats = self.stats.get_or_insert_default();
        stats.series = stats.series.max(more.series);
        stats.samples += more.samples;
        stats.samples_read += more.samples_read;
        stats.memory_bytes = stats.memory_bytes.max(more.memory_bytes);
        stats.result_bytes = stats.result_bytes.max(more.result_bytes);
        stats.wall += more.wall;
        stats.busy += more.busy;
    }
}
