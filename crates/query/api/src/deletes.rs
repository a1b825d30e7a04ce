//! `/api/v1/admin/tsdb/deletes`: previews, lists and cancels deletes of series. Prometheus has none of these.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{LabelSet, TimestampMs};
use storage::{LabelRequest, Queryable};

use crate::ApiError;
use crate::admin::{admin, selection};
use crate::endpoint::ApiAnswer;
use crate::params::Params;
use crate::query_api::QueryApi;
use crate::sources::Completeness;

/// Default number of metrics and of series that a preview names.
const SHOWN_DEFAULT: usize = 100;

/// Takes the parameters of `delete_series`, and `limit`: counts the series that it would touch, and names some.
pub(crate) async fn preview(served: Arc<QueryApi>, params: Params) -> Result<ApiAnswer, ApiError> {
    admin(&served)?;
    let shown = params.limit()?.unwrap_or(SHOWN_DEFAULT);
    let (selectors, range) = selection(&served, &params).await?;
    let request = LabelRequest { selectors, range, limit: None };
    let run = async |data: Arc<dyn Queryable>| Ok(data.series(&request).await?);
    let found = served.queries.read_own(&params.caller, Completeness::Exact, run).await?;
    let mut series: Vec<LabelSet> = found.values;
    let series_count = series.len();
    let mut by_name: BTreeMap<&str, usize> = BTreeMap::new();
    series.iter().for_each(|labels| *by_name.entry(labels.get("__name__")).or_default() += 1);
    let metric_count = by_name.len();
    let mut metrics: Vec<(&str, usize)> = by_name.into_iter().collect();
    metrics.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let metrics: Vec<_> =
        metrics.into_iter().take(shown).map(|(name, count)| (name.to_owned(), count)).collect();
    series.truncate(shown);
    let answer = ApiAnswer::new(series.len() * 8, move |json| {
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
    Ok(answer.with_notices(found.warnings, Vec::new()))
}

/// Lists the deletes whose samples are still stored, oldest first. Open ends of a range are left out.
pub(crate) async fn list(served: Arc<QueryApi>, _: Params) -> Result<ApiAnswer, ApiError> {
    let deletes = admin(&served)?.deletes();
    let text =
        |time_ms: TimestampMs| jiff::Timestamp::from_millisecond(time_ms.0).ok().map(|time| time.to_string());
    Ok(ApiAnswer::new(deletes.len() * 8, move |json| {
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
pub(crate) async fn cancel(served: Arc<QueryApi>, params: Params) -> Result<ApiAnswer, ApiError> {
    admin(&served)?.cancel_delete(&params.path).await?;
    Ok(ApiAnswer::new(1, |json| json.text_map([("status", "cancelled")])))
}
