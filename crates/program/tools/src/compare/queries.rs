//! Reads the user's queries from text files and from Grafana's dashboards, and fills in their variables.
//!
//! A variable has the value of `--var`. Without one, a matcher that uses it is left out, as if the viewer had chosen "All".
//! Elsewhere in a query it has the value that was saved with the dashboard.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::Path;

use promql::ParserOptions;
use promql::ast::NodeKind;
use server::fatal::FatalError;

use super::dashboards::{self, Dashboard};
use super::report::{ComparisonReport, FileTally};
use super::servers::QueryView;
use crate::cli::CompareCheck::Answers;
use crate::cli::CompareFlags;

/// Grafana's own variables. A window of five minutes has samples at all usual scrape intervals.
const BUILT_IN_VARIABLES: [(&str, &str); 7] = [
    ("__interval", "5m"),
    ("__interval_ms", "300000"),
    ("__rate_interval", "5m"),
    ("__rate_interval_ms", "300000"),
    ("__range", "1h"),
    ("__range_s", "3600"),
    ("__range_ms", "3600000"),
];
/// Stands for a variable in a matcher until the query is parsed.
const ANY_VALUE: &str = "__norn_any_value__";

pub(super) type Variables = BTreeMap<String, String>;

/// A query whose answers are compared.
#[derive(Debug)]
pub(super) struct ComparedQuery {
    /// Where it comes from, for people.
    pub(super) origin: String,
    pub(super) text: String,
    pub(super) view: QueryView,
    /// The path of the user's file that has it; `None` for a rule.
    pub(super) file: Option<String>,
}

/// Reads the files of `--queries` and `--dashboards`, and reports what each gave.
pub(super) fn read_all(
    flags: &CompareFlags,
    report: &mut ComparisonReport,
) -> Result<Vec<ComparedQuery>, FatalError> {
    let built_in = BUILT_IN_VARIABLES.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let given: Variables = built_in.into_iter().chain(flags.variables.iter().cloned()).collect();
    let view = if flags.as_cluster { QueryView::AsCluster } else { QueryView::Plain };
    let files = read_files(flags, report)?;
    let known_panels: BTreeSet<&String> =
        files.values().flatten().flat_map(|dashboard| &dashboard.defined_uids).collect();
    let mut queries = Vec::new();
    for (file, dashboards) in &files {
        let count_before = queries.len();
        for dashboard in dashboards {
            if dashboard.queries.is_empty() && dashboard.library_panels.is_empty() {
                report.add_not_compared(
                    Answers,
                    format!("{file} {}", dashboard.title).trim_end(),
                    "it has no query of PromQL",
                );
            }
            for (_, name) in dashboard.library_panels.iter().filter(|(uid, _)| !known_panels.contains(uid)) {
                report.add_not_compared(
                    Answers,
                    &format!("{} / {name}", dashboard.title),
                    "no file has this library panel: export it too",
                );
            }
            for (origin, text) in &dashboard.queries {
                let text = fill_variables(text, &given, &dashboard.saved);
                queries.push(ComparedQuery { origin: origin.clone(), text, view, file: Some(file.clone()) });
            }
        }
        report.files.insert(file.clone(), FileTally { queries: queries.len() - count_before, compared: 0 });
    }
    Ok(queries)
}

/// Returns the content of each file by its path. A file of queries counts as one dashboard.
fn read_files(
    flags: &CompareFlags,
    report: &mut ComparisonReport,
) -> Result<BTreeMap<String, Vec<Dashboard>>, FatalError> {
    let mut files = BTreeMap::new();
    for file in &flags.query_files {
        let text = config::read_text(file).map_err(|error| cannot_read(file, error))?;
        let queries = split_queries(&text).into_iter().map(|query| (query.clone(), query)).collect();
        files.insert(file.display().to_string(), vec![Dashboard { queries, ..Dashboard::default() }]);
    }
    for path in &flags.dashboards {
        let mut has_query = false;
        for file in dashboards::list_files(path).map_err(|error| cannot_read(path, error))? {
            let name = file.display().to_string();
            if file != *path && !dashboards::has_known_extension(&file) {
                report.add_not_compared(Answers, &name, "only JSON and YAML are read");
                continue;
            }
            let text = config::read_text(&file).map_err(|error| cannot_read(&file, error))?;
            let found =
                dashboards::parse_file(&text).map_err(|error| cannot_read(&file, format!("{error:#}")))?;
            has_query |= found.iter().any(|dashboard| !dashboard.queries.is_empty());
            files.insert(name, found);
        }
        if !has_query {
            return Err(cannot_read(path, "no dashboard with a query of PromQL"));
        }
    }
    Ok(files)
}

/// Splits a text into queries. A line continues the one before if a bracket is open, or an operator is between them.
fn split_queries(text: &str) -> Vec<String> {
    const WORDS: [&str; 8] = ["-", "and", "or", "unless", "by", "without", "group_left", "group_right"];
    const SIGNS: [char; 9] = ['+', '*', '/', '%', '^', '<', '>', '=', '!'];
    let is_operator = |word: Option<&str>| word.is_some_and(|word| WORDS.contains(&word));
    let mut queries: Vec<String> = Vec::new();
    for line in text.lines().map(|line| scan(line).code.trim()).filter(|line| !line.is_empty()) {
        let continues = line.starts_with(SIGNS) || is_operator(line.split([' ', '(']).next());
        let is_open = |query: &str| {
            scan(query).open_brackets > 0 || query.ends_with(SIGNS) || is_operator(query.rsplit(' ').next())
        };
        match queries.last_mut().filter(|query| continues || is_open(query)) {
            Some(query) => query.extend([" ", line]),
            None => queries.push(line.to_owned()),
        }
    }
    queries
}

fn cannot_read(path: &Path, error: impl Display) -> FatalError {
    FatalError::usage(format!("{}: {error}", path.display()))
}

/// Replaces `$name`, `${name}`, `${name:format}` and `[[name]]`. What has no value stays, and the servers refuse it.
fn fill_variables(query: &str, given: &Variables, saved: &Variables) -> String {
    let mut text = String::new();
    let mut rest = query;
    while let Some(character) = rest.chars().next() {
        let (name, length) = parse_variable(rest).unwrap_or(("", character.len_utf8()));
        let value = match given.get(name) {
            _ if name.is_empty() => None,
            Some(value) => Some(value.as_str()),
            None if scan(&text).is_in_matcher => Some(ANY_VALUE),
            None => saved.get(name).map(String::as_str),
        };
        text.push_str(value.unwrap_or(&rest[..length]));
        rest = &rest[length..];
    }
    drop_open_matchers(text)
}

/// Returns the name and the length of the variable with which a text begins. `$1` belongs to `label_replace`.
fn parse_variable(text: &str) -> Option<(&str, usize)> {
    let (start, closing) = [("${", "}"), ("[[", "]]"), ("$", "")]
        .into_iter()
        .find_map(|(opening, closing)| text.starts_with(opening).then_some((opening.len(), closing)))?;
    let after = &text[start..];
    let name = &after[..after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len())];
    let length = if closing.is_empty() { name.len() } else { after.find(closing)? + closing.len() };
    name.starts_with(|c: char| !c.is_ascii_digit()).then_some((name, start + length))
}

/// Where the start of a query ends.
struct QueryStart<'a> {
    /// The text before its first comment.
    code: &'a str,
    open_brackets: i32,
    /// Whether it ends in a string between braces.
    is_in_matcher: bool,
}

fn scan(start: &str) -> QueryStart<'_> {
    let mut code_bytes = start.len();
    let mut open_brackets = 0;
    let mut is_in_braces = false;
    let mut open_quote = None;
    let mut characters = start.char_indices();
    while let Some((at, character)) = characters.next() {
        match (open_quote, character) {
            (None, '"' | '\'' | '`') => open_quote = Some(character),
            (None, '#') => {
                code_bytes = code_bytes.min(at);
                characters.find(|(_, next)| *next == '\n');
            }
            (None, '{' | '(' | '[') => {
                open_brackets += 1;
                is_in_braces |= character == '{';
            }
            (None, '}' | ')' | ']') => {
                open_brackets -= 1;
                is_in_braces &= character != '}';
            }
            (Some('"' | '\''), '\\') => _ = characters.next(),
            (Some(quote), _) if quote == character => open_quote = None,
            _ => {}
        }
    }
    QueryStart {
        code: &start[..code_bytes],
        open_brackets,
        is_in_matcher: is_in_braces && open_quote.is_some(),
    }
}

/// Leaves out the matchers whose variables have no value.
fn drop_open_matchers(query: String) -> String {
    let parsed = promql::parse_with(&query, ParserOptions::everything());
    let Some(parsed) = parsed.ok().filter(|_| query.contains(ANY_VALUE)) else { return query };
    let mut expression = parsed.clone();
    for (id, node) in parsed.nodes() {
        if let NodeKind::Selector(selector) = &node.kind {
            let kept = selector.matchers.iter().filter(|matcher| !matcher.value.contains(ANY_VALUE));
            expression = expression.with_matchers(id, kept.cloned().collect());
        }
    }
    expression.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_given_left_out_or_saved() {
        let given = Variables::from([("job".to_owned(), "api".to_owned())]);
        let saved =
            Variables::from([("window".to_owned(), "1m".to_owned()), ("pod".to_owned(), "gone".to_owned())]);
        for (query, expected) in [
            (r#"up{job="$job"}"#, r#"up{job="api"}"#),
            (r#"rate(a{pod=~"${pod:regex}",job="[[job]]"}[$window])"#, r#"rate(a{job="api"}[1m])"#),
            (r#"a{b=~"x{2}\"$host:.*"}"#, "a"),
            (
                r#"label_replace(a, "b", "$1${2}", "c", "(é)(.*)$")"#,
                r#"label_replace(a, "b", "$1${2}", "c", "(é)(.*)$")"#,
            ),
            ("topk($unknown, a)", "topk($unknown, a)"),
        ] {
            assert_eq!(fill_variables(query, &given, &saved), expected);
        }
    }

    #[test]
    fn a_query_may_have_several_lines() {
        let text = "# Mine.\nsum( # don't\n  a{b='#('}\n)\n/\nc\n  order\nor d\n-e\n";
        assert_eq!(split_queries(text), ["sum( a{b='#('} ) / c", "order or d", "-e"]);
    }
}
