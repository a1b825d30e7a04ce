//! Finds out whether [implied labels](crate::QueryOptions::implied_labels) can change a query.
//!
//! Every stored series has them, and most aggregations drop them. They matter only to an operator whose sides may differ in that. Any other
//! query runs without them, so its results gain no label, and another cluster can evaluate all of it.

use crate::ast::{AggregateOp, BinaryExpr, BinaryOp, Expr, MatchCardinality, NodeId, NodeKind, ValueType};
use crate::function::FunctionKind;

/// Whether the series of a node have a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HasLabel {
    Always,
    Never,
    Maybe,
}

impl HasLabel {
    /// Returns what holds for a result that has the series of both.
    fn either(self, other: Self) -> Self {
        if self == other { self } else { Self::Maybe }
    }
}

/// Returns whether an operator may compare series that have a label with series that lack it, if all stored series have it.
pub fn compares_across_label(expr: &Expr, label: &str) -> bool {
    let mut nodes: Vec<HasLabel> = Vec::with_capacity(expr.nodes.len());
    for (_, node) in expr.nodes() {
        let of = |id: NodeId| nodes[id.index()];
        let has_series = |id: &NodeId| matches!(expr.type_of(*id), ValueType::Vector | ValueType::Matrix);
        let names_label = |id: &NodeId| matches!(&expr.node(expr.unwrap_parens(*id)).kind, NodeKind::String(text) if **text == *label.as_bytes());
        nodes.push(match &node.kind {
            NodeKind::Number(_) | NodeKind::Duration(_) | NodeKind::String(_) => HasLabel::Never,
            NodeKind::Selector(_) => HasLabel::Always,
            NodeKind::Paren(child) | NodeKind::Unary(_, child) | NodeKind::Range(child, _) => of(*child),
            NodeKind::Subquery(subquery) => of(subquery.expr),
            NodeKind::Binary(binary) if !has_series(&binary.lhs) => of(binary.rhs),
            NodeKind::Binary(binary) if !has_series(&binary.rhs) => of(binary.lhs),
            NodeKind::Binary(binary) => match join(binary, label, of(binary.lhs), of(binary.rhs)) {
                Some(joined) => joined,
                None => return true,
            },
            NodeKind::Aggregate(aggregate) if aggregate.param.iter().any(names_label) => HasLabel::Maybe,
            NodeKind::Aggregate(aggregate) => {
                use AggregateOp::{BottomK, LimitK, LimitRatio, TopK};
                let is_grouped = aggregate.grouping.iter().any(|name| name == label) != aggregate.without;
                let keeps_series = matches!(aggregate.op, TopK | BottomK | LimitK | LimitRatio);
                if is_grouped || keeps_series { of(aggregate.expr) } else { HasLabel::Never }
            }
            NodeKind::Call(_, args) if args.get(1).is_some_and(names_label) => HasLabel::Maybe,
            NodeKind::Call(function, args) => match function.kind {
                FunctionKind::Absent | FunctionKind::AbsentOverTime => HasLabel::Maybe,
                FunctionKind::Scalar => HasLabel::Never,
                _ => args.iter().find(|arg| has_series(arg)).map_or(HasLabel::Never, |arg| of(*arg)),
            },
        });
    }
    false
}

/// Returns whether the results of an operator between vectors have the label; `None` if it compares sides that may differ in it.
fn join(binary: &BinaryExpr, label: &str, lhs: HasLabel, rhs: HasLabel) -> Option<HasLabel> {
    let matching = &binary.matching;
    let is_matched = matching.labels.iter().any(|name| name == label) == matching.on;
    let both = lhs.either(rhs);
    if is_matched || binary.op == BinaryOp::Or {
        return (both != HasLabel::Maybe).then_some(both);
    }
    let is_filled = matching.fill_left.is_some() || matching.fill_right.is_some();
    let is_included = matching.include.iter().any(|name| name == label);
    Some(match matching.cardinality {
        MatchCardinality::OneToOne => HasLabel::Never,
        _ if is_filled => both.either(HasLabel::Never),
        MatchCardinality::ManyToOne if is_included => rhs,
        MatchCardinality::OneToMany if !is_included => rhs,
        _ => lhs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::{ParserOptions, parse_with};

    #[test]
    fn only_an_operator_whose_sides_may_differ_in_the_label_needs_it() {
        for (query, expected) in [
            ("sum(m)", false),
            ("m / n * 2 > scalar(sum(m))", false),
            ("sum(m) or vector(0)", false),
            ("sum by (a) (m) / sum by (a) (rate(n[5m]))", false),
            ("sum by (cluster) (m) / n", false),
            ("sum without (a) (m) unless topk(1, n)", false),
            ("m / on (a) group_left sum by (a) (m) * n", false),
            ("histogram_quantile(0.9, m) > n", false),
            ("sum(m) / n", true),
            ("sum without (cluster) (m) and n", true),
            ("m / on (cluster) sum(m)", true),
            ("m or on () vector(0)", true),
            ("(m / on (a) n) * n", true),
            ("(m * on (a) group_left (cluster) sum by (a) (n)) / n", true),
            ("(m * on (a) group_right sum by (a) (n)) / n", true),
            ("max_over_time(sum(m)[5m:1m]) / n", true),
            ("absent(m) or n", true),
            ("label_replace(m, \"cluster\", \"\", \"\", \"\") / n", true),
        ] {
            let expr = parse_with(query, ParserOptions::everything()).expect(query);
            assert_eq!(compares_across_label(&expr, "cluster"), expected, "{query}");
        }
    }
}
