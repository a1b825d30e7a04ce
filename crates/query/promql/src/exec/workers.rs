//! Chooses the threads that evaluate a plan. Waking another thread takes longer than a query of a few series does.

use storage::SeriesSet;

use super::partial::NodePieces;
use crate::ast::{Expr, NodeKind};
use crate::function::FunctionKind;
use crate::plan::QueryPlan;

/// The longest work that an async thread evaluates itself, as estimated with the costs below.
const INLINE_NANOS_MAX: usize = 1_000_000;
/// The longest work that one thread evaluates alone. Sharing it would take more processor time than it saves in waiting.
const THREAD_NANOS_MAX: usize = 5_000_000;
/// Cost of a row in one node: its labels, above all.
const ROW_NANOS: usize = 200;
/// Cost of one step of a row in one node.
const CELL_NANOS: usize = 4;
/// Cost of decoding a sample.
const SAMPLE_NANOS: usize = 5;
/// Cost of a sample in each window that contains it.
const WINDOW_SAMPLE_NANOS: usize = 2;
/// Cost of a byte of input; this is what counts large histograms and labels.
const BYTE_NANOS: usize = 1;

/// The threads that do some work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EvalWorkers {
    /// The async thread that has the work. It must not wait for the CPU pool.
    Caller,
    /// One thread of the query's pool.
    Thread,
    /// A thread of the query's pool, and its helpers.
    Pool,
}

impl EvalWorkers {
    /// Chooses for a plan, by its selected series and the nodes that others have evaluated. Takes constant time for large ones.
    pub(crate) fn for_plan(
        expr: &Expr,
        plan: &QueryPlan,
        sets: &[SeriesSet],
        pushed_down: &[NodePieces],
    ) -> Self {
        Self::for_nanos(estimate_nanos(expr, plan, sets, pushed_down).unwrap_or(usize::MAX))
    }

    /// Chooses for decoding all samples of some series.
    pub(crate) fn for_reading(set: &SeriesSet) -> Self {
        let samples: usize = set.series.iter().map(|series| series.samples.sample_count_max()).sum();
        let bytes = set.memory.as_ref().map_or(0, |memory| memory.bytes() as usize);
        Self::for_nanos(
            set.series.len() * ROW_NANOS + samples.saturating_mul(SAMPLE_NANOS) + bytes * BYTE_NANOS,
        )
    }

    /// Chooses for encoding or copying this many bytes.
    pub(crate) fn for_bytes(bytes: u64) -> Self {
        Self::for_nanos((bytes as usize).saturating_mul(BYTE_NANOS))
    }

    fn for_nanos(nanos: usize) -> Self {
        if nanos <= INLINE_NANOS_MAX {
            Self::Caller
        } else if nanos <= THREAD_NANOS_MAX {
            Self::Thread
        } else {
            Self::Pool
        }
    }

    /// Returns the fewest items that a parallel iterator may give to one worker; without the pool, all of them.
    pub(super) fn items_min(self, of_pool: usize) -> usize {
        if self == Self::Pool { of_pool } else { usize::MAX }
    }
}

/// Returns about how long an evaluation takes at most; `None` when it is long, or cannot be estimated from its size.
fn estimate_nanos(
    expr: &Expr,
    plan: &QueryPlan,
    sets: &[SeriesSet],
    pushed_down: &[NodePieces],
) -> Option<usize> {
    let tables = || pushed_down.iter().flat_map(|node| &node.pieces).map(|piece| &piece.table);
    let selected: usize = sets.iter().map(|set| set.series.len()).sum();
    let rows = 1 + selected + tables().map(|table| table.row_count()).sum::<usize>();
    if rows > THREAD_NANOS_MAX / ROW_NANOS {
        return None;
    }
    let series = sets.iter().flat_map(|set| &set.series);
    let samples: usize = series.map(|series| series.samples.sample_count_max()).sum();
    let set_bytes = sets.iter().filter_map(|set| set.memory.as_ref()).map(|memory| memory.bytes());
    let bytes: u64 = set_bytes.chain(tables().map(|table| table.size_bytes())).sum();
    let mut nanos = (bytes as usize).checked_mul(BYTE_NANOS)?;
    for (id, node) in expr.nodes() {
        let node_plan = &plan[id];
        let grid = node_plan.grid;
        let sample_nanos = match &node.kind {
            _ if !node_plan.is_wanted => 0,
            // Windows over steps multiply, and a pattern may take long to compile.
            NodeKind::Subquery(_) => return None,
            NodeKind::Call(function, _) if function.kind == FunctionKind::LabelReplace => return None,
            NodeKind::Selector(_) => SAMPLE_NANOS,
            NodeKind::Range(..) => {
                let windows = node_plan.reference.range_ms.checked_div(grid.step_ms).unwrap_or(0);
                WINDOW_SAMPLE_NANOS * grid.steps.min(windows as usize + 1)
            }
            _ => 0,
        };
        let row_nanos = grid.steps.checked_mul(CELL_NANOS)?.checked_add(ROW_NANOS)?;
        nanos = nanos.checked_add(rows.checked_mul(row_nanos)?)?;
        nanos = nanos.checked_add(samples.checked_mul(sample_nanos)?)?;
    }
    Some(nanos)
}
