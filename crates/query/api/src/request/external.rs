//! How clients outside see this process: the URL under which it is reached, and which web pages may call it.
//!
//! Source: Prometheus `web/api/v1/api.go` (`getGlobalURL`), `util/httputil/cors.go`.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::{self, HeaderValue};
use http::{Method, StatusCode};
use model::Matcher;

/// Hosts that mean this machine, and so nothing to a client elsewhere.
const LOCAL_HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

/// How clients see a process.
#[derive(Clone, Debug, Default)]
pub struct External {
    /// The URL under which it is reached, without a slash at the end: only the path, or empty, when the rest is not known.
    pub url: String,
    /// The port that it listens on, if it scrapes targets itself: those on its machine are shown as reached from outside.
    pub port: Option<u16>,
    /// A matcher of origins whose web pages may call the API; `None` for none.
    pub origins: Option<Arc<Matcher>>,
}

impl External {
    /// Returns the URL of a target as clients elsewhere can open it, if it is on this machine.
    pub(crate) fn global_url(&self, target: &str) -> String {
        let open = || {
            let own_port = self.port?;
            let (_, origin) = self.url.split_once("://")?;
            let external = origin.split('/').next()?;
            let (scheme, rest) = target.split_once("://")?;
            let (address, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            let (host, port) = address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'))?;
            if !LOCAL_HOSTS.contains(&host) {
                return None;
            }
            if port.parse() == Ok(own_port) {
                // It is this process.
                let scheme = &self.url[..self.url.find("://")?];
                return Some(format!("{scheme}://{external}{path}"));
            }
            let host = external.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
            Some(format!("{scheme}://{}:{port}{path}", host.map_or(external, |(host, _)| host)))
        };
        open().unwrap_or_else(|| target.to_owned())
    }
}

/// Allows requests from web pages of the allowed origins, and answers their preflight requests.
pub(crate) async fn cross_origin(
    State(origins): State<Option<Arc<Matcher>>>,
    request: Request,
    next: Next,
) -> Response {
    let origin = request.headers().get(header::ORIGIN).cloned();
    let is_preflight = request.method() == Method::OPTIONS;
    let mut response =
        if is_preflight { StatusCode::NO_CONTENT.into_response() } else { next.run(request).await };
    let headers = response.headers_mut();
    // Caches need this header on responses to other origins too.
    headers.append(header::VARY, HeaderValue::from_static("Origin"));
    if let Some(origin) = origin {
        for (name, value) in [
            (header::ACCESS_CONTROL_ALLOW_HEADERS, "Accept, Authorization, Content-Type, Origin"),
            (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, OPTIONS"),
            (header::ACCESS_CONTROL_EXPOSE_HEADERS, "Date"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let is_allowed = |allowed: &Arc<Matcher>| origin.to_str().is_ok_and(|origin| allowed.matches(origin));
        if origins.as_ref().is_some_and(is_allowed) {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        }
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_on_this_machine_have_the_external_host() {
        for (url, target, expected) in [
            ("https://norn.example/x", "http://localhost:9090/metrics", "https://norn.example/metrics"),
            (
                "https://norn.example/x",
                "http://127.0.0.1:9100/metrics?a",
                "http://norn.example:9100/metrics?a",
            ),
            ("http://norn.example:80", "http://[::1]:9100", "http://norn.example:9100"),
            ("http://norn.example", "http://10.0.0.1:9090/metrics", "http://10.0.0.1:9090/metrics"),
            ("http://norn.example", "http://localhost/metrics", "http://localhost/metrics"),
            ("/x", "http://localhost:9090/metrics", "http://localhost:9090/metrics"),
        ] {
            let external = External { url: url.to_owned(), port: Some(9090), origins: None };
            assert_eq!(external.global_url(target), expected, "{target} seen from {url}");
        }
    }
}
