//! The plan of a query in words and numbers: what is evaluated, on which steps, by which process, from which series;
//! and, when the query was run, the cost of each part. [`crate::PushdownReport`] says what other processes evaluated.
//!
//! The tree is a list, leaves first, whose entries name their children by index: queries may be deeper than JSON readers
//! like to go.

use model::TimestampMs;
use storage::ClusterRead;

use crate::ast::{Expr, NodeId, NodeKind, UnaryOp};
use crate::engine::NodeRun;
use crate::exec::NodeStats;
use crate::plan::{NodePlan, QueryPlan};

/// How a query is or was evaluated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QueryExplanation {
    /// The nodes, children before their parents; the root is the last.
    pub nodes: Vec<ExplainedNode>,
    /// The requests to the storage, equal ones once.
    pub selects: Vec<ExplainedSelect>,
    /// Each cluster's part in the query, when it was run over several clusters.
    pub clusters: Vec<ClusterRead>,
}

/// The component that evaluates a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvaluatedBy {
    /// The engine, as a step of its own.
    Engine,
    /// Its parent, series by series.
    Parent,
    /// The evaluators that hold the samples; the engine merges.
    Storage,
    /// The evaluators that hold the samples, as a part of a node above.
    StorageWithin,
}

/// One node of the plan.
#[derive(Clone, Debug, PartialEq)]
pub struct ExplainedNode {
    /// The kind of the node.
    pub kind: &'static str,
    /// Its operator or function; empty where the kind says all.
    pub name: String,
    /// Its position in the query: first byte, and the byte after the last.
    pub span: (usize, usize),
    /// Its operands, by index.
    pub children: Vec<usize>,
    /// The first step, ms.
    pub start_ms: TimestampMs,
    /// The distance of steps, ms; 0 when there is one.
    pub step_ms: i64,
    /// How many steps.
    pub steps: usize,
    /// Whether its value is the same at all steps, and so evaluated once.
    pub is_step_invariant: bool,
    /// Process that evaluates the node.
    pub by: EvaluatedBy,
    /// For selectors and calls of `info`: the index of the select that it reads.
    pub select: Option<usize>,
    /// The index of an earlier node with the same result. As a rule, only one of them is evaluated.
    pub same_as: Option<usize>,
    /// The cost of its evaluation, when it was a step of its own in a query that was run.
    pub stats: Option<NodeStats>,
}

/// A request to the storage.
#[derive(Clone, Debug, PartialEq)]
pub struct ExplainedSelect {
    /// The matchers, as a selector.
    pub selector: String,
    /// First ms needed.
    pub start_ms: TimestampMs,
    /// Last ms needed.
    pub end_ms: TimestampMs,
    /// The nodes that use it, by index.
    pub nodes: Vec<usize>,
    /// How many series it yielded, when it was run here.
    pub series: Option<u64>,
}

impl QueryExplanation {
    /// Explains a plan that was not run.
    pub(crate) fn from_plan(expr: &Expr, plan: &QueryPlan) -> Self {
        let nodes: Vec<ExplainedNode> = expr.nodes().map(|(id, _)| explained(expr, plan, id)).collect();
        let select = |request: &storage::SelectRequest| {
            let matchers: Vec<String> = request.matchers.iter().map(ToString::to_string).collect();
            ExplainedSelect {
                selector: format!("{{{}}}", matchers.join(",")),
                start_ms: request.range.start,
                end_ms: request.range.end,
                nodes: Vec::new(),
                series: None,
            }
        };
        let mut selects: Vec<ExplainedSelect> = plan.selects.iter().map(select).collect();
        for (id, node) in nodes.iter().enumerate() {
            if let Some(select) = node.select.and_then(|select| selects.get_mut(select)) {
                select.nodes.push(id);
            }
        }
        Self { nodes, selects, clusters: Vec::new() }
    }

    /// Marks all nodes as evaluated by other processes.
    pub(crate) fn elsewhere(mut self) -> Self {
        self.nodes.iter_mut().for_each(|node| node.by = EvaluatedBy::StorageWithin);
        self.nodes.last_mut().into_iter().for_each(|root| root.by = EvaluatedBy::Storage);
        self
    }

    /// Adds what happened to each node in a run.
    pub(crate) fn with_run(mut self, runs: &[NodeRun]) -> Self {
        for (node, run) in self.nodes.iter_mut().zip(runs) {
            node.stats = run.stats;
            if run.is_merged {
                node.by = EvaluatedBy::Storage;
            } else if !run.is_here {
                node.by = EvaluatedBy::StorageWithin;
            } else if let Some(select) = node.select {
                self.selects[select].series = run.selected;
            }
        }
        self
    }
}

fn explained(expr: &Expr, plan: &QueryPlan, id: NodeId) -> ExplainedNode {
    let node = expr.node(id);
    let (kind, name) = match &node.kind {
        NodeKind::Number(_) | NodeKind::Duration(_) => ("number", String::new()),
        NodeKind::String(_) => ("string", String::new()),
        NodeKind::Paren(_) => ("parentheses", String::new()),
        NodeKind::Unary(op, _) => ("unary operator", if *op == UnaryOp::Plus { "+" } else { "-" }.to_owned()),
        NodeKind::Binary(binary) => ("binary operator", binary.op.to_string()),
        NodeKind::Aggregate(aggregate) => ("aggregation", aggregate.op.to_string()),
        NodeKind::Call(function, _) => ("function", function.name.to_owned()),
        NodeKind::Selector(_) => ("selector", String::new()),
        NodeKind::Range(..) => ("range selector", String::new()),
        NodeKind::Subquery(_) => ("subquery", String::new()),
    };
    let mut children = Vec::new();
    node.for_each_child(|child| children.push(child.index()));
    let NodePlan { grid, is_step_invariant, is_inlined, select, first_equal, .. } = plan[id];
    ExplainedNode {
        kind,
        name,
        span: (node.span.start as usize, node.span.end as usize),
        children,
        start_ms: grid.start_ms,
        step_ms: grid.step_ms,
        steps: grid.steps,
        is_step_invariant,
        by: if is_inlined { EvaluatedBy::Parent } else { EvaluatedBy::Engine },
        select,
        same_as: first_equal.map(NodeId::index),
        stats: None,
    }
}
