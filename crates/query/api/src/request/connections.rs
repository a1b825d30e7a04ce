//! Keeps a part of the listener's connections free of queries, so that probes and pushes never wait behind viewers.
//!
//! A request of HTTP/1 holds its connection while it waits, and a full listener accepts no other. So a query is refused at once
//! when queries hold three quarters of the connections. Grafana's alert rules may use another eighth, and streams without end
//! a sixteenth.
//!
//! A tenant gets another connection only while it holds fewer than three times as many as are still free for queries. So one tenant's
//! crowd stops at three quarters of them, and the next at three quarters of the rest.

use std::collections::HashMap;
use std::sync::Arc;

use access::Caller;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::Version;
use parking_lot::Mutex;

use crate::request::endpoint::refuse;
use crate::request::params::is_from_alert;
use crate::{ApiError, Queries};

/// A tenant may hold this many connections for each one that is still free.
const HELD_PER_FREE_MAX: usize = 3;

/// Counts the connections that queries hold.
pub(crate) struct QueryConnections {
    queries: Arc<Queries>,
    held: Mutex<ConnectionCounts>,
}

#[derive(Default)]
struct ConnectionCounts {
    total: usize,
    /// Has only the tenants that hold a connection.
    by_tenant: HashMap<Arc<str>, usize>,
}

/// Counts one connection until it is dropped.
struct HeldConnection<'a> {
    counts: &'a Mutex<ConnectionCounts>,
    tenant: Option<Arc<str>>,
}

impl QueryConnections {
    pub(crate) fn new(queries: Arc<Queries>) -> Arc<Self> {
        Arc::new(Self { queries, held: Mutex::default() })
    }

    fn hold(&self, request: &Request) -> Result<HeldConnection<'_>, ApiError> {
        let connections_max = self.queries.limits().connections_max;
        let kept_free = connections_max.div_ceil(if is_from_alert(request.headers()) { 8 } else { 4 });
        // A listener with a single connection must still answer queries.
        let held_max = connections_max.saturating_sub(kept_free).max(1);
        let tenant = Caller::from_request(request.extensions()).tenant().cloned();
        let mut counts = self.held.lock();
        let free = held_max.saturating_sub(counts.total);
        if free == 0 {
            return Err(ApiError::ConnectionsFull { held: counts.total, connections_max });
        }
        if let Some(tenant) = &tenant {
            let held = counts.by_tenant.entry(Arc::clone(tenant)).or_default();
            if *held >= free.saturating_mul(HELD_PER_FREE_MAX) {
                let tenant = tenant.to_string();
                return Err(ApiError::TenantConnectionsFull { tenant, held: *held, connections_max });
            }
            *held += 1;
        }
        counts.total += 1;
        Ok(HeldConnection { counts: &self.held, tenant })
    }
}

impl Drop for HeldConnection<'_> {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        counts.total -= 1;
        if let Some(tenant) = &self.tenant {
            let held =
                counts.by_tenant.get_mut(tenant).expect("a tenant is listed while it holds a connection");
            *held -= 1;
            if *held == 0 {
                counts.by_tenant.remove(tenant);
            }
        }
    }
}

/// Returns how many connections streams without end may hold: half of the eighth that no query may take.
pub(crate) fn endless_streams_max(connections_max: usize) -> usize {
    connections_max / 16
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
