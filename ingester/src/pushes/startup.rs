//! Holds pushes back until a starting ingester knows its cluster.
//!
//! Until then its control state has level 0. A push would lose its deltas and the mark of its tenant, and erase the spans of its HA pair.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use cluster::ControlState;
use model::ErrorKind;
use route_table::RouteTable;
use session::ClusterSession;
use storage::StorageError;

/// How long a push waits before it is refused. A batch job does not push a second time.
const WAIT_MAX: Duration = Duration::from_secs(8);

/// Waits until the control state has the cluster's level.
pub(super) async fn wait_for_cluster(session: &ClusterSession) -> Result<(), StorageError> {
    // A new cluster places its shards only after it has raised its level.
    let is_placed =
        |state: &Arc<ControlState>| state.shard_map.shards.values().any(|shard| !shard.replicas.is_empty());
    let mut states = session.watch();
    match tokio::time::timeout(WAIT_MAX, states.wait_for(is_placed)).await {
        Ok(Ok(_)) => Ok(()),
        _ => Err(StorageError::new(
            ErrorKind::Unavailable,
            "this ingester is starting, and does not know the cluster's shards yet: send again",
        )),
    }
}

/// Lets the requests of all routes wait for the cluster.
pub(super) fn hold_requests(routes: RouteTable, session: &Arc<ClusterSession>) -> RouteTable {
    routes.wrap(|_, router| router.layer(from_fn_with_state(Arc::clone(session), hold_request)))
}

async fn hold_request(State(session): State<Arc<ClusterSession>>, request: Request, next: Next) -> Response {
    match wait_for_cluster(&session).await {
        Ok(()) => next.run(request).await,
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "1")], format!("{error}\n"))
            .into_response(),
    }
}
