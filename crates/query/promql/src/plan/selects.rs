//! The selects of a plan: one for each wanted selector and call of `info`, and equal ones only once.

use std::collections::HashMap;
use std::sync::Arc;

use model::{IntervalAggregate, MatchOp, Matcher, TimeRange};
use storage::{ResolutionRange, SelectRequest, WantedSamples};

use super::{NodePlan, QueryPlan, info};
use crate::ast::{Expr, NodeId, NodeKind};

/// Matchers as they are written, which can be hashed and keep no compiled pattern alive.
pub(crate) type MatcherTexts = Vec<(Arc<str>, MatchOp, Arc<str>)>;

/// What equal selects have in common.
type SelectKey = (TimeRange, WantedSamples, IntervalAggregate, ResolutionRange, MatcherTexts);

pub(crate) fn matcher_texts(matchers: &[Matcher]) -> MatcherTexts {
    matchers.iter().map(|one| (Arc::clone(&one.name), one.op, Arc::clone(&one.value))).collect()
}

fn key_of(request: &SelectRequest) -> SelectKey {
    (request.range, request.wanted, request.aggregate, request.resolution, matcher_texts(&request.matchers))
}

/// Selects in the order of their first use, each once.
#[derive(Default)]
struct DistinctSelects {
    requests: Vec<SelectRequest>,
    /// Empty until a second select is added: most plans have only one.
    indexes: HashMap<SelectKey, usize>,
}

impl DistinctSelects {
    /// Adds a select unless an equal one is there; returns its position.
    fn add(&mut self, request: SelectRequest) -> usize {
        let next = self.requests.len();
        if let Some(first) = self.requests.first() {
            if self.indexes.is_empty() {
                self.indexes.insert(key_of(first), 0);
            }
            let index = *self.indexes.entry(key_of(&request)).or_insert(next);
            if let Some(equal) = self.requests.get_mut(index) {
                equal.steps = equal.steps.max(request.steps);
                return index;
            }
        }
        self.requests.push(request);
        next
    }
}

impl QueryPlan {
    /// Replaces the selects by those of the wanted nodes.
    pub(super) fn select_wanted(&mut self, expr: &Expr) {
        self.nodes.iter_mut().for_each(|node| node.select = None);
        let infos = info::InfoCalls::find(expr);
        let mut selects = DistinctSelects::default();
        for (id, node) in expr.nodes() {
            let NodeKind::Selector(selector) = &node.kind else { continue };
            if self[id].is_wanted && !infos.data_selectors.contains(&id) {
                let one_sample = !self[id].is_ranged && selector.mode.is_none() && self[id].grid.steps == 1;
                let wanted = if one_sample { WantedSamples::Newest } else { WantedSamples::All };
                let request = self.request(expr, id, selector.matchers.clone(), wanted);
                self[id].select = Some(selects.add(request));
            }
        }
        for (id, args) in &infos.calls {
            if self[*id].is_wanted {
                let request = self.request(expr, *id, info::matchers(expr, args), WantedSamples::All);
                self[*id].select = Some(selects.add(request));
            }
        }
        self.selects = selects.requests;
    }

    /// Returns for each select how many nodes read it.
    pub(crate) fn count_users_of_selects(&self) -> Vec<usize> {
        let mut users = vec![0; self.selects.len()];
        self.nodes.iter().filter_map(|node| node.select).for_each(|select| users[select] += 1);
        users
    }

    /// Gives a selector a select of its own after all others, whose series hold the results of its function.
    pub(crate) fn select_results(&mut self, selector: NodeId) {
        let select = self[selector].select.expect("only what is selected has results");
        self[selector].select = Some(self.selects.len());
        self[selector].has_results = true;
        self.selects.push(self.selects[select].clone());
    }

    fn request(
        &self,
        expr: &Expr,
        id: NodeId,
        mut matchers: Vec<Matcher>,
        wanted: WantedSamples,
    ) -> SelectRequest {
        let NodePlan { reference, grid, intervals, .. } = &self[id];
        matchers.extend(self.filters.matchers_of(expr, id).into_iter().cloned());
        self.scope.restrict(&mut matchers);
        SelectRequest {
            matchers,
            range: reference.covered(grid),
            wanted,
            steps: grid.steps,
            aggregate: intervals.aggregate,
            resolution: self.resolution_of(expr, id),
            series_limit: None,
            summaries: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::engine::EngineConfig;
    use crate::parser::parse;
    use crate::plan::StepGrid;

    #[test]
    fn equal_selectors_share_a_select() {
        for (query, expected) in [
            ("1", &[][..]),
            ("a", &[0]),
            ("a + a", &[0, 0]),
            ("a + b + a + b + c", &[0, 1, 0, 1, 2]),
            ("a + a offset 1m + a{b='c'} + rate(a[1m]) + a", &[0, 1, 2, 3, 0]),
        ] {
            let expr = parse(query).expect(query);
            let grid = StepGrid { start_ms: TimestampMs::ZERO, step_ms: 0, steps: 1 };
            let own = (300_000, crate::SourceResolution::Finest);
            let plan = QueryPlan::new(&expr, grid, grid.start_ms, own, &EngineConfig::default());
            let plan = plan.expect(query);
            let indexes: Vec<usize> = plan.nodes.iter().filter_map(|node| node.select).collect();
            assert_eq!(indexes, expected, "{query}");
            assert_eq!(plan.selects.len(), indexes.iter().max().map_or(0, |last| last + 1), "{query}");
        }
    }
}
