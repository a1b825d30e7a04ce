//! The queries of one process: admission, queueing, tracking and cancellation.
//!
//! A query is listed as active (`tracking`), and refused if it is `blocked`. If an equal query runs or has just run, it waits for that
//! one and usually takes its answer (`sharing`). Otherwise it waits for a permit in the local lane of its `gate`, where each tenant has
//! a queue (`fair_semaphore`), and is evaluated over a new view of the data. When it turns out to need another source, or to be large,
//! it exchanges its permit for one in the lane of such queries. If that lane is full, its `context` discards the attempt, and the query
//! waits there and begins again. A query is *large* if one request to a leader or a gateway, here or in another cluster, matches more than
//! 2,000 series, or fewer with many steps or a long range. Any query or read that lacks memory because of others also begins again
//! as a large one, and fewer of those run in its lane (`shortage`). While a
//! query runs, its long work gets time slices on the threads of a `work_pool`, and a read of blocks waits for a permit
//! of its gateway. So a query waits in four places: for an equal query, a lane, a thread and a gateway, and one timeout
//! covers them all. However the query ends, its permit is released and its entry removed. If its caller leaves, the
//! query first goes on for as long as an equal one may want its answer.
//!
//! Queries, reads of labels, the queries of rules and those of Grafana's alerts each have their own gate. Every view is `scoped` to
//! its caller here, so no handler can forget that.

mod blocked;
mod context;
pub(crate) mod costs;
mod dropped;
mod fair_semaphore;
mod gate;
mod noting;
mod scoped;
mod sharing;
mod shortage;
mod tracking;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use access::Caller;
use drops::Overlap;
use model::{Matcher, TimestampMs};
use parking_lot::Mutex;
use promql::{Engine, QueryControl, QueryOptions, QueryResult};
use storage::{QueryMemory, Queryable, ReaderClass};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{Instrument as _, Span, field, info_span};
use usage::UsageLog;

pub use self::blocked::BlockList;
pub use self::context::{QueryAdmission, QueryClass, QueryContext};
pub use self::dropped::parse_drop_entry;
use self::dropped::{LostInputs, PlannedSelectors};
use self::gate::QueryGate;
pub use self::gate::RemoteSource;
pub(crate) use self::noting::ignoring_usage;
use self::scoped::ScopedView;
use self::sharing::{SharedCall, SharedQueries};
pub use self::tracking::ActiveQuery;
use self::tracking::{RunningQueries, TrackedQuery};
use crate::queries::costs::Ended;
use crate::sources::{
    Completeness, FoundDrop, QueryLimits, QueryObserver, QueryReport, QueryRequest, ReadScope, Steps,
    ViewSource,
};
use crate::{ApiError, AskedQuery};

/// The dependencies that queries need.
pub struct QueryPorts {
    /// Engine that evaluates the queries.
    pub engine: Arc<Engine>,
    /// Where the data is.
    pub views: Arc<dyn ViewSource>,
    /// Receives a report of every query, for metrics.
    pub observer: Arc<dyn QueryObserver>,
    /// Receives what is read; `None` when usage is not counted.
    pub usage: Option<Arc<UsageLog>>,
    /// Limits on the queries.
    pub limits: QueryLimits,
    /// The wall clock, ms since the epoch.
    pub now_ms: fn() -> TimestampMs,
}

/// Admits, tracks and cancels the queries of a process.
pub struct Queries {
    ports: QueryPorts,
    gate: Arc<QueryGate>,
    /// Apart from `gate`, so that a dashboard's slow queries do not block the editor's completion.
    label_gate: Arc<QueryGate>,
    rule_gate: Arc<QueryGate>,
    /// For Grafana's alerts, and the rules of other clusters. Any client can claim to be one, so they get none of the permits of rules.
    alert_gate: Arc<QueryGate>,
    shared: SharedQueries,
    blocks: Arc<BlockList>,
    lost_inputs: LostInputs,
    active: Mutex<RunningQueries>,
    ended: Mutex<Ended>,
}

/// Creates the tracing span of a query.
fn query_span(request: QueryRequest<'_>) -> Span {
    let QueryRequest { text, steps } = request;
    let name = if steps.is_instant() { "promqlInstantQuery" } else { "promqlRangeQuery" };
    info_span!(
        target: "spans",
        "query",
        otel.name = name,
        query = text,
        start = steps.start_ms.0,
        end = steps.end_ms.0,
        step = steps.step_ms,
        otel.status_description = field::Empty,
    )
}

impl Queries {
    /// Creates an empty list.
    pub fn new(ports: QueryPorts) -> Self {
        Self {
            gate: QueryGate::new(&ports.limits, ReaderClass::Dashboard),
            label_gate: QueryGate::new(&ports.limits, ReaderClass::Dashboard),
            rule_gate: QueryGate::new(&ports.limits, ReaderClass::Rule),
            alert_gate: QueryGate::new(&ports.limits, ReaderClass::GrafanaRule),
            shared: SharedQueries::new(&ports.engine),
            ports,
            blocks: Arc::default(),
            lost_inputs: LostInputs::default(),
            active: Mutex::default(),
            ended: Mutex::default(),
        }
    }

    /// Returns the engine that evaluates the queries.
    pub fn engine(&self) -> &Engine {
        &self.ports.engine
    }

    /// Returns the list of blocked queries.
    pub fn blocks(&self) -> &Arc<BlockList> {
        &self.blocks
    }

    /// Returns a memory budget for a read of a caller that is not evaluated.
    pub fn memory_of(&self, caller: &Caller) -> QueryMemory {
        self.engine().clone().for_tenant(caller.memory()).query_memory()
    }

    /// Returns the wall clock, ms since the epoch.
    pub(crate) fn now_ms(&self) -> TimestampMs {
        (self.ports.now_ms)()
    }

    pub(crate) fn limits(&self) -> &QueryLimits {
        &self.ports.limits
    }

    pub(crate) fn observer(&self) -> &dyn QueryObserver {
        &*self.ports.observer
    }

    /// Returns the options with which [`Queries::run`] would plan a query.
    pub(crate) fn planning_options(&self, scope: &ReadScope, options: QueryOptions) -> QueryOptions {
        let views = &self.ports.views;
        QueryOptions {
            selects_as_written: views.reads_other_systems(),
            implied_labels: views.implied_labels(scope),
            ..options
        }
    }

    /// Returns the entries of `norn.dropped_series` that a selector asks for.
    pub(crate) fn find_drops(&self, scope: &ReadScope, selector: &[Matcher]) -> Vec<FoundDrop> {
        self.ports.views.find_drops(scope, selector, Overlap::Asked)
    }

    /// Returns the names of the external labels of all clusters.
    pub(crate) fn external_names(&self) -> Vec<String> {
        self.ports.views.external_names()
    }

    /// Evaluates a query once it has a permit. Cancel-safe: dropping the future stops the query wherever it is.
    ///
    /// # Errors
    /// The errors of the engine; [`ApiError::QueueFull`] and [`ApiError::QueueTimeout`] when it gets no permit.
    pub async fn run(
        &self,
        request: QueryRequest<'_>,
        scope: ReadScope,
        options: QueryOptions,
    ) -> Result<(QueryResult, QueryReport), ApiError> {
        self.run_for_client(request, scope, options, None).await
    }

    async fn run_for_client(
        &self,
        request: QueryRequest<'_>,
        scope: ReadScope,
        mut options: QueryOptions,
        call: Option<&SharedCall>,
    ) -> Result<(QueryResult, QueryReport), ApiError> {
        let gate = if scope.is_from_alert { &self.alert_gate } else { &self.gate };
        options.observer = self.usage_observer(&scope.caller, "query").filter(|_| scope.counts_usage);
        self.run_tracked(gate, &*self.ports.views, request, scope, options, call)
            .instrument(query_span(request))
            .await
    }

    /// Evaluates the query of a rule over the given views. No other query takes its permit or its memory.
    ///
    /// # Errors
    /// Fails like [`Queries::run`].
    pub async fn run_rule(
        &self,
        request: QueryRequest<'_>,
        scope: ReadScope,
        views: &dyn ViewSource,
    ) -> Result<QueryResult, ApiError> {
        let observer = self.usage_observer(&scope.caller, "rule");
        let options = QueryOptions { observer, use_cache: true, ..QueryOptions::default() };
        let (result, _) = self
            .run_tracked(&self.rule_gate, views, request, scope, options, None)
            .instrument(query_span(request))
            .await?;
        Ok(result)
    }

    /// Evaluates the query of a rule for past times. It takes no permit or memory of rules, and leaves the caches to dashboards.
    ///
    /// # Errors
    /// Fails like [`Queries::run`].
    pub async fn run_backfill(
        &self,
        request: QueryRequest<'_>,
        scope: ReadScope,
        views: &dyn ViewSource,
    ) -> Result<QueryResult, ApiError> {
        let run = self.run_tracked(&self.gate, views, request, scope, QueryOptions::default(), None);
        Ok(run.instrument(query_span(request)).await?.0)
    }

    /// Lists a query as active while it waits and runs, and records why it failed.
    async fn run_tracked(
        &self,
        gate: &Arc<QueryGate>,
        views: &dyn ViewSource,
        request: QueryRequest<'_>,
        scope: ReadScope,
        options: QueryOptions,
        call: Option<&SharedCall>,
    ) -> Result<(QueryResult, QueryReport), ApiError> {
        let timeout = self.limit_timeout(options.timeout);
        let control =
            self.engine().for_reader(gate.reader).for_tenant(scope.caller.memory()).control(Some(timeout));
        let mut tracked = self.track(&scope.caller, &scope.origin, request, control);
        let response = match self.blocks.check(
            request.text,
            &scope.caller,
            &scope.origin,
            gate.reader == ReaderClass::Rule,
        ) {
            Ok(()) => {
                let may_queue = gate.reader == ReaderClass::Dashboard;
                let query = AskedQuery {
                    text: Arc::clone(&tracked.report.text),
                    steps: request.steps,
                    origin: Arc::clone(&scope.origin),
                    may_queue,
                    tenant: scope.caller.tenant().filter(|_| may_queue).cloned(),
                    running_max: scope.caller.limits().running_queries.filter(|_| may_queue),
                };
                let context = QueryContext::new(gate, scope, Some(query), tracked.began, timeout);
                match call {
                    Some(call) => self.take_or_evaluate(call, &mut tracked, context, options).await,
                    None => self.run_attempts(&mut tracked, context, views, request, options).await,
                }
            }
            Err(refusal) => {
                tracked.report.is_blocked = true;
                Err(refusal)
            }
        };
        if let Err(error) = &response {
            count_refusal(&tracked.caller, error);
            let reason = error.to_string();
            Span::current().record("otel.status_description", &reason);
            tracked.report.error = Some(reason);
        }
        response
    }

    /// Evaluates a query until its context accepts an attempt.
    async fn run_attempts(
        &self,
        tracked: &mut TrackedQuery<'_>,
        mut context: QueryContext,
        views: &dyn ViewSource,
        request: QueryRequest<'_>,
        mut options: QueryOptions,
    ) -> Result<(QueryResult, QueryReport), ApiError> {
        options.control = Some(tracked.control.clone());
        options.bypass_observer = Some(context.bypass_observer());
        let selectors = PlannedSelectors::default();
        options.observer = Some(selectors.observe(options.observer.take()));
        let (mut result, view) = loop {
            if !context.is_admitted() {
                self.wait_for_permit(tracked, &context).await?;
            }
            let view = self.scoped_view(views, &context);
            options.implied_labels = views.implied_labels(context.read_scope());
            options.selects_as_written = views.reads_other_systems();
            options.timeout = Some(context.time_left());
            let span = info_span!(target: "spans", "promqlEval");
            let engine = self
                .engine()
                .for_reader(context.admission().reader())
                .with_external_names(views.external_names());
            let outcome = evaluate(&engine, request, Arc::clone(&view), &options).instrument(span).await;
            let must_retry = context.must_retry(&outcome);
            tracked.report.shortages = context.shortages;
            if !must_retry {
                break (outcome?, view);
            }
        };
        tracked.report.reads = view.reads();
        result.warnings.extend(view.warnings());
        let is_rule = context.admission().reader() == ReaderClass::Rule;
        let (least, least_warned) = if is_rule {
            (Overlap::Possible, Overlap::SameMetric)
        } else {
            (Overlap::SameMetric, Overlap::Asked)
        };
        let drops = selectors.find_drops(views, context.read_scope(), least);
        dropped::add_notices(&drops, least_warned, &mut result);
        if is_rule {
            result.warnings.splice(..0, self.lost_inputs.find(&drops, &*view, self.now_ms()).await);
        }
        tracked.report.reused_steps = result.reused_steps;
        let report = tracked.succeed(result.stats.samples_read);
        Ok((result, report))
    }

    /// Shows a query as waiting until it is admitted or cancelled.
    async fn wait_for_permit(
        &self,
        tracked: &mut TrackedQuery<'_>,
        context: &QueryContext,
    ) -> Result<(), ApiError> {
        self.set_waiting(tracked.id, true);
        tokio::select! {
            // A permit that is free at once needs no waiter for the stop.
            biased;
            admitted = context.admit().instrument(info_span!(target: "spans", "promqlExecQueue")) => admitted?,
            error = tracked.control.stopped() => return Err(error.into()),
        }
        tracked.report.queued = tracked.began.elapsed();
        self.set_waiting(tracked.id, false);
        Ok(())
    }

    fn scoped_view(&self, views: &dyn ViewSource, context: &QueryContext) -> Arc<dyn Queryable> {
        ScopedView::around(views.view(context), &context.read_scope().caller, self.ports.now_ms)
    }

    /// Runs a read that is no PromQL query, such as one of labels, once it has a permit. `read` may be called again with a newer view.
    ///
    /// # Errors
    /// The errors of `read`; [`ApiError::QueueFull`] and [`ApiError::QueueTimeout`] when it gets no permit.
    pub(crate) async fn read<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        scope: ReadScope,
        read: impl Fn(Arc<dyn Queryable>) -> F,
    ) -> Result<T, ApiError> {
        self.read_from(&*self.ports.views, scope, read).await
    }

    /// Runs a read that is no PromQL query over the given views.
    ///
    /// # Errors
    /// Fails like [`Queries::read_own`].
    pub async fn read_from<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        views: &dyn ViewSource,
        scope: ReadScope,
        read: impl Fn(Arc<dyn Queryable>) -> F,
    ) -> Result<T, ApiError> {
        let mut context = self.read_context(scope, self.engine().timeout());
        let outcome = loop {
            if let Err(refusal) = context.admit().await {
                break Err(refusal);
            }
            let outcome = read(self.scoped_view(views, &context)).await;
            if !context.must_retry(&outcome) {
                break outcome;
            }
        };
        outcome.inspect_err(|error| count_refusal(&context.read_scope().caller, error))
    }

    /// Runs a read for another system, with [`ReadScope::own`].
    ///
    /// # Errors
    /// The errors of `read`; [`ApiError::QueueFull`] and [`ApiError::QueueTimeout`] when it gets no permit.
    pub async fn read_own<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        caller: &Caller,
        completeness: Completeness,
        read: impl Fn(Arc<dyn Queryable>) -> F,
    ) -> Result<T, ApiError> {
        self.read(ReadScope::own(caller, completeness), read).await
    }

    /// Runs a read for the querier of another cluster. `read` takes a view of its own for each attempt. That view is not scoped,
    /// so that querier needs the right to read all tenants. `timeout` is how long it waits, if it has said so.
    ///
    /// # Errors
    /// Fails like [`Queries::read_own`].
    pub async fn read_for_others<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        completeness: Completeness,
        timeout: Option<Duration>,
        read: impl Fn(QueryAdmission) -> F,
    ) -> Result<T, ApiError> {
        let scope = ReadScope::new(&Caller::UNRESTRICTED, completeness);
        let mut context = self.read_context(scope, self.limit_timeout(timeout));
        loop {
            context.admit().await?;
            let outcome = read(context.admission()).await;
            if !context.must_retry(&outcome) {
                return outcome;
            }
        }
    }

    /// Runs a part of another cluster's query as [`Queries::read_for_others`] does, and admits and lists it like a query of this
    /// cluster. `read` counts its samples in the handle that it gets. `class` gets the query's class whenever that changes.
    ///
    /// # Errors
    /// Fails like [`Queries::read_own`].
    pub async fn run_for_others<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        completeness: Completeness,
        timeout: Option<Duration>,
        query: AskedQuery,
        class: watch::Sender<QueryClass>,
        read: impl Fn(QueryAdmission, QueryControl) -> F,
    ) -> Result<T, ApiError> {
        let scope = ReadScope::new(&Caller::UNRESTRICTED, completeness);
        let request = QueryRequest { text: &query.text, steps: query.steps };
        let mut tracked = self.track(&scope.caller, &query.origin, request, self.engine().control(None));
        let gate = if query.may_queue { &self.gate } else { &self.alert_gate };
        let mut context =
            QueryContext::new(gate, scope, Some(query), tracked.began, self.limit_timeout(timeout));
        context.report_class_to(class);
        let outcome = loop {
            if let Err(refusal) = self.wait_for_permit(&mut tracked, &context).await {
                break Err(refusal);
            }
            let outcome = tokio::select! {
                outcome = read(context.admission(), tracked.control.clone()) => outcome,
                error = tracked.control.stopped() => break Err(error.into()),
            };
            let must_retry = context.must_retry(&outcome);
            tracked.report.shortages = context.shortages;
            if !must_retry {
                break outcome;
            }
        };
        match &outcome {
            Ok(_) => drop(tracked.succeed(tracked.control.samples_read())),
            Err(error) => tracked.report.error = Some(error.to_string()),
        }
        outcome
    }

    fn read_context(&self, scope: ReadScope, timeout: Duration) -> QueryContext {
        QueryContext::new(&self.label_gate, scope, None, Instant::now(), timeout)
    }

    /// Returns the timeout that a caller asks for, within that of this process.
    fn limit_timeout(&self, asked: Option<Duration>) -> Duration {
        asked.unwrap_or(Duration::MAX).min(self.engine().timeout())
    }
}

async fn evaluate(
    engine: &Engine,
    request: QueryRequest<'_>,
    view: Arc<dyn Queryable>,
    options: &QueryOptions,
) -> Result<QueryResult, ApiError> {
    let Steps { start_ms, end_ms, step_ms } = request.steps;
    if request.steps.is_instant() {
        return Ok(engine.instant(view, request.text, start_ms, options).await?);
    }
    Ok(engine.range(view, request.text, start_ms, end_ms, step_ms, options).await?)
}

fn count_refusal(caller: &Caller, error: &ApiError) {
    if let Some(limit) = error.tenant_limit() {
        caller.count_refusal(limit, &error.to_string());
    }
}
