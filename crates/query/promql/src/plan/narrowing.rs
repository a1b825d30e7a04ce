//! Narrows joins: in `a{x="1"} * on (x) b`, only the series of `b` with `x="1"` can find a partner, so only those are selected.
//!
//! 1. [`search`] gives nodes a *filter*: matchers from elsewhere in the query, which the node's rows must satisfy to matter.
//! 2. A selector adds its filter to its select. The syntax tree stays as it is, and so do the positions of annotations.
//! 3. Fragments carry the filters, so that no receiver has to reach the same conclusions.
//!
//! Invariant: a node with a filter yields exactly those rows of its full result that satisfy the filter. A group that was computed
//! from only some of its series could cause an error that the query as written does not have.

mod search;

use std::collections::HashMap;
use std::sync::Arc;

use model::varint::{ByteCursor, ReadError, push_unsigned};
use model::{LabelSet, Matcher};

use super::QueryPlan;
use crate::ast::{Expr, NodeId, NodeKind};

/// The label that a querier adds to selected series of several clusters whose other labels are equal.
pub const ORIGIN_LABEL: &str = "norn_cluster";

/// Larger queries are not narrowed; no hand-written one is.
const NODES_MAX: usize = 2000;
/// Maximum size of all copies of matchers together, since the storage compiles each copy of a pattern again.
const COPIED_BYTES_MAX: usize = 4 << 20;

/// Some of the matchers of [`JoinFilters`], one bit each.
type MatcherSet = u64;
const MATCHERS_MAX: usize = MatcherSet::BITS as usize;

/// Where a matcher is written in a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MatcherPosition {
    selector: NodeId,
    index: usize,
}

impl MatcherPosition {
    fn matcher(self, expr: &Expr) -> Option<&Matcher> {
        match &expr.nodes.get(self.selector.index())?.kind {
            NodeKind::Selector(selector) => selector.matchers.get(self.index),
            _ => None,
        }
    }
}

/// The filters of a query's nodes. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JoinFilters {
    /// At most [`MATCHERS_MAX`].
    matchers: Arc<[MatcherPosition]>,
    /// The nodes that have a filter, in ascending order.
    nodes: Arc<[(NodeId, MatcherSet)]>,
}

impl JoinFilters {
    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    fn set_of(&self, id: NodeId) -> MatcherSet {
        self.nodes.binary_search_by_key(&id, |(node, _)| *node).map_or(0, |index| self.nodes[index].1)
    }

    /// Returns the filter of a node; empty for most.
    pub(crate) fn matchers_of<'a>(&self, expr: &'a Expr, id: NodeId) -> Vec<&'a Matcher> {
        let set = self.set_of(id);
        let chosen = self.matchers.iter().enumerate().filter(|(bit, _)| set >> bit & 1 == 1);
        chosen.filter_map(|(_, position)| position.matcher(expr)).collect()
    }

    /// Returns whether the filters refer to matchers of this query, and their copies are within the limit.
    pub(crate) fn fit(&self, expr: &Expr) -> bool {
        let mut copied_bytes = 0;
        for (id, _) in self.nodes.iter() {
            let Some(node) = expr.nodes.get(id.index()) else { return false };
            if matches!(node.kind, NodeKind::Selector(_)) {
                let copies = self.matchers_of(expr, *id).into_iter();
                copied_bytes +=
                    copies.map(|copy| copy.value.len() + copy.pattern_size_bytes()).sum::<usize>();
            }
        }
        copied_bytes <= COPIED_BYTES_MAX
            && self.matchers.iter().all(|position| position.matcher(expr).is_some())
    }

    /// Appends base-128 numbers: how many matchers, and the selector and index of each; how many nodes, and the id and set of each.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        push_unsigned(out, self.matchers.len() as u64);
        for position in self.matchers.iter() {
            push_unsigned(out, position.selector.index() as u64);
            push_unsigned(out, position.index as u64);
        }
        push_unsigned(out, self.nodes.len() as u64);
        for (id, set) in self.nodes.iter() {
            push_unsigned(out, id.index() as u64);
            push_unsigned(out, *set);
        }
    }

    /// Reads what [`JoinFilters::encode`] wrote. Check the result with [`JoinFilters::fit`].
    pub(crate) fn decode(cursor: &mut ByteCursor<'_>) -> Result<Self, ReadError> {
        let mut matchers = Vec::new();
        for _ in 0..cursor.count(2)? {
            matchers.push(MatcherPosition { selector: NodeId(cursor.u32()?), index: cursor.u32()? as usize });
        }
        let mut nodes = Vec::new();
        for _ in 0..cursor.count(2)? {
            nodes.push((NodeId(cursor.u32()?), cursor.unsigned()?));
        }
        let is_ascending = nodes.is_sorted_by(|(a, _), (b, _)| a < b);
        if matchers.len() > MATCHERS_MAX || nodes.len() > NODES_MAX || !is_ascending {
            return Err(cursor.malformed("filters that no query has"));
        }
        Ok(Self { matchers: matchers.into(), nodes: nodes.into() })
    }
}

impl QueryPlan {
    /// Narrows the joins of a query. `implied` are the labels that operators assume where a row lacks them.
    pub(crate) fn narrow_joins(&mut self, expr: &Expr, implied: &LabelSet) {
        if self.selects.len() < 2 || expr.nodes.len() > NODES_MAX {
            return;
        }
        let filters = search::filters(expr, implied);
        if filters.fit(expr) && !self.would_split_a_select(&filters) {
            self.set_filters(expr, filters);
        }
    }

    /// Adds filters that [fit](JoinFilters::fit) the query to its selects.
    pub(crate) fn set_filters(&mut self, expr: &Expr, filters: JoinFilters) {
        if !filters.is_empty() {
            self.filters = filters;
            self.select_wanted(expr);
        }
    }

    /// Returns whether selectors that share a select would get different filters. The query might then read more than it does as
    /// written, and exceed a limit.
    fn would_split_a_select(&self, filters: &JoinFilters) -> bool {
        let mut sets: HashMap<usize, MatcherSet> = HashMap::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let Some(select) = node.select else { continue };
            let set = filters.set_of(NodeId(index as u32));
            if *sets.entry(select).or_insert(set) != set {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::parse;

    fn decoded(bytes: &[u8]) -> Result<JoinFilters, ReadError> {
        JoinFilters::decode(&mut ByteCursor::new(bytes))
    }

    /// Clusters of two releases read one another's fragments: never change these bytes.
    #[test]
    fn reads_what_it_writes_and_nothing_damaged() {
        let expr = parse("a{x='1'} * on (x) -b").expect("valid");
        let filters = search::filters(&expr, &LabelSet::empty());
        let mut bytes = Vec::new();
        filters.encode(&mut bytes);
        assert_eq!(bytes, [1, 0, 1, 2, 1, 1, 2, 1]);
        assert_eq!(decoded(&bytes).expect("reads"), filters);
        assert!(filters.fit(&expr));
        for end in 0..bytes.len() {
            assert!(decoded(&bytes[..end]).is_err(), "cut at {end}");
        }
        assert!(decoded(&[1, 0, 1, 2, 2, 1, 1, 1]).is_err(), "nodes out of order");
        assert!(decoded(&[&[65][..], &[0; 131]].concat()).is_err(), "too many matchers");
        for unfit in [[1, 0, 2, 1, 1, 1], [1, 2, 0, 1, 1, 1], [1, 9, 0, 1, 1, 1], [1, 0, 1, 1, 9, 1]] {
            assert!(!decoded(&unfit).expect("reads").fit(&expr), "{unfit:?}");
        }
    }

    #[test]
    fn copies_of_long_matchers_are_limited() {
        let fits = |copies: usize| {
            let query = format!("a{{x='{}'}}{}", "v".repeat(COPIED_BYTES_MAX / 4), " * b".repeat(copies));
            let expr = parse(&query).expect("valid");
            search::filters(&expr, &LabelSet::empty()).fit(&expr)
        };
        assert!(fits(4));
        assert!(!fits(5));
    }
}
