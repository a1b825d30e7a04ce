//! Rewrites nodes of a query: the matchers of selectors, or a range.

use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};

use crate::ast::{DurationSpec, Expr, NodeId, NodeKind};

impl Expr {
    /// Returns the query with all conditions of a selector replaced.
    ///
    /// # Panics
    /// When the node is not a selector.
    #[must_use]
    pub fn with_matchers(&self, selector: NodeId, mut matchers: Vec<Matcher>) -> Self {
        let mut changed = self.clone();
        let NodeKind::Selector(selector) = &mut changed.nodes[selector.index()].kind else {
            panic!("conditions belong to a selector")
        };
        let names_metric = |matcher: &Matcher| {
            matcher.op == MatchOp::Equal && &*matcher.name == METRIC_NAME && is_bare_metric(&matcher.value)
        };
        // A name before the braces comes first.
        let name = matchers.iter().position(names_metric).map(|at| {
            matchers[..=at].rotate_right(1);
            Box::from(&*matchers[0].value)
        });
        selector.name = name;
        selector.matchers = matchers;
        changed
    }

    /// Returns the query in which the aggregations within a node keep these labels.
    #[must_use]
    pub fn with_kept_labels(&self, within: NodeId, names: &[String]) -> Self {
        let outer = self.node(within).span;
        let mut changed = self.clone();
        for node in &mut changed.nodes {
            let is_within = outer.start <= node.span.start && node.span.end <= outer.end;
            if is_within && let NodeKind::Aggregate(aggregate) = &mut node.kind {
                aggregate.grouping.retain(|name| !names.contains(name));
                if !aggregate.without {
                    aggregate.grouping.extend_from_slice(names);
                }
            }
        }
        changed
    }

    /// Returns the query with this matcher in every selector, in place of those for the same label.
    #[must_use]
    pub fn with_enforced_matcher(mut self, enforced: &Matcher) -> Self {
        for node in &mut self.nodes {
            if let NodeKind::Selector(selector) = &mut node.kind {
                selector.name.take_if(|_| &*enforced.name == METRIC_NAME);
                selector.matchers.retain(|matcher| matcher.name != enforced.name);
                selector.matchers.push(enforced.clone());
            }
        }
        self
    }

    /// Returns the query with another range for a range selector, in ms.
    ///
    /// # Panics
    /// When the node is not a range selector.
    #[must_use]
    pub fn with_range(&self, range: NodeId, range_ms: i64) -> Self {
        let mut changed = self.clone();
        let NodeKind::Range(_, duration) = &mut changed.nodes[range.index()].kind else {
            panic!("ranges belong to a range selector")
        };
        *duration = DurationSpec::Constant(range_ms);
        changed
    }
}

/// Returns whether a metric's name may be written before the braces.
fn is_bare_metric(name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || c == ':';
    name.starts_with(is_letter) && name.chars().all(|c| is_letter(c) || c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    #[test]
    fn only_the_place_changes() {
        let expr = parse("sum(rate(a{b=\"c\"}[5s] offset 1m)) / d").expect("valid");
        let selector = NodeId(0);
        let range = NodeId(1);
        let other = vec![Matcher::equal("b", "x"), Matcher::equal("__name__", "a2")];
        assert_eq!(
            expr.with_matchers(selector, other).to_string(),
            "sum(rate(a2{b=\"x\"}[5s] offset 1m)) / d"
        );
        assert_eq!(expr.with_range(range, 60_000).to_string(), "sum(rate(a{b=\"c\"}[1m] offset 1m)) / d");
        let spelled = expr.with_matchers(selector, vec![Matcher::equal("__name__", "a.b")]);
        assert_eq!(spelled.text_of(selector), "{__name__=\"a.b\"} offset 1m");
    }
}
