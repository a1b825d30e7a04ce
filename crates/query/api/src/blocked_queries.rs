//! `/api/v1/status/blocked_queries` and `/api/v1/admin/blocked_queries` (specific to Norn): lists, adds and removes blocks.

use std::sync::Arc;

use config::norn::BlockedQuery;
use serde::Serialize;

use crate::ApiError;
use crate::admin::admin;
use crate::endpoint::ApiResponse;
use crate::params::{Params, parse_bool};
use crate::query_api::QueryApi;

/// The longest pattern that is compiled; the cluster keeps none that is much longer.
const PATTERN_BYTES_MAX: usize = 4096;

#[derive(Serialize)]
struct BlockListJson {
    changeable: bool,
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
        }));
    }
    Ok(ApiResponse::from_data(all.len() * 8, BlockListJson { changeable: api.admin.is_some(), blocks: all }))
}

/// Takes the keys of an entry of `norn.blocked_queries` as parameters.
pub(crate) async fn block(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let admin = admin(&api)?;
    let pattern = pattern(&params)?.to_owned();
    let mut regex = None;
    if flag(&params, "regex")? {
        let source = pattern.clone();
        let compiled = tokio::task::spawn_blocking(move || BlockedQuery::compile(&source)).await;
        let compiled =
            compiled.map_err(|error| ApiError::Internal(format!("the pattern was not compiled: {error}")))?;
        regex = Some(compiled.map_err(|error| ApiError::parameter("pattern", error.to_string()))?);
    }
    let block = BlockedQuery {
        pattern,
        regex,
        reason: params.get("reason").to_owned(),
        tenant: Some(params.get("tenant").to_owned()).filter(|tenant| !tenant.is_empty()),
        includes_rules: flag(&params, "include_rules")?,
    };
    admin.block_query(block).await?;
    Ok(ApiResponse::from_member(1, "status", "blocked"))
}

/// Removes the block with a `pattern`.
pub(crate) async fn unblock(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    admin(&api)?.unblock_query(pattern(&params)?).await?;
    Ok(ApiResponse::from_member(1, "status", "unblocked"))
}

fn pattern(params: &Params) -> Result<&str, ApiError> {
    let pattern = params.get("pattern");
    if pattern.trim().is_empty() || pattern.len() > PATTERN_BYTES_MAX {
        let reason = format!("expected a query or a regular expression of at most {PATTERN_BYTES_MAX} bytes");
        return Err(ApiError::parameter("pattern", reason));
    }
    Ok(pattern)
}

fn flag(params: &Params, name: &'static str) -> Result<bool, ApiError> {
    match params.get(name) {
        "" => Ok(false),
        text => parse_bool(text).ok_or_else(|| ApiError::parameter(name, "expected true or false")),
    }
}
