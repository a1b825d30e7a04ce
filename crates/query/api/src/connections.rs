//! Keeps a part of the listener's connections free of queries, so that probes and pushes never wait behind viewers.
//!
//! A request of HTTP/1 holds its connection while it waits, and a full listener accepts no other. So a query is refused at once
//! when queries hold three quarters of the connections. Grafana's alert rules may use another eighth.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::Version;

use crate::endpoint::refuse;
use crate::params::is_from_alert;
use crate::{ApiError, Queries};

/// Counts the connections that queries hold.
pub(crate) struct QueryConnections {
    queries: Arc<Queries>,
    held: AtomicUsize,
}

/// Counts one connection until it is dropped.
struct HeldConnection<'a>(&'a AtomicUsize);

impl QueryConnections {
    pub(crate) fn new(queries: Arc<Queries>) -> Arc<Self> {
        Arc::new(Self { queries, held: AtomicUsize::new(0) })
    }

    fn hold(&self, request: &Request) -> Result<HeldConnection<'_>, ApiError> {
        let connections_max = self.queries.limits().connections_max;
        let kept_free = connections_max.div_ceil(if is_from_alert(request.headers()) { 8 } else { 4 });
        // A listener with a single connection must still answer queries.
        let held_max = connections_max.saturating_sub(kept_free).max(1);
        let add_one = |held: usize| (held < held_max).then_some(held + 1);
        match self.held.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add_one) {
            Ok(_) => Ok(HeldConnection(&self.held)),
            Err(held) => Err(ApiError::ConnectionsFull { held, connections_max }),
        }
    }
}

impl Drop for HeldConnection<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Serves a query, or refuses it if queries hold too many connections.
pub(crate) async fn limit_connections(
    State(connections): State<Arc<QueryConnections>>,
    request: Request,
    next: Next,
) -> Response {
    // Many requests of HTTP/2 share one connection.
    if request.version() == Version::HTTP_2 {
        return next.run(request).await;
    }
    match connections.hold(&request) {
        Ok(_held) => next.run(request).await,
        Err(refusal) => {
            connections.queries.observer().refused(&refusal);
            refuse(&refusal)
        }
    }
}
