//! Serves the query API below `/prometheus` too, where Mimir has it, so that a data source moves by its host name alone.
//!
//! Only routes that read get the second path: a proxy that blocks pushes or administration by path must not be bypassed.

use std::collections::HashSet;
use std::sync::Arc;

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use route_table::{Access, Endpoint, RouteTable};

const PREFIX: &str = "/prometheus";

/// The paths that are served below the prefix, with it.
#[derive(Clone)]
pub(crate) struct PrefixedPaths(Arc<HashSet<String>>);

impl PrefixedPaths {
    pub(crate) fn from_routes(routes: &RouteTable) -> Self {
        let endpoints =
            routes.routes().iter().map(|route| &route.endpoint).filter(|endpoint| is_query_api(endpoint));
        Self(Arc::new(endpoints.map(|endpoint| format!("{PREFIX}{}", endpoint.path)).collect()))
    }

    /// Adds the paths to the router of the same routes. Its guards and handlers see a request without the prefix.
    pub(crate) fn add_to(self, router: Router) -> Router {
        let prefixed = router.clone().route_layer(middleware::from_fn_with_state(self, refuse_others));
        router.nest(PREFIX, prefixed)
    }
}

fn is_query_api(endpoint: &Endpoint) -> bool {
    matches!(endpoint.access, Access::Read | Access::ReadAll)
        && (endpoint.path.starts_with("/api/v1/") || endpoint.path == "/federate")
}

async fn refuse_others(State(paths): State<PrefixedPaths>, request: Request, next: Next) -> Response {
    let matched = request.extensions().get::<MatchedPath>();
    if matched.is_some_and(|path| paths.0.contains(path.as_str())) {
        return next.run(request).await;
    }
    (StatusCode::NOT_FOUND, "only the query API is served below /prometheus: leave that prefix out\n")
        .into_response()
}
