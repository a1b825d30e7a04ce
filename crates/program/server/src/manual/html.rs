//! Renders a page of the manual as HTML, with the navigation. A link to a file that the binary lacks becomes text.

use pulldown_cmark::html::push_html;
use pulldown_cmark::{Event, Tag, TagEnd};

use super::markdown::{parse, title};
use super::{CONTENTS, Manual, WebPage};

const TEMPLATE: &str = include_str!("page.html");
const WEB_PAGE_LINK: &str = r#"<a id="web-page-link" href="{root}query">Web page</a>"#;

impl Manual {
    /// Returns a page as HTML. `root` leads from the page's URL to the server's.
    pub fn render(self, page: &str, root: &str, web_page: WebPage) -> Option<String> {
        let markdown = self.find_page(page)?;
        let web_page_link = match web_page {
            WebPage::Served => WEB_PAGE_LINK,
            WebPage::Absent => "",
        };
        // The body comes last, since a page may have a placeholder's name in its text.
        let frame = TEMPLATE
            .replace("{web_page_link}", web_page_link)
            .replace("{root}", root)
            .replace("{title}", &escape(&title(markdown)))
            .replace("{navigation}", &self.render_navigation(page, root));
        Some(frame.replace("{body}", &self.render_markdown(markdown, page, root)))
    }

    /// Returns the parts of the contents. The first one and the one with `page` are unfolded.
    fn render_navigation(self, page: &str, root: &str) -> String {
        let link = format!("<a href=\"{root}docs/{page}\"");
        let current_link = format!("{link} aria-current=\"page\"");
        let mut html = String::new();
        // The first heading is the manual's title, and each further one begins a part.
        for part in self.find_page(CONTENTS).unwrap_or_default().split("\n# ").skip(1) {
            let (name, entries) = part.split_once('\n').unwrap_or((part, ""));
            let list = self.render_markdown(entries, CONTENTS, root);
            let is_open = html.is_empty() || list.contains(&link);
            html.push_str(if is_open { "<details open><summary>" } else { "<details><summary>" });
            html.push_str(&escape(name));
            html.push_str("</summary>\n");
            html.push_str(&list.replace(&link, &current_link));
            html.push_str("</details>\n");
        }
        html
    }

    fn render_markdown(self, markdown: &str, page: &str, root: &str) -> String {
        let mut events = parse(markdown);
        self.rewrite_links(&mut events, page, root);
        let mut html = String::new();
        push_html(&mut html, events.into_iter());
        // A keyboard can scroll a wide block only if the block takes the focus.
        html.replace("<pre>", "<pre tabindex=\"0\">").replace("<table>", "<table tabindex=\"0\">")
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
                    if let Some(target) = self.find_target(&path) {
                        *dest_url = format!("{root}docs/{target}{anchor}").into();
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

    /// Returns the address below `/docs/` that shows a path of the source tree.
    fn find_target(self, path: &str) -> Option<String> {
        let path = path.strip_prefix("docs/")?.trim_end_matches('/');
        if self.find_page(path).is_some() || self.find_image(path).is_some() {
            return Some(path.to_owned());
        }
        // The runbooks have no README, but a part of the contents lists them.
        if path == "runbooks" {
            return Some(format!("{CONTENTS}#runbooks"));
        }
        let readme = format!("{path}/README.md");
        self.find_page(&readme).is_some().then_some(readme)
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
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

#[cfg(test)]
mod tests {
    use super::*;

    const RUNBOOK: &str = "# Full\n## Run `norn admin`, then wait\n[a](../limits.md#disks) [b](#full) [c](https://example.org) \
                           [d](../../charts/values.yaml) ![e](../images/none.svg) `<id>` ![f](../images/parts.svg) \
                           [g](../design) [h](../runbooks) `{root}`";
    const PARTS: &str = "# Manual\n\n# Start\n\n- [Limits](limits.md)\n\n# Runbooks\n\n- [Full](runbooks/Full.md)\n\n\
                         # Q & A\n\n- [Design](design/README.md)\n";
    const MANUAL: Manual = Manual {
        pages: &[
            (CONTENTS, PARTS),
            ("runbooks/Full.md", RUNBOOK),
            ("limits.md", ""),
            ("design/README.md", ""),
        ],
        images: &[("images/parts.svg", b"")],
    };

    fn check_runbook(parts: &[&str]) {
        let html = MANUAL.render("runbooks/Full.md", "../", WebPage::Served).expect("it is listed");
        for part in parts {
            assert!(html.contains(part), "{part} is not in {html}");
        }
    }

    #[test]
    fn links_lead_to_served_pages_or_become_text() {
        check_runbook(&[
            "<title>Full · Norn</title>",
            r#"<h2 id="run-norn-admin-then-wait">"#,
            r#"<a href="../docs/limits.md#disks">a</a>"#,
            r##"<a href="#full">b</a>"##,
            r#"<a href="https://example.org">c</a>"#,
            " d (charts/values.yaml in the source) e (docs/images/none.svg in the source) ",
            "<code>&lt;id&gt;</code>",
            r#"<img src="../docs/images/parts.svg" alt="f""#,
            r#"<a href="../docs/design/README.md">g</a>"#,
            r#"<a href="../docs/SUMMARY.md#runbooks">h</a>"#,
            "<code>{root}</code>",
        ]);
        assert_eq!(MANUAL.render("../Cargo.toml", "../", WebPage::Served), None);
    }

    #[test]
    fn a_page_links_to_the_web_page_only_where_that_is_served() {
        check_runbook(&[r#"href="../query">Web page</a>"#]);
        let html = MANUAL.render("limits.md", "../", WebPage::Absent).expect("it is listed");
        assert!(!html.contains("Web page") && !html.contains("web_page_link"), "{html}");
    }

    #[test]
    fn the_navigation_unfolds_the_part_of_the_page() {
        check_runbook(&[
            "<details open><summary>Start</summary>",
            "<details open><summary>Runbooks</summary>",
            r#"<a href="../docs/runbooks/Full.md" aria-current="page">Full</a>"#,
            "<details><summary>Q &amp; A</summary>",
        ]);
    }
}
