//! The ports for queries: the source of their views, their limits, and their observer.

use std::sync::Arc;
use std::time::Duration;

use access::Caller;
use drops::{DropEntry, Overlap};
use model::{LabelSet, Matcher, TimestampMs};
use storage::{Queryable, ShardRead};

use crate::queries::QueryContext;
use crate::request::origin::{QueryOrigin, RequestOrigin};

/// Whether a result may omit sources that do not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Completeness {
    /// All acknowledged samples; a source that does not answer causes an error that names it.
    Exact,
    /// Like `Exact`, but a shard without a leader may answer with slightly stale data, and a warning.
    Strict,
    /// A source that does not answer causes a warning that names it.
    Partial,
}

/// The scope of a query: whose it is, which clusters it reads, and how complete the result must be.
#[derive(Clone, Debug)]
pub struct ReadScope {
    /// Who asks. [`crate::Queries`] restricts the view to what that may read.
    pub caller: Caller,
    /// Whether the result may lack something.
    pub completeness: Completeness,
    /// The names of the clusters to query; empty for all.
    pub clusters: Vec<String>,
    /// The cluster whose view the query takes. It replaces `clusters`.
    pub as_cluster: Option<AsCluster>,
    /// Whether the caller is another system. It gets only local data: two systems that read each other would loop
    /// forever.
    pub is_own: bool,
    /// Whether an alert rule of Grafana asks. Such queries do not wait behind dashboards.
    pub is_from_alert: bool,
    /// Whether the metrics that it selects count as read.
    pub counts_usage: bool,
    /// The panel or rule group that the query is for.
    pub origin: Arc<QueryOrigin>,
}

/// A query that reads one cluster, and matches series as that cluster's rules do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AsCluster {
    /// One of the cluster's names.
    pub name: String,
    /// The query, if it stands for a rule without a scope. Such a rule also reads the clusters that it names.
    pub rule_query: Option<String>,
}

impl ReadScope {
    /// Returns the scope of a request for all clusters.
    pub fn new(caller: &Caller, completeness: Completeness) -> Self {
        Self {
            caller: caller.clone(),
            completeness,
            clusters: Vec::new(),
            as_cluster: None,
            is_own: false,
            is_from_alert: false,
            counts_usage: true,
            origin: Arc::default(),
        }
    }

    /// Returns the scope for requests from another system.
    pub fn own(caller: &Caller, completeness: Completeness) -> Self {
        Self { is_own: true, ..Self::new(caller, completeness) }
    }
}

/// An entry of `norn.dropped_series` whose series a selector may read.
#[derive(Clone, Debug)]
pub struct FoundDrop {
    /// What messages call the cluster that has the entry; `None` for the own one.
    pub cluster: Option<String>,
    /// The entry, which may be a preview.
    pub entry: DropEntry,
    /// How far the selector is about it.
    pub overlap: Overlap,
}

/// Gives each query the view that it reads from.
pub trait ViewSource: Send + Sync {
    /// Returns a view of the data that a query asks for, as of now. Cheap: it sends no request yet.
    fn view(&self, context: &QueryContext) -> Arc<dyn Queryable>;

    /// Returns the [`promql::QueryOptions::implied_labels`] of a view that is taken now.
    fn implied_labels(&self, _scope: &ReadScope) -> LabelSet {
        LabelSet::default()
    }

    /// Returns the entries that a selector overlaps at least as far as `least`, in the clusters that a view would read. It sends no request.
    fn find_drops(&self, _scope: &ReadScope, _selector: &[Matcher], _least: Overlap) -> Vec<FoundDrop> {
        Vec::new()
    }

    /// Returns all warnings that a view that is taken now may give for the clusters that are known to be away.
    fn absence_warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the names of the external labels of all clusters, sorted.
    fn external_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns whether a view that is taken now may read Thanos or the servers of `remote_read`. Joins are not narrowed then: a
    /// further matcher could choose a replica of Thanos, or change which servers are asked and for what.
    fn reads_other_systems(&self) -> bool {
        false
    }
}

/// Limits on the queries of one process.
#[derive(Clone, Debug)]
pub struct QueryLimits {
    /// How many queries run at once in each lane of a gate; more wait, up to their timeout.
    pub concurrency_max: usize,
    /// How many run at once in a lane of large queries; `None` for as many as in the others.
    pub large_concurrency_max: Option<usize>,
    /// How many queries may wait for a permit in each lane.
    pub queued_max: usize,
    /// How many connections the HTTP listener has. Queries may hold only a part of them.
    pub connections_max: usize,
    /// Maximum number of steps of a range query.
    pub points_max: i64,
    /// Whether an HTTP request that does not set `partial_response` may get a partial result.
    pub allows_partial: bool,
}

impl Default for QueryLimits {
    /// Prometheus's defaults: 20 at once, and 11,000 points; as many may wait as Prometheus accepts connections.
    fn default() -> Self {
        Self {
            concurrency_max: 20,
            large_concurrency_max: None,
            queued_max: 512,
            connections_max: usize::MAX,
            points_max: 11_000,
            allows_partial: false,
        }
    }
}

/// When a query is evaluated, in ms; an instant query at its start alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Steps {
    /// The first step.
    #[serde(rename = "start", serialize_with = "crate::encoding::as_json::rfc3339")]
    pub start_ms: TimestampMs,
    /// The last possible one.
    #[serde(rename = "end", serialize_with = "crate::encoding::as_json::rfc3339")]
    pub end_ms: TimestampMs,
    /// Their distance, 0 for an instant query.
    pub step_ms: i64,
}

impl Steps {
    /// Returns the one step of an instant query.
    pub fn instant(time_ms: TimestampMs) -> Self {
        Self { start_ms: time_ms, end_ms: time_ms, step_ms: 0 }
    }

    /// Returns whether these are the steps of an instant query.
    pub fn is_instant(self) -> bool {
        self.step_ms == 0
    }
}

/// Text and steps of a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryRequest<'a> {
    /// In PromQL, as it was sent.
    pub text: &'a str,
    /// The evaluation times.
    pub steps: Steps,
}

/// Report on a finished query.
#[derive(Clone, Debug, Default)]
pub struct QueryReport {
    /// In PromQL, as it was sent.
    pub text: Arc<str>,
    /// The evaluation times; `None` if the caller gave none.
    pub steps: Option<Steps>,
    /// How long it waited for a permit.
    pub queued: Duration,
    /// How long it ran after that.
    pub evaluated: Duration,
    /// How many samples it read; 0 when it failed.
    pub samples_read: u64,
    /// How many steps were taken from an earlier result.
    pub reused_steps: usize,
    /// How many of its attempts lacked memory because of other queries.
    pub shortages: u64,
    /// How the recent parts of shards were read.
    pub reads: Vec<ShardRead>,
    /// The request's origin, when it came over HTTP.
    pub origin: Option<Arc<RequestOrigin>>,
    /// The panel or rule group that it was for.
    pub sender: Arc<QueryOrigin>,
    /// Whether it got the answer of an equal query.
    pub is_shared: bool,
    /// The caller's name, where there is an access file.
    pub caller: Option<String>,
    /// The tenant that it counts for.
    pub tenant: Option<Arc<str>>,
    /// Why it has no result; `None` also when its caller went away.
    pub error: Option<String>,
    /// Whether it was refused because an operator has blocked it.
    pub is_blocked: bool,
    /// Whether it has a result; neither a failed query nor one whose caller went away does.
    pub succeeded: bool,
}

/// Receives a report of every query, for metrics.
pub trait QueryObserver: Send + Sync {
    /// Called when a query arrives.
    fn started(&self);
    /// Called when a query ends.
    fn finished(&self, report: &QueryReport);
    /// Called instead of both when a request is refused before it is read.
    fn refused(&self, reason: &crate::ApiError);
}
