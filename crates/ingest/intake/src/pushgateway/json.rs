//! All groups as JSON, in the shape that Pushgateway's API has.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse, Response};
use model::float::format_general;
use model::labels::METRIC_NAME;
use model::pushed::{GroupLabels, PushedFamily, PushedGroup};
use model::{LabelSet, MetricType, SampleValue, TimestampMs};
use scrape::{ExpositionEntry, ExpositionFormat, ExpositionParser, HistogramForm};
use serde_json::{Map, Value, json};

use super::read::{PUSH_FAILURE_TIME, PUSH_TIME};

/// Answers with all groups.
pub(super) fn respond(groups: &[Arc<PushedGroup>]) -> Response {
    let groups: Vec<Value> = groups.iter().map(|group| self::group(group)).collect();
    Json(json!({ "status": "success", "data": groups })).into_response()
}

fn group(group: &PushedGroup) -> Value {
    let mut displayed = Map::new();
    displayed.insert("labels".to_owned(), json!(group.labels));
    displayed.insert("last_push_successful".to_owned(), json!(group.pushed_ms > group.failed_ms));
    for (name, help, time_ms) in [
        (PUSH_TIME, "Last Unix time when changing this group in the Pushgateway succeeded.", group.pushed_ms),
        (
            PUSH_FAILURE_TIME,
            "Last Unix time when changing this group in the Pushgateway failed.",
            group.failed_ms,
        ),
    ] {
        let value = format_general(time_ms.seconds());
        let metrics = json!([{ "labels": own_labels(&group.labels), "value": value }]);
        displayed.insert(name.to_owned(), family_of(time_ms, "GAUGE", help, metrics));
    }
    for (name, family) in &group.families {
        let metric_type = match family.metric_type {
            MetricType::Counter | MetricType::Gauge | MetricType::Histogram | MetricType::Summary => {
                family.metric_type.as_str().to_ascii_uppercase()
            }
            _ => "UNTYPED".to_owned(),
        };
        let metrics = metrics(name, family);
        displayed.insert(name.clone(), family_of(family.pushed_ms, &metric_type, &family.help, metrics));
    }
    Value::Object(displayed)
}

fn family_of(time_ms: TimestampMs, metric_type: &str, help: &str, metrics: Value) -> Value {
    let time = jiff::Timestamp::from_millisecond(time_ms.0).unwrap_or_default().to_string();
    json!({ "time_stamp": time, "type": metric_type, "help": help, "metrics": metrics })
}

/// The labels of a group's own series: `instance` is there, if only empty.
fn own_labels(labels: &GroupLabels) -> GroupLabels {
    let mut labels = labels.clone();
    labels.entry("instance".to_owned()).or_default();
    labels
}

/// Puts the series of each histogram and summary together.
fn metrics(name: &str, family: &PushedFamily) -> Value {
    let mut metrics: BTreeMap<LabelSet, Map<String, Value>> = BTreeMap::new();
    let mut parser =
        ExpositionParser::new(ExpositionFormat::Text, HistogramForm::Classic, family.samples.as_bytes());
    // This code wrote the stored text, so it parses.
    while let Ok(Some(ExpositionEntry::Sample(sample))) = parser.next_entry() {
        let SampleValue::Float(value) = sample.value else { continue };
        let Ok(labels) = parser.labels() else { continue };
        let labels = labels.build();
        let value = json!(format_general(value));
        let part = labels.metric_name().strip_prefix(name).unwrap_or_default();
        let (key, bound) = match (family.metric_type, part) {
            (_, "_count") => ("count", None),
            (_, "_sum") => ("sum", None),
            (MetricType::Histogram, "_bucket") => ("buckets", Some("le")),
            (MetricType::Summary, _) => ("quantiles", Some("quantile")),
            _ => ("value", None),
        };
        let metric = metrics.entry(labels.without(&[METRIC_NAME, bound.unwrap_or_default()])).or_default();
        match bound {
            None => {
                metric.insert(key.to_owned(), value);
            }
            Some(bound) => {
                let parts = metric.entry(key).or_insert_with(|| json!({}));
                parts[labels.get(bound)] = value;
            }
        }
    }
    let displayed = metrics.into_iter().map(|(labels, mut metric)| {
        let labels: GroupLabels =
            labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        metric.insert("labels".to_owned(), json!(own_labels(&labels)));
        Value::Object(metric)
    });
    Value::Array(displayed.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histograms_are_one_metric() {
        let samples = "d_bucket{job=\"a\",le=\"1.0\"} 2\nd_bucket{job=\"a\",le=\"+Inf\"} 3\nd_sum{job=\"a\"} 4.5\nd_count{job=\"a\"} 3\n";
        let family = PushedFamily {
            metric_type: MetricType::Histogram,
            samples: samples.to_owned(),
            ..PushedFamily::default()
        };
        let expected = json!([{
            "labels": { "instance": "", "job": "a" },
            "buckets": { "1.0": "2", "+Inf": "3" }, "sum": "4.5", "count": "3",
        }]);
        assert_eq!(metrics("d", &family), expected);
    }

    #[test]
    fn groups_tell_when_they_were_pushed() {
        let labels = GroupLabels::from([("job".to_owned(), "a".to_owned())]);
        let displayed = group(&PushedGroup {
            labels,
            pushed_ms: TimestampMs(1500),
            failed_ms: TimestampMs(2000),
            ..PushedGroup::default()
        });
        assert_eq!(displayed["last_push_successful"], false);
        assert_eq!(displayed["push_time_seconds"]["metrics"][0]["value"], "1.5");
        assert_eq!(displayed["push_failure_time_seconds"]["time_stamp"], "1970-01-01T00:00:02Z");
    }
}
