//! The context of one query: who asks, until when, and which permit to run it holds.
//!
//! A query is a loop of attempts:
//! 1. [`QueryContext::admit`] waits for a permit of the query's gate.
//! 2. The attempt reads from a new view. Only the view learns whether the query needs a gateway or another system, and
//!    whether the query is large. So the view keeps the [`QueryAdmission`], and asks it before such a read.
//! 3. [`QueryContext::must_retry`] discards the attempt if that read was refused, or if the view became too old.
//!
//! Dropping the context frees the permit, even while a view lives on.

use std::sync::Arc;
use std::time::Duration;

use model::ErrorKind;
use parking_lot::Mutex;
use promql::BypassObserver;
use storage::{ReaderClass, StorageError};
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::fair_semaphore::QueueOptions;
use super::gate::{GateLane, LanePermit, QueryGate, RemoteSource};
use crate::{ApiError, AskedQuery, ReadScope};

/// How many views a query tries under one permit, when each becomes too old while it is read.
const VIEWS_MAX: usize = 3;
/// A query is large if one request to a leader matches more series than this. A leader reads this many in a few
/// milliseconds.
const SMALL_SERIES_MAX: u64 = 2000;

/// The caller, deadline and admission of one query.
pub struct QueryContext {
    scope: ReadScope,
    pub(super) timeout: Duration,
    deadline: Instant,
    permit: Arc<QueryPermit>,
    /// How many views became too old under the current permit.
    outdated_views: usize,
}

/// What a view knows of its query's permit. Cheap to clone.
#[derive(Clone)]
pub struct QueryAdmission(Option<Arc<QueryPermit>>);

struct QueryPermit {
    gate: Arc<QueryGate>,
    options: QueueOptions,
    /// `None` for a read that is no PromQL query.
    query: Option<AskedQuery>,
    state: Mutex<PermitState>,
    /// Set once it is known that the result cache will not keep the query's result.
    uncached: SetOnce<()>,
}

#[derive(Default)]
struct PermitState {
    /// The lane in which the query runs, or waits when it has no permit.
    lane: GateLane,
    /// `None` before the query is admitted, and once an attempt has found its next lane full.
    held: Option<LanePermit>,
}

impl QueryContext {
    /// Creates the context of a query that arrived at `began`. It has no permit yet.
    pub(super) fn new(
        gate: &Arc<QueryGate>,
        scope: ReadScope,
        query: Option<AskedQuery>,
        began: Instant,
        timeout: Duration,
    ) -> Self {
        let options = gate.options(&scope.caller, query.as_ref());
        let permit = Arc::new(QueryPermit {
            gate: Arc::clone(gate),
            options,
            query,
            state: Mutex::default(),
            uncached: SetOnce::new(),
        });
        Self { scope, timeout, deadline: began + timeout, permit, outdated_views: 0 }
    }

    /// Returns the caller, and what it asks to read.
    pub fn read_scope(&self) -> &ReadScope {
        &self.scope
    }

    /// Returns the admission for a view of this query.
    pub fn admission(&self) -> QueryAdmission {
        QueryAdmission(Some(Arc::clone(&self.permit)))
    }

    /// Returns the observer that wakes [`QueryAdmission::wait_for_cache_bypass`].
    pub(super) fn bypass_observer(&self) -> BypassObserver {
        let permit = Arc::clone(&self.permit);
        BypassObserver(Arc::new(move || {
            // A full lane also refuses the request for changes. That attempt is discarded, and the next may fill the cache.
            let is_admitted = permit.state.lock().held.is_some();
            if is_admitted {
                // An earlier attempt may have set it.
                let _ = permit.uncached.set(());
            }
        }))
    }

    pub(super) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.permit.state.lock().held.is_some()
    }

    /// Waits for a permit until the deadline, unless the query holds one. Cancel-safe.
    pub(super) async fn admit(&self) -> Result<(), ApiError> {
        if !self.is_admitted() {
            let QueryPermit { gate, options, state, .. } = &*self.permit;
            let lane = state.lock().lane.clone();
            let held = Some(gate.enter(&lane, options, self.deadline, self.timeout).await?);
            *state.lock() = PermitState { lane, held };
        }
        Ok(())
    }

    /// Returns whether the outcome of an attempt must be discarded, and the query attempted again.
    pub(super) fn must_retry<T>(&mut self, outcome: &Result<T, ApiError>) -> bool {
        // Even a result is discarded then: a partial response may have turned the refusal into a warning.
        if !self.is_admitted() {
            self.outdated_views = 0;
            return true;
        }
        if !outcome.as_ref().is_err_and(ApiError::is_conflict) {
            return false;
        }
        self.outdated_views += 1;
        self.outdated_views < VIEWS_MAX
    }
}

impl Drop for QueryContext {
    fn drop(&mut self) {
        self.permit.state.lock().held = None;
    }
}

impl QueryAdmission {
    /// For reads that pass no gate: those of status pages, and a querier's own.
    pub const EXEMPT: Self = Self(None);

    /// Returns who waits for the query.
    pub fn reader(&self) -> ReaderClass {
        self.0.as_ref().map_or(ReaderClass::Dashboard, |permit| permit.gate.reader)
    }

    /// Returns the query, unless the read is for something else.
    pub fn query(&self) -> Option<&AskedQuery> {
        self.0.as_ref()?.query.as_ref()
    }

    /// Waits until the query finds that the result cache will not keep its result.
    pub(super) async fn wait_for_cache_bypass(&self) {
        if let Some(permit) = &self.0 {
            permit.uncached.wait().await;
        }
    }

    /// Returns how many series a request to a leader may match; `None` if the query may be large.
    pub fn small_series_max(&self) -> Option<u64> {
        let state = self.0.as_ref()?.state.lock();
        let is_admitted_as_large = state.lane.is_large && state.held.is_some();
        (self.query()?.may_queue && !is_admitted_as_large).then_some(SMALL_SERIES_MAX)
    }

    /// Moves the query to the lane of large ones. Call it when a leader has refused a request as large.
    ///
    /// # Errors
    /// As [`Self::before_remote_read`].
    pub fn before_large_read(&self) -> Result<(), StorageError> {
        if self.try_move(|lane| !std::mem::replace(&mut lane.is_large, true)) {
            return Ok(());
        }
        // The engine would answer an exceeded limit with shorter slices.
        Err(StorageError::new(ErrorKind::Cancelled, "too many large queries run"))
    }

    /// Moves the query if `change` has changed its lane. Returns whether it still has a permit.
    fn try_move(&self, change: impl FnOnce(&mut GateLane) -> bool) -> bool {
        let Some(permit) = &self.0 else { return true };
        let PermitState { lane, held } = &mut *permit.state.lock();
        if change(lane) {
            *held = held.take().and_then(|held| permit.gate.try_move(held, lane, &permit.options));
        }
        held.is_some()
    }

    /// Moves the query to the lane of those that need this source too. Call it before waiting for the source.
    ///
    /// # Errors
    /// When that lane is full. The query then has no permit: its attempt is discarded, and it queues in that lane.
    pub fn before_remote_read(&self, source: RemoteSource<'_>) -> Result<(), StorageError> {
        if self.try_move(|lane| lane.add(source)) {
            return Ok(());
        }
        Err(StorageError::new(ErrorKind::LimitExceeded, "too many concurrent queries read remote data"))
    }
}

#[cfg(test)]
mod tests {
    use access::Caller;
    use futures::FutureExt as _;

    use super::*;
    use crate::{Completeness, QueryLimits};

    fn gate_for_one() -> Arc<QueryGate> {
        QueryGate::new(&QueryLimits { concurrency_max: 1, ..QueryLimits::default() }, ReaderClass::Dashboard)
    }

    fn admitted(gate: &Arc<QueryGate>) -> QueryContext {
        let scope = ReadScope::new(&Caller::UNRESTRICTED, Completeness::Strict);
        let context = QueryContext::new(gate, scope, None, Instant::now(), Duration::from_secs(60));
        context.admit().now_or_never().expect("the local lane is free").expect("it is admitted");
        context
    }

    #[tokio::test]
    async fn queries_that_wait_for_remote_data_leave_the_local_permits_free() {
        let gate = gate_for_one();
        let hanging = admitted(&gate);
        let outliving = hanging.admission();
        outliving.before_remote_read(RemoteSource::Gateways).expect("the remote lane is free");
        let mut second = admitted(&gate);
        assert!(second.admission().before_remote_read(RemoteSource::Gateways).is_err());
        assert!(second.must_retry(&Ok(())), "it is discarded");
        assert!(!admitted(&gate).must_retry(&Ok(())));
        assert!(second.admit().now_or_never().is_none(), "it waits in the remote lane");
        drop(hanging);
        second.admit().now_or_never().expect("the first query has ended").expect("it is admitted");
        second.admission().before_remote_read(RemoteSource::Gateways).expect("it is in the remote lane");
        assert!(!second.must_retry(&Ok(())));
    }

    /// Returns a query that has asked for these clusters in turn; it is admitted if each of its lanes had room.
    fn reading(gate: &Arc<QueryGate>, clusters: &[&str]) -> QueryContext {
        let context = admitted(gate);
        for cluster in clusters {
            drop(context.admission().before_remote_read(RemoteSource::Cluster(cluster)));
        }
        context
    }

    #[tokio::test]
    async fn a_slow_source_holds_up_only_the_queries_that_need_it() {
        let gate = gate_for_one();
        let hanging = [reading(&gate, &["eu", "slow"]), reading(&gate, &["slow"])];
        assert!(hanging.iter().all(QueryContext::is_admitted));
        assert!(!reading(&gate, &["slow"]).is_admitted());
        assert!(!reading(&gate, &["eu", "slow"]).is_admitted());
        assert!(reading(&gate, &["eu"]).is_admitted());
        assert!(reading(&gate, &["eu", "us"]).is_admitted());
    }

    fn large(gate: &Arc<QueryGate>) -> QueryContext {
        let context = admitted(gate);
        drop(context.admission().before_large_read());
        context
    }

    #[tokio::test]
    async fn large_queries_fill_their_own_lane_and_leave_the_permits_of_small_ones_free() {
        for (large_concurrency_max, size) in [(None, 20), (Some(1), 1), (Some(30), 30)] {
            let limits = QueryLimits { large_concurrency_max, ..QueryLimits::default() };
            let gate = QueryGate::new(&limits, ReaderClass::Dashboard);
            let mut running: Vec<_> = (0..size).map(|_| large(&gate)).collect();
            assert!(running.iter().all(QueryContext::is_admitted));
            let next = large(&gate);
            assert!(next.admit().now_or_never().is_none());
            drop([(); 20].map(|()| admitted(&gate)));
            running.pop();
            next.admit().now_or_never().expect("one has ended").expect("it is admitted");
        }
    }

    /// Returns a part of a hub's query that has asked for a permit once.
    fn through_hub(gate: &Arc<QueryGate>, tenant: &str, running_max: Option<usize>) -> QueryContext {
        let query = AskedQuery {
            text: "up".into(),
            steps: crate::Steps::instant(model::TimestampMs(0)),
            origin: Arc::default(),
            may_queue: true,
            tenant: Some(tenant.into()),
            running_max,
        };
        let scope = ReadScope::new(&Caller::UNRESTRICTED, Completeness::Strict);
        let context = QueryContext::new(gate, scope, Some(query), Instant::now(), Duration::from_secs(60));
        drop(context.admit().now_or_never());
        context
    }

    #[tokio::test]
    async fn one_tenant_of_a_hub_leaves_permits_to_another() {
        for (running_max, expected) in [(None, 10), (Some(15), 15)] {
            let gate = QueryGate::new(&QueryLimits::default(), ReaderClass::Dashboard);
            let crowd = [(); 30].map(|()| through_hub(&gate, "shop", running_max));
            assert_eq!(crowd.iter().filter(|query| query.is_admitted()).count(), expected);
            assert!(through_hub(&gate, "payments", None).is_admitted());
        }
    }

    #[tokio::test]
    async fn all_remote_lanes_share_a_limit() {
        let gate = gate_for_one();
        let [first, others @ .., last] = ["a", "b", "c", "d", "e"].map(|cluster| reading(&gate, &[cluster]));
        assert!(first.is_admitted() && others.iter().all(QueryContext::is_admitted));
        assert!(last.admit().now_or_never().is_none());
        drop(first);
        last.admit().now_or_never().expect("the first query has ended").expect("it is admitted");
    }

    #[tokio::test]
    async fn a_query_tries_three_views_under_its_permit() {
        let mut context = admitted(&gate_for_one());
        let outdated: Result<(), ApiError> = Err(StorageError::new(ErrorKind::Conflict, "too old").into());
        assert_eq!([(); 3].map(|()| context.must_retry(&outdated)), [true, true, false]);
        assert!(context.is_admitted());
    }
}
