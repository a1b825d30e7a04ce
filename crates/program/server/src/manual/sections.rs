//! Splits the pages at their headings, for the search. The browser builds the index and ranks the results.

use pulldown_cmark::{Event, Tag, TagEnd};
use serde_json::{Value, json};

use super::markdown::{parse, title};
use super::{CONTENTS, Manual};

/// A heading, and the plain text up to the next one.
#[derive(Debug, Default)]
struct Section {
    anchor: String,
    heading: String,
    /// Has a line for each paragraph, list item, table row and line of code.
    text: String,
}

impl Manual {
    /// Returns the sections of all pages as a JSON array, in the shape of `Section` in `ui/src/manual/search.ts`.
    pub(super) fn sections_json(self) -> String {
        let mut sections = Vec::new();
        for (page, markdown) in self.pages.iter().filter(|(page, _)| *page != CONTENTS) {
            let title = title(markdown);
            for Section { anchor, heading, text } in split(markdown) {
                let text = text.trim();
                sections.push(
                    json!({"page": page, "title": title, "anchor": anchor, "heading": heading, "text": text}),
                );
            }
        }
        Value::Array(sections).to_string()
    }
}

fn split(markdown: &str) -> Vec<Section> {
    let mut sections = Vec::new();
    let mut is_heading = false;
    for event in parse(markdown) {
        if let Event::Start(Tag::Heading { id, .. }) = &event {
            let anchor = id.as_deref().unwrap_or_default().to_owned();
            sections.push(Section { anchor, ..Section::default() });
            is_heading = true;
        }
        let Some(section) = sections.last_mut() else { continue };
        match event {
            Event::End(TagEnd::Heading(_)) => is_heading = false,
            Event::Text(text) | Event::Code(text) if is_heading => section.heading.push_str(&text),
            Event::Text(text) | Event::Code(text) => section.text.push_str(&text),
            Event::SoftBreak | Event::HardBreak | Event::End(TagEnd::TableCell) => section.text.push(' '),
            Event::Start(Tag::List(_))
            | Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::TableHead | TagEnd::TableRow) => {
                section.text.push('\n');
            }
            _ => {}
        }
    }
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_heading_begins_a_section_of_plain_text() {
        const PAGE: &str = "# Disks\nSee [limits](limits.md).\n## Run `df`\n```\n# no heading\n```\n| a | b |\n|-|-|\n| `<c>` | d |\n";
        let manual = Manual { pages: &[(CONTENTS, "# Manual"), ("disks.md", PAGE)], images: &[] };
        let sections: Value = serde_json::from_str(&manual.sections_json()).expect("JSON");
        let expected = json!([
            {"page": "disks.md", "title": "Disks", "anchor": "disks", "heading": "Disks", "text": "See limits."},
            {"page": "disks.md", "title": "Disks", "anchor": "run-df", "heading": "Run df", "text": "# no heading\na b \n<c> d"},
        ]);
        assert_eq!(sections, expected);
    }
}
