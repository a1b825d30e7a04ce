//! The dependencies of the query routes.

use std::sync::Arc;

use model::Matcher;
use promql::{Expr, ParseError};

use crate::ApiError;
use crate::queries::Queries;
use crate::request::params::{Params, parsing, selector};
use crate::sources::{Admin, ClusterSource, ProcessStatus, RulesSource, TargetsSource, UsageSource};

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
    /// Which metrics were read; `None` when no cluster can be asked.
    pub usage: Option<Arc<dyn UsageSource>>,
    /// The label whose values are the teams of usage.
    pub team_label: String,
    /// Status information about the process.
    pub status: ProcessStatus,
    /// The process's metrics, as OpenMetrics text.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// Changes stored data; `None` when that is switched off.
    pub admin: Option<Arc<dyn Admin>>,
    /// Whether the querier belongs to a cluster. A hub that does not has no `admin`, whatever its flags say.
    pub has_state: bool,
}

impl QueryApi {
    /// Returns the parameters with the defaults that this process sets.
    pub(crate) fn with_defaults(&self, mut params: Params) -> Params {
        if self.queries.limits().allows_partial {
            params.set_default("partial_response", "true");
        }
        params
    }

    /// Returns the selectors of `match[]`, parsed with the engine's options; `invalid` makes the error from a message.
    pub(crate) async fn selectors(
        &self,
        params: &Params,
        invalid: fn(String) -> ApiError,
    ) -> Result<Vec<Vec<Matcher>>, ApiError> {
        let options = self.queries.engine().config().parser;
        let selectors = parsing::selectors(params.selector_texts(), options, selector).await?;
        let selectors = selectors.map_err(|error| invalid(error.to_string()))?;
        parsing::reserve_matchers(selectors.iter().flatten(), &params.memory)?;
        Ok(selectors)
    }

    /// Returns the selectors by which a request reads series, as [`QueryApi::selectors`] does. Each can be blocked like a query.
    pub(crate) async fn series_selectors(
        &self,
        params: &Params,
        invalid: fn(String) -> ApiError,
    ) -> Result<Vec<Vec<Matcher>>, ApiError> {
        for text in params.all("match[]") {
            self.queries.check_not_blocked(text, &params.caller)?;
        }
        self.selectors(params, invalid).await
    }

    /// Returns the `query`, parsed with the engine's options. The inner error says why it is invalid.
    pub(crate) async fn parsed_query(&self, params: &Params) -> Result<Result<Expr, ParseError>, ApiError> {
        let options = self.queries.engine().config().parser;
        let parsed =
            parsing::promql_text(params.get("query"), move |text| promql::parse_with(text, options)).await?;
        parsing::reserve_matchers(parsed.iter().flat_map(Expr::selectors).flatten(), &params.memory)?;
        Ok(parsed)
    }
}
