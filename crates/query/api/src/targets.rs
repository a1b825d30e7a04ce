//! `/api/v1/targets`: active and dropped targets; `/api/v1/targets/metadata`: the metadata that targets expose.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{ErrorKind, TimestampMs};

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::json_writer::JsonWriter;
use crate::params::{Params, parsing, selector};
use crate::query::clusters;
use crate::query_api::QueryApi;
use crate::sources::{
    ActiveTarget, RelabelStep, TargetMetadata, Targets, TargetsMetadata, own_metadata, own_targets,
};

/// Go's text for a time that was never set.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// Optional `state` (`active`, `dropped`, `any`) and `scrapePool`.
pub(crate) async fn targets(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let state = params.get("state").to_lowercase();
    let is_displayed = |kind: &str| state.is_empty() || state == "any" || state == kind;
    let pool = params.get("scrapePool");
    let is_in_pool = |scrape_pool: &str| pool.is_empty() || pool == scrape_pool;
    let mut targets = own_targets(&*api.targets, &params.caller, &clusters(&params)).await?;
    for target in &mut targets.active {
        target.global_url = api.status.external.global_url(&target.global_url);
    }
    targets.active.retain(|target| is_displayed("active") && is_in_pool(&target.scrape_pool));
    targets.dropped.retain(|target| is_in_pool(&target.scrape_pool));
    targets.unlisted_dropped.retain(|pool, _| is_in_pool(pool));
    let key = |target: &ActiveTarget| (target.scrape_pool.clone(), target.labels.clone());
    targets.active.sort_by_cached_key(key);
    let dropped_counts = targets.dropped_counts();
    if !is_displayed("dropped") {
        targets.dropped.clear();
    }
    let warnings = std::mem::take(&mut targets.warnings);
    let weight = targets.active.len() * 20 + targets.dropped.len() * 10;
    let response = ApiResponse::new(weight, move |json| write(json, &targets, &dropped_counts));
    Ok(response.with_notices(warnings, Vec::new()))
}

/// The jobs that have targets.
pub(crate) async fn scrape_pools(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let found = own_targets(&*api.targets, &params.caller, &clusters(&params)).await?;
    let Targets { active, dropped, unlisted_dropped, warnings } = found;
    let pools = active.into_iter().map(|target| target.scrape_pool).chain(unlisted_dropped.into_keys());
    let pools: BTreeSet<String> = pools.chain(dropped.into_iter().map(|target| target.scrape_pool)).collect();
    let write = move |json: &mut JsonWriter| {
        json.object(|json| json.member("scrapePools").array(&pools, |json, pool| json.text(pool)));
    };
    Ok(ApiResponse::new(1, write).with_notices(warnings, Vec::new()))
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
    let response = ApiResponse::new(entries.len() * 8, move |json| {
        json.array(&entries, |json, entry| write_metadata(json, entry, family.is_empty()));
    });
    Ok(response.with_notices(warnings, Vec::new()))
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
    Ok(ApiResponse::new(steps.len() * 20, move |json| {
        json.object(|json| json.member("steps").array(&steps, write_step));
    }))
}

fn write_step(json: &mut JsonWriter, step: &RelabelStep) {
    let rule = &step.rule;
    json.object(|json| {
        json.member("rule").object(|json| {
            if !rule.source_labels.is_empty() {
                json.member("sourceLabels").texts(&rule.source_labels);
            }
            if rule.modulus != 0 {
                json.count("modulus", rule.modulus);
            }
            for (name, text) in [
                ("separator", &rule.separator),
                ("regex", &rule.regex),
                ("targetLabel", &rule.target_label),
                ("replacement", &rule.replacement),
                ("action", &rule.action),
            ] {
                if !text.is_empty() {
                    json.text(name, text);
                }
            }
        });
        write_labels(json.member("output"), &step.output);
        json.member("keep").boolean(step.keep);
    });
}

/// Writes an entry; the family only where it was not asked for.
fn write_metadata(json: &mut JsonWriter, entry: &TargetMetadata, with_family: bool) {
    json.object(|json| {
        write_labels(json.member("target"), &entry.labels);
        if with_family {
            json.text("metric", &entry.metadata.family);
        }
        json.text("type", entry.metadata.metric_type.as_str());
        json.text("help", &entry.metadata.help);
        json.text("unit", &entry.metadata.unit);
    });
}

fn write(json: &mut JsonWriter, targets: &Targets, dropped_counts: &BTreeMap<String, u64>) {
    json.raw("{\"activeTargets\":");
    json.array(&targets.active, write_active);
    json.raw(",\"droppedTargets\":");
    json.array(&targets.dropped, |json, target| {
        json.raw("{\"discoveredLabels\":");
        write_labels(json, &target.discovered_labels);
        json.key(1, "scrapePool");
        json.text(&target.scrape_pool);
        json.raw("}");
    });
    json.raw(",\"droppedTargetCounts\":{");
    for (at, (pool, count)) in dropped_counts.iter().enumerate() {
        json.key(at, pool);
        json.integer(i64::try_from(*count).unwrap_or(i64::MAX));
    }
    json.raw("}}");
}

fn write_active(json: &mut JsonWriter, target: &ActiveTarget) {
    json.raw("{\"discoveredLabels\":");
    write_labels(json, &target.discovered_labels);
    json.raw(",\"labels\":");
    write_labels(json, &target.labels);
    let last_scrape = target.last_scrape_ms.map_or_else(|| NEVER.to_owned(), rfc3339);
    for (key, text) in [
        ("scrapePool", &target.scrape_pool),
        ("scrapeUrl", &target.scrape_url),
        ("globalUrl", &target.global_url),
        ("lastError", &target.last_error),
        ("lastScrape", &last_scrape),
    ] {
        json.key(1, key);
        json.text(text);
    }
    json.key(1, "lastScrapeDuration");
    json.number(target.last_scrape_duration_seconds);
    for (key, text) in [
        ("health", &target.health),
        ("scrapeInterval", &target.scrape_interval),
        ("scrapeTimeout", &target.scrape_timeout),
        ("scraper", &target.scraper),
    ] {
        json.key(1, key);
        json.text(text);
    }
    if target.is_remote {
        json.key(1, "remote");
        json.boolean(true);
    }
    json.raw("}");
}

fn write_labels(json: &mut JsonWriter, labels: &BTreeMap<String, String>) {
    json.text_map(labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
}

/// Prints a time as RFC 3339 with the digits it has.
pub(crate) fn rfc3339(time_ms: TimestampMs) -> String {
    jiff::Timestamp::from_millisecond(time_ms.0).map_or_else(|_| NEVER.to_owned(), |time| time.to_string())
}
