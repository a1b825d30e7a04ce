//! Files with several YAML documents, of which Prometheus reads the first.
//!
//! Many tools end a file with `---`, or begin it with a document that holds nothing but comments.

use std::borrow::Cow;

/// The document that is used.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct YamlDocument<'a> {
    /// The document's text, with each line at its line number in the file.
    pub(crate) text: Cow<'a, str>,
    /// The line of the next non-empty document, counted from 1; it is not read.
    ignored_from: Option<usize>,
}

impl<'a> YamlDocument<'a> {
    /// Finds the first non-empty document of a text.
    pub(crate) fn first(text: &'a str) -> Self {
        Self::from_line(text, 1)
    }

    /// Finds the next non-empty document of the same text.
    pub(crate) fn find_next(&self, text: &'a str) -> Option<Self> {
        self.ignored_from.map(|line| Self::from_line(text, line))
    }

    fn from_line(text: &'a str, first_line: usize) -> Self {
        let mut starts = vec![(0, 1)];
        let mut at = 0;
        for (index, line) in text.split_inclusive('\n').enumerate() {
            if is_marker(line) {
                starts.push((at, index + 1));
            }
            at += line.len();
        }
        let ends = starts.iter().skip(1).map(|(start, _)| *start).chain([text.len()]);
        let parts = starts.iter().zip(ends).enumerate();
        let mut documents = parts
            .filter(|(_, ((start, line), end))| *line >= first_line && says_something(&text[*start..*end]));
        let first = documents.next();
        let ignored_from = documents.next().map(|(_, ((_, line), _))| *line);
        let text = match first {
            None => Cow::Borrowed(""),
            // Only directives and comments precede the first marker.
            Some((0 | 1, (_, end))) if first_line == 1 => Cow::Borrowed(&text[..end]),
            Some((_, ((start, line), end))) => Cow::Owned("\n".repeat(line - 1) + &text[*start..end]),
        };
        Self { text, ignored_from }
    }

    /// Returns what to log when a part of the file is not read.
    pub(crate) fn warning(&self) -> Option<String> {
        let line = self.ignored_from?;
        Some(format!(
            "the file has several YAML documents: the one from line {line} on is ignored, write it into a file of its own"
        ))
    }
}

/// Returns whether a line separates documents: no other text may begin that way, not even within quotes (YAML 1.2, 9.1.2).
fn is_marker(line: &str) -> bool {
    let rest = line.strip_prefix("---").or_else(|| line.strip_prefix("..."));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t', '\r', '\n']))
}

fn says_something(document: &str) -> bool {
    document.lines().any(|line| {
        let line = if is_marker(line) { &line[3..] } else { line };
        !line.trim().is_empty() && !line.trim_start().starts_with('#') && !line.starts_with('%')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_document_that_says_something_is_read() {
        for (text, expected, ignored_from) in [
            ("a: 1\n", "a: 1\n", None),
            ("---\na: 1\n", "---\na: 1\n", None),
            ("a: 1\n---\n", "a: 1\n", None),
            ("a: 1\n---\n# only a comment\n", "a: 1\n", None),
            ("a: 1\n...\n", "a: 1\n", None),
            ("a: 1\n---\nb: 2\n---\nc: 3", "a: 1\n", Some(2)),
            ("a: 1\r\n---\r\nb: 2\r\n", "a: 1\r\n", Some(2)),
            ("---\n# Source: a chart\n---\na: 1\n", "\n\n---\na: 1\n", None),
            ("--- {a: 1}\n--- {b: 2}\n", "--- {a: 1}\n", Some(2)),
            ("%YAML 1.1\n---\na: 1\n", "%YAML 1.1\n---\na: 1\n", None),
            ("a: |\n  ---\n  b\n", "a: |\n  ---\n  b\n", None),
            ("", "", None),
            ("---\n---\n", "", None),
        ] {
            let document = YamlDocument::first(text);
            assert_eq!((document.text.as_ref(), document.ignored_from), (expected, ignored_from), "{text:?}");
            assert_eq!(document.warning().is_some(), ignored_from.is_some());
        }
    }
}
