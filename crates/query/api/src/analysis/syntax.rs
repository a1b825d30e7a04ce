//! `format_query` and `parse_query`: endpoints that parse a query without reading data.

mod tree;

use std::sync::Arc;

use promql::Expr;

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::endpoint::{ApiResponse, BYTES_PER_ELEMENT};
use crate::request::params::{Params, parsing};

/// `/api/v1/format_query`: the `query` on several lines where it is long.
pub(crate) async fn format_query(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let text = parsed(&api, &params, |expr| {
        let reason = "the query is nested too deeply to be formatted: the text would be longer than 16 MiB";
        expr.prettify().ok_or_else(|| ApiError::parameter("query", reason))
    });
    let text = text.await?;
    Ok(ApiResponse::new(text.len() / BYTES_PER_ELEMENT, move |json| json.text(&text)))
}

/// `/api/v1/parse_query`: the syntax tree of the `query`.
pub(crate) async fn parse_query(api: Arc<QueryApi>, params: Params) -> Result<ApiResponse, ApiError> {
    let json = parsed(&api, &params, |expr| Ok(tree::write(expr))).await?;
    Ok(ApiResponse::new(json.len() / BYTES_PER_ELEMENT, move |writer| writer.raw(&json)))
}

/// Parses the `query` off the async threads, since its regular expressions may take a while, and converts the result.
async fn parsed<T: Send + 'static>(
    api: &QueryApi,
    params: &Params,
    make: impl FnOnce(&Expr) -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let query = params.get("query").to_owned();
    let options = api.queries.engine().config().parser;
    let work = parsing::off_thread(move || {
        let expr = promql::parse_with(&query, options);
        make(&expr.map_err(|error| ApiError::parameter("query", error.to_string()))?)
    });
    work.await?
}
