//! Range queries that reuse steps of earlier results, where no sample behind them has changed since.
//!
//! 1. [`steps`] says whether each step of a query depends on nothing but its own samples. Only such queries are looked
//!    up in the cache.
//! 2. The storage reports what has changed since the earlier result was made ([`storage::Queryable::changes`]), before
//!    anything is read.
//! 3. Steps whose samples are all before the oldest change are reused. The others are evaluated as a query of their
//!    own.
//! 4. Both are joined, and kept ([`results`]) with the mark from step 2: later changes are checked next time.
//!
//! Step 2 is a round trip to every leader, which costs more than a small query saves. For such a query the cache only notes that it was
//! cheap, and it is evaluated in full until it no longer is.
//!
//! Invariant: the result is that of an evaluation of all steps, its warnings and infos included. Annotations belong
//! to a whole evaluation, so steps are reused only when evaluating the other steps produced the same ones.

mod results;
mod steps;

use std::sync::Arc;

use model::{TimeRange, TimestampMs};
use storage::{DataMark, ReadBy};

pub(crate) use self::results::ResultCache;
use self::results::{CacheEntry, CachedResult, ResultKey, joined, size_bytes};
use super::{PlannedQuery, on_pool};
use crate::error::QueryError;
use crate::plan::StepGrid;
use crate::pushdown::PushdownReport;
use crate::value::{MatrixSeries, QueryResult, QueryStats, QueryValue};

/// The prefix of a query's own warnings and infos; the others describe the data at this moment.
const OWN_NOTICE: &str = "PromQL ";
/// One in this many steps is kept from before the first one that was asked for: the next query may begin a little earlier.
const EARLIER_SHARE: i64 = 8;

/// A range query whose result may be kept.
struct ReusableQuery<'a> {
    query: PlannedQuery<'a>,
    key: ResultKey,
}

/// Runs a range query, with the help of earlier results if its options allow that.
pub(super) async fn run(query: PlannedQuery<'_>) -> Result<QueryResult, QueryError> {
    let PlannedQuery { engine, plan, options, .. } = &query;
    // A caller that sets the pushdown option wants a real evaluation.
    let is_usual = options.use_cache && options.pushdown.is_none() && engine.results.is_on();
    if !is_usual || plan.selects.is_empty() || plan.query.steps < 2 || !steps::are_separable(&query.expr) {
        return query.run().await;
    }
    let key = ResultKey::new(query.text, plan, &engine.config);
    ReusableQuery { query, key }.run().await
}

impl ReusableQuery<'_> {
    async fn run(self) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, data, plan, .. } = &self.query;
        let known = match engine.results.get(&self.key) {
            Some(CacheEntry::Cheap { samples }) if self.is_cheap(samples) => {
                return self.evaluate(None).await;
            }
            Some(CacheEntry::Result(known)) => Some(known),
            Some(CacheEntry::Cheap { .. }) | None => None,
        };
        let since = known.as_ref().map_or_else(DataMark::default, |known| known.mark.clone());
        let Some(changes) = data.changes(&since, &plan.selects).await else {
            return self.query.run().await;
        };
        if let Some(known) = known {
            let steps = self.unchanged_steps(&known, changes.unchanged_until_ms)?;
            if steps > 0
                && let Some(result) = self.complete(known, steps, &changes.now).await?
            {
                return Ok(result);
            }
        }
        self.evaluate(Some(changes.now)).await
    }

    /// Evaluates all steps, and updates the cache. The result can be kept only with a mark from before the evaluation.
    async fn evaluate(&self, mark: Option<DataMark>) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, plan, .. } = &self.query;
        let result = self.query.clone().run().await?;
        // Short steps make many samples out of few.
        let samples = result.stats.samples_read.max(result.stats.samples_peak);
        if self.is_cheap(samples) {
            engine.results.put(&self.key, CacheEntry::Cheap { samples });
        } else if let (Some(mark), QueryValue::Matrix(series)) = (mark, &result.value)
            && engine.results.takes(size_bytes(series))
        {
            self.keep(mark, plan.query.start_ms, series.clone(), &result);
        } else {
            engine.results.remove(&self.key);
        }
        Ok(result)
    }

    /// Returns whether evaluating this many samples costs less than asking what has changed.
    fn is_cheap(&self, samples: u64) -> bool {
        let PlannedQuery { engine, data, plan, .. } = &self.query;
        let Some(leaders) = data.count_leaders(&plan.selects) else { return false };
        samples < engine.config.result_cache_samples_min.saturating_mul(leaders as u64)
    }

    /// Returns how many of the first steps can be reused.
    fn unchanged_steps(&self, known: &CachedResult, until_ms: TimestampMs) -> Result<usize, QueryError> {
        let PlannedQuery { engine, expr, plan, options, .. } = &self.query;
        let grid = plan.query;
        if known.first_ms > grid.start_ms || known.last_ms < grid.start_ms {
            return Ok(0);
        }
        let there = ((known.last_ms - grid.start_ms) / grid.step_ms) as usize + 1;
        let steps = there.min(grid.steps);
        let steps = steps::before(expr, plan, &engine.config, until_ms, steps)?;
        // Only an evaluation shows whether the same warnings still apply, and yields an explanation.
        let evaluates_some = options.explain || !known.warnings.is_empty() || !known.infos.is_empty();
        Ok(steps.min(grid.steps - usize::from(evaluates_some)))
    }

    /// Evaluates the steps after the reused ones. `None` when all steps must be evaluated: warnings or infos differ, or joining both
    /// parts lacks memory.
    async fn complete(
        &self,
        known: Arc<CachedResult>,
        reused_steps: usize,
        now: &DataMark,
    ) -> Result<Option<QueryResult>, QueryError> {
        let grid = self.query.plan.query;
        let rest = if reused_steps < grid.steps {
            let start_ms = grid.time(reused_steps);
            let steps = grid.steps - reused_steps;
            self.query.at_steps(StepGrid { start_ms, steps, ..grid })?.run().await?
        } else {
            self.nothing()?
        };
        if rest.warnings != known.warnings || rest.infos != known.infos {
            return Ok(None);
        }
        let QueryValue::Matrix(late) = &rest.value else { return Ok(None) };
        // The earlier result may have more steps and series than are asked for now.
        let Ok(mut memory) = rest.memory.beside(size_bytes(&known.series) + size_bytes(late)) else {
            return Ok(None);
        };
        let earlier_ms = (grid.steps as i64 / EARLIER_SHARE + 1).saturating_mul(grid.step_ms);
        let first_ms = known.first_ms.max(grid.start_ms.saturating_sub(earlier_ms));
        let kept = TimeRange::new(first_ms, grid.time(reused_steps).saturating_sub(1));
        let late = late.clone();
        let requested = TimeRange::new(grid.start_ms, TimestampMs::MAX);
        let (all, series) = on_pool(move || {
            let all = joined(&known.series, kept, &late);
            let series = joined(&all, requested, &[]);
            Ok((all, series))
        })
        .await?;
        let value = QueryValue::Matrix(series);
        memory.resize(value.size_bytes()).map_err(storage::StorageError::from)?;
        self.keep(now.clone(), first_ms, all, &rest);
        Ok(Some(QueryResult { value, reused_steps, memory: Arc::new(memory), ..rest }))
    }

    /// Returns the result of no steps at all.
    fn nothing(&self) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, options, .. } = &self.query;
        let control = options.control.clone().unwrap_or_else(|| engine.control(options.timeout));
        Ok(QueryResult {
            value: QueryValue::Matrix(Vec::new()),
            warnings: Vec::new(),
            infos: Vec::new(),
            stats: QueryStats::default(),
            step_samples: Vec::new(),
            explanation: None,
            pushdown: PushdownReport::default(),
            reused_steps: 0,
            memory: Arc::new(control.0.memory.empty()),
        })
    }

    /// Caches a result, unless it lacks data that is only temporarily missing.
    fn keep(&self, mark: DataMark, first_ms: TimestampMs, series: Vec<MatrixSeries>, result: &QueryResult) {
        let notices = result.warnings.iter().chain(&result.infos);
        let is_stale = |by: ReadBy| matches!(by, ReadBy::Stale { .. });
        if notices.into_iter().any(|text| !text.starts_with(OWN_NOTICE))
            || self.query.data.reads().iter().any(|read| is_stale(read.by))
        {
            return;
        }
        let result = CachedResult {
            mark,
            first_ms,
            last_ms: self.query.plan.query.end_ms(),
            series,
            warnings: result.warnings.clone(),
            infos: result.infos.clone(),
        };
        self.query.engine.results.put(&self.key, CacheEntry::Result(Arc::new(result)));
    }
}
