//! Finds the joins in the platform's rules that a tenant can make fail. Pure.
//!
//! A join fails for all series if one side has two for the same labels. Any tenant can write that second one, unless the join
//! matches on the tenants' label, or the side cannot have the tenant's series.

use config::rules::RuleConfig;
use model::MatchOp;
use promql::ast::{BinaryExpr, MatchCardinality, NodeId, NodeKind, ValueType};
use promql::{Expr, ParserOptions};

/// Returns a warning for each rule with such a join; `label` is the one that tenants own.
pub fn unsafe_joins(rules: &[RuleConfig], parser: ParserOptions, label: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for rule in rules {
        let Ok(expr) = promql::parse_with(rule.expr(), parser) else { continue };
        if let Some(side) = first_unsafe_side(&expr, label) {
            warnings.push(format!(
                "rule {:?} fails if a tenant writes its own copy of {}: match on {label} too, or select one value of {label}",
                rule.name(),
                expr.text_of(side)
            ));
        }
    }
    warnings
}

fn first_unsafe_side(expr: &Expr, label: &str) -> Option<NodeId> {
    for (_, node) in expr.nodes() {
        let NodeKind::Binary(binary) = &node.kind else { continue };
        let matching = &binary.matching;
        let is_join = [binary.lhs, binary.rhs].iter().all(|side| expr.type_of(*side) == ValueType::Vector);
        let matches_on_label = matching.on == matching.labels.iter().any(|name| name == label);
        if !is_join || binary.op.is_set() || matches_on_label {
            continue;
        }
        let unique_sides = match matching.cardinality {
            MatchCardinality::ManyToOne => vec![binary.rhs],
            MatchCardinality::OneToMany => vec![binary.lhs],
            MatchCardinality::OneToOne | MatchCardinality::ManyToMany => vec![binary.rhs, binary.lhs],
        };
        for side in unique_sides {
            if !is_grouped_for(expr, side, binary) && reads_any_tenant(expr, side, label) {
                return Some(side);
            }
        }
    }
    None
}

/// Returns whether a side is aggregated by no more than the labels of the join.
fn is_grouped_for(expr: &Expr, side: NodeId, join: &BinaryExpr) -> bool {
    let NodeKind::Aggregate(aggregate) = &expr.node(expr.unwrap_parens(side)).kind else { return false };
    let is_matched = |name: &String| join.matching.on == join.matching.labels.contains(name);
    !aggregate.without && aggregate.grouping.iter().all(is_matched)
}

fn reads_any_tenant(expr: &Expr, root: NodeId, label: &str) -> bool {
    let mut pending = vec![root];
    while let Some(id) = pending.pop() {
        let node = expr.node(id);
        if let NodeKind::Selector(selector) = &node.kind
            && !selector
                .matchers
                .iter()
                .any(|matcher| *matcher.name == *label && matcher.op == MatchOp::Equal)
        {
            return true;
        }
        node.for_each_child(|child| pending.push(child));
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_side_that_any_tenant_can_write_is_named() {
        for (query, expected) in [
            ("up * on (node) group_left (zone) node_info", Some("node_info")),
            ("node_info * ignoring (team) group_right up", Some("node_info")),
            (
                "up * on (node) group_left (zone) max by (node, zone) (node_info)",
                Some("max by (node, zone) (node_info)"),
            ),
            ("up * on (node) node_info{team=\"\"}", Some("up")),
            ("up * on (node) group_left node_info{team=\"\"}", None),
            ("up * on (node) group_left max by (node) (node_info)", None),
            ("up * on (node, team) group_left node_info", None),
            ("up and on (node) node_info", None),
            ("errors / requests > 2", None),
        ] {
            let expr = promql::parse(query).unwrap();
            assert_eq!(
                first_unsafe_side(&expr, "team").map(|side| expr.text_of(side)).as_deref(),
                expected,
                "{query}"
            );
        }
    }
}
