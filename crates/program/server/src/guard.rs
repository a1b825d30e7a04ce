//! What every HTTP request passes: its [`Admission`], and a check against cross-site requests, since a browser sends the user's
//! credentials with any request that a page makes. The request gets its [`storage::RequestMemory`] here too.
//!
//! Pages of other sites change nothing unless `--web.cors.origin` names them. Only those get the header that lets them read.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{self, HeaderMap};
use axum::http::{HeaderName, Method, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use model::Matcher;
use route_table::{Access, RouteTable};
use storage::RequestPool;

use crate::admission::Admission;
use crate::own_metrics;
use crate::settings::ProcessSettings;

/// The header that says where a browser's request comes from (W3C, Fetch Metadata).
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The origins that count as the process's own.
#[derive(Clone, Default)]
struct OwnPages {
    /// The URL under which clients reach the process; empty if not configured.
    external_url: String,
    /// A matcher of further origins; `None` if none are configured.
    origins: Option<Arc<Matcher>>,
}

/// What the guards of all routes share.
pub(crate) struct RouteGuard {
    own: OwnPages,
    admission: Admission,
    pool: Arc<RequestPool>,
}

impl RouteGuard {
    pub(crate) fn new(settings: &ProcessSettings, admission: Admission, pool: Arc<RequestPool>) -> Arc<Self> {
        let own =
            OwnPages { external_url: settings.external_url.clone(), origins: settings.cors_origin.clone() };
        Arc::new(Self { own, admission, pool })
    }

    /// Returns the router that serves each route under its access rule.
    pub(crate) fn protect(self: &Arc<Self>, routes: RouteTable) -> Router {
        let guarded = routes.wrap(|endpoint, mut route| {
            if endpoint.path == own_metrics::PATH {
                route = route.layer(middleware::from_fn_with_state(
                    self.admission.tenants(),
                    own_metrics::label_response,
                ));
            }
            route.layer(middleware::from_fn_with_state((endpoint.access, Arc::clone(self)), guard))
        });
        guarded.into_router()
    }
}

async fn guard(
    State((access, shared)): State<(Access, Arc<RouteGuard>)>,
    request: Request,
    next: Next,
) -> Response {
    let RouteGuard { own, admission, pool } = &*shared;
    let (mut head, body) = request.into_parts();
    let is_change =
        matches!(access, Access::Cancel | Access::Write | Access::Silence | Access::Rules | Access::Admin)
            && !matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS);
    if is_change && !own.may_change(&head.headers) {
        let text = "cross-site request refused: allow its origin with --web.cors.origin\n";
        return (StatusCode::FORBIDDEN, text).into_response();
    }
    match admission.admit(access, is_change, &head).await {
        Ok(Some(caller)) => drop(head.extensions.insert(caller)),
        Ok(None) => {}
        Err(refusal) => return refusal,
    }
    // Held until the response is there, whatever the handler does with the request.
    let memory = pool.request();
    head.extensions.insert(memory.clone());
    next.run(Request::from_parts(head, body)).await
}

impl OwnPages {
    /// Returns whether a request comes from no page, or from one that may change something.
    fn may_change(&self, headers: &HeaderMap) -> bool {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let origin = text(header::ORIGIN);
        if let (Some(origin), Some(named)) = (origin, &self.origins)
            && named.matches(origin)
        {
            return true;
        }
        if let Some(site) = text(FETCH_SITE) {
            return matches!(site, "same-origin" | "none");
        }
        // Browsers do not send that header without TLS.
        let Some(origin) = origin else { return true };
        let host = origin.split_once("://").map(|(_, host)| host);
        let external = self.external_url.strip_prefix(origin);
        host.is_some() && host == text(header::HOST)
            || external.is_some_and(|path| path.is_empty() || path.starts_with('/'))
    }
}

#[cfg(test)]
mod tests {
    use model::MatchOp;

    use super::*;

    #[test]
    fn pages_of_other_sites_may_change_nothing() {
        let open = OwnPages::default();
        let external = OwnPages { external_url: "https://norn.example/a".to_owned(), origins: None };
        let origins = Matcher::new(MatchOp::Regex, "origin", "https://tools\\..*").expect("a pattern");
        let named = OwnPages { external_url: String::new(), origins: Some(Arc::new(origins)) };
        for (own, site, origin, expected) in [
            // Clients other than browsers send neither header.
            (&open, "", "", true),
            (&open, "same-origin", "https://norn.example", true),
            (&open, "none", "", true),
            (&open, "cross-site", "https://evil.example", false),
            (&open, "same-site", "https://other.example", false),
            (&open, "", "http://10.0.0.1:9090", true),
            (&open, "", "http://10.0.0.1:9091", false),
            (&open, "", "null", false),
            (&external, "", "https://norn.example", true),
            (&external, "", "https://norn.exam", false),
            (&named, "cross-site", "https://tools.example", true),
            (&named, "cross-site", "https://evil.example", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, "10.0.0.1:9090".parse().expect("a value"));
            for (name, value) in [(FETCH_SITE, site), (header::ORIGIN, origin)] {
                if !value.is_empty() {
                    headers.insert(name, value.parse().expect("a value"));
                }
            }
            assert_eq!(own.may_change(&headers), expected, "{site} {origin}");
        }
    }
}
