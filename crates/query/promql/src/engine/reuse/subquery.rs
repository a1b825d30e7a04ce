//! Long subqueries that reuse their earlier steps. Those are multiples of their step, so they stay the same while the window moves on.
//!
//! 1. The first run folds its slices as without a cache. It only notes that all steps would fit, if so.
//! 2. Later runs ask what has changed, take the cached steps before that, and evaluate the others.
//! 3. All steps are cached, and then folded for the function around the subquery.
//!
//! Annotations do not name their steps, so steps that come with any are not cached.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{LabelSet, TimeRange, TimestampMs};
use storage::{DataMark, ReadBy, Samples};

use super::results::{CacheEntry, ResultKey};
use super::steps;
use crate::ast::NodeId;
use crate::engine::PlanReader;
use crate::engine::slices::steps::SlicedSteps;
use crate::engine::slices::{fold_on_workers, is_too_large};
use crate::engine::totals::PlanTotals;
use crate::error::QueryError;
use crate::exec::{EvalWorkers, FoldedSeries, QueryBudget};
use crate::plan::{NodeTask, QueryPlan, ResultForm};

/// With one step, operators would behave as in an instant query.
const EVALUATED_STEPS_MIN: usize = 2;

/// The results of a subquery's expression at all steps of a range.
#[derive(Debug)]
pub(super) struct SubquerySteps {
    /// All changes up to here show in the results.
    mark: DataMark,
    range: TimeRange,
    series: BTreeMap<LabelSet, Samples>,
    pub(super) bytes: u64,
}

impl PlanReader<'_> {
    /// Evaluates a long subquery, with the help of its earlier steps if the query allows that.
    pub(in crate::engine) async fn evaluate_subquery(
        &self,
        plan: &QueryPlan,
        sliced: SlicedSteps,
        budget: &QueryBudget,
    ) -> Result<(FoldedSeries, PlanTotals), QueryError> {
        let cache = &self.engine.results;
        let node = sliced.node;
        let Some(query) = self.cached_query.filter(|_| cache.is_on() && steps::are_separable(self.expr))
        else {
            return self.evaluate_slices(plan, sliced, budget).await;
        };
        let key = ResultKey::for_subquery(query, node, plan, self.engine.config());
        if let Some(CacheEntry::Subquery(known)) = cache.get(&key) {
            match Box::pin(self.update_steps(plan, sliced.clone(), &key, known, budget)).await {
                Ok(Some(result)) => return Ok(result),
                Ok(None) => {}
                // All steps take more memory than their summary, and a cache must not decide whether a query is answered.
                Err(error) if is_too_large(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let (folded, totals) = self.evaluate_slices(plan, sliced, budget).await?;
        let samples = totals.nodes[node.index()].stats.map_or(0, |stats| stats.samples);
        if self.may_keep(&totals)
            && cache.takes(FoldedSeries::estimate_bytes(folded.series.len() as u64, samples))
        {
            cache.put(&key, CacheEntry::Subquery(None));
        } else {
            cache.remove(&key);
        }
        Ok((folded, totals))
    }

    /// Evaluates the steps that the cache lacks, and caches all. `None` if the subquery must be evaluated as without a cache.
    async fn update_steps(
        &self,
        plan: &QueryPlan,
        mut sliced: SlicedSteps,
        key: &ResultKey,
        known: Option<Arc<SubquerySteps>>,
        budget: &QueryBudget,
    ) -> Result<Option<(FoldedSeries, PlanTotals)>, QueryError> {
        let SlicedSteps { node, folding, .. } = sliced;
        let grid = plan[node].grid;
        let task = NodeTask { node, first: 0, steps: grid.steps, form: ResultForm::ClusterLocal };
        let selects = plan.part(self.expr, &[task], self.engine.config())?.selects;
        let since = known.as_ref().map_or_else(DataMark::default, |known| known.mark.clone());
        let changes = self.data.changes(&since, &selects).await;
        // These steps are kept without warnings, and rules use them too.
        let Some(changes) = changes.filter(|changes| changes.absence_warnings.is_empty()) else {
            return Ok(None);
        };
        let mut all = FoldedSeries::new(node, None, budget);
        if let Some(known) = known {
            let next_ms = grid.time(self.count_unchanged(plan, node, &known, changes.unchanged_until_ms)?);
            append_steps(&mut all, known, TimeRange::new(grid.start_ms, next_ms.saturating_sub(1)), budget)
                .await?;
            sliced.slicer.skip_to(next_ms);
        }
        let (FoldedSeries { series, memory, .. }, totals) =
            self.append_slices(plan, sliced, all, budget).await?;
        // Data that is missing now would be missing from the earlier steps too.
        if !totals.warnings.is_empty() {
            return Ok(None);
        }
        let range = TimeRange::new(grid.start_ms, grid.end_ms());
        let steps = Arc::new(SubquerySteps { mark: changes.now, range, series, bytes: memory.bytes() });
        let mut folded = FoldedSeries::new(node, folding, budget);
        append_steps(&mut folded, Arc::clone(&steps), range, budget).await?;
        if self.may_keep(&totals) {
            self.engine.results.put(key, CacheEntry::Subquery(Some(steps)));
        }
        Ok(Some((folded, totals)))
    }

    /// Returns how many of a node's first steps can be reused.
    fn count_unchanged(
        &self,
        plan: &QueryPlan,
        node: NodeId,
        known: &SubquerySteps,
        until_ms: TimestampMs,
    ) -> Result<usize, QueryError> {
        let grid = plan[node].grid;
        if known.range.start > grid.start_ms {
            return Ok(0);
        }
        let cached = grid.steps_while(|time_ms| time_ms <= known.range.end);
        let steps = cached.min(grid.steps - EVALUATED_STEPS_MIN);
        steps::before(self.expr, node, plan, self.engine.config(), until_ms, steps)
    }

    /// Returns whether steps lack no data, and have no annotation.
    fn may_keep(&self, totals: &PlanTotals) -> bool {
        let is_stale = self.data.reads().iter().any(|read| matches!(read.by, ReadBy::Stale { .. }));
        !is_stale
            && self.data.warnings().is_empty()
            && totals.warnings.is_empty()
            && totals.annotations.iter().next().is_none()
    }
}

async fn append_steps(
    folded: &mut FoldedSeries,
    steps: Arc<SubquerySteps>,
    range: TimeRange,
    budget: &QueryBudget,
) -> Result<(), QueryError> {
    let workers = EvalWorkers::for_bytes(steps.bytes);
    let own_budget = budget.for_attempt();
    fold_on_workers(workers, folded, budget, move |folded| {
        folded.append_collected(&steps.series, range, &own_budget, workers)
    })
    .await
}
