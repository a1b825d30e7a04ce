//! The parts of a query that come series by series: the operands of its aggregations and of its operators between
//! vectors.
//!
//! `sum by (job) (rate(a[5m])) / sum(b)` has two, `rate(a[5m])` and `b`. Each row of a part's result has the labels of one
//! series; so a part can be narrowed to one row, or to those that share a label.
//!
//! A join that adds labels, such as `a * on (pod) group_left (node) info`, is a part too, since only its result has them all.

use std::borrow::Cow;
use std::collections::HashSet;

use model::{LabelSet, Matcher};

use crate::ast::{Expr, MatchCardinality, NodeId, NodeKind, ValueType};
use crate::function::FunctionKind;
use crate::pushdown::is_per_series;

/// At most this many selectors of a part are narrowed; each copies the query.
const NARROWED_SELECTORS_MAX: usize = 8;

/// A part of a query that is evaluated series by series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesPart {
    /// The topmost node of the part.
    pub node: NodeId,
}

/// An arithmetic operator that copies labels from its "one" side to the series of its "many" side.
struct LabelJoin<'a> {
    many: NodeId,
    one: NodeId,
    added: &'a [String],
}

impl<'a> LabelJoin<'a> {
    fn from_node(kind: &'a NodeKind) -> Option<Self> {
        let NodeKind::Binary(binary) = kind else { return None };
        let (many, one) = match binary.matching.cardinality {
            MatchCardinality::ManyToOne => (binary.lhs, binary.rhs),
            MatchCardinality::OneToMany => (binary.rhs, binary.lhs),
            MatchCardinality::OneToOne | MatchCardinality::ManyToMany => return None,
        };
        let added = binary.matching.include.as_slice();
        (binary.op.drops_name() && !added.is_empty()).then_some(Self { many, one, added })
    }

    fn adds(&self, label: &str) -> bool {
        self.added.iter().any(|name| name == label)
    }
}

impl SeriesPart {
    /// Returns the part as PromQL, only for series that have these labels. Each label goes to the selectors that it comes from.
    pub fn narrowed(&self, expr: &Expr, labels: &LabelSet) -> String {
        let mut narrowed = Cow::Borrowed(expr);
        let mut selectors = 0;
        let mut pending = vec![(self.node, labels.clone())];
        while selectors < NARROWED_SELECTORS_MAX
            && let Some((id, labels)) = pending.pop()
        {
            let node = expr.node(id);
            if let NodeKind::Selector(selector) = &node.kind {
                let is_free = |matcher: &&Matcher| labels.get(&matcher.name).is_empty();
                let known = selector.matchers.iter().filter(is_free).cloned();
                let added = labels.iter().map(|(name, value)| Matcher::equal(name, value));
                narrowed = Cow::Owned(narrowed.with_matchers(id, known.chain(added).collect()));
                selectors += 1;
            } else if let Some(join) = LabelJoin::from_node(&node.kind) {
                pending.push((join.one, labels.filtered(|name| join.adds(name))));
                pending.push((join.many, labels.filtered(|name| !join.adds(name))));
            } else {
                node.for_each_child(|child| {
                    if expr.type_of(child) != ValueType::Scalar {
                        pending.push((child, labels.clone()));
                    }
                });
            }
        }
        narrowed.text_of(self.node)
    }
}

impl Expr {
    /// Returns the largest parts that come series by series, in the order they are written, each text once.
    pub fn series_parts(&self) -> Vec<SeriesPart> {
        let mut keeps_series = Vec::new();
        for (_, node) in self.nodes() {
            keeps_series.push(self.keeps_series(&node.kind, &keeps_series));
        }
        let mut covered = vec![false; keeps_series.len()];
        let mut parts = Vec::new();
        for (id, node) in self.nodes().rev() {
            let is_whole = keeps_series[id.index()] && self.type_of(id) == ValueType::Vector;
            let is_covered = covered[id.index()];
            let join = LabelJoin::from_node(&node.kind);
            if is_covered || is_whole {
                node.for_each_child(|child| covered[child.index()] = true);
            } else if let Some(join) = &join {
                // Its other side is an aggregate, whose own parts have more labels.
                covered[join.one.index()] = true;
            }
            if !is_covered && (is_whole || join.is_some()) {
                parts.push(SeriesPart { node: self.unwrap_parens(id) });
            }
        }
        parts.sort_by_key(|part| self.node(part.node).span);
        let mut texts = HashSet::new();
        parts.retain(|part| texts.insert(self.text_of(part.node)));
        parts
    }

    /// Returns whether a node maps the series of a selector one by one. `below` has the responses for earlier nodes.
    fn keeps_series(&self, kind: &NodeKind, below: &[bool]) -> bool {
        let keeps = |id: NodeId| below[id.index()];
        match kind {
            NodeKind::Selector(_) => true,
            NodeKind::Paren(child) | NodeKind::Unary(_, child) | NodeKind::Range(child, _) => keeps(*child),
            NodeKind::Subquery(subquery) => keeps(subquery.expr),
            // A comparison would hide the series on its other side.
            NodeKind::Binary(binary) if binary.op.drops_name() => {
                match (self.type_of(binary.lhs), self.type_of(binary.rhs)) {
                    (_, ValueType::Scalar) => keeps(binary.lhs),
                    (ValueType::Scalar, _) => keeps(binary.rhs),
                    _ => LabelJoin::from_node(kind).is_some_and(|join| keeps(join.many)),
                }
            }
            NodeKind::Call(function, args) => {
                let is_mapping = is_per_series(function.kind)
                    || matches!(function.kind, FunctionKind::LastOverTime | FunctionKind::FirstOverTime);
                let mut series = args.iter().filter(|arg| self.type_of(**arg) != ValueType::Scalar);
                is_mapping && series.next().is_some_and(|arg| keeps(*arg)) && series.next().is_none()
            }
            _ => false,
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
            ("sum(a * on (pod) group_left (node) info)", &["a * on (pod) group_left (node) info"]),
            ("a / on (job) group_left () b", &["a", "b"]),
            (
                "info * on (pod) group_right (node) sum by (pod) (a)",
                &["info * on (pod) group_right (node) sum by (pod) (a)", "a"],
            ),
        ] {
            assert_eq!(parts(query), expected, "{query}");
        }
    }

    #[test]
    fn a_joined_label_narrows_the_side_that_has_it() {
        let expr = parse("sum(a * scalar(b) * on (pod) group_left (node) max by (pod, node) (info))")
            .expect("valid");
        let labels = LabelSet::from_pairs([("code", "500"), ("node", "n")]);
        assert_eq!(
            expr.series_parts()[0].narrowed(&expr, &labels),
            "a{code=\"500\"} * scalar(b) * on (pod) group_left (node) max by (pod, node) (info{node=\"n\"})"
        );
    }

    #[test]
    fn a_part_is_narrowed_to_a_row() {
        let expr = parse("sum(rate(a{code=~\"5..\", job=\"x\"}[5m]))").expect("valid");
        let labels = LabelSet::from_pairs([("code", "500"), ("path", "/")]);
        let narrowed = expr.series_parts()[0].narrowed(&expr, &labels);
        assert_eq!(narrowed, "rate(a{code=\"500\",job=\"x\",path=\"/\"}[5m])");
    }
}
