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
    ignored_from: Option<u64>,
}

/// One of the documents of a file whose documents are all read.
pub(crate) struct DocumentPart<'a> {
    pub(crate) text: &'a str,
    /// How many lines of the file precede the text. Positions in the text lack them.
    pub(crate) lines_before: u64,
}

/// Returns the non-empty documents of a text in one pass over it; one empty document if there are none.
pub(crate) fn split_documents(text: &str) -> Vec<DocumentPart<'_>> {
    let mut starts = vec![(0, 0)];
    let mut at = 0;
    for (index, line) in (0..).zip(text.split_inclusive('\n')) {
        if is_marker(line) {
            starts.push((at, index));
        }
        at += line.len();
    }
    let ends = starts.iter().skip(1).map(|(start, _)| *start).chain([text.len()]);
    let mut documents = Vec::new();
    for (number, (&(start, lines_before), end)) in starts.iter().zip(ends).enumerate() {
        if !says_something(&text[start..end]) {
            continue;
        }
        // Only directives and comments precede the first marker, and they belong to its document.
        let (start, lines_before) =
            if number == 1 && documents.is_empty() { (0, 0) } else { (start, lines_before) };
        documents.push(DocumentPart { text: &text[start..end], lines_before });
    }
    if documents.is_empty() {
        documents.push(DocumentPart { text: "", lines_before: 0 });
    }
    documents
}

impl<'a> YamlDocument<'a> {
    /// Finds the first non-empty document of a text.
    pub(crate) fn first(text: &'a str) -> Self {
        let documents = split_documents(text);
        let text = match documents[0] {
            DocumentPart { text, lines_before: 0 } => Cow::Borrowed(text),
            DocumentPart { text, lines_before } => Cow::Owned("\n".repeat(lines_before as usize) + text),
        };
        Self { text, ignored_from: documents.get(1).map(|next| next.lines_before + 1) }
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

    #[test]
    fn positions_in_later_documents_are_those_of_the_file() {
        let text = "# one\n---\na: 1\n---\n# empty\n---\nb: [\n  2}\n";
        let error = crate::read_yaml_documents::<serde::de::IgnoredAny>(text).expect_err("a wrong bracket");
        assert!(error.to_string().starts_with("line 7,"), "{error}");

        let document =
            |expr: &str| format!("---\ngroups:\n- name: g\n  rules:\n  - record: r\n    {expr}: up\n");
        let parse = crate::rules::uploads::parse_namespaces;
        let read = parse(&document("expr").repeat(3)).expect("valid");
        let line =
            |one: &crate::rules::uploads::NamespaceDocument| match &one.file.as_ref()?.groups[0].rules[0] {
                crate::rules::RuleConfig::Recording(rule) => Some(rule.position.line),
                crate::rules::RuleConfig::Alerting(_) => None,
            };
        assert_eq!(read.iter().map(line).collect::<Vec<_>>(), [Some(6), Some(12), Some(18)]);
        let error = parse(&(document("expr") + &document("exp"))).expect_err("an unknown key");
        assert!(error.to_string().contains("line 12,"), "{error}");
        let read = parse(&(document("expr").repeat(2) + "    debug: true\n")).expect("valid");
        let warnings = &read[1].file.as_ref().expect("it has groups").warnings;
        assert!(warnings[0].contains("line 13,"), "{warnings:?}");
    }
}
