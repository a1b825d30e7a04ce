//! `/api/v1/admin/tsdb/deletes`: previews, lists and cancels deletes of series. Prometheus has none of these.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{LabelSet, TimeRange, TimestampMs};
use serde::Serialize;
use storage::{LabelRequest, Queryable};

use crate::ApiError;
use crate::admin::tsdb::{admin, selection};
use crate::encoding::as_json;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::{Completeness, DeleteStatus};

/// Default number of metrics and of series that a preview names.
const DISPLAYED_DEFAULT: usize = 100;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeletePreview {
    series_count: usize,
    metric_count: usize,
    metrics: Vec<MetricJson>,
    series: Vec<SeriesJson>,
}

#[derive(Serialize)]
struct MetricJson {
    name: String,
    series: usize,
}

#[derive(Serialize)]
struct SeriesJson(#[serde(serialize_with = "as_json::labels")] LabelSet);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeleteJson {
    id: String,
    state: &'static str,
    selectors: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    undo_until: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kept_downsampled: Vec<String>,
}

impl DeleteJson {
    fn new(delete: DeleteStatus) -> Self {
        Self {
            id: delete.id,
            state: delete.state,
            selectors: delete.selectors,
            start: format_time(delete.range.start),
            end: format_time(delete.range.end),
            request_time: format_time(delete.requested_ms),
            undo_until: delete.undo_until_ms.and_then(format_time),
            kept_downsampled: delete.kept.iter().filter_map(format_interval).collect(),
        }
    }
}

/// Returns `None` for a time beyond the calendar, such as the open end of a range.
fn format_time(time_ms: TimestampMs) -> Option<String> {
    jiff::Timestamp::from_millisecond(time_ms.0).ok().map(|time| time.to_string())
}

fn format_interval(range: &TimeRange) -> Option<String> {
    Some(format!("{}/{}", format_time(range.start)?, format_time(range.end)?))
}

/// Takes the parameters of `delete_series`, and `limit`: counts the series that it would touch, and names some.
pub(crate) async fn preview(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    admin(&api)?;
    let displayed = params.limit()?.unwrap_or(DISPLAYED_DEFAULT);
    let (selectors, range) = selection(&api, &params).await?;
    let request = LabelRequest { selectors, range, limit: None };
    let run = async |data: Arc<dyn Queryable>| Ok(data.series(&request).await?);
    let found = api.queries.read_own(&params.caller, Completeness::Exact, run).await?;
    let series: Vec<LabelSet> = found.values;
    let series_count = series.len();
    let mut by_name: BTreeMap<&str, usize> = BTreeMap::new();
    series.iter().for_each(|labels| *by_name.entry(labels.get("__name__")).or_default() += 1);
    let metric_count = by_name.len();
    let mut metrics: Vec<(&str, usize)> = by_name.into_iter().collect();
    metrics.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let metrics: Vec<_> = metrics
        .into_iter()
        .take(displayed)
        .map(|(name, series)| MetricJson { name: name.to_owned(), series })
        .collect();
    let series: Vec<_> = series.into_iter().take(displayed).map(SeriesJson).collect();
    let response = ApiResponse::from_data(
        series.len() * 8,
        DeletePreview { series_count, metric_count, metrics, series },
    );
    Ok(response.with_notices(found.warnings, Vec::new()))
}

/// Lists the deletes whose samples are still stored, oldest first. Open ends of a range are left out.
pub(crate) async fn list(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let deletes: Vec<_> = admin(&api)?.deletes()?.into_iter().map(DeleteJson::new).collect();
    Ok(ApiResponse::from_data(deletes.len() * 8, deletes).with_warning(api.cluster.describe_outdated_state()))
}

/// Cancels the delete that the path names.
pub(crate) async fn cancel(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    admin(&api)?.cancel_delete(&params.path).await?;
    Ok(ApiResponse::from_member(1, "status", "cancelled"))
}
