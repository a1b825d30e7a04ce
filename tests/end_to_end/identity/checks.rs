//! Compares the responses of a cluster with those of the model.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::model::{Matrix, NaiveModel, Selector, label, sum_of};
use super::{STEP_MS, STEPS};
use crate::harness::{ApiClient, ResultLabels};

/// The series that are never sent with a label that only later becomes the cluster's.
const CLEAN: Selector = ("kind=\"clean\"", |labels| label(labels, "kind") == "clean");

/// The first one selects all series.
pub(super) const SELECTORS: [Selector; 7] = [
    ("", |_| true),
    CLEAN,
    ("cluster=\"eu\"", |labels| label(labels, "cluster") == "eu"),
    ("cluster!=\"us\"", |labels| label(labels, "cluster") != "us"),
    ("cluster=\"\"", |labels| label(labels, "cluster").is_empty()),
    ("cluster=~\"us|other\"", |labels| ["us", "other"].contains(&label(labels, "cluster"))),
    ("site=\"a\"", |labels| label(labels, "site") == "a"),
];

/// A function over a range, in PromQL and in the model.
type RangeFunction = (&'static str, fn(&[f64]) -> f64);

/// The first counts a series twice if it is evaluated in two places, the second a sample that is stored twice.
const FUNCTIONS: [RangeFunction; 2] =
    [("last_over_time", |values| values[values.len() - 1]), ("sum_over_time", |values| values.iter().sum())];
const RANGE_MS: i64 = 4 * STEP_MS;

/// The queriers of the cluster.
pub(super) struct Queriers {
    pub(super) pushing: ApiClient,
    /// It has pushdown switched off by its flag: a request that does so bypasses the result cache.
    pub(super) central: ApiClient,
}

fn labels(metric: &Value) -> ResultLabels {
    serde_json::from_value(metric.clone()).expect("labels")
}

fn matrix(data: &Value) -> Matrix {
    let sample = |pair: &Value| {
        let value = pair[1].as_str().and_then(|text| text.parse().ok());
        ((pair[0].as_f64().expect("a time") * 1000.0).round() as i64, value.expect("a value"))
    };
    let one = |series: &Value| {
        (
            labels(&series["metric"]),
            series["values"].as_array().expect("samples").iter().map(sample).collect(),
        )
    };
    let result = data["result"].as_array().expect("a matrix");
    let matrix: Matrix = result.iter().map(one).collect();
    assert_eq!(matrix.len(), result.len(), "each series once: {data}");
    matrix
}

impl Queriers {
    /// Checks a range query with pushdown and the result cache each on and off.
    pub(super) async fn check_range(&self, query: &str, times_ms: &[i64], expected: &Matrix) {
        let [start, end] = [times_ms[0], times_ms[times_ms.len() - 1]].map(|ms| (ms / 1000).to_string());
        let step = (STEP_MS / 1000).to_string();
        for (pushdown, api) in [("on", &self.pushing), ("off", &self.central)] {
            for nocache in ["0", "1"] {
                let parameters = [
                    ("query", query),
                    ("start", &start),
                    ("end", &end),
                    ("step", &step),
                    ("nocache", nocache),
                ];
                let data = api.data("/api/v1/query_range", &parameters).await.expect("it answers");
                assert_eq!(matrix(&data), *expected, "{query}, pushdown {pushdown}, nocache={nocache}");
            }
        }
    }

    /// Checks all queries and lists over the time from `start_ms` on.
    pub(super) async fn check(&self, model: &NaiveModel, start_ms: i64) {
        let times_ms: Vec<i64> = (0..STEPS).map(|step| start_ms + step * STEP_MS).collect();
        for selector in SELECTORS {
            let series = model.select(selector);
            let text = format!("m{{{}}}", selector.0);
            for (name, function) in FUNCTIONS {
                let query = format!("sum by (cluster, site) ({name}({text}[{RANGE_MS}ms]))");
                self.check_range(&query, &times_ms, &sum_of(&series, &times_ms, RANGE_MS, function)).await;
            }
            let raw = self.pushing.raw(&format!("{text}[1d]"), start_ms + STEPS * STEP_MS).await;
            assert_eq!(Matrix::from_iter(raw.expect("it answers")), series, "{text}");
            self.check_lists(&text, &series).await;
        }
    }

    async fn check_lists(&self, selector: &str, series: &Matrix) {
        let list =
            async |path: &str| self.pushing.data(path, &[("match[]", selector)]).await.expect("it answers");
        let listed = list("/api/v1/series").await;
        let mut listed: Vec<ResultLabels> = listed.as_array().expect("a list").iter().map(labels).collect();
        listed.sort();
        assert_eq!(listed, series.keys().cloned().collect::<Vec<_>>(), "series of {selector}");
        let names: BTreeSet<&String> = series.keys().flat_map(ResultLabels::keys).collect();
        assert_eq!(list("/api/v1/labels").await, json!(names), "label names of {selector}");
        let values: BTreeSet<&String> = series.keys().filter_map(|labels| labels.get("cluster")).collect();
        assert_eq!(list("/api/v1/label/cluster/values").await, json!(values), "clusters of {selector}");
    }

    /// Returns what `explain` says of who evaluated a sum over the clean series.
    pub(super) async fn explain_clean(&self, time_ms: i64) -> String {
        let query = format!("sum(m{{{}}})", CLEAN.0);
        let time = (time_ms / 1000).to_string();
        let parameters = [("query", query.as_str()), ("time", &time), ("explain", "true")];
        self.pushing.data("/api/v1/query", &parameters).await.expect("it answers")["explain"].to_string()
    }
}
