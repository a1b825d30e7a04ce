//! `/api/v1/admin/tsdb/*`: endpoints that change or delete stored data, if the operator enabled them.
//!
//! Source: Prometheus `web/api/v1/api.go` (`deleteSeries`, `cleanTombstones`, `snapshot`), version 3.

use std::sync::Arc;

use model::{Matcher, TimeRange};
use promql::ParserOptions;

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::params::{ParameterError, Params, parsing};
use crate::sources::Admin;

pub(crate) fn admin(api: &QueryApi) -> Result<&Arc<dyn Admin>, ApiError> {
    api.admin.as_ref().ok_or(ApiError::AdminDisabled)
}

pub(crate) async fn delete_series(api: Arc<QueryApi>, params: Params) -> Result<(), ApiError> {
    let admin = admin(&api)?;
    let (selectors, range) = selection(&api, &params).await?;
    Ok(admin.delete_series(selectors, range).await?)
}

/// Reads what to delete: at least one `match[]`; optional `start` and `end`, both inclusive.
pub(crate) async fn selection(
    api: &QueryApi,
    params: &Params,
) -> Result<(Vec<Vec<Matcher>>, TimeRange), ApiError> {
    if params.all("match[]").next().is_none() {
        return Err(ApiError::BadData("no match[] parameter provided".to_owned()));
    }
    let range = params.range()?;
    let parser = api.queries.engine().config().parser;
    let selectors = parsing::selectors(params.selector_texts(), parser, matchers).await?;
    Ok((selectors.map_err(|reason| ApiError::parameter("match[]", reason))?, range))
}

/// Parses a selector that may select everything.
fn matchers(text: &str, options: ParserOptions) -> Result<Vec<Matcher>, ParameterError> {
    promql::parse_matchers(text, options).map_err(ParameterError::Selector)
}

pub(crate) async fn clean_tombstones(api: Arc<QueryApi>, _: Params) -> Result<(), ApiError> {
    Ok(admin(&api)?.clean_tombstones().await?)
}

pub(crate) async fn snapshot(api: Arc<QueryApi>, _: Params) -> Result<(), ApiError> {
    admin(&api)?;
    let text = "snapshots are not supported: blocks are in the object store, which norn backup copies";
    Err(ApiError::NotFound(text.to_owned()))
}
