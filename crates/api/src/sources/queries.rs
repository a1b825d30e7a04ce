//! What queries read from, how much they may take, and who is told of them.

use std::sync::Arc;
use std::time::Duration;

use model::TimestampMs;
use storage::{Queryable, ShardRead};

use crate::origin::RequestOrigin;

/// Whether a result may lack what does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// Everything that was acknowledged; what does not answer is an error that names it.
    Exact,
    /// The same, but a shard without a leader may answer with what it had a moment ago; a warning says so.
    Strict,
    /// What does not answer is a warning that names it.
    Partial,
}

/// What a query is about.
#[derive(Clone, Debug)]
pub struct Reach {
    /// Whether the result may lack something.
    pub completeness: Completeness,
    /// The names of the clusters that it is asked of; none for all.
    pub clusters: Vec<String>,
    /// Whether another system asks: it gets the own data alone, since two systems that read each other would ask for ever.
    pub is_own: bool,
}

impl Reach {
    /// Returns what another system is answered from.
    pub fn own(completeness: Completeness) -> Self {
        Self { completeness, clusters: Vec::new(), is_own: true }
    }
}

impl From<Completeness> for Reach {
    fn from(completeness: Completeness) -> Self {
        Self { completeness, clusters: Vec::new(), is_own: false }
    }
}

/// Gives each query the view that it reads from.
pub trait ViewSource: Send + Sync {
    /// Returns the same of what is asked, where there is more than the own data.
    fn view_of(&self, reach: &Reach) -> Arc<dyn Queryable> {
        self.view(reach.completeness)
    }

    /// Returns a view of all data as of now. Cheap: nothing is asked of anybody yet.
    fn view(&self, completeness: Completeness) -> Arc<dyn Queryable>;
}

/// What one process's queries may take.
#[derive(Clone, Debug)]
pub struct QueryLimits {
    /// How many queries run at once, and as many label queries beside them; more wait, up to their timeout.
    pub concurrency_max: usize,
    /// How many queries of either kind may wait for their turn.
    pub queued_max: usize,
    /// The most steps of a range query.
    pub points_max: i64,
}

impl Default for QueryLimits {
    /// Prometheus's: 20 at once, and 11,000 points; as many may wait as Prometheus takes connections.
    fn default() -> Self {
        Self { concurrency_max: 20, queued_max: 512, points_max: 11_000 }
    }
}

/// When a query is evaluated, in ms; an instant query at its start alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steps {
    /// The first step.
    pub start_ms: TimestampMs,
    /// The last possible one.
    pub end_ms: TimestampMs,
    /// Their distance, 0 for an instant query.
    pub step_ms: i64,
}

/// Text and steps of a query.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    /// In PromQL, as it was sent.
    pub text: &'a str,
    /// When it is evaluated, for those who are told of it.
    pub steps: Option<Steps>,
}

impl<'a> From<&'a str> for Asked<'a> {
    fn from(text: &'a str) -> Self {
        Self { text, steps: None }
    }
}

/// Report on a finished query.
#[derive(Clone, Debug, Default)]
pub struct QueryReport {
    /// In PromQL, as it was sent.
    pub text: Arc<str>,
    /// When it was evaluated; `None` where nobody says.
    pub steps: Option<Steps>,
    /// How long it waited for its turn.
    pub queued: Duration,
    /// How long it ran after that.
    pub evaluated: Duration,
    /// How many samples it read; 0 when it failed.
    pub samples_read: u64,
    /// How many steps were taken from an earlier result.
    pub reused_steps: usize,
    /// How the recent parts of shards were read.
    pub reads: Vec<ShardRead>,
    /// Who sent it, when it came over HTTP.
    pub origin: Option<Arc<RequestOrigin>>,
    /// Why it has no result; `None` also when its caller went away.
    pub error: Option<String>,
    /// Whether it has a result; neither a failed query nor one whose caller went away does.
    pub succeeded: bool,
}

/// Is told of every query, for metrics.
pub trait QueryObserver: Send + Sync {
    /// A query came.
    fn started(&self);
    /// A query that came is gone.
    fn finished(&self, report: &QueryReport);
}
