//! What web pages may have a browser do: it sends a person's credentials with whatever a page asks for.
//!
//! Pages of other sites may ask, as with Prometheus, and change nothing, unless `--web.cors.origin` names them. A route that the
//! table does not have is not served: nobody can forget to say who may call it.

mod routes;

use std::sync::Arc;

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{self, HeaderMap};
use axum::http::{HeaderName, Method, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use model::Matcher;

use crate::settings::ProcessSettings;
use routes::{ROUTES, RouteRule};

/// Says from where a browser's request comes (W3C, Fetch Metadata).
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Which pages are the process's own.
#[derive(Clone, Default)]
struct OwnPages {
    /// The URL under which clients reach the process; empty when nobody said.
    external_url: String,
    /// A matcher of further origins; `None` when nobody named any.
    origins: Option<Arc<Matcher>>,
}

/// Puts the rules before all routes.
pub(crate) fn protect(router: Router, settings: &ProcessSettings) -> Router {
    let own = OwnPages { external_url: settings.external_url.clone(), origins: settings.cors_origin.clone() };
    router.layer(middleware::from_fn_with_state(own, guard))
}

async fn guard(
    State(own): State<OwnPages>,
    path: Option<MatchedPath>,
    request: Request,
    next: Next,
) -> Response {
    // What no route has is answered behind.
    let Some(path) = path else { return next.run(request).await };
    let Some((_, rule)) = ROUTES.iter().find(|(route, _)| *route == path.as_str()) else {
        tracing::error!(route = path.as_str(), "a route without a rule is not served");
        return StatusCode::NOT_FOUND.into_response();
    };
    let is_change = matches!(rule, RouteRule::Write | RouteRule::Admin)
        && !matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    if is_change && !own.may_change(request.headers()) {
        let text = "refused: a page of another site asks for it; --web.cors.origin can allow that\n";
        return (StatusCode::FORBIDDEN, text).into_response();
    }
    next.run(request).await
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
        // Browsers do not say it without TLS.
        let Some(origin) = origin else { return true };
        let host = origin.split_once("://").map(|(_, host)| host);
        let external = self.external_url.strip_prefix(origin);
        host.is_some() && host == text(header::HOST)
            || external.is_some_and(|path| path.is_empty() || path.starts_with('/'))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use model::MatchOp;

    use super::*;

    #[test]
    fn pages_of_other_sites_may_change_nothing() {
        let open = OwnPages::default();
        let external = OwnPages { external_url: "https://norn.example/a".to_owned(), origins: None };
        let origins = Matcher::new(MatchOp::Regex, "origin", "https://tools\\..*").expect("a pattern");
        let named = OwnPages { external_url: String::new(), origins: Some(Arc::new(origins)) };
        for (own, site, origin, expected) in [
            // Programs say nothing of the kind.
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

    #[test]
    fn each_route_has_one_rule() {
        let paths: BTreeSet<&str> = ROUTES.iter().map(|(path, _)| *path).collect();
        assert_eq!(paths.len(), ROUTES.len());
    }
}
