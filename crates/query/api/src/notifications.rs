//! `/api/v1/notifications` and its stream `/api/v1/notifications/live`: notices for users of the web page. Norn
//! shows such notices on the page itself, for the whole cluster, so the list is empty; the stream stays open
//! for pages and programs that were made for Prometheus.

use std::convert::Infallible;
use std::sync::Arc;

use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures::stream::pending;

use crate::ApiError;
use crate::endpoint::ApiResponse;
use crate::params::Params;
use crate::query_api::QueryApi;

/// Answers requests for `/api/v1/notifications`.
pub(crate) async fn list(_: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    Ok(ApiResponse::new(0, |json| json.texts(&[])))
}

/// Keeps the stream open; there are no notifications to send.
pub(crate) async fn live() -> impl IntoResponse {
    Sse::new(pending::<Result<Event, Infallible>>()).keep_alive(KeepAlive::default())
}
