//! `/api/v1/status/tsdb`: statistics of the heads, and which names and values make the most series.

use std::sync::Arc;

use model::SeriesCardinality;
use model::cardinality::NameCount;
use serde::Serialize;

use crate::ApiError;
use crate::encoding::as_json::NamedValue;
use crate::query_api::QueryApi;
use crate::reads::query::read_scope;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;
use crate::sources::{Completeness, ReadScope};

/// Default number of entries per list.
const LIMIT_DEFAULT: usize = 10;
/// Maximum number of entries of each list; Prometheus has had this bound since 3.6.
const LIMIT_MAX: usize = 10_000;

/// Answers requests for `/api/v1/status/tsdb`; optional `limit`, and `clusters` with one name.
pub(crate) async fn tsdb(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = limit(params.get("limit"))?;
    // It has no selector, so its path is what an operator blocks.
    api.queries.check_not_blocked("/api/v1/status/tsdb", &params.caller)?;
    let scope = ReadScope { completeness: Completeness::Exact, ..read_scope(&params) };
    let run = async |data: Arc<dyn storage::Queryable>| Ok(data.cardinality(limit).await?);
    let heads = api.queries.read(scope, run).await?;
    let weight = heads.metrics.len() + heads.labels.len() * 2 + heads.pairs.len();
    Ok(ApiResponse::new(weight, move |json| json.serialize(&TsdbStatus::new(&heads, limit))))
}

fn limit(text: &str) -> Result<usize, ApiError> {
    if text.is_empty() {
        return Ok(LIMIT_DEFAULT);
    }
    let bad = |reason: &str| ApiError::BadData(reason.to_owned());
    let limit = text.parse::<i64>().ok().filter(|limit| *limit > 0);
    let limit = limit.ok_or_else(|| bad("limit must be a positive number"))?;
    let limit = usize::try_from(limit).ok().filter(|limit| *limit <= LIMIT_MAX);
    limit.ok_or_else(|| bad(&format!("limit must not exceed {LIMIT_MAX}")))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TsdbStatus<'a> {
    head_stats: HeadStats,
    series_count_by_metric_name: Vec<NamedValue<'a, u64>>,
    label_value_count_by_label_name: Vec<NamedValue<'a, u64>>,
    memory_in_bytes_by_label_name: Vec<NamedValue<'a, u64>>,
    series_count_by_label_value_pair: Vec<NamedValue<'a, u64>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HeadStats {
    num_series: u64,
    num_label_pairs: u64,
    chunk_count: u64,
    min_time: i64,
    max_time: i64,
}

impl<'a> TsdbStatus<'a> {
    fn new(heads: &'a SeriesCardinality, limit: usize) -> Self {
        let values =
            heads.labels.iter().map(|label| NamedValue { name: &label.name, value: label.values.count() });
        let mut bytes: Vec<_> = heads
            .labels
            .iter()
            .map(|label| NamedValue { name: &label.name, value: label.value_bytes })
            .collect();
        bytes.sort_by(|a, b| b.value.cmp(&a.value).then_with(|| a.name.cmp(b.name)));
        bytes.truncate(limit);
        Self {
            head_stats: HeadStats {
                num_series: heads.series,
                num_label_pairs: heads.labels.iter().map(|label| label.values.count()).sum(),
                chunk_count: heads.chunks,
                min_time: heads.range.map_or(i64::MAX, |range| range.start.0),
                max_time: heads.range.map_or(i64::MIN, |range| range.end.0),
            },
            series_count_by_metric_name: list_series_counts(&heads.metrics, limit),
            label_value_count_by_label_name: values.take(limit).collect(),
            memory_in_bytes_by_label_name: bytes,
            series_count_by_label_value_pair: list_series_counts(&heads.pairs, limit),
        }
    }
}

fn list_series_counts(counts: &[NameCount], limit: usize) -> Vec<NamedValue<'_, u64>> {
    counts.iter().take(limit).map(|count| NamedValue { name: &count.name, value: count.series }).collect()
}
