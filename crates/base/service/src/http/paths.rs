//! Finds the route of a request: removes the prefix, and cleans the path like Go's servers.
//!
//! Go redirects `//api/v1/query` and `/api/v1/query/` to the clean path; here they are served directly, since many
//! clients do not repeat a POST after a redirect.

use std::borrow::Cow;

use axum::http::uri::PathAndQuery;
use axum::http::{HeaderValue, Uri};

/// Here empty segments are significant: Pushgateway paths contain label values.
const PUSHED: &str = "/metrics/";
/// They are below these paths of the ruler API too: deleting a group with an empty name must not delete its namespace.
const UPLOADED: [&str; 3] = ["/prometheus/config/v1/rules/", "/api/prom/rules/", "/api/v1/rules/"];

/// Path prefixes of a server.
///
/// A path here is empty, or begins with a slash and ends without one.
#[derive(Clone, Debug, Default)]
pub struct WebPaths {
    route_prefix: String,
    external: Option<String>,
}

/// Result of looking up a path.
#[derive(Debug, PartialEq)]
pub(super) enum PathMatch {
    /// A route, without the prefix.
    Route(Uri),
    /// A redirect to this address.
    Redirect(String),
    /// The path does not have the prefix.
    None,
}

impl WebPaths {
    /// Creates the prefixes: `route_prefix` is that of the server, `external` the one that clients see, if known: a
    /// reverse proxy may replace one with the other.
    pub fn new(route_prefix: &str, external: Option<&str>) -> Self {
        let normal = |path: &str| match path.trim_matches('/') {
            "" => String::new(),
            path => format!("/{path}"),
        };
        Self { route_prefix: normal(route_prefix), external: external.map(normal) }
    }

    /// Returns the path that all routes are served below.
    pub fn route_prefix(&self) -> &str {
        &self.route_prefix
    }

    pub(super) fn look_up(&self, uri: &Uri) -> PathMatch {
        let path = with_one_slash(uri.path());
        let Some(below) = path.strip_prefix(&*self.route_prefix) else {
            let is_root = path == "/";
            return if is_root {
                PathMatch::Redirect(format!("{}/", self.route_prefix))
            } else {
                PathMatch::None
            };
        };
        if below.is_empty() {
            return PathMatch::Redirect(format!("{}/", self.external.as_ref().unwrap_or(&self.route_prefix)));
        }
        if !below.starts_with('/') {
            return PathMatch::None;
        }
        let below = clean(with_one_slash(below));
        if below == uri.path() {
            return PathMatch::Route(uri.clone());
        }
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let target = PathAndQuery::try_from(format!("{below}{query}"));
        // A part of a valid path is valid.
        target.map_or(PathMatch::None, |target| PathMatch::Route(Uri::from(target)))
    }

    /// Returns the external address for a relative redirect (`./query`) from the root page.
    pub(super) fn external_location(&self, location: &HeaderValue) -> Option<HeaderValue> {
        let relative = location.to_str().ok()?.strip_prefix("./")?;
        HeaderValue::try_from(format!("{}/{relative}", self.external.as_ref()?)).ok()
    }
}

/// Removes all but one of the slashes that a path begins with.
fn with_one_slash(path: &str) -> &str {
    let slashes = path.bytes().take_while(|byte| *byte == b'/').count();
    &path[slashes.saturating_sub(1)..]
}

/// Removes empty segments and a slash at the end.
fn clean(path: &str) -> Cow<'_, str> {
    let is_clean = !path.contains("//") && (path.len() == 1 || !path.ends_with('/'));
    if is_clean || path.starts_with(PUSHED) && path != PUSHED {
        return Cow::Borrowed(path);
    }
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let cleaned = format!("/{}", segments.join("/"));
    match (UPLOADED.iter().find(|prefix| cleaned.starts_with(**prefix)), path.split_once("/rules/")) {
        (Some(prefix), Some((_, names))) => Cow::Owned(format!("{prefix}{names}")),
        _ => Cow::Owned(cleaned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(paths: &WebPaths, cases: &[(&str, Result<&str, &str>)]) {
        for (given, expected) in cases {
            let expected = match expected {
                Ok(route) => PathMatch::Route(route.parse().expect("a URL")),
                Err("") => PathMatch::None,
                Err(location) => PathMatch::Redirect((*location).to_owned()),
            };
            assert_eq!(paths.look_up(&given.parse().expect("a URL")), expected, "{given} under {paths:?}");
        }
    }

    #[test]
    fn paths_are_cleaned() {
        check(
            &WebPaths::default(),
            &[
                ("/", Ok("/")),
                ("/api/v1/query?query=a//b/", Ok("/api/v1/query?query=a//b/")),
                ("//api/v1//query?query=1", Ok("/api/v1/query?query=1")),
                ("/api/v1/query/", Ok("/api/v1/query")),
                ("http://host//metrics/", Ok("/metrics")),
                ("///", Ok("/")),
                // Labels may have empty values.
                ("//metrics/job/a//b/c/", Ok("/metrics/job/a//b/c/")),
                ("/api/v1/rules/", Ok("/api/v1/rules")),
                ("/api/v1/rules//a", Ok("/api/v1/rules//a")),
                ("/prometheus//config/v1/rules/a/", Ok("/prometheus/config/v1/rules/a/")),
            ],
        );
    }

    #[test]
    fn routes_lie_below_the_prefix() {
        let cases = [
            ("/prometheus/api/v1/query?query=1", Ok("/api/v1/query?query=1")),
            ("/prometheus//metrics", Ok("/metrics")),
            ("//prometheus/metrics/", Ok("/metrics")),
            ("/prometheus/metrics/job/a//b", Ok("/metrics/job/a//b")),
            ("/prometheus/", Ok("/")),
            ("/prometheus", Err("/prometheus/")),
            ("/", Err("/prometheus/")),
            ("/api/v1/query", Err("")),
            ("/prometheuses", Err("")),
        ];
        for prefix in ["/prometheus", "prometheus/", "/prometheus/"] {
            check(&WebPaths::new(prefix, None), &cases);
        }
        // A proxy that serves Norn below another path.
        check(&WebPaths::new("/prometheus", Some("/tools/norn/")), &[("/prometheus", Err("/tools/norn/"))]);
    }

    #[test]
    fn relative_redirects_lead_to_the_external_path() {
        for (external, location, expected) in [
            (Some("/norn"), "./query?a=b", Some("/norn/query?a=b")),
            (Some("/"), "./query", Some("/query")),
            (None, "./query", None),
            (Some("/norn"), "/elsewhere", None),
            (Some("/norn"), "../targets", None),
        ] {
            let found = WebPaths::new("", external).external_location(&HeaderValue::from_static(location));
            assert_eq!(found.as_ref().map(HeaderValue::as_bytes), expected.map(str::as_bytes), "{location}");
        }
    }
}
