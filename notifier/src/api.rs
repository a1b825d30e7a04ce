//! Alertmanager's API, version 2, as its `openapi.yaml` of release 0.34 defines it.
//!
//! Every replica answers from its copy of the store. Errors have the status and the form that clients of Alertmanager expect: a
//! wrong type is 400, a missing field 422 with a code, invalid content 400 with a message.

mod alerts;
mod body;
mod error;
mod groups;
mod listing;
mod ownership;
mod plan;
mod query;
#[cfg(test)]
mod silence_tests;
mod silences;
mod status;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use access::FollowedTenants;
use alertmanager::{InhibitionIndex, SilenceIndex, message};
use alertmanager_state::PostedAlert;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, Uri, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use jiff::SignedDuration;
use jiff::civil::DateTime;
use model::TimestampMs;
use parking_lot::Mutex;
use route_table::Access::{Read, ReadAll, Silence, Write};
use route_table::{Endpoint, RouteTable, any, get};
use serde::Serialize;
use serde_json::json;
use service::BlockingLimit;
use storage::{MemoryError, MemoryPool, MemoryReservation, ReaderClass};
use tokio::sync::watch;

use self::error::ApiError;
use crate::metrics::NotifierMetrics;
use crate::setup::NotifierSetup;
use crate::snapshot::NotifierSnapshot;
use crate::store::{NotifierStore, StateView};
use crate::worker::FailureReasons;

/// The maximum size of a request body.
const BODY_BYTES_MAX: usize = 16 << 20;
/// How many lists are begun at once. Each holds its compiled filters meanwhile.
pub(crate) const LISTINGS_MAX: usize = 4;
/// The memory that a list or a plan needs for each alert, whose texts it only borrows.
const ALERT_WORK_BYTES: usize = 256;
/// Times are counted from here in civil time, since jiff's timestamps end before 9999-12-31, which clients use for "never".
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const JSON_HEADERS: [(header::HeaderName, &str); 2] =
    [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];

/// The state that the handlers share.
pub(crate) struct AlertmanagerApi {
    pub(crate) store: Arc<dyn NotifierStore>,
    pub(crate) view: watch::Receiver<StateView>,
    pub(crate) setup: watch::Receiver<Arc<NotifierSetup>>,
    pub(crate) tenants: FollowedTenants,
    pub(crate) external_url: String,
    pub(crate) version: String,
    pub(crate) started_at: TimestampMs,
    pub(crate) metrics: NotifierMetrics,
    pub(crate) failures: watch::Receiver<FailureReasons>,
    /// The silences as of the last request, kept so that each pattern is compiled once. Locked only off the async threads.
    pub(crate) silences: Mutex<Arc<SilenceIndex>>,
    pub(crate) memory: Arc<MemoryPool>,
    /// Allows [`LISTINGS_MAX`] at once.
    pub(crate) listings: BlockingLimit,
}

impl AlertmanagerApi {
    /// Waits for a permit, and builds a list off the async threads.
    async fn list(
        self: Arc<Self>,
        make: impl FnOnce(&Self) -> Result<Response, ApiError> + Send + 'static,
    ) -> Result<Response, ApiError> {
        let api = Arc::clone(&self);
        self.listings.run(move || make(&api)).await?
    }

    /// Reserves the memory to list or plan all alerts, and this many new ones.
    fn reserve_for_alerts(
        &self,
        reader: ReaderClass,
        new_alerts: usize,
    ) -> Result<MemoryReservation, MemoryError> {
        let view = self.view.borrow().clone();
        let alerts = view.ruled.len() + view.state.alerts().count() + new_alerts;
        self.memory.query_for(reader, u64::MAX, None).reserve((alerts * ALERT_WORK_BYTES) as u64)
    }

    /// Returns the present state with its silences. Sorts all alerts and compiles new patterns: not for the async threads.
    fn snapshot(&self) -> (NotifierSnapshot, Arc<SilenceIndex>) {
        let (view, silences) = self.indexed_view();
        let setup = Arc::clone(&self.setup.borrow());
        (NotifierSnapshot::new(view, setup, &self.tenants, TimestampMs::now()), silences)
    }

    /// Returns the present view with its silences. Compiles new patterns: not for the async threads.
    fn indexed_view(&self) -> (StateView, Arc<SilenceIndex>) {
        let mut kept = self.silences.lock();
        // Read under the lock: an older view would drop patterns that another request has just compiled.
        let view = self.view.borrow().clone();
        let index: &mut Arc<SilenceIndex> = &mut kept;
        Arc::make_mut(index).refresh(&view.state);
        (view, Arc::clone(index))
    }
}

/// Returns the routes.
pub(crate) fn routes(api: Arc<AlertmanagerApi>) -> RouteTable {
    let not_allowed = |allowed: &'static str| {
        move |method: Method| async move {
            let message = format!("method {method} is not allowed, but [{allowed}] are");
            ApiError::coded(StatusCode::METHOD_NOT_ALLOWED, 405, message)
        }
    };
    let read = not_allowed("GET");
    let both = not_allowed("POST,GET");
    let one = not_allowed("DELETE,GET");
    let unknown = async |uri: Uri| {
        ApiError::coded(StatusCode::NOT_FOUND, 404, format!("path {} was not found", uri.path()))
    };
    let routes = [
        Endpoint::new(Read, "/api/v2/status", "Show Alertmanager status and configuration")
            .serve(get(status::status).fallback(read)),
        Endpoint::new(ReadAll, "/api/v2/receivers", "List receivers")
            .serve(get(status::receivers).fallback(read)),
        Endpoint::new(Write, "/api/v2/alerts", "List or post alerts")
            .serve(get(alerts::list).on(&[Method::POST], alerts::post).fallback(both)),
        Endpoint::new(Read, "/api/v2/alerts/groups", "List alert groups")
            .serve(get(groups::list).fallback(read)),
        Endpoint::new(Read, "/api/v2/alerts/plan", "Show planned notifications")
            .serve(get(plan::show).fallback(read)),
        Endpoint::new(Silence, "/api/v2/silences", "List, create or update silences")
            .serve(get(silences::list).on(&[Method::POST], silences::post).fallback(both)),
        Endpoint::new(Silence, "/api/v2/silence/{id}", "Show or expire a silence")
            .serve(get(silences::show).on(&[Method::DELETE], silences::expire).fallback(one)),
        Endpoint::new(Silence, "/api/v2/", "Not found").serve(any(unknown)),
        Endpoint::new(Silence, "/api/v2/{*rest}", "Not found").serve(any(unknown)),
    ];
    let loaded = middleware::from_fn_with_state(Arc::clone(&api), refuse_unknown);
    RouteTable::with_state(api, routes).wrap(|_, route| route.layer(loaded.clone()))
}

/// Refuses requests until the store is loaded: otherwise a resolved alert would look like one that never fired.
async fn refuse_unknown(State(api): State<Arc<AlertmanagerApi>>, request: Request, next: Next) -> Response {
    if !api.view.borrow().is_known {
        let message = "this Alertmanager has just started and does not know the cluster's alerts yet";
        return ApiError::Sentence(StatusCode::SERVICE_UNAVAILABLE, message.to_owned()).into_response();
    }
    next.run(request).await
}

/// Returns the routes of API version 1, which only say what to use instead.
pub(crate) fn retired_routes() -> RouteTable {
    let retired = async || {
        let error = "The Alertmanager v1 API was removed: use the same route of the v2 API";
        (StatusCode::GONE, Json(json!({ "status": "deprecated", "error": error })))
    };
    RouteTable::new([
        Endpoint::new(Read, "/api/v1/{*rest}", "Alertmanager API v1: removed").serve(any(retired))
    ])
}

/// Answers with JSON as Go writes it.
fn respond_with(value: &impl Serialize) -> Response {
    (JSON_HEADERS, message::to_json(value)).into_response()
}

/// Formats a time for the API: always with milliseconds.
pub(crate) fn time(time: TimestampMs) -> String {
    format!("{:.3}Z", EPOCH.saturating_add(SignedDuration::from_millis(time.0)))
}

/// The state that decides which alerts are hidden at the time of a request.
struct HidingState<'a> {
    silences: &'a SilenceIndex,
    inhibitors: InhibitionIndex<'a>,
    at: TimestampMs,
}

/// The reasons why one alert is hidden.
struct HiddenBy {
    silenced_by: Vec<String>,
    inhibited_by: Vec<String>,
}

impl HidingState<'_> {
    fn for_alert(&self, alert: &PostedAlert) -> HiddenBy {
        let silences = self.silences.silenced_by(&alert.labels, self.at);
        let inhibitor = self.inhibitors.inhibited_by(&alert.labels, self.at);
        HiddenBy {
            silenced_by: silences.iter().map(ToString::to_string).collect(),
            inhibited_by: inhibitor.iter().map(ToString::to_string).collect(),
        }
    }
}
