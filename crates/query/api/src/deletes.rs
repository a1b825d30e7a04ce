//! `/api/v1/admin/tsdb/deletes`: previews, lists and cancels deletes of series. Prometheus has none of these.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{LabelSet, TimestampMs};
use storage::{LabelRequest, Queryable};

use crate::ApiError;
use crate::admin::{admin, selection};
use crate::endpoint::ApiResponse;
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::sources::Completeness;

/// Default number of metrics and of series that a preview names.
const DISPLAYED_DEFAULT: usize = 100;

/// Takes the parameters of `delete_series`, and `limit`: counts the series that it would touch, and names some.
pub(crate) async fn preview(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    admin(&api)?;
    let displayed = params.limit()?.unwrap_or(DISPLAYED_DEFAULT);
    let (selectors, range) = selection(&api, &params).await?;
    let request = LabelRequest { selectors, range, limit: None };
    let run = async |data: Arc<dyn Queryable>| Ok(data.series(&request).await?);
    let found = api.queries.read_own(&params.caller, Completeness::Exact, run).await?;
    let mut series: Vec<LabelSet> = found.values;
    let series_count = series.len();
    let mut by_name: BTreeMap<&str, usize> = BTreeMap::new();
    series.iter().for_each(|labels| *by_name.entry(labels.get("__name__")).or_default() += 1);
    let metric_count = by_name.len();
    let mut metrics: Vec<(&str, usize)> = by_name.into_iter().collect();
    metrics.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let metrics: Vec<_> =
        metrics.into_iter().take(displayed).map(|(name, count)| (name.to_owned(), count)).collect();
    series.truncate(displayed);
    let response = ApiResponse::new(series.len() * 8, move |json| {
        json.object(|json| {
            json.count("seriesCount", series_count);
            json.count("metricCount", metric_count);
            json.member("metrics").array(&metrics, |json, (name, count)| {
                json.object(|json| {
                    json.text("name", name);
                    json.count("series", *count);
                });
            });
            json.member("series").array(&series, |json, labels| json.labels(labels));
        });
    });
    Ok(response.with_notices(found.warnings, Vec::new()))
}

/// Lists the deletes whose samples are still stored, oldest first. Open ends of a range are left out.
pub(crate) async fn list(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let deletes = admin(&api)?.deletes();
    let text =
        |time_ms: TimestampMs| jiff::Timestamp::from_millisecond(time_ms.0).ok().map(|time| time.to_string());
    Ok(ApiResponse::new(deletes.len() * 8, move |json| {
        json.array(&deletes, |json, delete| {
            json.object(|json| {
                json.text("id", &delete.id);
                json.text("state", delete.state);
                json.member("selectors").texts(&delete.selectors);
                for (key, time) in [
                    ("start", text(delete.range.start)),
                    ("end", text(delete.range.end)),
                    ("requestTime", text(delete.requested_ms)),
                    ("undoUntil", delete.undo_until_ms.and_then(text)),
                ] {
                    if let Some(time) = time {
                        json.text(key, &time);
                    }
                }
                let interval =
                    |range: &model::TimeRange| Some(format!("{}/{}", text(range.start)?, text(range.end)?));
                let kept: Vec<String> = delete.kept.iter().filter_map(interval).collect();
                if !kept.is_empty() {
                    json.member("keptDownsampled").texts(&kept);
                }
            });
        });
    }))
}

/// Cancels the delete that the path names.
pub(crate) async fn cancel(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    admin(&api)?.cancel_delete(&params.path).await?;
    Ok(ApiResponse::new(1, |json| json.text_map([("status", "cancelled")])))
}
