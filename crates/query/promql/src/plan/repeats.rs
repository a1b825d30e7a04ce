//! Finds the subexpressions that a query repeats: the same operations on the same selects at the same steps.
//!
//! The plan only marks them. Whether work is saved is decided where it would be done, since one occurrence may be evaluated as a part of
//! a pushed-down node and another one here: `pushdown::repeats` asks for equal nodes once, and `exec::repeats` evaluates them once.

use std::collections::HashMap;

use model::{MatchOp, TimestampMs};

use super::{NodePlan, QueryPlan, StepGrid, TimeReference};
use crate::ast::{
    AggregateExpr, AggregateOp, BinaryExpr, BinaryOp, Expr, NodeId, NodeKind, RangeMode, UnaryOp, ValueType,
    VectorMatching,
};
use crate::function::FunctionKind;

/// Is equal for nodes that have the same result, also in the plan of a part, where equal nodes may have different steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ResultIdentity {
    first_equal: NodeId,
    start_ms: TimestampMs,
    steps: usize,
    end_ms: TimestampMs,
}

/// What a node does, without its operands and its position. Floats are compared by their bits, and durations in [`NodeKey`].
#[derive(PartialEq, Eq, Hash)]
enum Operation<'a> {
    Number(u64),
    String(&'a [u8]),
    Identity,
    Negation,
    Binary {
        op: BinaryOp,
        return_bool: bool,
        cardinality: u8,
        on: bool,
        labels: &'a [String],
        include: &'a [String],
        fills: [Option<u64>; 2],
    },
    Aggregate(AggregateOp, &'a [String], bool),
    Call(FunctionKind),
    /// The select is not enough: `absent` and `info` read the matchers as they are written.
    Selector(Vec<(&'a str, MatchOp, &'a str)>),
    Range,
    Subquery,
}

impl<'a> Operation<'a> {
    fn from_kind(kind: &'a NodeKind) -> Self {
        match kind {
            NodeKind::Number(value) | NodeKind::Duration(value) => Self::Number(value.to_bits()),
            NodeKind::String(bytes) => Self::String(bytes),
            NodeKind::Paren(_) | NodeKind::Unary(UnaryOp::Plus, _) => Self::Identity,
            NodeKind::Unary(UnaryOp::Minus, _) => Self::Negation,
            NodeKind::Binary(binary) => Self::from_binary(binary),
            NodeKind::Aggregate(aggregate) => {
                let AggregateExpr { op, grouping, without, expr: _, param: _ } = &**aggregate;
                Self::Aggregate(*op, grouping, *without)
            }
            NodeKind::Call(function, _) => Self::Call(function.kind),
            NodeKind::Selector(selector) => Self::Selector(
                selector.matchers.iter().map(|one| (&*one.name, one.op, &*one.value)).collect(),
            ),
            NodeKind::Range(..) => Self::Range,
            NodeKind::Subquery(_) => Self::Subquery,
        }
    }

    /// All fields are named here, so that a new one cannot be forgotten.
    fn from_binary(binary: &'a BinaryExpr) -> Self {
        let BinaryExpr { op, return_bool, matching, op_span: _, lhs: _, rhs: _ } = binary;
        let VectorMatching { cardinality, on, labels, include, fill_left, fill_right } = matching;
        Self::Binary {
            op: *op,
            return_bool: *return_bool,
            cardinality: *cardinality as u8,
            on: *on,
            labels,
            include,
            fills: [fill_left.map(f64::to_bits), fill_right.map(f64::to_bits)],
        }
    }
}

/// Everything that the result of a node depends on.
#[derive(PartialEq, Eq, Hash)]
struct NodeKey<'a> {
    operation: Operation<'a>,
    /// For each operand, the first node that is equal to it.
    operands: Vec<NodeId>,
    select: Option<usize>,
    grids: [(TimestampMs, i64, usize); 2],
    end_ms: TimestampMs,
    at_ms: Option<TimestampMs>,
    offset_ms: i64,
    range_ms: i64,
    mode: Option<&'static str>,
    is_inlined: bool,
    counts_only: bool,
}

impl<'a> NodeKey<'a> {
    fn new(kind: &'a NodeKind, plan: &NodePlan, operands: Vec<NodeId>) -> Self {
        let NodePlan { grid, operand_grid, end_ms, reference, is_inlined, counts_only, select, .. } = *plan;
        let TimeReference { at_ms, offset_ms, range_ms, mode, .. } = reference;
        Self {
            operation: Operation::from_kind(kind),
            operands,
            select,
            grids: [grid, operand_grid]
                .map(|StepGrid { start_ms, step_ms, steps }| (start_ms, step_ms, steps)),
            end_ms,
            at_ms,
            offset_ms,
            range_ms,
            mode: mode.map(RangeMode::as_str),
            is_inlined,
            counts_only,
        }
    }
}

impl QueryPlan {
    /// Sets [`NodePlan::first_equal`] in the plan of a whole query.
    pub(super) fn mark_repeats(&mut self, expr: &Expr) {
        // Most queries use no select twice, and so repeat nothing.
        if self.nodes.iter().filter(|node| node.select.is_some()).count() == self.selects.len() {
            return;
        }
        let mut known: HashMap<NodeKey<'_>, NodeId> = HashMap::new();
        let mut firsts: Vec<NodeId> = Vec::with_capacity(expr.nodes.len());
        let mut reads_series: Vec<bool> = Vec::with_capacity(expr.nodes.len());
        for (id, node) in expr.nodes() {
            let mut operands = Vec::new();
            node.for_each_child(|child| operands.push(firsts[child.index()]));
            let reads =
                self[id].select.is_some() || operands.iter().any(|operand| reads_series[operand.index()]);
            let first = *known.entry(NodeKey::new(&node.kind, &self[id], operands)).or_insert(id);
            let has_result = matches!(expr.type_of(id), ValueType::Vector | ValueType::Scalar)
                && !self[expr.unwrap_parens(id)].is_inlined;
            self[id].first_equal = (first != id && reads && has_result).then_some(first);
            firsts.push(first);
            reads_series.push(reads);
        }
    }

    pub(crate) fn has_repeats(&self) -> bool {
        self.nodes.iter().any(|node| node.first_equal.is_some())
    }

    pub(crate) fn result_identity(&self, id: NodeId) -> ResultIdentity {
        let NodePlan { first_equal, grid, end_ms, .. } = self[id];
        ResultIdentity {
            first_equal: first_equal.unwrap_or(id),
            start_ms: grid.start_ms,
            steps: grid.steps,
            end_ms,
        }
    }
}
