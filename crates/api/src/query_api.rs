//! The dependencies of the query routes.

use std::sync::Arc;

use model::Matcher;

use crate::params::Params;
use crate::queries::Queries;
use crate::sources::{Admin, ClusterSource, ProcessStatus, RulesSource, TargetsSource};

/// The dependencies of the query routes.
pub struct QueryApi {
    /// Runs the queries.
    pub queries: Arc<Queries>,
    /// The source of scrape targets.
    pub targets: Arc<dyn TargetsSource>,
    /// The source of rule groups.
    pub rules: Arc<dyn RulesSource>,
    /// The source of the cluster's status.
    pub cluster: Arc<dyn ClusterSource>,
    /// Status information about the process.
    pub status: ProcessStatus,
    /// The process's metrics, as OpenMetrics text.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// Changes stored data; `None` when that is switched off.
    pub admin: Option<Arc<dyn Admin>>,
}

impl QueryApi {
    /// Returns the selectors of `match[]`, parsed with the engine's options, or a message about an invalid one.
    pub(crate) fn selectors(&self, params: &Params) -> Result<Vec<Vec<Matcher>>, String> {
        params.selectors(self.queries.engine().config().parser)
    }
}
