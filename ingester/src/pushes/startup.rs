//! Refuses pushes until a starting ingester knows its cluster.
//!
//! Until then its control state may be that of an early log entry, or of an old directory whose level is not raised yet. The writer's own
//! refusal comes too late: by then a push has changed the spans of its HA pair.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use cluster::ClusterLevel;
use model::ErrorKind;
use route_table::RouteTable;
use session::ClusterSession;
use storage::StorageError;

/// Returns an error unless the control state has placed shards, and a level at which this release works.
pub(super) fn check_started(session: &ClusterSession) -> Result<(), StorageError> {
    if let Ok(state) = session.known_state()
        && state.level >= ClusterLevel::MINIMUM
        && state.shard_map.shards.values().any(|shard| !shard.replicas.is_empty())
    {
        return Ok(());
    }
    let message = "this ingester is starting, and does not know the cluster's shards yet: send again";
    Err(StorageError::new(ErrorKind::Unavailable, message))
}

/// Puts [`check_started`] before all routes.
pub(super) fn guard_routes(routes: RouteTable, session: &Arc<ClusterSession>) -> RouteTable {
    routes.wrap(|_, router| router.layer(from_fn_with_state(Arc::clone(session), refuse_early)))
}

async fn refuse_early(State(session): State<Arc<ClusterSession>>, request: Request, next: Next) -> Response {
    match check_started(&session) {
        Ok(()) => next.run(request).await,
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], format!("{error}\n"))
            .into_response(),
    }
}
