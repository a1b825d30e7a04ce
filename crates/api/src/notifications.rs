//! `/api/v1/notifications` and its stream `/api/v1/notifications/live`: what the server wants to be noticed by whoever looks at its
//! page. Norn says such things on the page itself, about the whole cluster, so the list is empty; the stream stays open for
//! pages and programs that were made for Prometheus.

use std::convert::Infallible;
use std::sync::Arc;

use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures::stream::pending;

use crate::ApiError;
use crate::endpoint::ApiAnswer;
use crate::params::Params;
use crate::query_api::QueryApi;

/// Answers requests for `/api/v1/notifications`.
pub(crate) async fn list(_: Arc<QueryApi>, _: Params) -> Result<ApiAnswer, ApiError> {
    Ok(ApiAnswer::new(0, |json| json.texts(&[])))
}

/// Sends each as it comes.
pub(crate) async fn live() -> impl IntoResponse {
    Sse::new(pending::<Result<Event, Infallible>>()).keep_alive(KeepAlive::default())
}
