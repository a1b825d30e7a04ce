//! Finds a quote that was left open in a file that is not YAML.
//!
//! As in Go's parser, a quoted text may go on in lines that are indented no deeper than its key. So an open quote takes in all lines
//! up to the next quote, and the error is there, far from its cause.

use serde_saphyr::granit_parser::{ErrorKind, Options, Parser};

use crate::TextPosition;

/// Returns the first such line of a text that is not YAML.
pub(super) fn find_open_quote(text: &str) -> Option<TextPosition> {
    Parser::new_from_str(text).find_map(Result::err)?;
    let mut options = Options::default();
    options.strict_indentation = true;
    let error = Parser::new_from_str_with_options(text, options).find_map(Result::err)?;
    let position =
        TextPosition { line: error.marker().line() as u64, column: error.marker().col() as u64 + 1 };
    matches!(error.kind(), ErrorKind::InvalidQuotedScalarIndent).then_some(position)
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
