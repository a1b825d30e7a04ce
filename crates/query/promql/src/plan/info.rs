//! Plans the data that `info()` reads besides its operand: the info metrics, at the operand's times.
//!
//! Which info series meets which base series is known only when both are there. All that is known before are the matchers
//! on the metric and its data labels, and conditions on the identifying labels that every base series satisfies.

use std::collections::HashSet;

use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher, TimestampMs};

use super::{QueryPlan, TimeReference};
use crate::ast::{Expr, NodeId, NodeKind, ValueType};
use crate::function::FunctionKind;

/// The labels that tie an info series to the series it describes.
pub(crate) const IDENTIFYING: [&str; 2] = ["instance", "job"];
/// The default metric when none is named.
const METRIC_DEFAULT: &str = "target_info";
/// The metrics to select when the matchers only exclude names.
const METRICS_UNLESS_EXCLUDED: &str = ".+_info";

/// Returns the conditions of a call's second argument, those on the name among them.
pub(crate) fn data_matchers<'a>(expr: &'a Expr, args: &[NodeId]) -> &'a [Matcher] {
    match args.get(1).map(|arg| &expr.node(*arg).kind) {
        Some(NodeKind::Selector(selector)) => &selector.matchers,
        _ => &[],
    }
}

/// Returns the conditions on the name of the info metrics of a call.
pub(crate) fn name_matchers(expr: &Expr, args: &[NodeId]) -> Vec<Matcher> {
    let on_name = data_matchers(expr, args).iter().filter(|matcher| *matcher.name == *METRIC_NAME);
    let mut names: Vec<Matcher> = on_name.cloned().collect();
    if names.is_empty() {
        names.push(Matcher::equal(METRIC_NAME, METRIC_DEFAULT));
    } else if names.iter().all(Matcher::is_negative) {
        let default = Matcher::new(MatchOp::Regex, METRIC_NAME, METRICS_UNLESS_EXCLUDED);
        names.push(default.expect("the pattern is valid"));
    }
    names
}

/// Returns the matchers to select for a call.
pub(super) fn matchers(expr: &Expr, args: &[NodeId]) -> Vec<Matcher> {
    let mut matchers = name_matchers(expr, args);
    let data = data_matchers(expr, args).iter().filter(|matcher| *matcher.name != *METRIC_NAME);
    matchers.extend(data.cloned());
    // A selector's matchers on the identifying labels also hold for the info series, which have the same values.
    if let NodeKind::Selector(base) = &expr.node(expr.unwrap_parens(args[0])).kind {
        let identifying = base.matchers.iter().filter(|matcher| IDENTIFYING.contains(&&*matcher.name));
        matchers.extend(identifying.cloned());
    }
    matchers
}

/// The calls of `info` in a tree.
pub(super) struct InfoCalls {
    /// Call and arguments.
    pub(super) calls: Vec<(NodeId, Vec<NodeId>)>,
    /// The second arguments, which select nothing by themselves.
    pub(super) data_selectors: HashSet<NodeId>,
    /// By node, when there is a call: whether it yields series.
    yields_series: Vec<bool>,
}

impl InfoCalls {
    pub(super) fn find(expr: &Expr) -> Self {
        let mut calls = Vec::new();
        for (id, node) in expr.nodes() {
            match &node.kind {
                NodeKind::Call(function, args) if function.kind == FunctionKind::Info => {
                    calls.push((id, args.clone()));
                }
                _ => {}
            }
        }
        let data_selectors = calls.iter().filter_map(|(_, args)| args.get(1).copied()).collect();
        let yields_series = if calls.is_empty() { Vec::new() } else { yields_series(expr) };
        Self { calls, data_selectors, yields_series }
    }

    /// Returns how the times of the info series follow from those of the call: as those of the operand's selectors do,
    /// through all subqueries around them. Where these differ, or some series come from no selector, the time is the call's
    /// own.
    pub(super) fn reference(&self, expr: &Expr, operand: NodeId, plan: &QueryPlan) -> TimeReference {
        let own = TimeReference { range_ms: plan.lookback_ms, ..TimeReference::default() };
        let mut found: Option<TimeReference> = None;
        let mut open = vec![(operand, own)];
        while let Some((id, outer)) = open.pop() {
            let node = expr.node(id);
            let here = match node.kind {
                NodeKind::Selector(_) | NodeKind::Subquery(_) => composed(outer, plan[id].reference),
                _ => outer,
            };
            if matches!(node.kind, NodeKind::Selector(_)) {
                if found.is_some_and(|found| !is_same_time(found, here)) {
                    return own;
                }
                found = Some(here);
                continue;
            }
            let before = open.len();
            node.for_each_child(|child| {
                if self.yields_series[child.index()] && !self.data_selectors.contains(&child) {
                    open.push((child, here));
                }
            });
            if open.len() == before {
                return own;
            }
        }
        found.unwrap_or(own)
    }
}

/// Returns the time of something inside of a subquery, or of nothing, as it follows from the time outside.
fn composed(outer: TimeReference, inner: TimeReference) -> TimeReference {
    match inner.at_ms {
        Some(_) => TimeReference { at_ms: inner.at_ms, offset_ms: inner.offset_ms, ..outer },
        None => TimeReference { offset_ms: outer.offset_ms.saturating_add(inner.offset_ms), ..outer },
    }
}

fn is_same_time(one: TimeReference, other: TimeReference) -> bool {
    one.at_ms.is_some() == other.at_ms.is_some()
        && one.window_end(TimestampMs::ZERO) == other.window_end(TimestampMs::ZERO)
}

/// Returns for each node whether it is a vector or a range of one.
fn yields_series(expr: &Expr) -> Vec<bool> {
    let mut yields: Vec<bool> = Vec::with_capacity(expr.nodes.len());
    for (_, node) in expr.nodes() {
        let own = match &node.kind {
            NodeKind::Number(_) | NodeKind::Duration(_) | NodeKind::String(_) => false,
            NodeKind::Paren(child) | NodeKind::Unary(_, child) => yields[child.index()],
            NodeKind::Binary(binary) => yields[binary.lhs.index()] || yields[binary.rhs.index()],
            NodeKind::Call(function, _) => function.returns == ValueType::Vector,
            NodeKind::Aggregate(_) | NodeKind::Selector(_) | NodeKind::Range(..) | NodeKind::Subquery(_) => {
                true
            }
        };
        yields.push(own);
    }
    yields
}
