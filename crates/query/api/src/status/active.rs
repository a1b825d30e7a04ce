//! `/api/v1/status/active_queries` and `top_queries`: lists and cancels running and waiting queries, and reports the
//! cost of recent ones.

use std::sync::Arc;

use model::TimestampMs;
use serde::Serialize;

use crate::encoding::as_json;
use crate::queries::ActiveQuery;
use crate::queries::costs::CostGrouping;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::{ApiError, QueryOrigin, Steps};

/// Default number of query texts to list.
const TOP_DEFAULT: usize = 100;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ActiveQueryJson {
    id: u64,
    query: Arc<str>,
    range: Steps,
    origin: Arc<QueryOrigin>,
    state: &'static str,
    #[serde(serialize_with = "as_json::rfc3339")]
    start_time: TimestampMs,
    duration_seconds: f64,
    samples_read: u64,
    memory_bytes: u64,
}

impl ActiveQueryJson {
    fn new(query: ActiveQuery) -> Self {
        Self {
            id: query.id,
            query: query.text,
            range: query.steps,
            origin: query.origin,
            state: if query.is_waiting { "waiting" } else { "running" },
            start_time: query.started_ms,
            duration_seconds: query.age.as_secs_f64(),
            samples_read: query.samples_read,
            memory_bytes: query.memory_bytes,
        }
    }
}

/// Lists the running and waiting queries, oldest first.
pub(crate) async fn list(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let queries: Vec<_> = api.queries.active(&params.caller).into_iter().map(ActiveQueryJson::new).collect();
    Ok(ApiResponse::from_data(queries.len() * 8, queries))
}

/// Lists the cost of recent queries by query text, or with `by=origin` by panel and rule group, most expensive first.
pub(crate) async fn top(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = params.limit()?.unwrap_or(TOP_DEFAULT);
    let grouping = match params.get("by") {
        "" | "query" => CostGrouping::Text,
        "origin" => CostGrouping::Origin,
        _ => return Err(ApiError::parameter("by", "expected query or origin")),
    };
    let mut costs = api.queries.costs(&params.caller, grouping);
    costs.truncate(limit);
    Ok(ApiResponse::from_data(costs.len() * 10, costs))
}

/// Cancels the query whose id is in the path.
pub(crate) async fn cancel(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let id = &params.path;
    let to_error = |_| ApiError::parameter("id", format!("{id:?} is not the id of a query"));
    if !api.queries.cancel(&params.caller, id.parse().map_err(to_error)?) {
        return Err(ApiError::NotFound(format!("there is no active query with the id {id}")));
    }
    Ok(ApiResponse::from_member(1, "status", "cancelled"))
}
