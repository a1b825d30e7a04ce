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
//! Invariant: the result is that of an evaluation of all steps, its warnings and infos included. Where [`notices`] cannot
//! tell those, all steps are evaluated.

mod notices;
mod results;
mod steps;
mod subquery;

use std::sync::Arc;
use std::time::Duration;

use model::{TimeRange, TimestampMs};
use storage::{DataChanges, DataMark, ReadBy};

use self::notices::StepNotices;
pub(crate) use self::results::ResultCache;
use self::results::{CacheEntry, CachedResult, ResultKey, joined, size_bytes};
use super::{BypassObserver, PlannedQuery, on_workers};
use crate::control::QueryControl;
use crate::error::QueryError;
use crate::exec::{EvalWorkers, StopReason};
use crate::plan::StepGrid;
use crate::value::{MatrixSeries, QueryResult, QueryValue};

/// A cached result also keeps steps from before the requested range, up to an eighth as many as were requested: the
/// next query may begin a little earlier.
const EARLIER_SHARE: i64 = 8;

/// A range query whose result may be kept.
struct ReusableQuery<'a> {
    query: PlannedQuery<'a>,
    key: ResultKey,
    control: QueryControl,
}

/// Runs a range query, with the help of earlier results if its options allow that.
pub(super) async fn run(query: PlannedQuery<'_>) -> Result<QueryResult, QueryError> {
    let PlannedQuery { engine, plan, options, .. } = &query;
    let control = options.control.clone().unwrap_or_else(|| engine.control(options.timeout));
    // A caller that sets the pushdown option wants a real evaluation.
    let is_usual = options.use_cache && options.pushdown.is_none() && engine.results.is_on();
    if !is_usual || plan.selects.is_empty() || plan.query.steps < 2 || !steps::are_separable(&query.expr) {
        announce_bypass(&query);
        return query.run().await;
    }
    let key = ResultKey::new(query.text, plan, &engine.config);
    let timeout = options.timeout.unwrap_or(Duration::MAX).min(engine.timeout());
    let reuse = ReusableQuery { query, key, control: control.clone() };
    // The request for changes waits as long as a read does, so it needs the query's deadline too.
    let deadline = async {
        tokio::time::sleep(timeout).await;
        // This must come before the run is dropped, which would stop the query as cancelled.
        control.0.stop(StopReason::Timeout);
        control.stopped().await
    };
    tokio::select! {
        biased;
        result = reuse.run() => result,
        error = control.stopped() => Err(error),
        error = deadline => Err(error),
    }
}

/// Tells equal queries that they need not wait for this one.
fn announce_bypass(query: &PlannedQuery<'_>) {
    if let Some(BypassObserver(observe)) = &query.options.bypass_observer {
        observe();
    }
}

/// Returns whether a result lacks nothing but clusters that are known to be away.
fn is_explained(result: &QueryResult, absence_warnings: &[String]) -> bool {
    result.passing_notices().all(|notice| absence_warnings.contains(notice))
}

impl ReusableQuery<'_> {
    async fn run(self) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, data, plan, .. } = &self.query;
        let known = match engine.results.get(&self.key) {
            Some(CacheEntry::Cheap { samples }) if self.is_cheap(samples) => {
                announce_bypass(&self.query);
                return self.evaluate(None).await;
            }
            Some(CacheEntry::Result(known)) => Some(known),
            Some(CacheEntry::Cheap { .. } | CacheEntry::Subquery(_)) | None => None,
        };
        let since = known.as_ref().map_or_else(DataMark::default, |known| known.mark.clone());
        let Some(changes) = data.changes(&since, &plan.selects).await else {
            announce_bypass(&self.query);
            return self.query.run().await;
        };
        if let Some(known) = known {
            let steps = self.unchanged_steps(&known, changes.unchanged_until_ms)?;
            if steps > 0
                && let Some(result) = self.complete(known, steps, &changes).await?
            {
                return Ok(result);
            }
        }
        self.evaluate(Some(changes)).await
    }

    /// Evaluates all steps, and updates the cache. The result can be kept only with a mark from before the evaluation.
    async fn evaluate(&self, changes: Option<DataChanges>) -> Result<QueryResult, QueryError> {
        let PlannedQuery { engine, plan, .. } = &self.query;
        let result = self.query.clone().run().await?;
        // What it lacks would also make it look cheap.
        if !self.may_keep(&result, changes.as_ref()) {
            return Ok(result);
        }
        // Short steps make many samples out of few.
        let samples = result.stats.samples_read.max(result.stats.samples_peak);
        if self.is_cheap(samples) {
            engine.results.put(&self.key, CacheEntry::Cheap { samples });
        } else if let (Some(changes), QueryValue::Matrix(series)) = (changes, &result.value)
            && engine.results.takes(size_bytes(series))
        {
            let notices = StepNotices::from_result(&result, self.query.text);
            self.keep(changes.now, plan.query.start_ms, series.clone(), notices);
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
        let steps = steps::before(expr, expr.root(), plan, &engine.config, until_ms, steps)?;
        // Only an evaluation shows whether the same warnings apply to other steps, and yields an explanation.
        let has_moved = known.asked_from_ms != grid.start_ms || known.last_ms != grid.end_ms();
        let evaluates_some = options.explain || (has_moved && known.notices.lack_steps());
        Ok(steps.min(grid.steps - usize::from(evaluates_some)))
    }

    /// Evaluates the steps after the reused ones. `None` when all steps must be evaluated: warnings or infos are unknown, or joining both
    /// parts lacks memory.
    async fn complete(
        &self,
        known: Arc<CachedResult>,
        reused_steps: usize,
        changes: &DataChanges,
    ) -> Result<Option<QueryResult>, QueryError> {
        let grid = self.query.plan.query;
        let rest = if reused_steps < grid.steps {
            let start_ms = grid.time(reused_steps);
            let steps = grid.steps - reused_steps;
            self.query.at_steps(StepGrid { start_ms, steps, ..grid })?.run().await?
        } else {
            QueryResult::from_value(QueryValue::Matrix(Vec::new()), self.control.reserve(0)?)
        };
        let QueryValue::Matrix(late) = &rest.value else { return Ok(None) };
        // The earlier result may have more steps and series than are asked for now.
        let Ok(mut memory) = rest.memory.beside(size_bytes(&known.series) + size_bytes(late)) else {
            return Ok(None);
        };
        let earlier_ms = (grid.steps as i64 / EARLIER_SHARE + 1).saturating_mul(grid.step_ms);
        let first_ms = known.first_ms.max(grid.start_ms.saturating_sub(earlier_ms));
        let kept = TimeRange::new(first_ms, grid.time(reused_steps).saturating_sub(1));
        let requested = TimeRange::new(grid.start_ms, TimestampMs::MAX);
        let notices = if reused_steps == grid.steps && known.last_ms == grid.end_ms() {
            Some(known.notices.clone())
        } else {
            known.notices.join(kept, StepNotices::from_result(&rest, self.query.text))
        };
        // Data that is missing now would be missing from the earlier steps too.
        let Some(notices) = notices.filter(|_| is_explained(&rest, &changes.absence_warnings)) else {
            return Ok(None);
        };
        let warnings = notices.warnings.clone();
        let infos = notices.write_infos(requested, self.query.text);
        if infos.len() > self.query.engine.config.annotations_max {
            return Ok(None);
        }
        let late = late.clone();
        let (all, series) =
            on_workers(memory.work_pool(), EvalWorkers::for_bytes(memory.bytes()), move || {
                let all = joined(&known.series, kept, &late);
                let series = joined(&all, requested, &[]);
                Ok((all, series))
            })
            .await?;
        let value = QueryValue::Matrix(series);
        memory.resize(value.size_bytes()).map_err(storage::StorageError::from)?;
        if self.may_keep(&rest, Some(changes)) {
            self.keep(changes.now.clone(), first_ms, all, notices);
        }
        Ok(Some(QueryResult { value, warnings, infos, reused_steps, memory: Arc::new(memory), ..rest }))
    }

    /// Returns whether a result has current data of all sources, except those whose absence is a part of the mark.
    fn may_keep(&self, result: &QueryResult, changes: Option<&DataChanges>) -> bool {
        let absence_warnings = changes.map(|changes| changes.absence_warnings.as_slice()).unwrap_or_default();
        let is_stale = self.query.data.reads().iter().any(|read| matches!(read.by, ReadBy::Stale { .. }));
        !is_stale && is_explained(result, absence_warnings)
    }

    fn keep(&self, mark: DataMark, first_ms: TimestampMs, series: Vec<MatrixSeries>, notices: StepNotices) {
        let result = CachedResult {
            mark,
            first_ms,
            last_ms: self.query.plan.query.end_ms(),
            series,
            asked_from_ms: self.query.plan.query.start_ms,
            notices,
        };
        self.query.engine.results.put(&self.key, CacheEntry::Result(Arc::new(result)));
    }
}
