//! The web page: its built files, part of the binary, and the routes that serve them.
//!
//! The sources are in `ui/` at the top of the tree; `dist/` holds what they build to, committed, so that building Norn needs no
//! node. The page talks to the HTTP API with paths relative to its own, so it works below any prefix of a proxy.
//!
//! Invariants:
//! 1. `/` and `/graph` lead to `/query`; each of [`PAGES`] answers with the same `index.html`, and no other unknown path does:
//!    a client that probes for an API that is not here gets 404, not a page.
//! 2. Files below `assets/` have a hash of their contents in their name and may be cached for ever; `index.html` is requested
//!    again each time.
//! 3. Files are compressed at build time, and unpacked once for callers that take no gzip.

mod asset;

use asset::{Asset, respond};
use axum::extract::{OriginalUri, Path, RawQuery};
use axum::response::{IntoResponse, Redirect, Response};
use http::{HeaderMap, StatusCode};
use route_table::{Access, Endpoint, Handlers, RouteTable, get};

// `ASSETS`: all files of the page.
include!(concat!(env!("OUT_DIR"), "/assets.rs"));

/// The paths that the page itself understands.
pub const PAGES: [&str; 18] = [
    "/query",
    "/alerts",
    "/silences",
    "/rules",
    "/targets",
    "/service-discovery",
    "/ha-pairs",
    "/tsdb-status",
    "/limits",
    "/usage",
    "/config",
    "/flags",
    "/status",
    "/cluster",
    "/clusters",
    "/blocks",
    "/cardinality",
    "/queries",
];

/// Returns the routes of the page.
pub fn routes() -> RouteTable {
    let files = [
        ("/", get(to_query)),
        ("/graph", get(to_query)),
        ("/assets/{file}", get(asset)),
        ("/favicon.svg", fixed("favicon.svg")),
        ("/LICENSES.txt", fixed("LICENSES.txt")),
    ];
    let all = files.into_iter().chain(PAGES.map(|page| (page, serve_page(page))));
    RouteTable::new(all.map(|(path, handlers)| Endpoint::new(Access::Read, path, "Web UI").serve(handlers)))
}

/// Relative, so that it leads to the same prefix.
async fn to_query(RawQuery(query): RawQuery) -> Redirect {
    match query {
        Some(query) => Redirect::temporary(&format!("./query?{query}")),
        None => Redirect::temporary("./query"),
    }
}

/// Below a path with a slash at its end, the page would look for its files one folder too deep.
fn serve_page(path: &'static str) -> Handlers {
    get(async move |OriginalUri(given): OriginalUri, headers: HeaderMap| {
        if !given.path().ends_with('/') {
            return file("index.html", &headers);
        }
        let query = given.query().map(|query| format!("?{query}")).unwrap_or_default();
        Redirect::temporary(&format!("..{path}{query}")).into_response()
    })
}

/// Always answers with one file.
fn fixed(name: &'static str) -> Handlers {
    get(async move |headers: HeaderMap| file(name, &headers))
}

async fn asset(Path(name): Path<String>, headers: HeaderMap) -> Response {
    file(&format!("assets/{name}"), &headers)
}

/// Answers with the built file that has this path below `dist/`, or with 404.
pub fn file(name: &str, headers: &HeaderMap) -> Response {
    match ASSETS.iter().find(|asset| asset.name == name) {
        Some(asset) => respond(asset, headers),
        None => (StatusCode::NOT_FOUND, "not found\n").into_response(),
    }
}
