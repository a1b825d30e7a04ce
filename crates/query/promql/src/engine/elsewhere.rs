//! A query that another process evaluates as a whole.

use std::sync::Arc;
use std::time::Duration;

use storage::FragmentEvaluator;

use super::run::{PlannedQuery, QueryRun};
use crate::error::QueryError;
use crate::exec::RemoteResult;
use crate::explain::QueryExplanation;
use crate::pushdown::{PushdownReport, PushdownRun, QueryPushdown};
use crate::value::{QueryResult, QueryStats};

impl QueryRun<'_> {
    /// Explains the query once all evaluators have answered.
    pub(super) fn explain(&self) -> QueryExplanation {
        let PlannedQuery { data, expr, plan, .. } = &self.query;
        let clusters = data.cluster_reads(&plan.selects);
        QueryExplanation { clusters, ..QueryExplanation::from_plan(expr, plan) }
    }

    /// Sends the whole query to an evaluator that has all of its data. `None` when that evaluator cannot evaluate it.
    pub(super) async fn evaluate_elsewhere(
        &self,
        query_pushdown: &QueryPushdown<'_>,
        evaluator: &dyn FragmentEvaluator,
    ) -> Result<Option<QueryResult>, QueryError> {
        let Some((result, bytes)) = query_pushdown.evaluate_whole_query(evaluator).await? else {
            return Ok(None);
        };
        let RemoteResult { value, warnings: [mut warnings, notes], infos, series, samples_read, memory } =
            result;
        self.budget.within_cost(series, samples_read)?;
        warnings.extend(notes);
        let explanation = self.query.options.explain.then(|| Box::new(self.explain().elsewhere()));
        let run = PushdownRun {
            owner: evaluator.name(),
            nodes: vec![(self.query.expr.root().index(), 0, self.query.plan.query.steps)],
            series,
            samples_read,
            rows: 0,
            bytes,
            seconds: self.began.elapsed().as_secs_f64(),
        };
        let stats = QueryStats {
            series,
            samples_read,
            samples_peak: 0,
            memory_bytes_peak: self.budget.memory.peak(),
            preparation: self.began.elapsed(),
            evaluation: Duration::ZERO,
        };
        let memory = Arc::new(memory);
        let pushdown = PushdownReport { runs: vec![run] };
        Ok(Some(QueryResult {
            value,
            warnings,
            infos,
            stats,
            step_samples: Vec::new(),
            explanation,
            pushdown,
            reused_steps: 0,
            memory,
            raised: Vec::new(),
        }))
    }
}
