//! The parts of a query that come series by series: the operands of its aggregations and of its operators between
//! vectors.
//!
//! `sum by (job) (rate(a[5m])) / sum(b)` has two, `rate(a[5m])` and `b`. A part has one selector, and each row of its result
//! has the labels of one series; so a part can be narrowed to one row, or to those that share a label.

use std::collections::HashSet;

use model::{LabelSet, Matcher};

use crate::ast::{Expr, NodeId, NodeKind, ValueType};
use crate::function::FunctionKind;
use crate::push::is_per_series;

/// A part of a query that is evaluated series by series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesPart {
    /// The topmost node of the part.
    pub node: NodeId,
    selector: NodeId,
}

impl SeriesPart {
    /// Returns the part as PromQL, only for series that have these labels.
    pub fn narrowed(&self, expr: &Expr, labels: &LabelSet) -> String {
        let NodeKind::Selector(selector) = &expr.node(self.selector).kind else {
            unreachable!("it was found as a selector")
        };
        let is_free = |matcher: &&Matcher| labels.get(&matcher.name).is_empty();
        let known = selector.matchers.iter().filter(is_free).cloned();
        let added = labels.iter().map(|(name, value)| Matcher::equal(name, value));
        expr.with_matchers(self.selector, known.chain(added).collect()).text_of(self.node)
    }
}

impl Expr {
    /// Returns the largest parts that come series by series, in the order they are written, each text once.
    pub fn series_parts(&self) -> Vec<SeriesPart> {
        let mut selectors: Vec<Option<NodeId>> = Vec::new();
        for (id, node) in self.nodes() {
            let selector = self.selector_of(id, &node.kind, &selectors);
            selectors.push(selector);
        }
        let mut covered = vec![false; selectors.len()];
        let mut parts = Vec::new();
        for (id, node) in self.nodes().rev() {
            let selector = selectors[id.index()].filter(|_| self.type_of(id) == ValueType::Vector);
            let is_covered = covered[id.index()];
            if is_covered || selector.is_some() {
                node.for_each_child(|child| covered[child.index()] = true);
            }
            if let Some(selector) = selector.filter(|_| !is_covered) {
                parts.push(SeriesPart { node: self.unwrap_parens(id), selector });
            }
        }
        parts.sort_by_key(|part| self.node(part.node).span);
        let mut texts = HashSet::new();
        parts.retain(|part| texts.insert(self.text_of(part.node)));
        parts
    }

    /// Returns the selector whose series a node maps one by one, if it is such a node.
    fn selector_of(&self, id: NodeId, kind: &NodeKind, below: &[Option<NodeId>]) -> Option<NodeId> {
        let of = |id: NodeId| below[id.index()];
        match kind {
            NodeKind::Selector(_) => Some(id),
            NodeKind::Paren(child) | NodeKind::Unary(_, child) | NodeKind::Range(child, _) => of(*child),
            NodeKind::Subquery(subquery) => of(subquery.expr),
            // A comparison would hide the series on its other side.
            NodeKind::Binary(binary) if binary.op.drops_name() => {
                match (self.type_of(binary.lhs), self.type_of(binary.rhs)) {
                    (_, ValueType::Scalar) => of(binary.lhs),
                    (ValueType::Scalar, _) => of(binary.rhs),
                    _ => None,
                }
            }
            NodeKind::Call(function, args) => {
                let keeps_series = is_per_series(function.kind)
                    || matches!(function.kind, FunctionKind::LastOverTime | FunctionKind::FirstOverTime);
                let mut series = args.iter().filter(|arg| self.type_of(**arg) != ValueType::Scalar);
                let first = series.next().and_then(|arg| of(*arg));
                first.filter(|_| keeps_series && series.next().is_none())
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    fn parts(query: &str) -> Vec<String> {
        let expr = parse(query).expect("valid");
        expr.series_parts().iter().map(|part| expr.text_of(part.node)).collect()
    }

    #[test]
    fn parts_are_as_large_as_series_stay_apart() {
        for (query, expected) in [
            ("up", &["up"][..]),
            ("sum by (job) (rate(a[5m])) / sum(b)", &["rate(a[5m])", "b"]),
            ("histogram_quantile(0.9, sum by (le) (rate(a_bucket[5m])))", &["rate(a_bucket[5m])"]),
            ("100 * (1 - avg(rate(cpu{mode=\"idle\"}[1m])))", &["rate(cpu{mode=\"idle\"}[1m])"]),
            ("max_over_time((rate(a[1m]) * 8)[5m:])", &["max_over_time((rate(a[1m]) * 8)[5m:])"]),
            ("(a > 5) + on (x) a", &["a"]),
            ("a - a offset 1h", &["a", "a offset 1h"]),
            ("time() - vector(1)", &[]),
        ] {
            assert_eq!(parts(query), expected, "{query}");
        }
    }

    #[test]
    fn a_part_is_narrowed_to_a_row() {
        let expr = parse("sum(rate(a{code=~\"5..\", job=\"x\"}[5m]))").expect("valid");
        let labels = LabelSet::from_pairs([("code", "500"), ("path", "/")]);
        let narrowed = expr.series_parts()[0].narrowed(&expr, &labels);
        assert_eq!(narrowed, "rate(a{code=\"500\",job=\"x\",path=\"/\"}[5m])");
    }
}
