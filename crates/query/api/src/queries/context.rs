//! The context of one query: who asks, until when, and which permit to run it holds.
//!
//! A query is a loop of attempts:
//! 1. [`QueryContext::admit`] waits for a permit of the query's gate.
//! 2. The attempt reads from a new view. Only the view learns whether the query needs a gateway or another system, and
//!    whether the query is large. So the view keeps the [`QueryAdmission`], and asks it before such a read.
//! 3. [`QueryContext::must_retry`] discards the attempt if that read was refused, if the view became too old, or if the
//!    query lacked memory only because of others.
//!
//! Dropping the context frees the permit, even while a view lives on.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use model::{ErrorKind, TimeRange};
use parking_lot::Mutex;
use promql::BypassObserver;
use storage::{MemoryError, ReaderClass, StorageError};
use tokio::sync::{SetOnce, watch};
use tokio::time::Instant;

use super::fair_semaphore::QueueOptions;
use super::gate::{GateLane, LanePermit, QueryGate, RemoteSource};
use super::shortage::Shortage;
use crate::{ApiError, AskedQuery, ReadScope};

/// How many views a query tries under one permit, when each becomes too old while it is read.
const VIEWS_MAX: usize = 3;
/// A query is large if one request to a leader or a gateway matches more series than this. A leader reads this many in a few
/// milliseconds.
const SMALL_SERIES_MAX: u64 = 2000;
/// It is also large if those series have more points than this together, which take about 70 ms to evaluate.
const SMALL_POINTS_MAX: u64 = 2_000_000;
/// A range counts as one point for each such interval, the usual time between two scrapes.
const POINT_INTERVAL_MS: u64 = 15_000;
/// The pause of a query that lacks memory while no other runs in its lane. The memory is then held by queries of other lanes or
/// of another querier, whose end frees no permit here.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(1);
/// How long such a query keeps trying while no large query runs here. To an ingester or gateway, the query's own further requests look like other queries.
const LONE_SHORTAGE_MAX: Duration = Duration::from_secs(15);

/// The caller, deadline and admission of one query.
pub struct QueryContext {
    scope: ReadScope,
    pub(super) timeout: Duration,
    permit: Arc<QueryPermit>,
    /// How many views became too old under the current permit.
    outdated_views: usize,
    /// How many attempts were discarded for lack of memory.
    pub(super) shortages: u64,
    /// The end of the pause after the last such attempt, if there is one.
    paused_until: Option<Instant>,
    /// Since when the query has lacked memory although no other large query ran.
    alone_since: Option<Instant>,
}

/// What a view knows of its query's permit. Cheap to clone.
#[derive(Clone)]
pub struct QueryAdmission(Option<Arc<QueryPermit>>);

/// What a query has turned out to be. A cluster tells its hub, so that both keep the same queries apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryClass {
    /// Whether it has matched many series, or lacked memory.
    pub is_large: bool,
    /// Whether it needs gateways, of this cluster or of one that it reads.
    pub reads_blocks: bool,
}

struct QueryPermit {
    gate: Arc<QueryGate>,
    options: QueueOptions,
    deadline: Instant,
    /// `None` for a read that is no PromQL query.
    query: Option<AskedQuery>,
    state: Mutex<PermitState>,
    /// The most points of one series in any read so far.
    points: AtomicU64,
    /// Set once it is known that the result cache will not keep the query's result.
    uncached: SetOnce<()>,
    /// Set if the query is a part of another cluster's query.
    class: OnceLock<watch::Sender<QueryClass>>,
}

#[derive(Default)]
struct PermitState {
    /// The lane in which the query runs, or waits when it has no permit.
    lane: GateLane,
    /// `None` before the query is admitted, and once an attempt has found its next lane full.
    held: Option<LanePermit>,
    /// Set if the query has lacked memory in this lane.
    shortage: Option<Shortage>,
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
            deadline: began + timeout,
            query,
            state: Mutex::default(),
            points: AtomicU64::new(1),
            uncached: SetOnce::new(),
            class: OnceLock::new(),
        });
        Self {
            scope,
            timeout,
            permit,
            outdated_views: 0,
            shortages: 0,
            paused_until: None,
            alone_since: None,
        }
    }

    /// Sends the query's class whenever that changes.
    pub(super) fn report_class_to(&self, class: watch::Sender<QueryClass>) {
        self.permit.class.get_or_init(|| class);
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
        self.permit.deadline.saturating_duration_since(Instant::now())
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.permit.state.lock().held.is_some()
    }

    /// Waits for a permit until the deadline, unless the query holds one. Cancel-safe.
    pub(super) async fn admit(&self) -> Result<(), ApiError> {
        if !self.is_admitted() {
            if let Some(until) = self.paused_until {
                tokio::time::sleep_until(until).await;
            }
            let QueryPermit { gate, options, deadline, state, .. } = &*self.permit;
            let lane = state.lock().lane.clone();
            let held = gate.enter(&lane, options, *deadline, self.timeout).await?;
            let mut state = state.lock();
            state.lane = lane;
            state.held = Some(held);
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
        let Err(error) = outcome else { return false };
        if error.find_memory_error().is_some_and(MemoryError::is_due_to_others) {
            return self.queue_for_memory();
        }
        if !error.is_conflict() {
            return false;
        }
        self.outdated_views += 1;
        self.outdated_views < VIEWS_MAX
    }

    /// Gives up the permit of a query that lacks memory because of others, so that it queues as a large one. Returns `false` if it
    /// is refused instead.
    fn queue_for_memory(&mut self) -> bool {
        let QueryPermit { gate, state, .. } = &*self.permit;
        self.shortages += 1;
        self.outdated_views = 0;
        let others = {
            let mut state = state.lock();
            state.lane.is_large = true;
            let held = state.held.take();
            let (shortage, others) = gate.lower_limit(&state.lane, held);
            state.shortage = Some(shortage);
            others
        };
        self.permit.announce_large();
        let now = Instant::now();
        self.paused_until = (others == 0).then_some(now + SHORTAGE_PAUSE);
        self.alone_since = (!gate.runs_large_query()).then_some(self.alone_since.unwrap_or(now));
        let has_given_up = self.alone_since.is_some_and(|since| now - since >= LONE_SHORTAGE_MAX);
        others > 0 || !has_given_up && self.time_left() > SHORTAGE_PAUSE
    }
}

impl QueryPermit {
    fn announce_large(&self) {
        if let Some(class) = self.class.get() {
            class.send_if_modified(|class| !std::mem::replace(&mut class.is_large, true));
        }
    }

    fn announce_blocks(&self) {
        if let Some(class) = self.class.get() {
            class.send_if_modified(|class| !std::mem::replace(&mut class.reads_blocks, true));
        }
    }
}

impl Drop for QueryContext {
    fn drop(&mut self) {
        let mut state = self.permit.state.lock();
        state.held = None;
        state.shortage = None;
    }
}

impl QueryAdmission {
    /// For reads that pass no gate: those of status pages, and a querier's own.
    pub const EXEMPT: Self = Self(None);

    /// Returns who waits for the query.
    pub fn reader(&self) -> ReaderClass {
        self.0.as_ref().map_or(ReaderClass::Dashboard, |permit| permit.gate.reader)
    }

    /// Returns when the query times out; `None` for a read that passes no gate.
    pub fn deadline(&self) -> Option<Instant> {
        self.0.as_ref().map(|permit| permit.deadline)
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

    /// Notes that the query evaluates series at this many steps. Call it before they are requested.
    pub fn note_steps(&self, steps: usize) {
        if let Some(permit) = &self.0 {
            permit.points.fetch_max(steps as u64, Ordering::Relaxed);
        }
    }

    /// Notes that the query reads the samples of a range. Call it before they are requested.
    pub fn note_range(&self, range: TimeRange) {
        let span_ms = range.end.0.saturating_sub(range.start.0).max(0) as u64;
        self.note_steps((span_ms / POINT_INTERVAL_MS) as usize);
    }

    /// Returns how many series a request to a leader or a gateway may match; `None` if the query may be large.
    pub fn small_series_max(&self) -> Option<u64> {
        let permit = self.0.as_ref()?;
        let state = permit.state.lock();
        let is_admitted_as_large = state.lane.is_large && state.held.is_some();
        let series_max =
            (SMALL_POINTS_MAX / permit.points.load(Ordering::Relaxed)).clamp(1, SMALL_SERIES_MAX);
        (self.query()?.may_queue && !is_admitted_as_large).then_some(series_max)
    }

    /// Moves the query to the lane of large ones. Call it when a leader or a gateway has found a request large.
    ///
    /// # Errors
    /// As [`Self::before_remote_read`].
    pub fn before_large_read(&self) -> Result<(), StorageError> {
        if let Some(permit) = &self.0 {
            permit.announce_large();
        }
        if self.try_move(|lane| !std::mem::replace(&mut lane.is_large, true)) {
            return Ok(());
        }
        // The engine would answer an exceeded limit with shorter slices.
        Err(StorageError::new(ErrorKind::Cancelled, "too many large queries run"))
    }

    /// Moves the query to the lane of the class that another cluster has found for its part.
    ///
    /// # Errors
    /// As [`Self::before_remote_read`].
    pub fn adopt_class(&self, class: QueryClass) -> Result<(), StorageError> {
        // Large comes first, or the query could queue among small ones that read blocks.
        if class.is_large {
            self.before_large_read()?;
        }
        if class.reads_blocks {
            self.before_remote_read(RemoteSource::Gateways)?;
        }
        Ok(())
    }

    /// Moves the query if `change` has changed its lane. Returns whether it still has a permit.
    fn try_move(&self, change: impl FnOnce(&mut GateLane) -> bool) -> bool {
        let Some(permit) = &self.0 else { return true };
        let PermitState { lane, held, shortage } = &mut *permit.state.lock();
        if change(lane) {
            // The query no longer competes for memory in the lane that it leaves.
            *shortage = None;
            *held = held.take().and_then(|held| permit.gate.try_move(held, lane, &permit.options));
        }
        held.is_some()
    }

    /// Moves the query to the lane of those that need this source too. Call it before waiting for the source.
    ///
    /// # Errors
    /// When that lane is full. The query then has no permit: its attempt is discarded, and it queues in that lane.
    pub fn before_remote_read(&self, source: RemoteSource<'_>) -> Result<(), StorageError> {
        if let (Some(permit), RemoteSource::Gateways) = (&self.0, source) {
            permit.announce_blocks();
        }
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

    /// Returns a panel that has asked for a permit once, and then for one of a large query.
    fn large_panel(gate: &Arc<QueryGate>, tenant: &str) -> QueryContext {
        let context = through_hub(gate, tenant, None);
        drop(context.admission().before_large_read());
        context
    }

    #[tokio::test]
    async fn large_queries_of_a_hub_leave_their_tenant_the_permits_of_small_ones() {
        let gate = QueryGate::new(&QueryLimits::default(), ReaderClass::Dashboard);
        let read_cluster = || {
            let context = through_hub(&gate, "shop", None);
            context.admission().before_remote_read(RemoteSource::Cluster("eu")).expect("it is small so far");
            context
        };
        let crowd = [(); 30].map(|()| {
            let context = read_cluster();
            drop(context.admission().before_large_read());
            context
        });
        assert_eq!(crowd.iter().filter(|query| query.is_admitted()).count(), 10);
        assert!(read_cluster().is_admitted());
    }

    fn lack_memory(context: &mut QueryContext, fits_alone: bool) -> bool {
        context.must_retry::<()>(&Err(StorageError::from(MemoryError::Remote { fits_alone }).into()))
    }

    #[tokio::test]
    async fn a_query_that_lacks_memory_starts_before_younger_ones_when_another_has_ended() {
        let gate = QueryGate::new(&QueryLimits::default(), ReaderClass::Dashboard);
        let [mut oldest, mut second, third, fourth] = [(); 4].map(|()| large_panel(&gate, "shop"));
        assert!(!lack_memory(&mut second, false), "it would not fit alone either");
        assert!(lack_memory(&mut second, true) && lack_memory(&mut oldest, true));
        let newest = large_panel(&gate, "shop");
        assert!(through_hub(&gate, "shop", None).is_admitted(), "small queries go on");
        let mut waiting = [&newest, &second, &oldest].map(|query| query.admit().boxed());
        let mut poll = |at: usize| (&mut waiting[at]).now_or_never().is_some();
        assert_eq!([0, 1, 2].map(&mut poll), [false; 3]);
        drop(third);
        assert_eq!([0, 1, 2].map(&mut poll), [false, false, true]);
        drop(fourth);
        assert_eq!([0, 1].map(&mut poll), [false, true]);
        drop(waiting);
        drop((oldest, second));
        let crowd = [(); 10].map(|()| large_panel(&gate, "shop"));
        assert!(crowd.iter().all(QueryContext::is_admitted), "the limit is lifted");
    }

    #[tokio::test]
    async fn a_rule_or_a_remote_read_that_lacks_memory_waits_for_another() {
        for reader in [ReaderClass::Rule, ReaderClass::GrafanaRule, ReaderClass::Dashboard] {
            let gate = QueryGate::new(&QueryLimits::default(), reader);
            let [mut first, mut second] = [(); 2].map(|()| large(&gate));
            assert!(!lack_memory(&mut first, false), "it would not fit alone either");
            assert!(lack_memory(&mut second, true));
            assert!(second.admit().now_or_never().is_none());
            drop(first);
            second.admit().now_or_never().expect("the first has ended").expect("it is admitted");
        }
    }

    #[tokio::test]
    async fn a_shortage_among_queries_of_blocks_holds_up_no_query_of_recent_samples() {
        let gate = QueryGate::new(&QueryLimits::default(), ReaderClass::Dashboard);
        let past = || {
            let context = large_panel(&gate, "shop");
            drop(context.admission().before_remote_read(RemoteSource::Gateways));
            context
        };
        let [_waiting_for_the_bucket, mut short] = [(); 2].map(|()| past());
        assert!(lack_memory(&mut short, true));
        assert!(!past().is_admitted());
        assert!([(); 5].map(|()| large_panel(&gate, "shop")).iter().all(QueryContext::is_admitted));
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_that_lacks_memory_gives_up_only_while_no_large_query_runs() {
        let gate = QueryGate::new(&QueryLimits::default(), ReaderClass::Dashboard);
        let past = large(&gate);
        past.admission().before_remote_read(RemoteSource::Gateways).expect("the lane is free");
        let mut recent = large(&gate);
        for _ in 0..20 {
            assert!(lack_memory(&mut recent, true));
            recent.admit().await.expect("its lane is free");
        }
        drop(past);
        let began = Instant::now();
        while lack_memory(&mut recent, true) {
            recent.admit().await.expect("its lane is free");
        }
        assert_eq!(began.elapsed(), LONE_SHORTAGE_MAX);
    }

    #[tokio::test]
    async fn a_query_of_many_steps_or_a_long_range_is_small_for_fewer_series() {
        let gate = QueryGate::new(&QueryLimits::default(), ReaderClass::Dashboard);
        let day = TimeRange::from_ms(0, 86_400_000);
        for (steps, range, expected) in [
            (240, TimeRange::from_ms(0, 3_600_000), 2000),
            (12_000, TimeRange::from_ms(0, 1_200_000), 166),
            (1, day, 347),
            (1, TimeRange::ALL, 1),
        ] {
            let context = through_hub(&gate, "shop", None);
            context.admission().note_steps(steps);
            context.admission().note_range(range);
            assert_eq!(context.admission().small_series_max(), Some(expected));
        }
    }
}
