//! Reads the user's queries from text files and from Grafana's dashboards, and fills in their variables.
//!
//! A variable has the value of `--var`. Without one, a matcher that uses it is left out, as if the viewer had chosen "All".
//! Elsewhere in a query it has the value that was saved with the dashboard.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use promql::ParserOptions;
use promql::ast::NodeKind;
use serde_json::Value;
use server::fatal::FatalError;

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

type Variables = BTreeMap<String, String>;

/// A query whose answers are compared.
#[derive(Debug)]
pub(super) struct ComparedQuery {
    /// Where it comes from, for people.
    pub(super) origin: String,
    pub(super) text: String,
}

/// Reads the files of `--queries` and `--dashboards`.
pub(super) fn read_all(flags: &CompareFlags) -> Result<Vec<ComparedQuery>, FatalError> {
    let built_in = BUILT_IN_VARIABLES.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let given: Variables = built_in.into_iter().chain(flags.variables.iter().cloned()).collect();
    let mut queries = Vec::new();
    for file in &flags.query_files {
        let text = config::read_text(file).map_err(|error| cannot_read(file, error))?;
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            queries.push(ComparedQuery {
                origin: line.to_owned(),
                text: fill_variables(line, &given, &Variables::new()),
            });
        }
    }
    for path in &flags.dashboards {
        let count_before = queries.len();
        for file in list_dashboards(path)? {
            let text = config::read_text(&file).map_err(|error| cannot_read(&file, error))?;
            let dashboard = serde_json::from_str(&text).map_err(|error| cannot_read(&file, error))?;
            queries.extend(read_dashboard(&dashboard, &given));
        }
        if queries.len() == count_before {
            return Err(cannot_read(path, "no dashboard with a query of PromQL"));
        }
    }
    Ok(queries)
}

fn cannot_read(path: &Path, error: impl Display) -> FatalError {
    FatalError::usage(format!("{}: {error}", path.display()))
}

fn list_dashboards(path: &Path) -> Result<Vec<PathBuf>, FatalError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut files: Vec<PathBuf> =
        entries.map_err(|error| cannot_read(path, error))?.iter().map(fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    Ok(files)
}

fn read_dashboard(file: &Value, given: &Variables) -> Vec<ComparedQuery> {
    // Grafana's API wraps the dashboard, and its export does not.
    let dashboard = file.get("dashboard").unwrap_or(file);
    let mut saved = Variables::new();
    for variable in dashboard["templating"]["list"].as_array().into_iter().flatten() {
        let current = &variable["current"]["value"];
        if let (Some(name), Some(value)) =
            (variable["name"].as_str(), current.as_str().or(current[0].as_str()))
        {
            // An interval that is set to "auto" names another variable.
            saved.insert(name.to_owned(), if value.starts_with("$__auto") { "5m" } else { value }.to_owned());
        }
    }
    let mut expressions = Vec::new();
    collect_expressions(dashboard, "", &mut expressions);
    let title = dashboard["title"].as_str().unwrap_or("dashboard");
    let queries = expressions.into_iter().map(|(panel, text)| ComparedQuery {
        origin: format!("{title} / {panel}"),
        text: fill_variables(text, given, &saved),
    });
    queries.collect()
}

/// Finds each `expr` with the nearest title above it. Panels nest differently in each version of Grafana.
fn collect_expressions<'a>(value: &'a Value, title: &'a str, expressions: &mut Vec<(&'a str, &'a str)>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect_expressions(item, title, expressions)),
        Value::Object(members) if value["hide"] != true && value["datasource"]["type"] != "loki" => {
            let title = value["title"].as_str().unwrap_or(title);
            expressions.extend(
                value["expr"].as_str().filter(|text| !text.trim().is_empty()).map(|text| (title, text)),
            );
            members.values().for_each(|member| collect_expressions(member, title, expressions));
        }
        _ => {}
    }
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
            None if is_in_matcher(&text) => Some(ANY_VALUE),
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

/// Returns whether the start of a query ends in a string between braces.
fn is_in_matcher(start: &str) -> bool {
    let mut is_in_braces = false;
    let mut open_quote = None;
    let mut characters = start.chars();
    while let Some(character) = characters.next() {
        match (open_quote, character) {
            (None, '"' | '\'' | '`') => open_quote = Some(character),
            (None, '{' | '}') => is_in_braces = character == '{',
            (Some('"' | '\''), '\\') => _ = characters.next(),
            (Some(quote), _) if quote == character => open_quote = None,
            _ => {}
        }
    }
    is_in_braces && open_quote.is_some()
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
    use serde_json::json;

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
    fn a_dashboard_gives_the_visible_queries_of_all_its_panels() {
        let dashboard = json!({"dashboard": {
            "title": "Shop",
            "templating": {"list": [{"name": "window", "current": {"value": "$__auto_interval_window"}}]},
            "panels": [
                {"title": "Row", "panels": [{"title": "Orders", "targets": [{"expr": "rate(a[$window])"}, {"expr": "b", "hide": true}]}]},
                {"title": "Logs", "datasource": {"type": "loki"}, "targets": [{"expr": "{c=\"d\"}"}]},
            ],
        }});
        let queries = read_dashboard(&dashboard, &Variables::new());
        let queries: Vec<_> = queries.iter().map(|query| (&*query.origin, &*query.text)).collect();
        assert_eq!(queries, [("Shop / Orders", "rate(a[5m])")]);
    }
}
