//! Keeps requests from a role until it knows the control state, so that all handlers refuse them in the same way.
//!
//! The gate stands before all routes and gRPC services of the role. A new one is closed unless it is listed here.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use serde_json::json;
use session::{ClusterSession, UnknownState};
use tonic::Status;
use tonic::service::Routes;

use super::BuiltRole;

/// How long a request waits at a member that has just joined. Others may learn of it before its own copy of the state arrives.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);

/// The routes that describe only the process. With the web page, they help to find out why it does not join.
const PROCESS_PATHS: [&str; 7] = [
    "/api/v1/features",
    "/api/v1/status/buildinfo",
    "/api/v1/status/caller",
    "/api/v1/status/config",
    "/api/v1/status/flags",
    "/api/v1/status/self_metrics",
    "/api/v1/status/walreplay",
];

/// Returns the role with the gate before its services.
pub(super) fn guard_role(role: BuiltRole, session: &Arc<ClusterSession>) -> BuiltRole {
    let page = ui::routes();
    let http = role.http.wrap(|endpoint, route| {
        let is_page = page.routes().iter().any(|file| file.endpoint.path == endpoint.path);
        if is_page || PROCESS_PATHS.contains(&endpoint.path) {
            route
        } else {
            route.layer(from_fn_with_state(Arc::clone(session), admit_request))
        }
    });
    BuiltRole {
        http,
        grpc: role.grpc.map(|routes| guard_calls(routes, session)),
        clusters: role.clusters.map(|routes| guard_calls(routes, session)),
        ..role
    }
}

/// Refuses the calls that `routes` do not serve yet. Callers would take "unimplemented" for a final answer.
pub(super) fn refuse_other_calls(routes: Routes) -> Routes {
    Routes::from(routes.into_axum_router().fallback(async || refuse_call("this process is starting")))
}

fn guard_calls(routes: Routes, session: &Arc<ClusterSession>) -> Routes {
    let gate = from_fn_with_state(Arc::clone(session), admit_call);
    Routes::from(routes.into_axum_router().layer(gate)).prepare()
}

async fn check_state(session: &Arc<ClusterSession>) -> Result<(), UnknownState> {
    if matches!(session.known_state(), Err(UnknownState::Missing(_)))
        && session.presumed_membership().is_some()
    {
        // After the timeout, the check below refuses.
        let _ = tokio::time::timeout(STATE_TIMEOUT, session.known()).await;
    }
    session.known_state().map(drop)
}

async fn admit_request(State(session): State<Arc<ClusterSession>>, request: Request, next: Next) -> Response {
    let Err(error) = check_state(&session).await else { return next.run(request).await };
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::RETRY_AFTER, "1")];
    let body = json!({"status": "error", "errorType": "unavailable", "error": error.to_string()});
    (StatusCode::SERVICE_UNAVAILABLE, headers, body.to_string()).into_response()
}

async fn admit_call(State(session): State<Arc<ClusterSession>>, request: Request, next: Next) -> Response {
    match check_state(&session).await {
        Ok(()) => next.run(request).await,
        Err(error) => refuse_call(&error.to_string()),
    }
}

/// The status names no error kind: other clusters take one that does for final, and would not try the next querier.
fn refuse_call(message: &str) -> Response {
    Status::unavailable(message).into_http()
}
