//! `/api/v1/status/blocked_queries` and `/api/v1/admin/blocked_queries` (specific to Norn): lists, adds and removes blocks.

use std::sync::Arc;

use config::norn::BlockedQuery;
use serde::Serialize;
use storage::WorkPool;

use crate::ApiError;
use crate::admin::tsdb::admin;
use crate::query_api::QueryApi;
use crate::request::endpoint::ApiResponse;
use crate::request::params::{Params, parse_bool};

/// The longest pattern that is compiled; the cluster keeps none that is much longer.
const PATTERN_BYTES_MAX: usize = 4096;
const NO_STATE: &str = "this querier has no cluster of its own in which to keep a block";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BlockListJson {
    changeable: bool,
    has_state: bool,
    blocks: Vec<BlockedQueryJson>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BlockedQueryJson {
    source: &'static str,
    pattern: String,
    regex: bool,
    reason: String,
    include_rules: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    dashboard: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    panel: String,
}

/// Lists the blocks in force at this querier, and says whether more can be added here.
pub(crate) async fn list(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let mut all = Vec::new();
    for (source, blocks) in api.queries.blocks().by_source() {
        all.extend(blocks.iter().map(|block| BlockedQueryJson {
            source,
            pattern: block.pattern.clone(),
            regex: block.regex.is_some(),
            reason: block.reason.clone(),
            include_rules: block.includes_rules,
            tenant: block.tenant.clone(),
            dashboard: block.dashboard.clone(),
            panel: block.panel.clone(),
        }));
    }
    Ok(ApiResponse::from_data(
        all.len() * 8,
        BlockListJson { changeable: api.admin.is_some(), has_state: api.has_state, blocks: all },
    )
    .with_warning(api.cluster.describe_outdated_state()))
}

/// Takes the keys of an entry of `norn.blocked_queries` as parameters.
pub(crate) async fn block(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let admin = api.has_state.then(|| admin(&api)).transpose()?;
    let [pattern, dashboard, panel] = read_key(&params)?.map(str::to_owned);
    let mut regex = None;
    if flag(&params, "regex")? && !pattern.is_empty() {
        let source = pattern.clone();
        let compiled = WorkPool::People.run(move || BlockedQuery::compile(&source)).await;
        let compiled =
            compiled.map_err(|error| ApiError::Internal(format!("the pattern was not compiled: {error}")))?;
        regex = Some(compiled.map_err(|error| ApiError::parameter("pattern", error.to_string()))?);
    }
    let block = BlockedQuery {
        pattern,
        regex,
        dashboard,
        panel,
        reason: params.get("reason").to_owned(),
        tenant: Some(params.get("tenant").to_owned()).filter(|tenant| !tenant.is_empty()),
        includes_rules: flag(&params, "include_rules")?,
    };
    let Some(admin) = admin else {
        let entry = write_entry(&block);
        return Err(ApiError::BadData(format!(
            "{NO_STATE}: add this entry to norn.blocked_queries in its file: {entry}"
        )));
    };
    admin.block_query(block).await?;
    Ok(ApiResponse::from_member(1, "status", "blocked"))
}

/// Removes the block with a `pattern`, `dashboard` and `panel`.
pub(crate) async fn unblock(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    if !api.has_state {
        return Err(ApiError::BadData(format!(
            "{NO_STATE}: remove the entry from norn.blocked_queries in its file"
        )));
    }
    admin(&api)?.unblock_query(read_key(&params)?).await?;
    Ok(ApiResponse::from_member(1, "status", "unblocked"))
}

/// Returns a block as an entry of the configuration, in JSON, which is YAML too.
fn write_entry(block: &BlockedQuery) -> serde_json::Value {
    let mut entry = serde_json::json!({
        "pattern": block.pattern,
        "regex": block.regex.is_some(),
        "reason": block.reason,
        "tenant": block.tenant,
        "include_rules": block.includes_rules,
        "dashboard": block.dashboard,
        "panel": block.panel,
    });
    if let Some(keys) = entry.as_object_mut() {
        keys.retain(|_, value| {
            value.as_bool().unwrap_or(value.as_str().is_some_and(|text| !text.is_empty()))
        });
    }
    entry
}

/// Reads what identifies a block: its pattern, dashboard and panel.
fn read_key(params: &Params) -> Result<[&str; 3], ApiError> {
    let [dashboard, panel] = ["dashboard", "panel"].map(|name| params.get(name).trim());
    if dashboard.is_empty() && !panel.is_empty() {
        return Err(ApiError::parameter("dashboard", "a panel needs the uid of its dashboard"));
    }
    let pattern =
        Some(params.get("pattern")).filter(|pattern| !pattern.trim().is_empty()).unwrap_or_default();
    if (pattern.is_empty() && dashboard.is_empty()) || pattern.len() > PATTERN_BYTES_MAX {
        let reason = format!("expected a query or a regular expression of at most {PATTERN_BYTES_MAX} bytes");
        return Err(ApiError::parameter("pattern", reason));
    }
    Ok([pattern, dashboard, panel])
}

fn flag(params: &Params, name: &'static str) -> Result<bool, ApiError> {
    match params.get(name) {
        "" => Ok(false),
        text => parse_bool(text).ok_or_else(|| ApiError::parameter(name, "expected true or false")),
    }
}
