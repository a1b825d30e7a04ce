//! Parses queries and selectors without holding up the async threads.
//!
//! A few bytes of a regular expression may take megabytes, and a tenth of a second, to compile. Ordinary texts
//! are parsed where the caller runs: a listing takes less than a millisecond, so a change of threads would show.

use model::Matcher;
use model::regexp::may_compile_slowly;
use promql::{PATTERN_BYTES_MAX, ParserOptions, QUERY_BYTES_MAX};
use storage::{RequestMemory, RequestMemoryError};

use super::ParameterError;
use crate::ApiError;

/// Returns the matchers of one selector.
pub(crate) type ParseSelector = fn(&str, ParserOptions) -> Result<Vec<Matcher>, ParameterError>;

/// Runs a parser off the async threads; fails only when it panics or the process stops.
pub(crate) async fn off_thread<T: Send + 'static>(
    parse: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let parsed = proto::selectors::compile_off_thread(parse).await;
    parsed.map_err(|error| ApiError::Internal(format!("the request could not be parsed: {error}")))
}

/// Reserves the memory of parsed matchers, which a request holds while it waits for a permit.
pub(crate) fn reserve_matchers<'a>(
    matchers: impl Iterator<Item = &'a Matcher>,
    memory: &RequestMemory,
) -> Result<(), RequestMemoryError> {
    memory.reserve(matchers.map(|matcher| size_of::<Matcher>() + matcher.pattern_size_bytes()).sum())
}

/// Parses PromQL, off the async threads when that may take a while.
pub(crate) async fn promql_text<T: Send + 'static>(
    text: &str,
    parse: impl FnOnce(&str) -> T + Send + 'static,
) -> Result<T, ApiError> {
    if !may_compile_slowly([text]) {
        return Ok(parse(text));
    }
    let text = text.to_owned();
    off_thread(move || parse(&text)).await
}

/// Parses the selectors of `match[]`, off the async threads when that may take a while. The inner error is
/// an invalid selector, or a limit that all exceed together.
pub(crate) async fn selectors(
    texts: Vec<String>,
    options: ParserOptions,
    parse: ParseSelector,
) -> Result<Result<Vec<Vec<Matcher>>, ParameterError>, ApiError> {
    if !may_compile_slowly(texts.iter().map(String::as_str)) {
        return Ok(selectors_within(PATTERN_BYTES_MAX, &texts, options, parse));
    }
    off_thread(move || selectors_within(PATTERN_BYTES_MAX, &texts, options, parse)).await
}

fn selectors_within(
    patterns_bytes_max: usize,
    texts: &[String],
    options: ParserOptions,
    parse: ParseSelector,
) -> Result<Vec<Vec<Matcher>>, ParameterError> {
    let bytes: usize = texts.iter().map(String::len).sum();
    if bytes > QUERY_BYTES_MAX {
        return Err(ParameterError::SelectorsTooLong { bytes });
    }
    let mut selectors = Vec::with_capacity(texts.len());
    let mut patterns_bytes = 0;
    for text in texts {
        let matchers = parse(text, options)?;
        patterns_bytes += matchers.iter().map(Matcher::pattern_size_bytes).sum::<usize>();
        if patterns_bytes > patterns_bytes_max {
            return Err(ParameterError::PatternsTooLarge { bytes_max: patterns_bytes_max });
        }
        selectors.push(matchers);
    }
    Ok(selectors)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::params::selector;

    #[test]
    fn the_patterns_of_all_selectors_count_together() {
        let text = r#"{a=~"x[0-9]+y"}"#;
        let options = ParserOptions::default();
        let one = selector(text, options).unwrap()[0].pattern_size_bytes();
        let parse =
            |count: usize| selectors_within(3 * one, &vec![text.to_owned(); count], options, selector);
        assert_eq!(parse(3).unwrap().len(), 3);
        assert!(
            parse(4)
                .unwrap_err()
                .to_string()
                .starts_with("the regular expressions of match[] take more than")
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_ordinary_texts_are_parsed_where_the_caller_runs() {
        let caller = std::thread::current().id();
        let long = "a".repeat(4097);
        for (text, is_inline) in [
            (r#"up{a="b"}"#, true),
            (r#"up{a!~"b.*|c"}"#, true),
            (r#"up{a!~"b{9}"}"#, false),
            (r#"up{a!~"b\x7b9}"}"#, false),
            (r#"up{a!~"b\1739}"}"#, false),
            (long.as_str(), false),
        ] {
            let thread = promql_text(text, |_| std::thread::current().id()).await.unwrap();
            assert_eq!(thread == caller, is_inline, "{text}");
        }
    }
}
