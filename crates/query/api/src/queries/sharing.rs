//! Lets equal queries of many viewers share their work. `key` says which are equal, and `flights` lists those that run.
//!
//! A running range query may miss a write that was acknowledged before an equal query arrived. So the later query does
//! not take the answer of the running one:
//! 1. The later query waits, without a permit, until the running one has filled the result cache.
//! 2. One of the waiting queries then runs, and asks what has changed. It began after the others arrived, so they take
//!    its answer.
//!
//! An instant query shares only with `max_age`, and only if it is about the present. Its time is then rounded down to a multiple
//! of `max_age`, and it takes one of the recent `answers` for that time, or that of a running query. The rounding needs no state,
//! so queries that were sent with one time get one timestamp from every querier. Grafana joins the columns of a table by it.
//!
//! An error is never shared. An answer that lacks a cluster is shared like any other, with its warning, while that
//! cluster is known to be away. Any other incomplete answer goes only to the queries that arrived before its evaluation
//! began.
//!
//! A query whose caller leaves goes on while others wait for it, and a moment longer, since Grafana cancels its open requests
//! just before it sends them again.

mod answers;
mod flights;
mod key;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::TimestampMs;
use promql::{Engine, QueryError, QueryOptions, QueryResult};
use tokio::runtime::Handle;

use self::answers::{RecentAnswers, SharedAnswer, are_still_true};
use self::flights::{Flight, FlightLead, FlightRole, Flights, WaitFor};
use self::key::SharingKey;
use super::tracking::TrackedQuery;
use super::{Queries, QueryContext};
use crate::{ApiError, QueryReport, QueryRequest, ReadScope, Steps};

/// An instant query is about the present if its time is this close to the querier's clock. Grafana sends the browser's time, and
/// may send the queries of one panel one after another, so they must all fall well within this.
const PRESENT_MS: u64 = 60_000;

type QueryOutcome = Result<(QueryResult, QueryReport), ApiError>;

/// What the queries of a process share.
pub(super) struct SharedQueries {
    flights: Flights,
    recent: Arc<RecentAnswers>,
}

/// One caller's query that may share work.
pub(super) struct SharedCall {
    key: Arc<SharingKey>,
    steps: Steps,
    age_max: Duration,
    /// How many flights had begun when it arrived.
    flights_before: u64,
    /// Set once it runs itself.
    own_flight: OnceLock<Arc<Flight>>,
}

/// How a caller's wait has ended.
enum WaitEnd<'a> {
    Answered(Box<QueryResult>),
    MustRun(FlightLead<'a>),
}

/// A query that moves to a task of its own when its caller leaves. Until then it needs none, which saves waking another thread.
struct LingeringQuery {
    call: Arc<SharedCall>,
    /// `None` once it has ended.
    run: Option<BoxFuture<'static, QueryOutcome>>,
}

impl Drop for LingeringQuery {
    fn drop(&mut self) {
        if let Some(run) = self.run.take()
            && let Some(flight) = self.call.own_flight.get().filter(|flight| flight.may_be_wanted()).cloned()
            && let Ok(runtime) = Handle::try_current()
            && !std::thread::panicking()
        {
            runtime.spawn(async move {
                tokio::select! {
                    _ = run => {}
                    () = flight.wait_until_abandoned() => {}
                }
            });
        }
    }
}

impl SharedQueries {
    pub(super) fn new(engine: &Engine) -> Self {
        Self { flights: Flights::default(), recent: RecentAnswers::new(engine) }
    }
}

/// Returns the times at which a query is evaluated if it shares its work; `None` if it must be evaluated by itself.
fn shared_steps(asked: Steps, age_max: Duration, now_ms: TimestampMs) -> Option<Steps> {
    if !asked.is_instant() {
        return Some(asked);
    }
    let age_ms_max = i64::try_from(age_max.as_millis()).ok().filter(|age_ms| *age_ms > 0)?;
    let time_ms = asked.start_ms;
    let is_present = time_ms.ms_since(now_ms).unsigned_abs() <= PRESENT_MS;
    is_present.then(|| Steps::instant(time_ms.saturating_sub(time_ms.0.rem_euclid(age_ms_max))))
}

impl Queries {
    /// Answers a query as [`Queries::run`] does, with the help of equal ones. `age_max` is zero unless the caller has set `max_age`.
    pub(crate) async fn run_shared(
        self: &Arc<Self>,
        request: QueryRequest<'_>,
        scope: ReadScope,
        options: QueryOptions,
        age_max: Duration,
    ) -> QueryOutcome {
        let steps = shared_steps(request.steps, age_max, self.now_ms());
        let key =
            steps.and_then(|steps| SharingKey::new(QueryRequest { steps, ..request }, &scope, &options));
        let (Some(steps), Some(key)) = (steps, key) else {
            return self.run(request, scope, options).await;
        };
        let flights_before = self.shared.flights.count_begun();
        let call = Arc::new(SharedCall {
            key: Arc::new(key),
            steps,
            age_max,
            flights_before,
            own_flight: OnceLock::new(),
        });
        let mut query = LingeringQuery { call: Arc::clone(&call), run: None };
        let queries = Arc::clone(self);
        let run = async move { queries.run_for_client(call.request(), scope, options, Some(&call)).await };
        let outcome = query.run.insert(run.boxed()).await;
        query.run = None;
        outcome
    }

    /// Takes the answer of an equal query, or else evaluates the query and offers its answer to others.
    pub(super) async fn take_or_evaluate(
        &self,
        call: &SharedCall,
        tracked: &mut TrackedQuery<'_>,
        context: QueryContext,
        options: QueryOptions,
    ) -> QueryOutcome {
        let end = tokio::select! {
            // A query that need not wait needs no timer.
            biased;
            end = self.wait_for_equal(call, tracked, &context) => end,
            error = tracked.control.stopped() => return Err(error.into()),
            () = tokio::time::sleep(context.time_left()) => return Err(QueryError::Timeout { limit: context.timeout }.into()),
        };
        let lead = match end {
            WaitEnd::Answered(result) => {
                tracked.report.is_shared = true;
                return Ok((*result, tracked.succeed(0)));
            }
            WaitEnd::MustRun(lead) => lead,
        };
        let (result, report) =
            self.run_attempts(tracked, context, &*self.ports.views, call.request(), options).await?;
        let is_kept = call.steps.is_instant() && are_still_true(result.passing_notices(), &*self.ports.views);
        if !is_kept && !lead.has_takers() {
            return Ok((result, report));
        }
        // Without memory for a copy, the others run by themselves.
        let Ok(memory) = tracked.control.reserve(result.value.kept_bytes()) else {
            return Ok((result, report));
        };
        let (result, answer) = SharedAnswer::copy_from(result, memory.bytes()).await?;
        if is_kept {
            self.shared.recent.keep(&call.key, &answer);
        }
        lead.finish(answer, memory);
        Ok((result, report))
    }

    /// Waits for at most two equal queries: one that runs already, and one that begins after it has arrived.
    async fn wait_for_equal(
        &self,
        call: &SharedCall,
        tracked: &TrackedQuery<'_>,
        context: &QueryContext,
    ) -> WaitEnd<'_> {
        let control = &tracked.control;
        let views = &*self.ports.views;
        if let Some(answer) = self.shared.recent.get(call)
            && answer.is_valid(views)
            && let Some(result) = answer.copy_for(control).await
        {
            return WaitEnd::Answered(result);
        }
        let mut wanted = WaitFor::CacheOrAnswer;
        loop {
            match self.shared.flights.join(call, wanted, context.admission(), self.limits().queued_max) {
                FlightRole::Lead(lead) => return WaitEnd::MustRun(lead),
                FlightRole::AwaitCache(waiter) => waiter.wait_for_cache().await,
                FlightRole::AwaitAnswer(mut waiter) => {
                    if let Some(answer) = waiter.wait_for_answer(call, views).await
                        && let Some(result) = answer.copy_for(control).await
                    {
                        return WaitEnd::Answered(result);
                    }
                }
            }
            wanted = if wanted == WaitFor::CacheOrAnswer { WaitFor::Answer } else { WaitFor::Nothing };
        }
    }
}

impl SharedCall {
    fn request(&self) -> QueryRequest<'_> {
        QueryRequest { text: &self.key.text, steps: self.steps }
    }
}
