//! Finds the filters of a query's nodes.
//!
//! 1. From the leaves up: which matchers all rows of a node satisfy, and by which its result can be filtered at its selectors.
//! 2. From the root down: each side of a join gets what the other side satisfies on the matching labels, and each node hands its
//!    own filter on to its operands.
//!
//! Only the constructs listed here let matchers through; an unknown one stops them.

use model::labels::METRIC_NAME;
use model::{LabelSet, MatchOp, Matcher};

use super::{JoinFilters, MATCHERS_MAX, MatcherPosition, MatcherSet, ORIGIN_LABEL};
use crate::ast::{
    AggregateExpr, AggregateOp, BinaryExpr, BinaryOp, Expr, MatchCardinality, NodeId, NodeKind, ValueType,
};
use crate::function::FunctionKind;
use crate::pushdown::is_per_series;

/// Labels whose values in a row may differ from those that its selector matched: most operators drop the first three.
const UNSTABLE_LABELS: [&str; 4] = [METRIC_NAME, "__type__", "__unit__", ORIGIN_LABEL];
const ALL: MatcherSet = MatcherSet::MAX;

/// How the labels of a node's rows follow from those of its operands. Each set has the matchers on the labels in question.
#[derive(Clone, Copy)]
enum LabelFlow {
    Unknown,
    Selector {
        written: MatcherSet,
        filterable: MatcherSet,
    },
    /// The labels in `kept` keep their values, and rows that differ in one of `separate` do not affect each other.
    Operand {
        operand: NodeId,
        kept: MatcherSet,
        separate: MatcherSet,
    },
    /// A row of `main` needs a partner that agrees in `matched`, and keeps its labels in `kept`.
    Join {
        main: NodeId,
        partner: NodeId,
        matched: MatcherSet,
        kept: MatcherSet,
    },
    Unless {
        lhs: NodeId,
        rhs: NodeId,
        matched: MatcherSet,
    },
    Or {
        lhs: NodeId,
        rhs: NodeId,
        matched: MatcherSet,
    },
}

/// What is known about the rows of a node.
#[derive(Clone, Copy, Default)]
struct RowFacts {
    /// The matchers that all rows satisfy.
    satisfied: MatcherSet,
    /// The matchers for which narrower selects leave exactly the rows that satisfy them.
    filterable: MatcherSet,
}

/// Returns the filters of a query. `implied` are the labels that operators assume where a row lacks them.
pub(super) fn filters(expr: &Expr, implied: &LabelSet) -> JoinFilters {
    let candidates = Candidates::new(expr, implied);
    if candidates.matchers.is_empty() {
        return JoinFilters::default();
    }
    let flows: Vec<LabelFlow> = expr.nodes().map(|(_, node)| candidates.flow(&node.kind)).collect();
    let mut facts: Vec<RowFacts> = Vec::with_capacity(flows.len());
    for flow in &flows {
        facts.push(flow.facts(&facts));
    }
    let mut sets = vec![0; flows.len()];
    let mut nodes = Vec::new();
    let mut narrows_a_select = false;
    for (id, node) in expr.nodes().rev() {
        let RowFacts { satisfied, filterable } = facts[id.index()];
        let mut set = sets[id.index()] & filterable & !satisfied;
        if let NodeKind::Selector(selector) = &node.kind {
            set &= !candidates.following_from(&selector.matchers);
            narrows_a_select |= set != 0;
        }
        if set != 0 {
            nodes.push((id, set));
        }
        flows[id.index()].hand_down(set, &facts, &mut sets);
    }
    if !narrows_a_select {
        return JoinFilters::default();
    }
    nodes.reverse();
    JoinFilters { matchers: candidates.positions.into(), nodes: nodes.into() }
}

impl LabelFlow {
    /// Returns the facts of a node, given those of the nodes before it.
    fn facts(self, known: &[RowFacts]) -> RowFacts {
        let known_for = |id: NodeId| known[id.index()];
        match self {
            Self::Unknown => RowFacts::default(),
            Self::Selector { written, filterable } => RowFacts { satisfied: written, filterable },
            Self::Operand { operand, kept, separate } => RowFacts {
                satisfied: known_for(operand).satisfied & kept,
                filterable: known_for(operand).filterable & separate,
            },
            Self::Join { main, partner, matched, kept } => RowFacts {
                satisfied: known_for(main).satisfied & kept | known_for(partner).satisfied & matched,
                filterable: known_for(main).filterable & kept | known_for(partner).filterable & matched,
            },
            Self::Unless { lhs, .. } => known_for(lhs),
            Self::Or { lhs, rhs, matched } => RowFacts {
                satisfied: known_for(lhs).satisfied & known_for(rhs).satisfied,
                // A row of the left side hides rows of the right side that differ from it in other labels.
                filterable: known_for(lhs).filterable & known_for(rhs).filterable & matched,
            },
        }
    }

    /// Sets the matchers that the rows of a node's operands must satisfy to matter, given the node's own filter.
    fn hand_down(self, filter: MatcherSet, facts: &[RowFacts], sets: &mut [MatcherSet]) {
        let satisfied = |id: NodeId| facts[id.index()].satisfied;
        match self {
            Self::Unknown | Self::Selector { .. } => {}
            Self::Operand { operand, .. } => sets[operand.index()] = filter,
            Self::Join { main, partner, matched, .. } => {
                sets[main.index()] = filter | satisfied(partner) & matched;
                sets[partner.index()] = (filter | satisfied(main)) & matched;
            }
            Self::Unless { lhs, rhs, matched } => {
                sets[lhs.index()] = filter;
                sets[rhs.index()] = (filter | satisfied(lhs)) & matched;
            }
            Self::Or { lhs, rhs, .. } => {
                sets[lhs.index()] = filter;
                sets[rhs.index()] = filter;
            }
        }
    }
}

/// The distinct matchers of a query that may be copied, in the order of their bits.
struct Candidates<'a> {
    expr: &'a Expr,
    matchers: Vec<&'a Matcher>,
    positions: Vec<MatcherPosition>,
}

/// Returns whether a matcher names the values that it wants. The others cost an index more than they save, as a rule.
fn is_selective(matcher: &Matcher) -> bool {
    let takes_any = matcher.op == MatchOp::Regex && &*matcher.value == ".+";
    !matcher.is_negative() && !takes_any && !matcher.matches_empty()
}

impl<'a> Candidates<'a> {
    fn new(expr: &'a Expr, implied: &LabelSet) -> Self {
        let mut found = Self { expr, matchers: Vec::new(), positions: Vec::new() };
        for (id, node) in expr.nodes() {
            let NodeKind::Selector(selector) = &node.kind else { continue };
            for (index, matcher) in selector.matchers.iter().enumerate() {
                let is_stable =
                    !UNSTABLE_LABELS.contains(&&*matcher.name) && implied.get(&matcher.name).is_empty();
                let has_room = found.matchers.len() < MATCHERS_MAX;
                if is_stable && has_room && !found.matchers.contains(&matcher) && is_selective(matcher) {
                    found.matchers.push(matcher);
                    found.positions.push(MatcherPosition { selector: id, index });
                }
            }
        }
        found
    }

    fn set(&self, is_in: impl Fn(&Matcher) -> bool) -> MatcherSet {
        let chosen = self.matchers.iter().enumerate().filter(|(_, matcher)| is_in(matcher));
        chosen.fold(0, |set, (bit, _)| set | 1 << bit)
    }

    fn on_labels(&self, names: &[String]) -> MatcherSet {
        self.set(|matcher| names.iter().any(|name| **name == *matcher.name))
    }

    /// Returns the matchers on the label that a string argument names.
    fn on_argument(&self, argument: Option<NodeId>) -> MatcherSet {
        match argument.map(|id| &self.expr.node(self.expr.unwrap_parens(id)).kind) {
            Some(NodeKind::String(name)) => self.set(|matcher| *matcher.name.as_bytes() == **name),
            _ => ALL,
        }
    }

    /// Returns the matchers that would add nothing to a selector, since it asks for one value that they match.
    fn following_from(&self, written: &[Matcher]) -> MatcherSet {
        self.set(|matcher| {
            written.iter().any(|own| {
                own.op == MatchOp::Equal && own.name == matcher.name && matcher.matches(&own.value)
            })
        })
    }

    fn flow(&self, kind: &NodeKind) -> LabelFlow {
        match kind {
            NodeKind::Number(_) | NodeKind::Duration(_) | NodeKind::String(_) => LabelFlow::Unknown,
            NodeKind::Selector(selector) => {
                // Series of several metrics may collide when their names are dropped, and that error must stay.
                let is_name =
                    |matcher: &Matcher| matcher.op == MatchOp::Equal && &*matcher.name == METRIC_NAME;
                LabelFlow::Selector {
                    written: self.set(|matcher| selector.matchers.contains(matcher)),
                    filterable: if selector.matchers.iter().any(is_name) { ALL } else { 0 },
                }
            }
            NodeKind::Paren(child) | NodeKind::Unary(_, child) | NodeKind::Range(child, _) => {
                keeping(*child, ALL)
            }
            NodeKind::Subquery(subquery) => keeping(subquery.expr, ALL),
            NodeKind::Binary(binary) => {
                match (self.expr.type_of(binary.lhs), self.expr.type_of(binary.rhs)) {
                    (ValueType::Vector, ValueType::Vector) => self.between_vectors(binary),
                    (ValueType::Vector, _) => keeping(binary.lhs, ALL),
                    (_, ValueType::Vector) => keeping(binary.rhs, ALL),
                    _ => LabelFlow::Unknown,
                }
            }
            NodeKind::Aggregate(aggregate) => self.aggregation(aggregate),
            NodeKind::Call(function, args) => self.call(function.kind, args),
        }
    }

    fn between_vectors(&self, binary: &BinaryExpr) -> LabelFlow {
        let BinaryExpr { op, lhs, rhs, ref matching, .. } = *binary;
        if matching.fill_left.is_some() || matching.fill_right.is_some() {
            return LabelFlow::Unknown;
        }
        let listed = self.on_labels(&matching.labels);
        let matched = if matching.on { listed } else { !listed };
        let not_copied = matched | !self.on_labels(&matching.include);
        match (op, matching.cardinality) {
            (BinaryOp::Or, _) => LabelFlow::Or { lhs, rhs, matched },
            (BinaryOp::Unless, _) => LabelFlow::Unless { lhs, rhs, matched },
            (BinaryOp::And, _) => LabelFlow::Join { main: lhs, partner: rhs, matched, kept: ALL },
            (_, MatchCardinality::OneToOne) => {
                LabelFlow::Join { main: lhs, partner: rhs, matched, kept: matched }
            }
            (_, MatchCardinality::ManyToOne) => {
                LabelFlow::Join { main: lhs, partner: rhs, matched, kept: not_copied }
            }
            (_, MatchCardinality::OneToMany) => {
                LabelFlow::Join { main: rhs, partner: lhs, matched, kept: not_copied }
            }
            (_, MatchCardinality::ManyToMany) => LabelFlow::Unknown,
        }
    }

    fn aggregation(&self, aggregate: &AggregateExpr) -> LabelFlow {
        use AggregateOp as A;
        let listed = self.on_labels(&aggregate.grouping);
        let grouped = if aggregate.without { !listed } else { listed };
        match aggregate.op {
            A::TopK | A::BottomK | A::LimitK | A::LimitRatio => {
                LabelFlow::Operand { operand: aggregate.expr, kept: ALL, separate: grouped }
            }
            A::CountValues => keeping(aggregate.expr, grouped & !self.on_argument(aggregate.param)),
            op if op.folds() || op == A::Quantile => keeping(aggregate.expr, grouped),
            _ => LabelFlow::Unknown,
        }
    }

    fn call(&self, kind: FunctionKind, args: &[NodeId]) -> LabelFlow {
        use FunctionKind as K;
        let is_series = |id: &NodeId| matches!(self.expr.type_of(*id), ValueType::Vector | ValueType::Matrix);
        let Some(operand) = args.iter().copied().find(is_series) else { return LabelFlow::Unknown };
        let on_bound = || self.set(|matcher| &*matcher.name == "le");
        let on_target = || self.on_argument(args.get(1).copied());
        match kind {
            // It refuses invalid factors only where it has samples, and that error must stay.
            K::DoubleExponentialSmoothing => LabelFlow::Operand { operand, kept: ALL, separate: 0 },
            K::LabelReplace | K::LabelJoin => keeping(operand, !on_target()),
            K::HistogramQuantile | K::HistogramFraction => keeping(operand, !on_bound()),
            K::HistogramQuantiles => keeping(operand, !on_bound() & !on_target()),
            K::FirstOverTime | K::LastOverTime => keeping(operand, ALL),
            K::Sort | K::SortDesc | K::SortByLabel | K::SortByLabelDesc => keeping(operand, ALL),
            kind if is_per_series(kind) => keeping(operand, ALL),
            _ => LabelFlow::Unknown,
        }
    }
}

/// Returns the flow of a node that keeps some labels, and never combines rows that differ in them.
fn keeping(operand: NodeId, kept: MatcherSet) -> LabelFlow {
    LabelFlow::Operand { operand, kept, separate: kept }
}
