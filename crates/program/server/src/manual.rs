//! Serves the runbooks and the manual as HTML from every process: in an outage, any one may be the last that answers.
//!
//! All links are relative, so they work below any prefix of a proxy. A link to a file that the binary lacks becomes text.

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{Html, IntoResponse as _, Response};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use route_table::{Access, Endpoint, RouteTable, get};

const TEMPLATE: &str = include_str!("manual/page.html");
const NOT_FOUND: (StatusCode, &str) = (StatusCode::NOT_FOUND, "the manual has no such page\n");

/// The pages that earlier releases served, each with the page that now has its sections.
const MERGED_PAGES: [(&str, &str); 4] = [
    ("costs.md", "sizing.md"),
    ("operations/a-node-is-slow.md", "operations/a-node-dies.md"),
    ("operations/from-plain-manifests.md", "operations/from-prometheus.md"),
    ("operations/replace-a-node.md", "operations/a-node-dies.md"),
];

/// Pages in Markdown, each after its path below `docs/`.
#[derive(Clone, Copy, Debug)]
pub struct Manual(pub &'static [(&'static str, &'static str)]);

impl Manual {
    /// Returns the route that `runbook_url` points to, and the one that its links do.
    pub(crate) fn routes(self) -> RouteTable {
        let runbook = async move |Path(file): Path<String>, headers: HeaderMap| {
            self.serve_runbook(&format!("runbooks/{file}"), &headers).ok_or(NOT_FOUND)
        };
        let page = async move |Path(page): Path<String>| {
            self.render(&page, &"../".repeat(page.split('/').count())).map(Html).ok_or(NOT_FOUND)
        };
        RouteTable::new([
            Endpoint::new(Access::Read, "/runbooks/{file}", "Show the runbook of an alert")
                .serve(get(runbook)),
            Endpoint::new(Access::Read, "/docs/{*page}", "Show a page of the manual").serve(get(page)),
        ])
    }

    /// Answers a browser with HTML, and a program with Markdown, as earlier releases did.
    fn serve_runbook(self, page: &str, headers: &HeaderMap) -> Option<Response> {
        let vary = [(header::VARY, "Accept")];
        let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
        if accepted.is_some_and(|types| types.contains("text/html")) {
            return Some((vary, Html(self.render(page, "../")?)).into_response());
        }
        Some((vary, self.find(page)?.replace("](../", "](../docs/")).into_response())
    }

    /// Returns a page as HTML. `root` leads from the page's URL to the server's.
    pub fn render(self, page: &str, root: &str) -> Option<String> {
        let markdown = self.find(page)?;
        let mut events: Vec<Event<'_>> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
        add_anchors(&mut events);
        self.rewrite_links(&mut events, page, root);
        let mut body = String::new();
        pulldown_cmark::html::push_html(&mut body, events.into_iter());
        let title = markdown.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(page);
        Some(TEMPLATE.replace("{title}", title).replace("{body}", &body))
    }

    fn find(self, page: &str) -> Option<&'static str> {
        let page =
            MERGED_PAGES.iter().find(|(former, _)| *former == page).map_or(page, |(_, present)| *present);
        self.0.iter().find(|(path, _)| *path == page).map(|(_, markdown)| *markdown)
    }

    fn rewrite_links(self, events: &mut [Event<'_>], page: &str, root: &str) {
        let mut missing_file = None;
        for event in events {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    let (file, anchor) = dest_url.split_at(dest_url.find('#').unwrap_or(dest_url.len()));
                    if file.is_empty() || file.contains(':') {
                        continue;
                    }
                    let path = resolve_link(page, file);
                    if path.strip_prefix("docs/").and_then(|target| self.find(target)).is_some() {
                        *dest_url = format!("{root}{path}{anchor}").into();
                    } else {
                        missing_file = Some(path);
                        *event = Event::Text("".into());
                    }
                }
                Event::End(TagEnd::Link | TagEnd::Image) => {
                    if let Some(path) = missing_file.take() {
                        *event = Event::Text(format!(" ({path} in the source)").into());
                    }
                }
                _ => {}
            }
        }
    }
}

/// Returns the path in the source tree of the file that a page links to.
fn resolve_link(page: &str, link: &str) -> String {
    let mut parts = vec!["docs"];
    parts.extend(page.split('/'));
    parts.pop();
    for part in link.split('/') {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// Gives each heading the anchor that GitHub does, since the links are written for that.
fn add_anchors(events: &mut [Event<'_>]) {
    let mut open_heading = None;
    let mut words = String::new();
    for event in events {
        match event {
            Event::Start(Tag::Heading { id, .. }) => open_heading = Some(id),
            Event::Text(text) | Event::Code(text) if open_heading.is_some() => {
                words.extend(text.chars().filter(|c| c.is_alphanumeric() || "-_ ".contains(*c)));
            }
            Event::End(TagEnd::Heading(_)) => {
                if let Some(id) = open_heading.take() {
                    *id = Some(words.to_lowercase().replace(' ', "-").into());
                }
                words.clear();
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_lead_to_served_pages_or_become_text() {
        let runbook = "# Full\n## Run `norn admin`, then wait\n[a](../limits.md#disks) [b](#full) [c](https://example.org) \
                       [d](../../charts/values.yaml) ![e](../images/parts.svg) `<id>`";
        let manual = Manual(vec![("runbooks/Full.md", runbook), ("limits.md", "")].leak());
        let html = manual.render("runbooks/Full.md", "../").expect("it is listed");
        for part in [
            "<title>Full · Norn</title>",
            r#"<h2 id="run-norn-admin-then-wait">"#,
            r#"<a href="../docs/limits.md#disks">a</a>"#,
            r##"<a href="#full">b</a>"##,
            r#"<a href="https://example.org">c</a>"#,
            " d (charts/values.yaml in the source) e (docs/images/parts.svg in the source) ",
            "<code>&lt;id&gt;</code>",
        ] {
            assert!(html.contains(part), "{part} is not in {html}");
        }
        assert_eq!(manual.render("../Cargo.toml", "../"), None);
    }
}
