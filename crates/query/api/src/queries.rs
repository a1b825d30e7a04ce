//! The queries of one process: admission, queueing, tracking and cancellation.
//!
//! 1. A query is entered in the list of active ones. Unless it is `blocked`, it waits for a permit to run. The wait counts against the
//!    query's timeout, and the queue is bounded.
//! 2. It runs with a view of the data, and again with a fresh one when the view became too old meanwhile.
//! 3. However it ends - result, error, timeout, cancelled by id, or dropped because its caller went away - its
//!    permit is released and its entry removed.
//!
//! Queries, reads of labels, the queries of rules and those of Grafana's alerts each have their own `gate`, where tenants take
//! `turns`. Every view is `scoped` to its caller here, so no handler can forget that.

mod blocked;
mod gate;
mod noting;
mod scoped;
mod turns;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use access::Caller;
use model::{TenantScope, TimestampMs};
use parking_lot::Mutex;
use promql::{Engine, QueryControl, QueryOptions, QueryResult};
use storage::{QueryMemory, Queryable};
use tokio::time::Instant;
use tracing::{Instrument as _, Span, field, info_span};
use usage::UsageLog;

pub use self::blocked::BlockList;
use self::gate::{GateLane, QueryGate};
use self::scoped::ScopedView;
use crate::ApiError;
use crate::costs::{Ended, EndedQuery, QueryCost};
use crate::origin::RequestOrigin;
use crate::sources::{
    Asked, Completeness, QueryLimits, QueryObserver, QueryReport, Reach, Steps, ViewSource,
};

/// How often a query is started with a fresh view when its view became too old while it ran.
const VIEWS_MAX: usize = 3;
/// How much of a query's text is kept while it runs, and after.
const TEXT_BYTES_MAX: usize = 1024;

/// A query that runs or waits for its turn.
#[derive(Clone, Debug)]
pub struct ActiveQuery {
    /// The id for cancelling it; unique in this process.
    pub id: u64,
    /// Its text, cut when it is long.
    pub text: Arc<str>,
    /// When it arrived, ms since the epoch.
    pub started_ms: TimestampMs,
    /// How long ago that was.
    pub age: Duration,
    /// Whether it still waits for its turn.
    pub is_waiting: bool,
    /// How many samples it decoded so far.
    pub samples_read: u64,
    /// How many bytes it holds now.
    pub memory_bytes: u64,
}

struct RunningQuery {
    /// What it can read.
    scope: TenantScope,
    text: Arc<str>,
    started_ms: TimestampMs,
    began: Instant,
    is_waiting: bool,
    control: QueryControl,
}

#[derive(Default)]
struct RunningQueries {
    last_id: u64,
    by_id: BTreeMap<u64, RunningQuery>,
}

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
    gate: QueryGate,
    /// Apart from `gate`, so that a dashboard's slow queries do not block the editor's completion.
    label_gate: QueryGate,
    rule_gate: QueryGate,
    /// For Grafana's alerts. Any client can claim to be one, so they get none of the places or memory of rules.
    alert_gate: QueryGate,
    blocks: Arc<BlockList>,
    active: Mutex<RunningQueries>,
    ended: Mutex<Ended>,
}

/// Creates the tracing span of a query.
fn span_of(asked: Asked<'_>) -> Span {
    let Asked { text, steps } = asked;
    let steps = steps.unwrap_or(Steps { start_ms: TimestampMs::ZERO, end_ms: TimestampMs::ZERO, step_ms: 0 });
    let name = if steps.step_ms == 0 { "promqlInstantQuery" } else { "promqlRangeQuery" };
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

/// Removes a query from the list and notifies the observer, however the query ends.
struct TrackedQuery<'a> {
    queries: &'a Queries,
    caller: &'a Caller,
    id: u64,
    began: Instant,
    report: QueryReport,
}

impl Drop for TrackedQuery<'_> {
    fn drop(&mut self) {
        let entry = self.queries.active.lock().by_id.remove(&self.id).expect("it is there until now");
        if entry.is_waiting {
            self.report.queued = self.began.elapsed();
        }
        self.report.evaluated = self.began.elapsed().saturating_sub(self.report.queued);
        self.report.text = Arc::clone(&entry.text);
        self.queries.ports.observer.finished(&self.report);
        // The samples that remote evaluators read are known only at the end.
        let samples_read = self.report.samples_read.max(entry.control.samples_read());
        self.caller.count_query(samples_read, self.report.evaluated);
        self.queries.ended.lock().push(EndedQuery {
            scope: entry.scope,
            text: entry.text,
            ended_ms: self.queries.now_ms(),
            queued: self.report.queued,
            evaluated: self.report.evaluated,
            samples_read,
            peak_bytes: entry.control.memory_bytes_peak(),
            succeeded: self.report.succeeded,
        });
    }
}

impl Queries {
    /// Creates an empty list.
    pub fn new(ports: QueryPorts) -> Self {
        Self {
            gate: QueryGate::new(&ports.limits, false),
            label_gate: QueryGate::new(&ports.limits, false),
            rule_gate: QueryGate::new(&ports.limits, true),
            alert_gate: QueryGate::new(&ports.limits, false),
            ports,
            blocks: Arc::default(),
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

    /// Runs a query in its turn. `run` is given a view and the options with what is left of the timeout. Cancel-safe:
    /// dropping the future stops the query wherever it is.
    ///
    /// # Errors
    /// The errors of `run`; [`ApiError::QueueFull`] and [`ApiError::QueueTimeout`] when it gets no permit.
    pub async fn run<'a, F: Future<Output = Result<QueryResult, ApiError>>>(
        &self,
        asked: impl Into<Asked<'a>>,
        reach: Reach,
        options: QueryOptions,
        run: impl Fn(Arc<dyn Queryable>, QueryOptions) -> F,
    ) -> Result<(QueryResult, QueryReport), ApiError> {
        let gate = if reach.is_from_alert { &self.alert_gate } else { &self.gate };
        let observer = self.usage_observer(&reach.caller, "query").filter(|_| reach.counts_usage);
        let options = QueryOptions { observer, ..options };
        self.run_at((gate, &reach.caller), asked.into(), || self.ports.views.view_of(&reach), options, run)
            .await
    }

    /// Runs the query of a rule with a view of the caller's. No other query takes its place or its memory.
    ///
    /// # Errors
    /// Fails like [`Queries::run`].
    pub async fn run_rule<F: Future<Output = Result<QueryResult, ApiError>>>(
        &self,
        caller: &Caller,
        asked: Asked<'_>,
        view: impl Fn() -> Arc<dyn Queryable>,
        run: impl Fn(Arc<dyn Queryable>, QueryOptions) -> F,
    ) -> Result<QueryResult, ApiError> {
        let options =
            QueryOptions { observer: self.usage_observer(caller, "rule"), ..QueryOptions::default() };
        Ok(self.run_at((&self.rule_gate, caller), asked, view, options, run).await?.0)
    }

    async fn run_at<F: Future<Output = Result<QueryResult, ApiError>>>(
        &self,
        (gate, caller): (&QueryGate, &Caller),
        asked: Asked<'_>,
        view: impl Fn() -> Arc<dyn Queryable>,
        options: QueryOptions,
        run: impl Fn(Arc<dyn Queryable>, QueryOptions) -> F,
    ) -> Result<(QueryResult, QueryReport), ApiError> {
        let engine_timeout = self.engine().timeout();
        let timeout = options.timeout.unwrap_or(engine_timeout).min(engine_timeout);
        let control =
            self.engine().for_rules(gate.is_for_rules).for_tenant(caller.memory()).control(Some(timeout));
        let view = || ScopedView::around(view(), caller, self.ports.now_ms);
        let span = span_of(asked);
        let answer = async {
            let mut tracked = self.track(caller, asked.text, &control);
            tracked.report.steps = asked.steps;
            let answer = match self.blocks.check(asked.text, caller, gate.is_for_rules) {
                Ok(()) => {
                    self.run_tracked(&mut tracked, (gate, timeout), view, (options, control), run).await
                }
                Err(refusal) => {
                    tracked.report.is_blocked = true;
                    Err(refusal)
                }
            };
            if let Err(error) = &answer {
                count_refusal(caller, error);
                let reason = error.to_string();
                Span::current().record("otel.status_description", &reason);
                tracked.report.error = Some(reason);
            }
            answer
        };
        answer.instrument(span).await
    }

    async fn run_tracked<F: Future<Output = Result<QueryResult, ApiError>>>(
        &self,
        tracked: &mut TrackedQuery<'_>,
        (gate, timeout): (&QueryGate, Duration),
        view: impl Fn() -> Arc<dyn Queryable>,
        (options, control): (QueryOptions, QueryControl),
        run: impl Fn(Arc<dyn Queryable>, QueryOptions) -> F,
    ) -> Result<(QueryResult, QueryReport), ApiError> {
        let deadline = tracked.began + timeout;
        let run = |data| {
            let left = deadline.saturating_duration_since(Instant::now());
            run(data, QueryOptions { timeout: Some(left), control: Some(control.clone()), ..options.clone() })
        };
        let mut lane = GateLane::Local;
        let (mut result, data) = loop {
            let turn = gate.enter(lane, tracked.caller, deadline, timeout);
            let place = tokio::select! {
                // A place that is free at once needs no waiter for the stop.
                biased;
                place = turn.instrument(info_span!(target: "spans", "promqlExecQueue")) => place?,
                error = control.stopped() => return Err(error.into()),
            };
            tracked.report.queued = tracked.began.elapsed();
            self.set_waiting(tracked.id, false);
            let attempt = read_fresh(&view, &run).instrument(info_span!(target: "spans", "promqlEval"));
            if let Some(answer) = place.run(attempt).await {
                break answer?;
            }
            self.set_waiting(tracked.id, true);
            lane = GateLane::Remote;
        };
        tracked.report.reads = data.reads();
        result.warnings.extend(data.warnings());
        tracked.report.succeeded = true;
        tracked.report.samples_read = result.stats.samples_read;
        tracked.report.reused_steps = result.reused_steps;
        let evaluated = tracked.began.elapsed().saturating_sub(tracked.report.queued);
        Ok((result, QueryReport { evaluated, ..tracked.report.clone() }))
    }

    /// Runs a read of labels in its turn, with a view as [`Queries::run`] does.
    ///
    /// # Errors
    /// Fails like [`Queries::run`].
    pub(crate) async fn read<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        reach: Reach,
        run: impl Fn(Arc<dyn Queryable>) -> F,
    ) -> Result<T, ApiError> {
        let view = || ScopedView::around(self.ports.views.view_of(&reach), &reach.caller, self.ports.now_ms);
        self.read_through(&reach.caller, view, run)
            .await
            .inspect_err(|error| count_refusal(&reach.caller, error))
    }

    /// Runs a read for another system, with [`Reach::own`].
    ///
    /// # Errors
    /// Fails like [`Queries::run`].
    pub async fn read_own<T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        caller: &Caller,
        completeness: Completeness,
        run: impl Fn(Arc<dyn Queryable>) -> F,
    ) -> Result<T, ApiError> {
        self.read(Reach::own(caller, completeness), run).await
    }

    /// Runs a read for the querier of another cluster, with a view of the caller's, and again with a fresh one when it became too
    /// old. The view is not scoped, so that querier needs the right to read all tenants.
    ///
    /// # Errors
    /// Fails like [`Queries::run`].
    pub async fn read_for_others<V: Clone, T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        view: impl Fn() -> V,
        run: impl Fn(V) -> F,
    ) -> Result<T, ApiError> {
        self.read_through(&Caller::UNRESTRICTED, view, run).await
    }

    async fn read_through<V: Clone, T, F: Future<Output = Result<T, ApiError>>>(
        &self,
        caller: &Caller,
        view: impl Fn() -> V,
        run: impl Fn(V) -> F,
    ) -> Result<T, ApiError> {
        let timeout = self.engine().timeout();
        let deadline = Instant::now() + timeout;
        let mut lane = GateLane::Local;
        loop {
            let place = self.label_gate.enter(lane, caller, deadline, timeout).await?;
            if let Some(answer) = place.run(read_fresh(&view, &run)).await {
                return Ok(answer?.0);
            }
            lane = GateLane::Remote;
        }
    }

    /// Returns the queries that run or wait within the caller's scope, the oldest first.
    pub fn active(&self, caller: &Caller) -> Vec<ActiveQuery> {
        let active = self.active.lock();
        let shown = |(id, entry): (&u64, &RunningQuery)| ActiveQuery {
            id: *id,
            text: Arc::clone(&entry.text),
            started_ms: entry.started_ms,
            age: entry.began.elapsed(),
            is_waiting: entry.is_waiting,
            samples_read: entry.control.samples_read(),
            memory_bytes: entry.control.memory_bytes(),
        };
        active.by_id.iter().filter(|(_, entry)| caller.readable().covers(&entry.scope)).map(shown).collect()
    }

    /// Returns the cost of recent queries within the caller's scope by query text, most expensive first.
    pub fn costs(&self, caller: &Caller) -> Vec<QueryCost> {
        self.ended.lock().costs(caller.readable())
    }

    /// Stops a query; `false` when there is none by that id within the caller's scope.
    pub fn cancel(&self, caller: &Caller, id: u64) -> bool {
        let is_visible = |entry: &&RunningQuery| caller.readable().covers(&entry.scope);
        let control = self.active.lock().by_id.get(&id).filter(is_visible).map(|entry| entry.control.clone());
        control.inspect(QueryControl::cancel).is_some()
    }

    fn track<'a>(&'a self, caller: &'a Caller, text: &str, control: &QueryControl) -> TrackedQuery<'a> {
        self.ports.observer.started();
        let began = Instant::now();
        let text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].into();
        let entry = RunningQuery {
            scope: caller.readable().clone(),
            text,
            started_ms: self.now_ms(),
            began,
            is_waiting: true,
            control: control.clone(),
        };
        let mut active = self.active.lock();
        active.last_id += 1;
        let id = active.last_id;
        active.by_id.insert(id, entry);
        let report = QueryReport {
            origin: RequestOrigin::current(),
            caller: caller.name().map(str::to_owned),
            tenant: caller.tenant().cloned(),
            ..QueryReport::default()
        };
        TrackedQuery { queries: self, caller, id, began, report }
    }

    fn set_waiting(&self, id: u64, is_waiting: bool) {
        if let Some(entry) = self.active.lock().by_id.get_mut(&id) {
            entry.is_waiting = is_waiting;
        }
    }
}

fn count_refusal(caller: &Caller, error: &ApiError) {
    if let Some(limit) = error.tenant_limit() {
        caller.count_refusal(limit, &error.to_string());
    }
}

/// Reads with a view, and with a newer one when it became too old; returns the last one as well.
async fn read_fresh<V: Clone, T, F: Future<Output = Result<T, ApiError>>>(
    view: impl Fn() -> V,
    run: impl Fn(V) -> F,
) -> Result<(T, V), ApiError> {
    let mut count = 1;
    loop {
        let data = view();
        match run(data.clone()).await {
            Err(error) if error.is_conflict() && count < VIEWS_MAX => count += 1,
            result => return Ok((result?, data)),
        }
    }
}
