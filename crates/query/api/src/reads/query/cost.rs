//! The estimated and actual cost of a query: `query_cost`, `query_range_cost`, and the parameter `cost` of the others.

use std::sync::Arc;

use promql::{CostEstimate, QueryOptions, QueryStats};
use storage::Queryable;

use super::{options, read_scope, steps};
use crate::ApiError;
use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::{Params, parse_bool};
use crate::sources::Steps;

/// `/api/v1/query_cost`: the parameters of `query`.
pub(crate) async fn instant(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let time_ms = params.time_or("time", api.queries.now_ms())?;
    respond(&api, &params, Steps::instant(time_ms)).await
}

/// `/api/v1/query_range_cost`: the parameters of `query_range`.
pub(crate) async fn range(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let steps = steps(&params, api.queries.limits().points_max)?;
    respond(&api, &params, steps).await
}

async fn respond(api: &QueryApi, params: &Params, steps: Steps) -> Result<ApiResponse, ApiError> {
    let options = options(params, api.queries.engine())?;
    let estimate = estimate(api, params, steps, &options).await?;
    let warnings = estimate.warnings.clone();
    let write = move |json: &mut JsonWriter| {
        json.object(|json| {
            json.member("estimate").object(|json| {
                json.count("seriesTouched", estimate.series);
                json.count("samplesRead", estimate.samples_read);
            });
        });
    };
    Ok(ApiResponse::new(1, write).with_notices(warnings, Vec::new()))
}

/// Estimates what a query costs if the request has `cost=true`.
pub(super) async fn estimate_if_requested(
    api: &QueryApi,
    params: &Params,
    steps: Steps,
    options: &QueryOptions,
) -> Result<Option<CostEstimate>, ApiError> {
    match (params.get("cost"), parse_bool(params.get("cost"))) {
        ("", _) | (_, Some(false)) => Ok(None),
        (_, Some(true)) => Box::pin(estimate(api, params, steps, options)).await.map(Some),
        (_, None) => Err(ApiError::parameter("cost", "must be a boolean")),
    }
}

async fn estimate(
    api: &QueryApi,
    params: &Params,
    steps: Steps,
    options: &QueryOptions,
) -> Result<CostEstimate, ApiError> {
    let engine = api.queries.engine();
    let options = &api.queries.planning_options(&read_scope(params), options.clone());
    let query = params.get("query");
    let Steps { start_ms, end_ms, step_ms } = steps;
    let run = async |data: Arc<dyn Queryable>| {
        if steps.is_instant() {
            return Ok(engine.estimate_instant(data.as_ref(), query, start_ms, options).await?);
        }
        Ok(engine.estimate_range(data.as_ref(), query, (start_ms, end_ms, step_ms), options).await?)
    };
    api.queries.read(read_scope(params), run).await
}

/// Writes the estimated cost next to the actual cost.
pub(super) fn write(json: &mut JsonWriter, estimate: &CostEstimate, stats: &QueryStats) {
    json.object(|json| {
        json.member("estimated").object(|json| {
            json.count("seriesTouched", estimate.series);
            json.count("samplesRead", estimate.samples_read);
        });
        json.member("actual").object(|json| {
            json.count("seriesTouched", stats.series);
            json.count("samplesRead", stats.samples_read);
            json.count("peakSamples", stats.samples_peak);
        });
    });
}
