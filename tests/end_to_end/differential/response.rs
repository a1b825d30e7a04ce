//! Answers of the query API, and in what two of them differ.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::harness::ApiClient;

/// How far two numbers may be from each other, relative to the larger one: sums over many series are not taken in the
/// same order by both, and the last digit of a sine is not the same everywhere.
const TOLERANCE: f64 = 1e-9;
/// Nor is what cancels out: differences of nearly equal numbers may be this far apart.
const TOLERANCE_ABSOLUTE: f64 = 1e-12;

type Labels = BTreeMap<String, String>;
/// Time in seconds, and a value.
type Points = Vec<(f64, Numbers)>;
/// The numbers of a value as text: one of a float; of a histogram count, sum, and four of each bucket.
type Numbers = Vec<String>;

/// When a query is evaluated, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum EvaluationTimes {
    At(i64),
    Steps { start: i64, end: i64, step: i64 },
}

/// Query with the times of its evaluation.
#[derive(Clone, Debug)]
pub(super) struct QueryCase {
    pub(super) query: String,
    pub(super) when: EvaluationTimes,
}

/// Answer of one server, comparable with that of another.
#[derive(Clone, Debug, Default)]
pub(super) struct QueryResponse {
    pub(super) status: u16,
    pub(super) error_type: String,
    pub(super) error: String,
    pub(super) result_type: String,
    /// Series in the order of the response.
    pub(super) series: Vec<(Labels, Points)>,
    pub(super) warnings: BTreeSet<String>,
    pub(super) infos: BTreeSet<String>,
}

/// How much two responses agree.
#[derive(Debug, PartialEq)]
pub(super) enum ResponseVerdict {
    /// To the last digit.
    Equal,
    /// Within the tolerance.
    Close,
    /// What is different.
    Different(Vec<&'static str>),
}

impl QueryCase {
    /// Asks a server.
    pub(super) async fn ask(&self, api: &ApiClient) -> Result<QueryResponse, String> {
        let seconds = |ms: i64| {
            let sign = if ms < 0 { "-" } else { "" };
            format!("{sign}{}.{:03}", ms.unsigned_abs() / 1000, ms.unsigned_abs() % 1000)
        };
        let (path, parameters) = match self.when {
            EvaluationTimes::At(time) => ("/api/v1/query", vec![("time", seconds(time))]),
            EvaluationTimes::Steps { start, end, step } => (
                "/api/v1/query_range",
                vec![("start", seconds(start)), ("end", seconds(end)), ("step", seconds(step))],
            ),
        };
        let mut all = vec![("query", self.query.as_str())];
        all.extend(parameters.iter().map(|(name, value)| (*name, value.as_str())));
        let (status, text) = api.ask(path, &all).await?;
        let json = serde_json::from_str(&text).map_err(|e| format!("{self:?}: {status} {e}: {text}"))?;
        QueryResponse::read(status, &json).ok_or_else(|| format!("{self:?}: {status} {text}"))
    }
}

impl QueryResponse {
    fn read(status: u16, json: &Value) -> Option<Self> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let texts = |value: &Value| value.as_array().into_iter().flatten().map(text).collect();
        let mut response = Self {
            status,
            error_type: text(&json["errorType"]),
            error: text(&json["error"]),
            result_type: text(&json["data"]["resultType"]),
            warnings: texts(&json["warnings"]),
            infos: texts(&json["infos"]),
            series: Vec::new(),
        };
        // A reference that stores these labels does not know that they are external.
        response.infos.retain(|info| !info.contains("lacks external labels"));
        let result = &json["data"]["result"];
        let point = |pair: &Value| Some((pair[0].as_f64()?, numbers(&pair[1])));
        match response.result_type.as_str() {
            "" => return (json["status"] == "error").then_some(response),
            "scalar" | "string" => response.series.push((Labels::new(), vec![point(result)?])),
            _ => {
                for one in result.as_array()? {
                    let labels = one["metric"].as_object()?;
                    let labels = labels.iter().map(|(name, value)| (name.clone(), text(value))).collect();
                    let single = ["value", "histogram"].iter().map(|key| &one[key]);
                    let many =
                        ["values", "histograms"].iter().filter_map(|key| one[key].as_array()).flatten();
                    let all = single.filter(|value| !value.is_null()).chain(many);
                    response.series.push((labels, all.map(point).collect::<Option<_>>()?));
                }
            }
        }
        Some(response)
    }

    /// Returns the series by labels.
    pub(super) fn by_labels(&self) -> BTreeMap<&Labels, &Points> {
        self.series.iter().map(|(labels, points)| (labels, points)).collect()
    }

    /// Returns the order of the series, as far as it means something.
    fn order(&self, case: &QueryCase) -> Vec<String> {
        let labels = |series: &(Labels, Points)| format!("{:?}", series.0);
        match case.when {
            EvaluationTimes::At(_) if self.result_type != "vector" => Vec::new(),
            EvaluationTimes::At(_) if !case.query.starts_with("sort_by_label") => Vec::new(),
            _ => self.series.iter().map(labels).collect(),
        }
    }

    /// Holds a response against another one to the same query.
    pub(super) fn compare(&self, other: &Self, case: &QueryCase) -> ResponseVerdict {
        let mut different = Vec::new();
        let mut differ = |what, yes| {
            if yes {
                different.push(what);
            }
        };
        differ("status", self.status != other.status);
        differ("error type", self.error_type != other.error_type);
        differ("error", self.error != other.error);
        differ("result type", self.result_type != other.result_type);
        differ("warnings", self.warnings != other.warnings);
        differ("infos", self.infos != other.infos);
        let ours = self.by_labels();
        let theirs = other.by_labels();
        let repeated = ours.len() != self.series.len() || theirs.len() != other.series.len();
        let values = if repeated || !ours.keys().eq(theirs.keys()) {
            differ("labels", true);
            ResponseVerdict::Equal
        } else {
            ours.values().zip(theirs.values()).map(|(a, b)| points(a, b)).fold(ResponseVerdict::Equal, worse)
        };
        differ("order", self.order(case) != other.order(case));
        let is_sorted = case.query.starts_with("sort(") || case.query.starts_with("sort_desc(");
        if is_sorted && self.series.len() == other.series.len() && matches!(case.when, EvaluationTimes::At(_))
        {
            // Equal values may come in any order.
            let pairs = self.series.iter().zip(&other.series);
            differ(
                "order",
                pairs.map(|(a, b)| points(&a.1, &b.1)).any(|v| matches!(v, ResponseVerdict::Different(_))),
            );
        }
        if let ResponseVerdict::Different(values) = &values {
            different.extend(values);
        }
        if different.is_empty() { values } else { ResponseVerdict::Different(different) }
    }
}

fn worse(a: ResponseVerdict, b: ResponseVerdict) -> ResponseVerdict {
    match (&a, &b) {
        (ResponseVerdict::Different(_), _) | (ResponseVerdict::Close, ResponseVerdict::Equal) => a,
        (_, ResponseVerdict::Equal) => a,
        _ => b,
    }
}

fn points(ours: &Points, theirs: &Points) -> ResponseVerdict {
    if !ours.iter().map(|(time, _)| time).eq(theirs.iter().map(|(time, _)| time)) {
        return ResponseVerdict::Different(vec!["times"]);
    }
    if !ours.iter().zip(theirs).all(|(a, b)| a.1.len() == b.1.len()) {
        return ResponseVerdict::Different(vec!["buckets"]);
    }
    let pairs = ours.iter().zip(theirs).flat_map(|(a, b)| a.1.iter().zip(&b.1));
    pairs.map(|(a, b)| value(a, b)).fold(ResponseVerdict::Equal, worse)
}

/// Returns all numbers of a value, in their order.
fn numbers(value: &Value) -> Numbers {
    match value {
        Value::String(text) => vec![text.clone()],
        Value::Array(values) => values.iter().flat_map(numbers).collect(),
        Value::Object(histogram) => ["count", "sum", "buckets"]
            .iter()
            .filter_map(|key| histogram.get(*key))
            .flat_map(numbers)
            .collect(),
        other => vec![other.to_string()],
    }
}

fn value(ours: &str, theirs: &str) -> ResponseVerdict {
    if ours == theirs {
        return ResponseVerdict::Equal;
    }
    let Ok(a) = ours.parse::<f64>() else {
        return ResponseVerdict::Different(vec!["values"]);
    };
    let Ok(b) = theirs.parse::<f64>() else {
        return ResponseVerdict::Different(vec!["values"]);
    };
    if a.to_bits() == b.to_bits() {
        return ResponseVerdict::Different(vec!["how a number is written"]);
    }
    let close = (a - b).abs() <= (TOLERANCE * a.abs().max(b.abs())).max(TOLERANCE_ABSOLUTE);
    if close { ResponseVerdict::Close } else { ResponseVerdict::Different(vec!["values"]) }
}
