//! Files of unit tests for rules: what `promtool test rules` reads (Prometheus `cmd/promtool/unittest.go`).
//!
//! Series, metrics and queries stay text: the test runner parses them.

use std::collections::BTreeMap;

use model::TimestampMs;
use serde_saphyr::Spanned;

use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::error::{ConfigError, ValueError};
use crate::labels::RawLabels;
use crate::raw;
use crate::schema::Section;
use crate::yaml::{self, YamlDocument};

/// How often rules are evaluated where the file does not say.
const INTERVAL_MS: u64 = 60_000;

/// A file of unit tests.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleTestFile {
    /// Patterns of rule files, relative to the file's folder.
    pub rule_files: Vec<String>,
    /// How often all rule groups are evaluated, whatever they say themselves; not zero.
    pub evaluation_interval_ms: u64,
    /// Names of groups in the order in which they are evaluated.
    pub group_eval_order: Vec<String>,
    /// Whether numbers may differ in their last bit.
    pub fuzzy_compare: bool,
    /// In the order of the file.
    pub tests: Vec<RuleTest>,
}

/// Input series, and the expected results of rules and queries.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleTest {
    /// May be empty.
    pub name: String,
    /// How far apart the samples of the series are; not zero.
    pub interval_ms: u64,
    /// Metrics and their sequences of values.
    pub input_series: Vec<(String, String)>,
    /// Which alerts fire when.
    pub alert_cases: Vec<AlertCase>,
    /// What queries return when.
    pub query_cases: Vec<QueryCase>,
    /// What templates see as `$externalLabels`.
    pub external_labels: BTreeMap<String, String>,
    /// What templates see as `$externalURL`.
    pub external_url: String,
    /// The time of the first samples and of the first evaluation, ms.
    pub start_ms: TimestampMs,
}

/// The expected alerts of one name at a time, over all groups.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertCase {
    /// Since the start.
    pub eval_time_ms: u64,
    /// May be missing, which the test runner reports.
    pub alertname: String,
    /// Labels without the name, and annotations.
    pub expected: Vec<(BTreeMap<String, String>, BTreeMap<String, String>)>,
}

/// The expected result of a query at a time.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryCase {
    /// Query in PromQL.
    pub expr: String,
    /// Since the start.
    pub eval_time_ms: u64,
    /// In any order.
    pub expected: Vec<ExpectedSample>,
}

/// An expected sample of a result.
#[derive(Clone, Debug, PartialEq)]
pub struct ExpectedSample {
    /// Its metric, as a query would write it.
    pub labels: String,
    /// Its value, unless it is a histogram.
    pub value: f64,
    /// A histogram in the notation of series; empty for a float.
    pub histogram: String,
}

/// Reads a file of tests.
///
/// # Errors
/// [`ConfigError::Syntax`] for text that is not YAML and wrong types; [`ConfigError::Invalid`] with every other error of the
/// file.
pub fn parse(text: &str) -> Result<RuleTestFile, ConfigError> {
    let document = YamlDocument::first(text);
    let raw: raw::RuleTestFile = yaml::read(&document.text)?;
    let mut errors = ConfigErrors::default();
    let root = KeyPath::root();
    raw.report(&root, &mut errors);
    let interval = errors.duration(&root.key("evaluation_interval"), raw.evaluation_interval.as_ref());
    let evaluation_interval_ms = interval.filter(|ms| *ms > 0).unwrap_or(INTERVAL_MS);
    let tests = items(root.key("tests"), raw.tests)
        .map(|(path, raw)| test(raw, &path, evaluation_interval_ms, &mut errors))
        .collect();
    let texts =
        |texts: Option<Vec<SpannedText>>| texts.into_iter().flatten().map(|text| text.value).collect();
    let file = RuleTestFile {
        rule_files: texts(raw.rule_files),
        evaluation_interval_ms,
        group_eval_order: texts(raw.group_eval_order),
        fuzzy_compare: raw.fuzzy_compare.unwrap_or_default(),
        tests,
    };
    errors.into_result(file)
}

/// Returns the items of a list with their key paths; a blank one counts as an empty item.
fn items<T>(path: KeyPath, list: Option<Vec<Spanned<T>>>) -> impl Iterator<Item = (KeyPath, T)> {
    let items = list.into_iter().flatten().enumerate();
    items.map(move |(index, item)| (path.index(index), item.value))
}

fn test(
    raw: raw::RuleTest,
    path: &KeyPath,
    evaluation_interval_ms: u64,
    errors: &mut ConfigErrors,
) -> RuleTest {
    raw.report(path, errors);
    let interval = errors.duration(&path.key("interval"), raw.interval.as_ref());
    let start_path = path.key("start_timestamp");
    let start_ms = errors.convert_given(&start_path, raw.start_timestamp.as_ref(), unix_ms);
    let mut input_series = Vec::new();
    for (path, series) in items(path.key("input_series"), raw.input_series) {
        series.report(&path, errors);
        input_series.push((text(series.series), text(series.values)));
    }
    let alert_cases = items(path.key("alert_rule_test"), raw.alert_rule_test);
    let alert_cases = alert_cases.map(|(path, raw)| alert_case(raw, &path, errors)).collect();
    let query_cases = items(path.key("promql_expr_test"), raw.promql_expr_test);
    let query_cases = query_cases.map(|(path, raw)| query_case(raw, &path, errors)).collect();
    RuleTest {
        name: text(raw.name),
        interval_ms: interval.filter(|ms| *ms > 0).unwrap_or(evaluation_interval_ms),
        input_series,
        alert_cases,
        query_cases,
        external_labels: labels(raw.external_labels),
        external_url: text(raw.external_url),
        start_ms: start_ms.map_or(TimestampMs::ZERO, TimestampMs),
    }
}

fn alert_case(raw: raw::AlertCase, path: &KeyPath, errors: &mut ConfigErrors) -> AlertCase {
    raw.report(path, errors);
    let mut expected = Vec::new();
    for (path, alert) in items(path.key("exp_alerts"), raw.exp_alerts) {
        alert.report(&path, errors);
        expected.push((labels(alert.exp_labels), labels(alert.exp_annotations)));
    }
    AlertCase {
        eval_time_ms: errors.duration(&path.key("eval_time"), raw.eval_time.as_ref()).unwrap_or(0),
        alertname: text(raw.alertname),
        expected,
    }
}

fn query_case(raw: raw::QueryCase, path: &KeyPath, errors: &mut ConfigErrors) -> QueryCase {
    raw.report(path, errors);
    let mut expected = Vec::new();
    for (path, sample) in items(path.key("exp_samples"), raw.exp_samples) {
        sample.report(&path, errors);
        expected.push(ExpectedSample {
            labels: text(sample.labels),
            value: errors.convert_given(&path.key("value"), sample.value.as_ref(), number).unwrap_or(0.0),
            histogram: text(sample.histogram),
        });
    }
    QueryCase {
        expr: text(raw.expr),
        eval_time_ms: errors.duration(&path.key("eval_time"), raw.eval_time.as_ref()).unwrap_or(0),
        expected,
    }
}

fn text(text: Option<SpannedText>) -> String {
    text.map(|text| text.value).unwrap_or_default()
}

fn labels(labels: Option<RawLabels>) -> BTreeMap<String, String> {
    labels.into_iter().flatten().map(|(name, value)| (name, value.value)).collect()
}

/// Reads a number as YAML has it, `.inf` and `.nan` included.
fn number(text: &str) -> Result<f64, ValueError> {
    let plain = text.replacen(".inf", "inf", 1).replacen(".nan", "nan", 1);
    model::float::parse(&plain).ok_or_else(|| ValueError::Number { text: text.to_owned() })
}

/// Reads a time as seconds since 1970 or in the form of RFC 3339.
fn unix_ms(text: &str) -> Result<i64, ValueError> {
    if let Ok(seconds) = text.parse::<f64>() {
        return Ok((seconds * 1000.0).round() as i64);
    }
    let time = text.parse::<jiff::Timestamp>();
    time.map(|time| time.as_millisecond()).map_err(|_| ValueError::Timestamp { text: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_has_promtool_s_defaults() {
        let text = "tests:\n- {}\n- interval: 1s\n  start_timestamp: 2024-01-01T00:00:00Z\n  \
                    input_series: [{series: up, values: 0x10}]\n  \
                    alert_rule_test: [{eval_time: 0, alertname: A, exp_alerts: [{}]}]\n  \
                    promql_expr_test: [{expr: up, eval_time: 1m30s, exp_samples: [{value: 3.0000000000000004}, {value: -.inf}]}]\n\
                    - start_timestamp: 1609459200\n";
        let file = parse(text).expect("valid");
        assert_eq!(file.evaluation_interval_ms, 60_000);
        let [first, second, third] = file.tests.as_slice() else { panic!("three tests") };
        assert_eq!((first.interval_ms, first.start_ms.0), (60_000, 0));
        assert_eq!((second.interval_ms, second.start_ms.0), (1_000, 1_704_067_200_000));
        assert_eq!(second.input_series, [("up".to_owned(), "0x10".to_owned())]);
        assert_eq!(second.alert_cases[0].expected, [(BTreeMap::new(), BTreeMap::new())]);
        assert_eq!(second.query_cases[0].eval_time_ms, 90_000);
        assert_eq!(second.query_cases[0].expected[0].value, 3.0000000000000004);
        assert_eq!(second.query_cases[0].expected[1].value, f64::NEG_INFINITY);
        assert_eq!(third.start_ms.0, 1_609_459_200_000);
    }

    #[test]
    fn errors_are_named_with_their_locations() {
        let text = "tests:\n- nam: x\n  start_timestamp: soon\n  alert_rule_test: [{eval_time: 5}]\n";
        let errors = parse(text).expect_err("three faults").to_string();
        for expected in
            ["tests[0].nam: unknown key", "start_timestamp: cannot parse", "eval_time: not a valid"]
        {
            assert!(errors.contains(expected), "{errors}");
        }
    }
}
