//! `/api/v1/targets`: active and dropped targets; `/api/v1/targets/metadata`: the metadata that targets expose.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::ErrorKind;
use serde::Serialize;
use storage::{MemoryReservation, StorageError};

use crate::ApiError;
use crate::encoding::json_writer::JsonWriter;
use crate::query_api::QueryApi;
use crate::reads::labels::count;
use crate::reads::query::clusters;
use crate::request::endpoint::ApiResponse;
use crate::request::params::{Params, parse_bool, parsing, selector};
use crate::sources::{TargetFilter, Targets, TargetsMetadata, own_metadata, own_targets};

#[derive(Serialize)]
struct MetadataJson {
    target: BTreeMap<String, String>,
    /// Left out if the request named it.
    #[serde(skip_serializing_if = "Option::is_none")]
    metric: Option<String>,
    #[serde(rename = "type")]
    metric_type: &'static str,
    help: String,
    unit: String,
}

/// Optional `state` (`active`, `dropped`, `any`) and `scrapePool`; and, specific to Norn, `dropped_limit` and `discovered_labels`.
pub(crate) async fn targets(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let state = params.get("state").to_lowercase();
    let is_displayed = |kind: &str| state.is_empty() || state == "any" || state == kind;
    let filter = TargetFilter {
        scrape_pool: params.get("scrapePool").to_owned(),
        without_active: !is_displayed("active"),
        without_discovered_labels: parse_bool(params.get("discovered_labels")) == Some(false),
        dropped_max: if is_displayed("dropped") { count(&params, "dropped_limit")? } else { Some(0) },
    };
    let mut targets = own_targets(&*api.targets, &params.caller, filter, &clusters(&params)).await?;
    for target in &mut targets.active {
        target.global_url = api.status.external.global_url(&target.global_url);
    }
    targets.active.sort_by(|a, b| (&a.scrape_pool, &a.labels).cmp(&(&b.scrape_pool, &b.labels)));
    // A slow client keeps the list in memory.
    let bytes: usize = targets.dropped.iter().map(|target| target.discovered_labels.as_bytes().len()).sum();
    let memory =
        api.queries.engine().memory_up_to(u64::MAX).reserve(bytes as u64).map_err(StorageError::from)?;
    let warnings = std::mem::take(&mut targets.warnings);
    let weight = targets.active.len() * 20 + targets.dropped.len() * 10;
    let response = ApiResponse::in_parts(weight, move |json| Box::pin(write_targets(json, targets, memory)));
    Ok(response.with_notices(warnings, Vec::new()))
}

async fn write_targets(json: &mut JsonWriter, targets: Targets, _memory: MemoryReservation) {
    json.raw("{");
    json.key(0, "activeTargets");
    json.long_array(&targets.active, JsonWriter::serialize).await;
    json.key(1, "droppedTargets");
    json.long_array(&targets.dropped, JsonWriter::serialize).await;
    json.key(2, "droppedTargetCounts");
    json.serialize(&targets.dropped_counts());
    if !targets.pool_errors.is_empty() {
        json.key(3, "scrapePoolErrors");
        json.serialize(&targets.pool_errors);
    }
    json.raw("}");
}

/// The jobs that have targets.
pub(crate) async fn scrape_pools(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let filter =
        TargetFilter { without_discovered_labels: true, dropped_max: Some(0), ..TargetFilter::default() };
    let found = own_targets(&*api.targets, &params.caller, filter, &clusters(&params)).await?;
    let Targets { active, unlisted_dropped, warnings, .. } = found;
    let pools = active.into_iter().map(|target| target.scrape_pool).chain(unlisted_dropped.into_keys());
    let pools: BTreeSet<String> = pools.collect();
    Ok(ApiResponse::from_member(1, "scrapePools", pools).with_notices(warnings, Vec::new()))
}

/// Optional `match_target`, `metric` and `limit`, after which no further target is shown.
pub(crate) async fn metadata(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let limit = match params.get("limit") {
        "" => None,
        text => {
            let limit = text.parse::<i64>();
            let limit = limit.map_err(|_| ApiError::BadData("limit must be a number".to_owned()))?;
            usize::try_from(limit).ok()
        }
    };
    let matchers = match params.get("match_target") {
        "" => Vec::new(),
        text => {
            let options = api.queries.engine().config().parser;
            let parsed = parsing::promql_text(text, move |text| selector(text, options)).await?;
            parsed.map_err(|reason| ApiError::parameter("match_target", reason))?
        }
    };
    parsing::reserve_matchers(matchers.iter(), &params.memory)?;
    let family = params.get("metric").to_owned();
    let mut found = match limit {
        Some(0) => TargetsMetadata::default(),
        limit => own_metadata(&*api.targets, &params.caller, &family, matchers, limit).await?,
    };
    if let Some(limit) = limit {
        let entries = &found.entries;
        let begins = |at: &usize| entries[*at].labels != entries[*at - 1].labels;
        let end = (limit.max(1)..entries.len()).find(begins);
        found.entries.truncate(end.unwrap_or(usize::MAX));
    }
    let TargetsMetadata { entries, warnings } = found;
    let entries: Vec<_> = entries
        .into_iter()
        .map(|entry| MetadataJson {
            target: entry.labels,
            metric: family.is_empty().then_some(entry.metadata.family),
            metric_type: entry.metadata.metric_type.as_str(),
            help: entry.metadata.help,
            unit: entry.metadata.unit,
        })
        .collect();
    Ok(ApiResponse::from_data(entries.len() * 8, entries).with_notices(warnings, Vec::new()))
}

/// Needs `scrapePool`, and `labels` as an object of texts.
pub(crate) async fn relabel_steps(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    for name in ["scrapePool", "labels"] {
        if params.get(name).is_empty() {
            return Err(ApiError::BadData(format!("no {name} parameter provided")));
        }
    }
    let labels = serde_json::from_str(params.get("labels"));
    let labels = labels.map_err(|error| ApiError::BadData(format!("error parsing labels: {error}")))?;
    let steps = api.targets.relabel_steps(params.get("scrapePool"), labels).await;
    let steps = steps.map_err(|error| match error.kind {
        ErrorKind::NotFound => ApiError::BadData(format!("error retrieving scrape config: {error}")),
        _ => error.into(),
    })?;
    Ok(ApiResponse::from_member(steps.len() * 20, "steps", steps))
}
