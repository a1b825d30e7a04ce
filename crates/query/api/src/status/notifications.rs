//! `/api/v1/notifications` and its stream `/api/v1/notifications/live`: notices for users of the web page. Norn
//! shows such notices on the page itself, for the whole cluster, so the list is empty; the stream stays open
//! for pages and programs that were made for Prometheus.

use std::convert::Infallible;
use std::future::{pending, ready};
use std::sync::Arc;

use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::stream;
use http::StatusCode;
use route_table::{Handlers, get};
use tokio::sync::Semaphore;

use crate::ApiError;
use crate::query_api::QueryApi;
use crate::request::connections::endless_streams_max;
use crate::request::endpoint::ApiResponse;
use crate::request::params::Params;

/// The default of Prometheus's `--web.max-notifications-subscribers`.
const SUBSCRIBERS_MAX: usize = 16;

/// Answers requests for `/api/v1/notifications`.
pub(crate) async fn list(_: Arc<QueryApi>, _: Params) -> Result<ApiResponse, ApiError> {
    Ok(ApiResponse::new(0, |json| json.texts(&[])))
}

/// Returns the handler of `/api/v1/notifications/live`.
pub(crate) fn live_route(api: &QueryApi) -> Handlers {
    let subscribers_max = SUBSCRIBERS_MAX.min(endless_streams_max(api.queries.limits().connections_max));
    let permits = Arc::new(Semaphore::new(subscribers_max));
    get(move || ready(subscribe(Arc::clone(&permits))))
}

/// Keeps a stream open until the client leaves; there are no notifications to send.
fn subscribe(permits: Arc<Semaphore>) -> Response {
    let Ok(permit) = permits.try_acquire_owned() else {
        // Prometheus answers the same. This status tells a browser not to connect again.
        return StatusCode::NO_CONTENT.into_response();
    };
    let events = stream::once(async move {
        let _permit = permit;
        pending::<Result<Event, Infallible>>().await
    });
    Sse::new(events).keep_alive(KeepAlive::default()).into_response()
}
