//! `/api/v1/status/blocked_queries` and `/api/v1/admin/blocked_queries` (specific to Norn): lists, adds and removes blocks.

use std::sync::Arc;

use config::norn::BlockedQuery;

use crate::ApiError;
use crate::admin::admin;
use crate::endpoint::ApiResponse;
use crate::params::{Params, parse_bool};
use crate::query_api::QueryApi;

/// The longest pattern that is compiled; the cluster keeps none that is much longer.
const PATTERN_BYTES_MAX: usize = 4096;

/// Lists the blocks in force at this querier, and says whether more can be added here.
pub(crate) async fn list(api: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    let mut all = Vec::new();
    for (source, blocks) in api.queries.blocks().by_source() {
        all.extend(blocks.iter().map(|block| (source, block.clone())));
    }
    Ok(ApiResponse::new(all.len() * 8, move |json| {
        json.object(|json| {
            json.member("changeable").boolean(api.admin.is_some());
            json.member("blocks").array(&all, |json, (source, block)| {
                json.object(|json| {
                    json.text("source", source);
                    json.text("pattern", &block.pattern);
                    json.member("regex").boolean(block.regex.is_some());
                    json.text("reason", &block.reason);
                    json.member("includeRules").boolean(block.includes_rules);
                    if let Some(tenant) = &block.tenant {
                        json.text("tenant", tenant);
                    }
                });
            });
        });
    }))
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
    Ok(ApiResponse::new(1, |json| json.text_map([("status", "blocked")])))
}

/// Removes the block with a `pattern`.
pub(crate) async fn unblock(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    admin(&api)?.unblock_query(pattern(&params)?).await?;
    Ok(ApiResponse::new(1, |json| json.text_map([("status", "unblocked")])))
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
