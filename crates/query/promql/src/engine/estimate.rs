//! Estimates the cost of a query from indexes alone: no sample is read.

use model::TimestampMs;
use storage::{LabelRequest, Queryable, WantedSamples};

use super::{Engine, QueryOptions};
use crate::error::QueryError;
use crate::plan::QueryPlan;

/// The estimated cost of a query. Samples are counted as if each series had one at every interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CostEstimate {
    /// How many series its selectors select together.
    pub series: u64,
    /// How many samples it would read.
    pub samples_read: u64,
    /// Warnings about shards or clusters that did not answer.
    pub warnings: Vec<String>,
}

impl Engine {
    /// Estimates what [`Engine::instant`] would cost.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn estimate_instant(
        &self,
        data: &dyn Queryable,
        query: &str,
        time_ms: TimestampMs,
        options: &QueryOptions,
    ) -> Result<CostEstimate, QueryError> {
        let options = options.clone();
        let plan = move |engine: &Self, query: &str| Ok(engine.plan_instant(query, time_ms, &options)?.1);
        self.estimate(data, self.planned(query, plan).await?).await
    }

    /// Estimates what [`Engine::range`] would cost.
    ///
    /// # Errors
    /// Fails like [`Engine::range`].
    pub async fn estimate_range(
        &self,
        data: &dyn Queryable,
        query: &str,
        (start_ms, end_ms, step_ms): (TimestampMs, TimestampMs, i64),
        options: &QueryOptions,
    ) -> Result<CostEstimate, QueryError> {
        let options = options.clone();
        let plan = move |engine: &Self, query: &str| {
            Ok(engine.plan_range(query, start_ms, end_ms, step_ms, &options)?.1)
        };
        self.estimate(data, self.planned(query, plan).await?).await
    }

    async fn estimate(&self, data: &dyn Queryable, plan: QueryPlan) -> Result<CostEstimate, QueryError> {
        let interval_ms = self.config.scrape_interval_ms.max(1);
        let mut estimate = CostEstimate::default();
        for select in &plan.selects {
            let request =
                LabelRequest { selectors: vec![select.matchers.clone()], range: select.range, limit: None };
            let found = data.series(&request).await?;
            let length_ms = select.range.end.ms_since(select.range.start);
            let samples = match select.wanted {
                WantedSamples::Newest => 1,
                WantedSamples::All => (length_ms / interval_ms).max(0) as u64 + 1,
            };
            let series = found.values.len() as u64;
            estimate.series += series;
            estimate.samples_read = estimate.samples_read.saturating_add(series.saturating_mul(samples));
            estimate.warnings.extend(found.warnings);
        }
        Ok(estimate)
    }
}
