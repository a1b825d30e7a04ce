//! Lists the queries that run or wait, so that they can be shown and cancelled, and reports each one when it ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use access::Caller;
use model::TimestampMs;
use promql::QueryControl;
use tokio::time::Instant;

use super::Queries;
use crate::queries::costs::{CostGrouping, EndedQuery, QueryCost};
use crate::request::origin::{QueryOrigin, RequestOrigin};
use crate::sources::{QueryReport, QueryRequest, Steps};

/// How much of a query's text is kept while it runs, and after.
const TEXT_BYTES_MAX: usize = 1024;

/// A query that runs or waits for a permit.
#[derive(Clone, Debug)]
pub struct ActiveQuery {
    /// The id for cancelling it; unique in this process.
    pub id: u64,
    /// Its text, cut when it is long.
    pub text: Arc<str>,
    /// The evaluation times.
    pub steps: Steps,
    /// Who sent it.
    pub origin: Arc<QueryOrigin>,
    /// When it arrived, ms since the epoch.
    pub started_ms: TimestampMs,
    /// How long ago that was.
    pub age: Duration,
    /// Whether it still waits for a permit.
    pub is_waiting: bool,
    /// How many samples it decoded so far.
    pub samples_read: u64,
    /// How many bytes it holds now.
    pub memory_bytes: u64,
}

struct RunningQuery {
    sender: Caller,
    text: Arc<str>,
    steps: Steps,
    origin: Arc<QueryOrigin>,
    started_ms: TimestampMs,
    began: Instant,
    is_waiting: bool,
    control: QueryControl,
}

#[derive(Default)]
pub(super) struct RunningQueries {
    last_id: u64,
    by_id: BTreeMap<u64, RunningQuery>,
}

/// Removes a query from the list and notifies the observer, however the query ends.
pub(super) struct TrackedQuery<'a> {
    queries: &'a Queries,
    pub(super) caller: Caller,
    pub(super) id: u64,
    pub(super) began: Instant,
    pub(super) control: QueryControl,
    pub(super) report: QueryReport,
}

impl TrackedQuery<'_> {
    /// Records a success, and returns the report so far.
    pub(super) fn succeed(&mut self, samples_read: u64) -> QueryReport {
        self.report.succeeded = true;
        self.report.samples_read = samples_read;
        let evaluated = self.began.elapsed().saturating_sub(self.report.queued);
        QueryReport { evaluated, ..self.report.clone() }
    }
}

impl Drop for TrackedQuery<'_> {
    fn drop(&mut self) {
        let entry = self.queries.active.lock().by_id.remove(&self.id).expect("it is there until now");
        if entry.is_waiting {
            self.report.queued = self.began.elapsed();
        }
        self.report.evaluated = self.began.elapsed().saturating_sub(self.report.queued);
        self.queries.ports.observer.finished(&self.report);
        // The samples that remote evaluators read are known only at the end.
        let samples_read = self.report.samples_read.max(entry.control.samples_read());
        self.caller.count_query(samples_read, self.report.evaluated);
        self.queries.ended.lock().push(EndedQuery {
            sender: entry.sender,
            text: entry.text,
            steps: entry.steps,
            origin: entry.origin,
            ended_ms: self.queries.now_ms(),
            queued: self.report.queued,
            evaluated: self.report.evaluated,
            samples_read,
            peak_bytes: entry.control.memory_bytes_peak(),
            succeeded: self.report.succeeded,
        });
    }
}

/// Returns whether `caller` may see and cancel the queries of `sender`. For that, `caller` must have all tenants of
/// `sender`.
///
/// The right to read a team's series is not enough: a team that shares its series does not share who asks what.
fn may_see(caller: &Caller, sender: &Caller) -> bool {
    match (caller.tenants(), sender.tenants()) {
        // An empty list stands for all tenants.
        ([], _) => true,
        (_, []) => false,
        (own, needed) => needed.iter().all(|tenant| own.contains(tenant)),
    }
}

impl Queries {
    /// Returns the caller's own queries that run or wait, the oldest first.
    pub fn active(&self, caller: &Caller) -> Vec<ActiveQuery> {
        let mut visible = Vec::new();
        for (id, entry) in &self.active.lock().by_id {
            if may_see(caller, &entry.sender) {
                visible.push(ActiveQuery {
                    id: *id,
                    text: Arc::clone(&entry.text),
                    steps: entry.steps,
                    origin: Arc::clone(&entry.origin),
                    started_ms: entry.started_ms,
                    age: entry.began.elapsed(),
                    is_waiting: entry.is_waiting,
                    samples_read: entry.control.samples_read(),
                    memory_bytes: entry.control.memory_bytes(),
                });
            }
        }
        visible
    }

    /// Returns the cost of the caller's own recent queries, most expensive first.
    pub(crate) fn costs(&self, caller: &Caller, grouping: CostGrouping) -> Vec<QueryCost> {
        self.ended.lock().costs(|sender| may_see(caller, sender), grouping)
    }

    /// Stops a query; `false` when the caller has none by that id.
    pub fn cancel(&self, caller: &Caller, id: u64) -> bool {
        let control = match self.active.lock().by_id.get(&id) {
            Some(entry) if may_see(caller, &entry.sender) => entry.control.clone(),
            _ => return false,
        };
        control.cancel();
        true
    }

    pub(super) fn track(
        &self,
        caller: &Caller,
        origin: &Arc<QueryOrigin>,
        request: QueryRequest<'_>,
        control: QueryControl,
    ) -> TrackedQuery<'_> {
        self.ports.observer.started();
        let began = Instant::now();
        let text: Arc<str> = request.text[..request.text.floor_char_boundary(TEXT_BYTES_MAX)].into();
        let entry = RunningQuery {
            sender: caller.clone(),
            text: Arc::clone(&text),
            steps: request.steps,
            origin: Arc::clone(origin),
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
            text,
            steps: Some(request.steps),
            sender: Arc::clone(origin),
            origin: RequestOrigin::current(),
            caller: caller.name().map(str::to_owned),
            tenant: caller.tenant().cloned(),
            ..QueryReport::default()
        };
        TrackedQuery { queries: self, caller: caller.clone(), id, began, control, report }
    }

    pub(super) fn set_waiting(&self, id: u64, is_waiting: bool) {
        if let Some(entry) = self.active.lock().by_id.get_mut(&id) {
            entry.is_waiting = is_waiting;
        }
    }
}
