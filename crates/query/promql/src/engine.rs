//! The engine's entry points: construction, and the life cycle of one query.
//!
//! A query is planned first ([`planning`]), then run ([`run`]), with the help of earlier results where it may ([`reuse`], [`summaries`]).
//! Its inputs come from the [`reader`], those of long ranges in [`slices`]. Its deadline covers all of that.

mod elsewhere;
mod estimate;
mod observer;
mod options;
mod planning;
mod reader;
mod reuse;
mod run;
mod slices;
mod summaries;
mod totals;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use model::{TenantScope, TimestampMs};
use parking_lot::RwLock;
use storage::{MemoryPool, QueryMemory, Queryable, ReaderClass, TenantMemory};

use crate::ast::Expr;
use crate::control::QueryControl;
use crate::error::QueryError;
use crate::exec::QueryBudget;
use crate::explain::QueryExplanation;
use crate::value::QueryResult;
pub use estimate::CostEstimate;
pub use observer::{BypassObserver, SelectObserver};
pub use options::{CostLimits, EngineConfig, QueryOptions, SourceResolution};
pub(crate) use planning::STEPS_MAX;
pub(crate) use reader::{PlanReader, PushdownChoice};
use reuse::ResultCache;
pub(crate) use run::{PlannedQuery, StopOnDrop};
pub(crate) use slices::{is_too_large, span_ms};
pub(crate) use summaries::SummarizedSets;
use summaries::SummaryCache;
pub use summaries::SummaryStats;
pub(crate) use totals::NodeRun;
pub(crate) use workers::{on_pool, on_workers};

/// Evaluates queries. Cheap to clone; all clones are the same.
#[derive(Clone, Debug)]
pub struct Engine {
    pub(crate) config: Arc<EngineConfig>,
    pub(crate) memory: Arc<MemoryPool>,
    /// The cost limits of each query; may change while the engine runs.
    pub(crate) cost: Arc<RwLock<CostLimits>>,
    pub(crate) results: Arc<ResultCache>,
    pub(crate) summaries: Arc<SummaryCache>,
    /// Decides how much of the memory its queries may use.
    pub(crate) reader: ReaderClass,
    pub(crate) tenant_memory: Option<TenantMemory>,
    pub(crate) observer: Option<SelectObserver>,
    /// Counts the samples of the fragments that it evaluates.
    pub(crate) fragment_control: Option<QueryControl>,
}

impl Engine {
    /// Creates an engine.
    pub fn new(config: EngineConfig) -> Self {
        let memory = MemoryPool::new(config.memory_bytes_total_max);
        // Whether a name is removed at the end is decided for a whole row, so no step of it can be reused with others.
        let bytes_max = if config.delayed_name_removal { 0 } else { config.result_cache_bytes_max };
        let results = Arc::new(ResultCache::new(bytes_max));
        let summaries = Arc::new(SummaryCache::new(config.summary_cache_bytes_max));
        Self {
            memory,
            config: Arc::new(config),
            cost: Arc::default(),
            results,
            summaries,
            reader: ReaderClass::Dashboard,
            tenant_memory: None,
            observer: None,
            fragment_control: None,
        }
    }

    /// Returns this engine with queries that reserve from the account of their process.
    pub fn within(self, account: &Arc<storage::MemoryAccount>) -> Self {
        let memory = MemoryPool::within(self.config.memory_bytes_total_max, account);
        // Results give way before summaries, which rules use.
        memory.add_cache(&self.results);
        memory.add_cache(&self.summaries);
        Self { memory, ..self }
    }

    /// Returns this engine for the queries of a class of readers.
    pub fn for_reader(&self, reader: ReaderClass) -> Self {
        Self { reader, ..self.clone() }
    }

    /// Returns this engine for queries whose memory counts for a tenant too.
    pub fn for_tenant(self, tenant_memory: Option<TenantMemory>) -> Self {
        Self { tenant_memory, ..self }
    }

    /// Returns the size of the result cache in bytes.
    pub fn result_cache_bytes(&self) -> u64 {
        self.results.bytes()
    }

    /// Returns what the summaries of long windows take, and how often they helped.
    pub fn summary_stats(&self) -> SummaryStats {
        self.summaries.stats()
    }

    /// Sets the cost limits of queries that begin from now on.
    pub fn limit_cost(&self, limits: CostLimits) {
        *self.cost.write() = limits;
    }

    /// Returns the cost limits of each query.
    pub fn cost_limits(&self) -> CostLimits {
        *self.cost.read()
    }

    /// Returns how long a query may take.
    pub fn timeout(&self) -> Duration {
        self.cost_limits().duration_max.unwrap_or(self.config.timeout)
    }

    /// Returns a memory budget for a read that is not evaluated.
    pub fn query_memory(&self) -> QueryMemory {
        self.memory_up_to(self.config.memory_bytes_max)
    }

    /// Returns a memory budget with a limit of the caller's.
    pub fn memory_up_to(&self, bytes_max: u64) -> QueryMemory {
        self.memory.query_for(self.reader, bytes_max, self.tenant_memory.clone())
    }

    /// Returns the memory of all queries of the engine.
    pub fn memory(&self) -> &Arc<MemoryPool> {
        &self.memory
    }

    /// Creates the handle that watches and stops one query; pass it in the query's options.
    pub fn control(&self, timeout: Option<Duration>) -> QueryControl {
        let timeout_max = self.timeout();
        let timeout = timeout.unwrap_or(timeout_max).min(timeout_max);
        let memory = self.query_memory();
        QueryControl(Arc::new(QueryBudget::new(self.config.samples_max, timeout, memory)))
    }

    /// Returns the engine's configuration.
    pub fn config(&self) -> &EngineConfig {
        &self.config
    }

    /// Evaluates a query at one time, in milliseconds.
    ///
    /// Vectors keep the order of evaluation: that of the labels, or that of `sort` and `topk`. Cancel-safe: dropping
    /// the future stops the evaluation.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn instant(
        &self,
        data: Arc<dyn Queryable>,
        query: &str,
        time_ms: TimestampMs,
        options: &QueryOptions,
    ) -> Result<QueryResult, QueryError> {
        let plan = {
            let options = options.clone();
            move |engine: &Self, query: &str| engine.plan_instant(query, time_ms, &options)
        };
        let engine = self.chosen(data.scope(), options);
        let (expr, plan) = engine.planned(query, plan).await?;
        let engine = &engine.without_needless_labels(&expr);
        engine.observe(&plan);
        PlannedQuery { engine, data, text: query, expr: expr.into(), plan: plan.into(), options }.run().await
    }

    /// Explains how [`Engine::instant`] would evaluate a query, without reading anything.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn explain_instant(
        &self,
        query: &str,
        time_ms: TimestampMs,
        options: &QueryOptions,
    ) -> Result<QueryExplanation, QueryError> {
        let options = options.clone();
        let explained = move |engine: &Self, query: &str| {
            let (expr, plan) = engine.plan_instant(query, time_ms, &options)?;
            Ok(QueryExplanation::from_plan(&expr, &plan))
        };
        self.planned(query, explained).await
    }

    /// Evaluates a query at `start_ms`, `start_ms + step_ms`, ... up to `end_ms` inclusive. Results are sorted by labels.
    ///
    /// # Errors
    /// See [`QueryError`]; `Invalid` for a step that is not positive, an end before the start, more than 11,000 steps,
    /// and queries whose result is neither a scalar nor an instant vector.
    pub async fn range(
        &self,
        data: Arc<dyn Queryable>,
        query: &str,
        start_ms: TimestampMs,
        end_ms: TimestampMs,
        step_ms: i64,
        options: &QueryOptions,
    ) -> Result<QueryResult, QueryError> {
        let plan = {
            let options = options.clone();
            move |engine: &Self, query: &str| engine.plan_range(query, start_ms, end_ms, step_ms, &options)
        };
        let engine = self.chosen(data.scope(), options);
        let (expr, plan) = engine.planned(query, plan).await?;
        let engine = &engine.without_needless_labels(&expr);
        engine.observe(&plan);
        let query = PlannedQuery { engine, data, text: query, expr: expr.into(), plan: plan.into(), options };
        reuse::run(query).await
    }

    /// Explains how [`Engine::range`] would evaluate a query, without reading anything.
    ///
    /// # Errors
    /// Fails like [`Engine::range`].
    pub async fn explain_range(
        &self,
        query: &str,
        start_ms: TimestampMs,
        end_ms: TimestampMs,
        step_ms: i64,
        options: &QueryOptions,
    ) -> Result<QueryExplanation, QueryError> {
        let options = options.clone();
        let explained = move |engine: &Self, query: &str| {
            let (expr, plan) = engine.plan_range(query, start_ms, end_ms, step_ms, &options)?;
            Ok(QueryExplanation::from_plan(&expr, &plan))
        };
        self.planned(query, explained).await
    }

    /// Returns the engine with other [`EngineConfig::external_names`].
    #[must_use]
    pub fn with_external_names(mut self, names: Vec<String>) -> Self {
        if names != self.config.external_names {
            Arc::make_mut(&mut self.config).external_names = names;
        }
        self
    }

    /// Returns the engine with the scope of a query's view and its own options applied.
    fn chosen(&self, scope: TenantScope, options: &QueryOptions) -> Self {
        let mut engine = self.clone().observed(options.observer.clone());
        if scope != self.config.scope {
            Arc::make_mut(&mut engine.config).scope = scope;
        }
        if let Some(chosen) =
            options.use_start_timestamps.filter(|own| *own != self.config.use_start_timestamps)
        {
            Arc::make_mut(&mut engine.config).use_start_timestamps = chosen;
        }
        // Other systems merge replicas over the range of a select. The samples of a step are counted as they are read, which is exact
        // only if nothing is pushed down or summarized.
        if options.selects_as_written || options.count_steps && options.pushdown == Some(false) {
            Arc::make_mut(&mut engine.config).slice_ms = None;
        }
        if !options.implied_labels.is_empty() {
            Arc::make_mut(&mut engine.config).implied_labels = options.implied_labels.clone();
        }
        engine
    }

    /// Returns the engine without implied labels, unless they can change the query.
    fn without_needless_labels(mut self, expr: &Expr) -> Self {
        if !self.config.implied_labels.is_empty() && !self.needs_implied_labels(expr) {
            Arc::make_mut(&mut self.config).implied_labels = model::LabelSet::default();
        }
        self
    }

    fn needs_implied_labels(&self, expr: &Expr) -> bool {
        self.config.implied_labels.iter().any(|(name, _)| crate::compares_across_label(expr, name))
    }
}
