//! Finds the nodes that may be evaluated by the processes that hold the data: the topmost ones whose result
//! over all series follows from their results over any partition of the series.
//!
//! There are three kinds of nodes. *Free* ones need no data: any process can evaluate them, so they are parameters and
//! never worth pushing themselves. *Rows* come series by series: the result over all series is the union of the results
//! over the parts. *Merged* ones reduce rows, and leave states that can be merged. Everything else is *central*.
//!
//! Where the parts are clusters that differ in a label, each cluster evaluates the nodes that keep that label
//! ([`super::cluster_local`]), and nodes that merge such rows leave states.
//!
//! Only the constructs listed here are pushed down; an unknown construct is evaluated centrally.

use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};

use super::cluster_local::{ClusterKeys, has_states, kept, merges};
use crate::ast::{AggregateExpr, AggregateOp, BinaryExpr, Expr, NodeId, NodeKind, UnaryOp, ValueType};
use crate::engine::EngineConfig;
use crate::function::{FunctionKind, FunctionSpec};
use crate::plan::{QueryPlan, ResultForm};

/// Maximum of pushed-down nodes times nodes of the query: cutting a pushed-down node's steps takes passes over the whole
/// query. No hand-written query is larger; larger ones are evaluated centrally.
const CUT_WORK_MAX: usize = 100_000;

/// How a node can be evaluated over parts of the series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeClass {
    Free,
    /// `one_name`: all rows have the same metric name or none, so taking it away keeps them apart.
    Rows {
        one_name: bool,
    },
    Merged,
    Central,
}

/// A node to push down, and the form of its partial results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PushdownNode {
    pub(crate) node: NodeId,
    pub(crate) form: ResultForm,
}

/// Returns the class of each node.
pub(super) fn classes(expr: &Expr, config: &EngineConfig) -> Vec<NodeClass> {
    let mut classes: Vec<NodeClass> = Vec::with_capacity(expr.nodes.len());
    for (_, node) in expr.nodes() {
        let class = class(expr, &node.kind, &classes, config);
        classes.push(class);
    }
    classes
}

/// Returns the nodes to push, in the order of the arena; none is under another. None at all when they are too
/// many. `keys` are the labels by which parts differ, if they do.
pub(crate) fn choose_nodes(
    expr: &Expr,
    plan: &QueryPlan,
    config: &EngineConfig,
    keys: Option<&ClusterKeys>,
) -> Vec<PushdownNode> {
    let classes = classes(expr, config);
    let kept = keys.map_or_else(|| vec![None; expr.nodes.len()], |keys| kept(expr, keys, &classes));
    let form_of = |id: NodeId| {
        if kept[id.index()].is_some() {
            ResultForm::ClusterLocal
        } else if merges(&expr.node(id).kind, &kept, &classes) {
            ResultForm::MergedClusterLocal
        } else {
            ResultForm::Merged
        }
    };
    let mut covered = vec![false; expr.nodes.len()];
    let mut chosen = Vec::new();
    for (id, node) in expr.nodes().rev() {
        let covers = covered[id.index()];
        let form = form_of(id);
        let is_worth_it = match form {
            ResultForm::ClusterLocal => is_whole(expr, plan, id) && expr.type_of(id) == ValueType::Vector,
            ResultForm::MergedClusterLocal => is_whole(expr, plan, id),
            ResultForm::Merged => is_worth_it(expr, plan, id, classes[id.index()]),
        };
        if covers || is_worth_it {
            node.for_each_child(|child| covered[child.index()] = true);
            if !covers {
                chosen.push(PushdownNode { node: id, form });
            }
        }
    }
    if chosen.len().saturating_mul(expr.nodes.len()) > CUT_WORK_MAX {
        return Vec::new();
    }
    chosen.reverse();
    chosen
}

/// Returns whether a node is evaluated as a step of its own.
pub(super) fn is_whole(expr: &Expr, plan: &QueryPlan, id: NodeId) -> bool {
    // Parentheses around an inlined node are not a separate step either.
    let is_inlined = plan[expr.unwrap_parens(id)].is_inlined;
    plan[id].grid.steps > 0 && plan[id].is_wanted && !is_inlined
}

fn is_worth_it(expr: &Expr, plan: &QueryPlan, id: NodeId, class: NodeClass) -> bool {
    let steps = plan[id].grid.steps;
    let is_whole = is_whole(expr, plan, id);
    match class {
        NodeClass::Merged => is_whole,
        NodeClass::Rows { .. } => {
            // Over many steps, the samples of a bare selector are smaller encoded than decoded.
            let is_bare = matches!(expr.node(expr.unwrap_parens(id)).kind, NodeKind::Selector(_));
            is_whole && expr.type_of(id) == ValueType::Vector && (!is_bare || steps == 1)
        }
        NodeClass::Free | NodeClass::Central => false,
    }
}

fn class(expr: &Expr, kind: &NodeKind, classes: &[NodeClass], config: &EngineConfig) -> NodeClass {
    let of = |id: &NodeId| classes[id.index()];
    match kind {
        NodeKind::Number(_) | NodeKind::Duration(_) | NodeKind::String(_) => NodeClass::Free,
        NodeKind::Selector(selector) => NodeClass::Rows { one_name: names_one_metric(&selector.matchers) },
        NodeKind::Paren(child) | NodeKind::Unary(UnaryOp::Plus, child) => rows_or_free(of(child)),
        NodeKind::Unary(UnaryOp::Minus, child) => unnamed(rows_or_free(of(child)), config),
        NodeKind::Range(selector, _) => of(selector),
        NodeKind::Subquery(subquery) => match of(&subquery.expr) {
            rows @ NodeClass::Rows { .. } => rows,
            _ => NodeClass::Central,
        },
        NodeKind::Binary(binary) => self::binary(binary, of(&binary.lhs), of(&binary.rhs), config),
        NodeKind::Aggregate(aggregate) => self::aggregate(aggregate, of),
        NodeKind::Call(function, args) => call(expr, function, args, classes, config),
    }
}

/// Returns whether all series that match have the same metric name, or none has one.
fn names_one_metric(matchers: &[Matcher]) -> bool {
    matchers.iter().any(|matcher| matcher.op == MatchOp::Equal && &*matcher.name == METRIC_NAME)
}

fn rows_or_free(class: NodeClass) -> NodeClass {
    if class == NodeClass::Merged { NodeClass::Central } else { class }
}

/// The class of a node that removes the metric names of its operand. With several names, rows of different
/// parts may become equal, which only central evaluation can detect.
fn unnamed(operand: NodeClass, config: &EngineConfig) -> NodeClass {
    match operand {
        NodeClass::Rows { one_name: false } if !config.delayed_name_removal => NodeClass::Central,
        other => other,
    }
}

fn binary(binary: &BinaryExpr, lhs: NodeClass, rhs: NodeClass, config: &EngineConfig) -> NodeClass {
    let drops = binary.op.drops_name() || binary.return_bool;
    match (lhs, rhs) {
        (NodeClass::Free, NodeClass::Free) => NodeClass::Free,
        (rows @ NodeClass::Rows { .. }, NodeClass::Free)
        | (NodeClass::Free, rows @ NodeClass::Rows { .. }) => {
            if drops {
                unnamed(rows, config)
            } else {
                rows
            }
        }
        _ => NodeClass::Central,
    }
}

fn aggregate(aggregate: &AggregateExpr, of: impl Fn(&NodeId) -> NodeClass) -> NodeClass {
    let param = aggregate.param.as_ref().map_or(NodeClass::Free, &of);
    match (of(&aggregate.expr), aggregate.op) {
        _ if param != NodeClass::Free => NodeClass::Central,
        (NodeClass::Rows { .. }, op) if has_states(op) => NodeClass::Merged,
        // A series is chosen by its labels' hash alone.
        (rows @ NodeClass::Rows { .. }, AggregateOp::LimitRatio) => rows,
        _ => NodeClass::Central,
    }
}

fn call(
    expr: &Expr,
    function: &FunctionSpec,
    args: &[NodeId],
    classes: &[NodeClass],
    config: &EngineConfig,
) -> NodeClass {
    use FunctionKind as K;
    let is_series = |id: &&NodeId| matches!(expr.type_of(**id), ValueType::Vector | ValueType::Matrix);
    let mut series = args.iter().filter(is_series).map(|id| classes[id.index()]);
    let free = |id: &NodeId| classes[id.index()] == NodeClass::Free;
    let params_are_free = args.iter().filter(|id| !is_series(id)).all(free);
    let operand = match (series.next(), series.next()) {
        (None, _) if function.returns == ValueType::Scalar && params_are_free => return NodeClass::Free,
        (Some(rows @ NodeClass::Rows { .. }), None) if params_are_free => rows,
        _ => return NodeClass::Central,
    };
    match function.kind {
        K::Absent | K::AbsentOverTime | K::Scalar => NodeClass::Merged,
        K::LabelReplace | K::LabelJoin if writes_name(expr, args) => NodeClass::Rows { one_name: false },
        K::LabelReplace | K::LabelJoin => operand,
        K::LastOverTime | K::FirstOverTime => operand,
        kind if is_per_series(kind) => unnamed(operand, config),
        _ => NodeClass::Central,
    }
}

/// Returns whether a call writes metric names into its rows.
fn writes_name(expr: &Expr, args: &[NodeId]) -> bool {
    let target = args.get(1).map(|target| &expr.node(expr.unwrap_parens(*target)).kind);
    !matches!(target, Some(NodeKind::String(name)) if **name != *METRIC_NAME.as_bytes())
}

/// The functions that map each series by itself and take its name away.
pub(crate) fn is_per_series(kind: FunctionKind) -> bool {
    is_per_sample(kind) || is_over_time(kind)
}

#[rustfmt::skip]
fn is_per_sample(kind: FunctionKind) -> bool {
    use FunctionKind as K;
    matches!(
        kind,
        K::Abs | K::Ceil | K::Floor | K::Exp | K::Ln | K::Log2 | K::Log10 | K::Sqrt | K::Sgn | K::Round
            | K::Clamp | K::ClampMin | K::ClampMax | K::Deg | K::Rad
            | K::Sin | K::Cos | K::Tan | K::Asin | K::Acos | K::Atan
            | K::Sinh | K::Cosh | K::Tanh | K::Asinh | K::Acosh | K::Atanh
            | K::Timestamp | K::StartTimestamp
            | K::Minute | K::Hour | K::DayOfWeek | K::DayOfMonth | K::DayOfYear | K::DaysInMonth
            | K::Month | K::Year
            | K::HistogramCount | K::HistogramSum | K::HistogramAvg | K::HistogramStddev | K::HistogramStdvar
    )
}

#[rustfmt::skip]
fn is_over_time(kind: FunctionKind) -> bool {
    use FunctionKind as K;
    matches!(
        kind,
        K::Rate | K::Increase | K::Delta | K::Irate | K::Idelta | K::Deriv | K::PredictLinear
            | K::Resets | K::Changes | K::DoubleExponentialSmoothing | K::Integral
            | K::AvgOverTime | K::MinOverTime | K::MaxOverTime | K::SumOverTime | K::CountOverTime
            | K::QuantileOverTime | K::StddevOverTime | K::StdvarOverTime | K::PresentOverTime | K::MadOverTime
            | K::TsOfMinOverTime | K::TsOfMaxOverTime | K::TsOfFirstOverTime | K::TsOfLastOverTime
    )
}
