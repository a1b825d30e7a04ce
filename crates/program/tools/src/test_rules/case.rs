//! One test: loads series into memory, evaluates all rules at each interval, and checks alerts and queries.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context as _, bail};
use config::rule_tests::{AlertCase, QueryCase, RuleTest, RuleTestFile};
use config::rules::RuleFile;
use model::time::format_duration_ms;
use promql::notation::{
    LoadedSeries, MemoryStorage, SequenceValue, histogram_text, parse_metric, parse_series, parse_values,
};
use promql::{Engine, EngineConfig, QueryOptions, QueryValue};
use ruler::{RuleTestOptions, RuleTester};

use super::displayed::{DisplayedAlert, DisplayedSample, alert_failure, dump, samples_text};
use super::{TestOptions, diff};

/// A test whose rules have been evaluated up to the time of its last case.
struct EvaluatedTest<'a> {
    test: &'a RuleTest,
    engine: Engine,
    tester: RuleTester,
    is_fuzzy: bool,
}

/// Runs a test; returns everything that is not as expected.
pub(super) async fn run(
    name: &str,
    test: &RuleTest,
    file: &RuleTestFile,
    rules: &[(String, RuleFile)],
    options: &TestOptions<'_>,
) -> Vec<String> {
    let began = Instant::now();
    if options.flags.debug {
        eprintln!("DEBUG: Starting test {name}");
    }
    let memory = match load(test) {
        Ok(memory) => memory,
        Err(error) => return vec![service::chain(&*error)],
    };
    if let Some(case) = test.alert_cases.iter().find(|case| case.alertname.is_empty()) {
        let of_test =
            if test.name.is_empty() { String::new() } else { format!(" (in TestGroup {})", test.name) };
        return vec![format!(
            "an item under alert_rule_test misses required attribute alertname at eval_time {}{of_test}",
            format_duration_ms(case.eval_time_ms)
        )];
    }
    let interval_ms = i64::try_from(file.evaluation_interval_ms).unwrap_or(i64::MAX);
    let engine = Engine::new(EngineConfig {
        subquery_step_ms: interval_ms,
        delayed_name_removal: options.features.delayed_name_removal(),
        parser: options.features.parser(),
        ..EngineConfig::default()
    });
    let settings = RuleTestOptions {
        interval_ms,
        external_labels: test.external_labels.clone(),
        external_url: test.external_url.clone(),
    };
    let tester = RuleTester::new(engine.clone(), memory, rules, &file.group_eval_order, settings);
    let mut running = EvaluatedTest { test, engine, tester, is_fuzzy: file.fuzzy_compare };
    let (mut failures, is_whole) = running.alerts(interval_ms, options.flags.diff).await;
    if is_whole {
        for case in &test.query_cases {
            failures.extend(running.query(case).await);
        }
        if options.flags.debug {
            running.dump().await;
        }
    }
    if options.flags.debug {
        eprintln!("DEBUG: Test {name} finished, took {:?}", began.elapsed());
    }
    failures
}

/// Reads the series of a test.
fn load(test: &RuleTest) -> anyhow::Result<MemoryStorage> {
    let mut loaded = Vec::new();
    for (series, values) in &test.input_series {
        let location = || format!("input series {series:?}");
        let line = parse_series(&format!("{} {values}", series.trim())).with_context(location)?;
        let line = line.context("start timestamps are not supported here").with_context(location)?;
        let interval_ms = i64::try_from(test.interval_ms).unwrap_or(i64::MAX);
        loaded.push(LoadedSeries { line, interval_ms, starts: Vec::new() });
    }
    let mut memory = MemoryStorage::default();
    memory.load(test.start_ms, loaded);
    Ok(memory)
}

impl EvaluatedTest<'_> {
    /// Evaluates all rules until the last case, and compares alerts on the way. `false` when a rule failed, which ends the test.
    async fn alerts(&mut self, interval_ms: i64, is_diff: bool) -> (Vec<String>, bool) {
        let test = self.test;
        let mut cases: BTreeMap<i64, Vec<&AlertCase>> = BTreeMap::new();
        for case in &test.alert_cases {
            cases.entry(case.eval_time_ms as i64).or_default().push(case);
        }
        let mut failures = Vec::new();
        let last_ms = last_case_ms(test);
        let mut since_start_ms = 0;
        while since_start_ms <= last_ms {
            let failed = self.tester.evaluate(test.start_ms + since_start_ms).await;
            if !failed.is_empty() {
                failures.extend(failed.iter().map(|failure| format!("    {failure}")));
                return (failures, false);
            }
            let next_ms = since_start_ms.saturating_add(interval_ms);
            for case in cases.range(since_start_ms..next_ms).flat_map(|(_, cases)| cases) {
                failures.extend(self.alert_case(case, is_diff));
            }
            since_start_ms = next_ms;
        }
        (failures, true)
    }

    fn alert_case(&self, case: &AlertCase, is_diff: bool) -> Option<String> {
        let named = |labels: &BTreeMap<String, String>| {
            let name = ("alertname".to_owned(), case.alertname.clone());
            labels.clone().into_iter().chain([name]).collect()
        };
        let expected = case.expected.iter();
        let mut expected: Vec<DisplayedAlert> = expected
            .map(|(labels, annotations)| DisplayedAlert {
                labels: named(labels),
                annotations: annotations.clone(),
            })
            .collect();
        let mut got: Vec<DisplayedAlert> = self
            .tester
            .firing(&case.alertname)
            .into_iter()
            .map(|(labels, annotations)| DisplayedAlert {
                labels: labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
                annotations: (*annotations).clone(),
            })
            .collect();
        expected.sort();
        got.sort();
        if expected == got {
            return None;
        }
        let difference = if is_diff { Some(diff::alerts(&expected, &got)?) } else { None };
        Some(alert_failure(&self.test.name, case, &expected, &got, difference))
    }

    async fn query(&self, case: &QueryCase) -> Option<String> {
        let time = format_duration_ms(case.eval_time_ms);
        let head = format!("    expr: {}, time: {time},", model::labels::quote(&case.expr));
        let mut got = match self.samples(case).await {
            Ok(got) => got,
            Err(error) => return Some(format!("{head} err: {}", service::chain(&*error))),
        };
        let expected = case.expected.iter().map(|sample| {
            let read = expected_sample(&sample.labels, sample.value, &sample.histogram);
            read.with_context(|| format!("labels {}", model::labels::quote(&sample.labels)))
        });
        let mut expected = match expected.collect::<anyhow::Result<Vec<_>>>() {
            Ok(expected) => expected,
            Err(error) => return Some(format!("{head} err: {}", service::chain(&*error))),
        };
        expected.sort_by(|a, b| a.labels.cmp(&b.labels));
        got.sort_by(|a, b| a.labels.cmp(&b.labels));
        let is_same = |(a, b): (&DisplayedSample, &DisplayedSample)| a.equals(b, self.is_fuzzy);
        if expected.len() == got.len() && expected.iter().zip(&got).all(is_same) {
            return None;
        }
        let [expected, got] = [expected, got].map(|samples| samples_text(&samples));
        Some(format!("{head}\n        exp: {expected}\n        got: {got}"))
    }

    async fn samples(&self, case: &QueryCase) -> anyhow::Result<Vec<DisplayedSample>> {
        let time_ms = self.test.start_ms + case.eval_time_ms as i64;
        let options = QueryOptions::default();
        let result = self.engine.instant(self.tester.data(), &case.expr, time_ms, &options).await;
        match result?.value {
            QueryValue::Scalar { value, .. } => Ok(vec![DisplayedSample {
                labels: model::LabelSet::empty(),
                value,
                histogram: String::new(),
            }]),
            QueryValue::Vector(samples) => {
                let display = |sample: promql::VectorSample| {
                    let histogram = sample.histogram.as_deref().map(histogram_text);
                    let value = if histogram.is_some() { 0.0 } else { sample.value };
                    DisplayedSample { labels: sample.labels, value, histogram: histogram.unwrap_or_default() }
                };
                Ok(samples.into_iter().map(display).collect())
            }
            QueryValue::String { .. } | QueryValue::Matrix(_) => {
                bail!("rule result is not a vector or scalar")
            }
        }
    }

    /// Prints all samples.
    async fn dump(&self) {
        // Whole seconds after the last case, since a range leaves out its beginning.
        let range_ms = (last_case_ms(self.test) / 1000 + 1) * 1000;
        let range = format_duration_ms(range_ms as u64);
        let query = format!("{{__name__=~\".+\"}}[{range}]");
        let options = QueryOptions::default();
        let time_ms = self.test.start_ms + range_ms;
        match self.engine.instant(self.tester.data(), &query, time_ms, &options).await {
            Ok(result) => {
                eprintln!("DEBUG: Dump of all data (input_series and rules) at {range}:");
                eprintln!("{}", dump(&result.value));
            }
            Err(error) => eprintln!("DEBUG: Failed query exec, expr: {query:?}, err: {error}"),
        }
    }
}

/// Returns the evaluation time of a test's last case, relative to its start.
fn last_case_ms(test: &RuleTest) -> i64 {
    let alerts = test.alert_cases.iter().map(|case| case.eval_time_ms);
    let queries = test.query_cases.iter().map(|case| case.eval_time_ms);
    alerts.chain(queries).max().unwrap_or(0) as i64
}

fn expected_sample(labels: &str, value: f64, histogram: &str) -> anyhow::Result<DisplayedSample> {
    let labels = parse_metric(labels.trim())?;
    if histogram.is_empty() {
        return Ok(DisplayedSample { labels, value, histogram: String::new() });
    }
    match parse_values(histogram)?.as_slice() {
        [SequenceValue::Histogram(literal)] => {
            Ok(DisplayedSample { labels, value, histogram: histogram_text(&literal.histogram) })
        }
        [_] => bail!("expected histogram, got {histogram}"),
        points => bail!("expected 1 value, got {}", points.len()),
    }
}
