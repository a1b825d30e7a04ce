//! Endpoints for label names, label values, label sets and metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{Matcher, MetricMetadata};
use storage::{LabelRequest, LabelResponse};

use crate::ApiError;
use crate::encoding::escape::unescape;
use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::reads::query::read_scope;
use crate::request::endpoint::{ApiResponse, BYTES_PER_ELEMENT};
use crate::request::params::Params;

/// `/api/v1/labels`: optional `match[]`, `start`, `end`, `limit`.
pub(crate) async fn names(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let request = request(&api, &params).await?;
    let run = async |data: Arc<dyn storage::Queryable>| Ok(data.label_names(&request).await?);
    Ok(texts(api.queries.read(read_scope(&params), run).await?))
}

/// `/api/v1/label/{name}/values`: optional `match[]`, `start`, `end`, `limit`.
pub(crate) async fn values(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let name = unescape(&params.path);
    if name.is_empty() {
        return Err(ApiError::BadData(format!("invalid label name: {name:?}")));
    }
    let request = request(&api, &params).await?;
    let run = async |data: Arc<dyn storage::Queryable>| Ok(data.label_values(&name, &request).await?);
    Ok(texts(api.queries.read(read_scope(&params), run).await?))
}

/// `/api/v1/series`: at least one `match[]`; optional `start`, `end`, `limit`.
pub(crate) async fn series(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    if params.all("match[]").next().is_none() {
        return Err(ApiError::BadData("no match[] parameter provided".to_owned()));
    }
    let limit = params.limit()?;
    let range = params.range()?;
    let selectors = api.series_selectors(&params, |reason| ApiError::parameter("match[]", reason)).await?;
    note_usage(&api, &params, &selectors);
    let request = LabelRequest { selectors, range, limit };
    let run = async |data: Arc<dyn storage::Queryable>| Ok(data.series(&request).await?);
    let found = api.queries.read(read_scope(&params), run).await?;
    // Quotes and punctuation add less than half to the stored form of usual labels.
    let bytes: usize = found.values.iter().map(|labels| labels.as_bytes().len() * 3 / 2).sum();
    let response = ApiResponse::in_parts(bytes / BYTES_PER_ELEMENT, move |json| {
        Box::pin(async move { json.long_array(&found.values, JsonWriter::labels).await })
    });
    Ok(response.with_notices(found.warnings, Vec::new()))
}

/// `/api/v1/metadata`: optional `metric`, `limit` (families), `limit_per_metric`.
pub(crate) async fn metadata(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let families_max = count(&params, "limit")?;
    let entries_max = count(&params, "limit_per_metric")?;
    let family = Some(params.get("metric")).filter(|family| !family.is_empty());
    let run = async |data: Arc<dyn storage::Queryable>| Ok(data.metadata(family).await?);
    let LabelResponse { mut values, warnings } = api.queries.read(read_scope(&params), run).await?;
    batch::owners::unmark_metadata(&mut values);
    let mut families: BTreeMap<String, Vec<MetricMetadata>> = BTreeMap::new();
    for entry in values {
        let entries = families.entry(entry.family.clone()).or_default();
        if entries_max.is_none_or(|max| entries.len() < max) {
            entries.push(entry);
        }
    }
    let weight = families.len() * 4;
    let response = ApiResponse::new(weight, move |json| {
        json.raw("{");
        for (at, (family, entries)) in families.iter().take(families_max.unwrap_or(usize::MAX)).enumerate() {
            json.key(at, family);
            json.array(entries, |json, entry| {
                let pairs = [
                    ("type", entry.metric_type.as_str()),
                    ("help", entry.help.as_str()),
                    ("unit", entry.unit.as_str()),
                ];
                json.text_map(pairs);
            });
        }
        json.raw("}");
    });
    Ok(response.with_notices(warnings, Vec::new()))
}

/// Returns a count; `None` when it is not given or negative, which means all.
pub(crate) fn count(params: &Params, name: &'static str) -> Result<Option<usize>, ApiError> {
    let text = params.get(name);
    if text.is_empty() {
        return Ok(None);
    }
    let count: i64 = text.parse().map_err(|_| ApiError::BadData(format!("{name} must be a number")))?;
    // In Prometheus, 0 means "no entry" for `limit`, but "all" for `limit_per_metric`.
    let is_all = count < 0 || (count == 0 && name == "limit_per_metric");
    Ok(usize::try_from(count).ok().filter(|_| !is_all))
}

async fn request(api: &QueryApi, params: &Params) -> Result<LabelRequest, ApiError> {
    let limit = params.limit()?;
    let range = params.range()?;
    let selectors = api.series_selectors(params, ApiError::BadData).await?;
    note_usage(api, params, &selectors);
    Ok(LabelRequest { selectors, range, limit })
}

fn note_usage(api: &QueryApi, params: &Params, selectors: &[Vec<Matcher>]) {
    if read_scope(params).counts_usage {
        api.queries.note_listing(&params.caller, "list of labels", selectors);
    }
}

fn texts(found: LabelResponse<String>) -> ApiResponse {
    let LabelResponse { values, warnings } = found;
    let response = ApiResponse::in_parts(values.len(), move |json| {
        Box::pin(async move { json.long_array(&values, |json, text| json.text(text)).await })
    });
    response.with_notices(warnings, Vec::new())
}
