//! Plans queries without reading data, and refuses those that cannot be evaluated.

use model::TimestampMs;
use model::regexp::may_compile_slowly;

use super::workers::on_pool;
use super::{Engine, QueryOptions};
use crate::ast::{Expr, ValueType};
use crate::error::QueryError;
use crate::parser::parse_with;
use crate::plan::{QueryPlan, StepGrid};

/// Maximum number of steps of a range query, as in Prometheus's API.
pub(crate) const STEPS_MAX: i64 = 11_000;

impl Engine {
    /// Plans a query, on the CPU pool when that may take a while.
    pub(crate) async fn planned<T: Send + 'static>(
        &self,
        query: &str,
        plan: impl FnOnce(&Self, &str) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, QueryError> {
        if !may_compile_slowly([query]) {
            return plan(self, query);
        }
        let engine = self.clone();
        let query = query.to_owned();
        on_pool(self.reader.work_pool(), move || plan(&engine, &query)).await
    }

    pub(super) fn plan_instant(
        &self,
        query: &str,
        time_ms: TimestampMs,
        options: &QueryOptions,
    ) -> Result<(Expr, QueryPlan), QueryError> {
        let expr = parse_with(query, self.config.parser)?;
        let grid = StepGrid { start_ms: time_ms, step_ms: 0, steps: 1 };
        let plan = self.plan(&expr, grid, time_ms, options)?;
        Ok((expr, plan))
    }

    pub(super) fn plan_range(
        &self,
        query: &str,
        start_ms: TimestampMs,
        end_ms: TimestampMs,
        step_ms: i64,
        options: &QueryOptions,
    ) -> Result<(Expr, QueryPlan), QueryError> {
        let invalid = |message: &str| Err(QueryError::Invalid(message.to_owned()));
        if step_ms <= 0 {
            return invalid(
                "zero or negative query resolution step widths are not accepted. Try a positive integer",
            );
        }
        if end_ms < start_ms {
            return invalid("end timestamp must not be before start time");
        }
        let steps = end_ms.ms_since(start_ms) / step_ms;
        if steps > STEPS_MAX {
            return invalid(
                "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query resolution (?step=XX)",
            );
        }
        let expr = parse_with(query, self.config.parser)?;
        let value_type = expr.value_type();
        if !matches!(value_type, ValueType::Scalar | ValueType::Vector) {
            let found = model::labels::quote(value_type.documented());
            let message =
                format!("invalid expression type {found} for range query, must be Scalar or instant Vector");
            return Err(QueryError::Invalid(message));
        }
        let grid = StepGrid { start_ms, step_ms, steps: steps as usize + 1 };
        let plan = self.plan(&expr, grid, end_ms, options)?;
        Ok((expr, plan))
    }

    pub(super) fn plan(
        &self,
        expr: &Expr,
        grid: StepGrid,
        end_ms: TimestampMs,
        options: &QueryOptions,
    ) -> Result<QueryPlan, QueryError> {
        let lookback_ms = options.lookback_ms.unwrap_or(self.config.lookback_ms);
        let mut plan = QueryPlan::new(expr, grid, end_ms, (lookback_ms, options.resolution), &self.config)?;
        if !options.selects_as_written {
            let none = model::LabelSet::default();
            plan.narrow_joins(
                expr,
                if self.needs_implied_labels(expr) { &self.config.implied_labels } else { &none },
            );
        }
        Ok(plan)
    }
}
