//! `/api/v1/status/active_queries` and `top_queries`: lists and cancels running and waiting queries, and reports the
//! cost of recent ones.

use std::sync::Arc;

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::targets::rfc3339;

/// Default number of query texts to list.
const TOP_DEFAULT: usize = 100;

/// Lists the running and waiting queries, oldest first.
pub(crate) async fn list(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let active = api.queries.active(&params.caller);
    Ok(ApiResponse::new(active.len() * 8, move |json| {
        json.array(&active, |json, query| {
            json.object(|json| {
                json.count("id", query.id);
                json.text("query", &query.text);
                json.text("state", if query.is_waiting { "waiting" } else { "running" });
                json.text("startTime", &rfc3339(query.started_ms));
                json.seconds("durationSeconds", query.age);
                json.count("samplesRead", query.samples_read);
                json.count("memoryBytes", query.memory_bytes);
            });
        });
    }))
}

/// Lists the cost of recent queries by query text, most expensive first.
pub(crate) async fn top(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = params.limit()?.unwrap_or(TOP_DEFAULT);
    let mut costs = api.queries.costs(&params.caller);
    costs.truncate(limit);
    Ok(ApiResponse::new(costs.len() * 10, move |json| {
        json.array(&costs, |json, cost| {
            json.object(|json| {
                json.text("query", &cost.text);
                json.count("count", cost.count);
                json.count("failed", cost.failed);
                json.seconds("evaluationSeconds", cost.evaluated);
                json.seconds("slowestSeconds", cost.slowest);
                json.seconds("queueSeconds", cost.queued);
                json.count("samplesRead", cost.samples_read);
                json.count("peakMemoryBytes", cost.peak_bytes);
                json.text("lastTime", &rfc3339(cost.last_ms));
            });
        });
    }))
}

/// Cancels the query whose id is in the path.
pub(crate) async fn cancel(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let id = &params.path;
    let to_error = |_| ApiError::parameter("id", format!("{id:?} is not the id of a query"));
    if !api.queries.cancel(&params.caller, id.parse().map_err(to_error)?) {
        return Err(ApiError::NotFound(format!("there is no active query with the id {id}")));
    }
    Ok(ApiResponse::new(1, |json| json.text_map([("status", "cancelled")])))
}
