//! Quoted texts whose further lines are indented no deeper than their key.
//!
//! YAML forbids them, and Go's parser accepts them. Indentation within quotes means nothing, so indenting such a line keeps
//! the value and all line numbers.

use serde_saphyr::granit_parser::{ErrorKind, Parser, ScanError};
use serde_saphyr::localizer::ExternalMessageSource;

/// How many bytes may be parsed in all: the parser starts over for each line that is indented.
const PARSED_BYTES_MAX: usize = 64 << 20;

/// Returns whether the parser stopped at such a line.
pub(super) fn is_indented_too_little(error: &serde_saphyr::Error) -> bool {
    let serde_saphyr::Error::ExternalMessage { source, .. } = error else { return false };
    matches!(&**source, ExternalMessageSource::Parser(error) if is_quoted_line(error))
}

fn is_quoted_line(error: &ScanError) -> bool {
    matches!(error.kind(), ErrorKind::InvalidQuotedScalarIndent)
}

/// Returns the text with all such lines indented; `None` if that does not make it YAML, as when a closing quote is missing.
pub(super) fn indented(text: &str) -> Option<String> {
    let mut text = text.to_owned();
    let mut parsed_bytes = 0;
    while parsed_bytes <= PARSED_BYTES_MAX {
        let Some(error) = Parser::new_from_str(&text).find_map(Result::err) else { return Some(text) };
        if !is_quoted_line(&error) {
            return None;
        }
        let start: usize = text.split_inclusive('\n').take(error.marker().line() - 1).map(str::len).sum();
        let above = text[..start].lines().rfind(|line| !line.trim().is_empty())?;
        let key_column = above.len() - above.trim_start_matches([' ', '-']).len();
        text.insert_str(start, &" ".repeat(key_column + 1));
        parsed_bytes += start;
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::YamlTree;
    use crate::yaml::read;

    #[test]
    fn further_lines_may_be_indented_like_their_key() {
        for (text, expected) in [
            ("a: \"one\ntwo\"\nb: c\n", "{a: one two, b: c}"),
            ("a:\n  - b: 'one\n    two\n\nit''s'\n    c: d\n", r#"{a: [{b: "one two\nit's", c: d}]}"#),
            ("a:\r\n  b: \"ü\r\n  c: d\"\r\n  e: \"f\r\n  # g\"\r\n", r#"{a: {b: "ü c: d", e: "f # g"}}"#),
            ("- \"one\n- two\"\n", "[one - two]"),
        ] {
            assert_eq!(read::<YamlTree>(text).expect(text), read(expected).expect(expected), "{text}");
        }
    }

    #[test]
    fn a_missing_quote_is_reported_near_its_line() {
        let error = read::<YamlTree>("a: \"one\nb: c\nd: \"two\"\n").expect_err("a quote is missing");
        assert_eq!(
            error.to_string(),
            "line 2, column 1: a quoted text goes on here: close its quote above, or indent this line"
        );
    }
}
