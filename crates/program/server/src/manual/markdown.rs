//! Parses a page. The HTML and the search both start here, so a result's anchor is always one that the page has.

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// Returns the events of a page, in which each heading has its anchor.
pub(super) fn parse(markdown: &str) -> Vec<Event<'_>> {
    let mut events: Vec<Event<'_>> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
    add_anchors(&mut events);
    events
}

/// Returns the first heading of a page, without the marks of code.
pub(super) fn title(markdown: &str) -> String {
    markdown.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or_default().replace('`', "")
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
