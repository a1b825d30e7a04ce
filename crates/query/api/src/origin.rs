//! The origin of the current request, for the query log and for usage.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request};
use http::Method;

/// An HTTP request, as the query log records it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestOrigin {
    /// The address at the other end of the connection, which may be a proxy's; `None` if unknown.
    pub client_ip: Option<IpAddr>,
    /// HTTP method, such as `POST`.
    pub method: Method,
    /// The path, without any route prefix.
    pub path: String,
    /// The id of the Grafana dashboard that asks.
    pub dashboard: Option<String>,
}

tokio::task_local! {
    static ORIGIN: Arc<RequestOrigin>;
}

impl RequestOrigin {
    pub(crate) fn from_request(request: &Request) -> Self {
        let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
        Self {
            client_ip: peer.map(|peer| peer.0.ip().to_canonical()),
            method: request.method().clone(),
            path: request.uri().path().to_owned(),
            dashboard: request
                .headers()
                .get("x-dashboard-uid")
                .and_then(|id| id.to_str().ok())
                .map(str::to_owned),
        }
    }

    /// Runs the handler's future; during it, [`RequestOrigin::current`] returns this origin.
    pub(crate) fn around<F: Future>(self, response: F) -> impl Future<Output = F::Output> {
        ORIGIN.scope(Arc::new(self), response)
    }

    /// Returns the request that the caller answers; `None` when it answers none.
    pub(crate) fn current() -> Option<Arc<Self>> {
        ORIGIN.try_with(Arc::clone).ok()
    }
}
