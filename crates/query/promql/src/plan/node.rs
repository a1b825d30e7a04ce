//! The plan of one node, and the part that follows from the query alone: which nodes their parents evaluate,
//! and which have the same value at all steps.

use model::TimestampMs;

use super::intervals::{self, IntervalRequest};
use super::{StepGrid, TimeReference, counts};
use crate::ast::{Expr, NodeId, NodeKind};
use crate::function::FunctionKind;

/// How one node is evaluated.
#[derive(Clone, Debug)]
pub(crate) struct NodePlan {
    /// The steps at which it is evaluated.
    pub(crate) grid: StepGrid,
    /// The end of the query or subquery around it; the last step may be before that.
    pub(crate) end_ms: TimestampMs,
    /// The steps for which it needs its operands: those of `grid`, except for a subquery.
    pub(crate) operand_grid: StepGrid,
    /// How the times of samples follow from the steps; of selectors, ranges, subqueries and calls of `info`.
    pub(crate) reference: TimeReference,
    /// Whether its value is the same at all steps.
    pub(crate) is_step_invariant: bool,
    /// Whether its parent evaluates it.
    pub(crate) is_inlined: bool,
    /// Whether it is evaluated here, and not by other processes.
    pub(crate) is_wanted: bool,
    /// Whether it is the selector of a range.
    pub(crate) is_ranged: bool,
    /// Whether it is the selector of a range whose function was evaluated in slices. Its series then hold the results.
    pub(crate) has_results: bool,
    /// Whether it needs only counts and sums of the histograms that it selects.
    pub(crate) counts_only: bool,
    /// Which of the plan's `selects` has its series.
    pub(crate) select: Option<usize>,
    /// The first node with the same result, if that is an earlier one. Only for scalars and vectors that are made from series, and
    /// that their parent does not evaluate.
    pub(crate) first_equal: Option<NodeId>,
    pub(super) intervals: IntervalRequest,
}

/// Returns the node plans that follow from the query alone. Parents evaluate these nodes: selectors under a range
/// and directly under `timestamp`, and under aggregations that fold, selectors and functions of range selectors.
pub(super) fn plans(expr: &Expr, query: StepGrid, query_end_ms: TimestampMs) -> Vec<NodePlan> {
    let node = |(is_step_invariant, counts_only)| NodePlan {
        grid: query,
        end_ms: query_end_ms,
        operand_grid: query,
        reference: TimeReference::default(),
        is_step_invariant,
        is_inlined: false,
        is_wanted: true,
        is_ranged: false,
        has_results: false,
        counts_only,
        select: None,
        first_equal: None,
        intervals: IntervalRequest::LAST,
    };
    let mut nodes: Vec<NodePlan> = invariant(expr).into_iter().zip(counts::mark(expr)).map(node).collect();
    for (_, node) in expr.nodes() {
        match &node.kind {
            NodeKind::Range(selector, _) => {
                nodes[selector.index()].is_inlined = true;
                nodes[selector.index()].is_ranged = true;
            }
            NodeKind::Call(function, args)
                if matches!(function.kind, FunctionKind::Timestamp | FunctionKind::StartTimestamp) =>
            {
                let inner = expr.unwrap_parens(args[0]);
                nodes[inner.index()].is_inlined = matches!(expr.node(inner).kind, NodeKind::Selector(_));
            }
            NodeKind::Aggregate(aggregate) if aggregate.op.folds() => {
                let inner = expr.unwrap_parens(aggregate.expr);
                nodes[inner.index()].is_inlined |= streams(expr, inner);
            }
            _ => {}
        }
    }
    intervals::mark(expr, &mut nodes);
    nodes
}

/// Returns whether a node reads samples of a selector and nothing else, one series at a time.
fn streams(expr: &Expr, id: NodeId) -> bool {
    match &expr.node(id).kind {
        NodeKind::Selector(_) => true,
        NodeKind::Call(function, args) if function.kind != FunctionKind::AbsentOverTime => {
            let is_range =
                |arg: &NodeId| matches!(expr.node(expr.unwrap_parens(*arg)).kind, NodeKind::Range(..));
            args.iter().any(is_range)
        }
        _ => false,
    }
}

/// Marks the nodes whose value is the same at every step.
fn invariant(expr: &Expr) -> Vec<bool> {
    let mut invariant: Vec<bool> = Vec::with_capacity(expr.nodes.len());
    for (_, node) in expr.nodes() {
        let fixed = match &node.kind {
            NodeKind::Number(_) | NodeKind::Duration(_) | NodeKind::String(_) => true,
            NodeKind::Selector(selector) => selector.at.is_some(),
            NodeKind::Subquery(subquery) => subquery.at.is_some(),
            NodeKind::Call(function, args) => {
                !depends_on_time(function.kind) && args.iter().all(|arg| invariant[arg.index()])
            }
            _ => {
                let mut all = true;
                node.for_each_child(|child| all &= invariant[child.index()]);
                all
            }
        };
        invariant.push(fixed);
    }
    invariant
}

fn depends_on_time(kind: FunctionKind) -> bool {
    use FunctionKind as K;
    matches!(
        kind,
        K::DaysInMonth
            | K::DayOfMonth
            | K::DayOfWeek
            | K::DayOfYear
            | K::Hour
            | K::Info
            | K::Minute
            | K::Month
            | K::Year
            | K::PredictLinear
            | K::Time
            | K::Timestamp
    )
}
