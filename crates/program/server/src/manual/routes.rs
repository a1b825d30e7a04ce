//! The routes of the manual: its pages and images, the files of its search, and the runbooks that alerts link to.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{OriginalUri, Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use route_table::{Access, Endpoint, RouteTable, get};
use tokio::sync::OnceCell;

use super::{CONTENTS, Manual, WebPage};

const NOT_FOUND: (StatusCode, &str) = (StatusCode::NOT_FOUND, "the manual has no such page\n");
/// A page loads nothing from elsewhere, runs no script that is written in it, and is shown within no other site.
const CONTENT_SECURITY: &str = "default-src 'self'; style-src 'unsafe-inline'; object-src 'none'; base-uri 'none'; frame-ancestors 'self'";
/// The sections are almost a megabyte, so a reader who goes from page to page should load them once.
const SECTIONS_CACHING: &str = "private, max-age=300";

struct ServedManual {
    manual: Manual,
    web_page: WebPage,
    /// Is filled by the first search, since most processes never get one.
    sections_json: OnceCell<Bytes>,
}

impl Manual {
    /// Returns the routes below `/docs`, and the one that `runbook_url` points to.
    ///
    /// The pages link to the web page if that is among `role_routes`.
    pub(crate) fn routes(self, role_routes: &RouteTable) -> RouteTable {
        let has_web_page = role_routes.routes().iter().any(|route| ui::PAGES.contains(&route.endpoint.path));
        let web_page = if has_web_page { WebPage::Served } else { WebPage::Absent };
        RouteTable::with_state(
            Arc::new(ServedManual { manual: self, web_page, sections_json: OnceCell::new() }),
            [
                Endpoint::new(Access::Read, "/runbooks/{file}", "Show the runbook of an alert")
                    .serve(get(serve_runbook)),
                Endpoint::new(Access::Read, "/docs", "Open the manual's contents and search")
                    .serve(get(redirect_to_contents)),
                Endpoint::new(Access::Read, "/docs/{*page}", "Show a page of the manual")
                    .serve(get(serve_file)),
            ],
        )
    }
}

async fn serve_runbook(State(served): State<Arc<ServedManual>>, Path(file): Path<String>) -> Response {
    respond_with_page(&served, &format!("runbooks/{file}"), "../")
}

/// Leads from `/docs` and `/docs/` to the contents.
async fn redirect_to_contents(OriginalUri(given): OriginalUri) -> Redirect {
    let folder = if given.path().ends_with('/') { "" } else { "docs/" };
    Redirect::temporary(&format!("{folder}{CONTENTS}"))
}

async fn serve_file(
    State(served): State<Arc<ServedManual>>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Response {
    if let Some(image) = served.manual.find_image(&path) {
        let is_svg = path.rsplit('.').next() == Some("svg");
        let content_type = if is_svg { "image/svg+xml" } else { "image/png" };
        return ([(header::CONTENT_TYPE, content_type)], image).into_response();
    }
    match path.as_str() {
        "manual.js" | "LICENSES.txt" => ui::file(&path, &headers),
        "sections.json" => respond_with_sections(&served).await,
        page => respond_with_page(&served, page, &"../".repeat(page.split('/').count())),
    }
}

fn respond_with_page(served: &ServedManual, page: &str, root: &str) -> Response {
    match served.manual.render(page, root, served.web_page) {
        Some(html) => ([(header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY)], Html(html)).into_response(),
        None => NOT_FOUND.into_response(),
    }
}

async fn respond_with_sections(served: &ServedManual) -> Response {
    let manual = served.manual;
    // Parsing every page takes too long for a thread that serves requests.
    let split = move || tokio::task::spawn_blocking(move || Bytes::from(manual.sections_json()));
    match served.sections_json.get_or_try_init(split).await {
        Ok(json) => {
            let headers =
                [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, SECTIONS_CACHING)];
            (headers, json.clone()).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("cannot list the sections: {error}\n"))
            .into_response(),
    }
}
