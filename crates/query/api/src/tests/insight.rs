//! Insights into a result: which series made it change, and why it is empty.

use axum::Router;
use axum::body::Body;
use http::Request;
use serde_json::{Value, json};

use crate::tests::support::{Memory, routes, send};

async fn data(path: &str, parameters: &[(&str, &str)]) -> Value {
    data_of(&routes(Memory::new()), path, parameters).await
}

/// Returns the data of a response that must succeed.
pub(crate) async fn data_of(router: &Router, path: &str, parameters: &[(&str, &str)]) -> Value {
    let form: Vec<String> =
        parameters.iter().map(|(name, value)| format!("{name}={}", escaped(value))).collect();
    let request = Request::get(format!("/api/v1/{path}?{}", form.join("&"))).body(Body::empty());
    let (status, _, body) = send(router, request.expect("a sound request")).await;
    let mut body: Value = serde_json::from_slice(&body).expect("the API speaks JSON");
    assert_eq!(status, 200, "{parameters:?}: {body}");
    body["data"].take()
}

fn escaped(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

#[tokio::test]
async fn the_series_that_changed_the_most_come_first() {
    let query = ("query", "sum by (job) (up) / count(http_requests_total)");
    let reported = data("query_changes", &[query, ("time", "500"), ("range", "100s"), ("limit", "2")]).await;
    assert_eq!((&reported["before"], &reported["after"]), (&json!(400), &json!(500)));
    let part = &reported["parts"][0];
    assert_eq!((&part["query"], &part["series"]), (&json!("up"), &json!(3)));
    assert_eq!(
        part["changed"],
        json!([
            {
                "metric": {"__name__": "up", "instance": "1", "job": "a"},
                "query": "up{instance=\"1\",job=\"a\"}",
                "before": 40, "after": 50, "change": 10,
            },
            {
                "metric": {"__name__": "up", "instance": "2", "job": "a"},
                "query": "up{instance=\"2\",job=\"a\"}",
                "before": 20, "after": 25, "change": 5,
            },
        ])
    );
    assert_eq!(part["labels"], json!([]), "all series grow as they always did");
    assert_eq!(reported["parts"][1]["changed"][0]["change"], 10);
}

#[tokio::test]
async fn an_empty_result_has_a_reason_and_a_way_out() {
    for (query, time, text, better) in [
        (
            "http_request_total",
            "500",
            "Unknown metric http_request_total. Did you mean http_requests_total?",
            "http_requests_total",
        ),
        (
            "sum(http)",
            "500",
            "Unknown metric http. Did you mean http_requests_total?",
            "sum(http_requests_total)",
        ),
        ("rat", "500", "rat is not a metric, but rate is a function.", "rate(http_requests_total[5m])"),
        ("up{job=\"c\"}", "500", "No series has job=\"c\". Did you mean job=\"a\"?", "up{job=\"a\"}"),
        (
            "rate(up[5s])",
            "800",
            "up[5s] has fewer than two samples per series: they are about 10s apart.",
            "rate(up[1m])",
        ),
        (
            "rate(up[5s])",
            "12",
            "up[5s] has fewer than two samples per series: they are about 10s apart.",
            "rate(up[1m])",
        ),
        (
            "rate(up[1m])",
            "1055",
            "up[1m] has fewer than two samples per series: they came about every 10s, and have stopped.",
            "rate(up[2m])",
        ),
        ("rate(up[1m])", "5", "up has only one recent sample. Wait for the next scrape.", "up"),
        (
            "sum(http_requests_total / up)",
            "500",
            "No match: only the right side has \"http.status\", instance.",
            "sum(http_requests_total / on (job) group_right () up)",
        ),
        ("up > 1000", "500", "No series is > 1000 now.", "up"),
    ] {
        let hints = data("query_hints", &[("query", query), ("time", time)]).await;
        assert_eq!(hints[0], json!({"text": text, "query": better}), "{query}");
    }
    let hints = data("query_hints", &[("query", "up"), ("time", "2000")]).await;
    assert_eq!(hints[0]["text"], "up has no samples now, but had some earlier.");
    let time = hints[0]["time"].as_i64().expect("a time");
    assert!((1000..1300).contains(&time), "{hints}");
    assert_eq!(data("query_hints", &[("query", "up"), ("time", "500")]).await, json!([]));
    let hints = data_of(&routes(Memory::from_series(Vec::new())), "query_hints", &[("query", "up")]).await;
    assert!(hints[0]["text"].as_str().is_some_and(|text| text.contains("first scrape")), "{hints}");
}

#[tokio::test]
async fn only_the_first_matchers_are_checked_for_a_hint() {
    for (harmless, has_hint) in [(15, true), (16, false)] {
        let matchers: Vec<String> = (0..harmless).map(|at| format!("a{at}=\"\"")).collect();
        let query = format!("up{{{},job=\"c\"}}", matchers.join(","));
        let hints = data("query_hints", &[("query", query.as_str()), ("time", "500")]).await;
        assert_eq!(hints != json!([]), has_hint, "{query}: {hints}");
    }
}

#[tokio::test]
async fn joins_name_the_labels_in_their_way() {
    for (query, problem, suggestion) in [
        ("up / up", None, None),
        ("up / nothing", Some("The right side has no series."), None),
        (
            "up{job=\"a\"} > bool sum by (job) (up)",
            Some("No match: only the left side has instance."),
            Some("up{job=\"a\"} > bool on (job) group_left () sum by (job) (up)"),
        ),
        (
            "up{instance=\"1\"} - (up{instance=\"2\"})",
            Some("No match: instance differs, such as \"1\" on the left and \"2\" on the right."),
            Some("up{instance=\"1\"} - on (job) (up{instance=\"2\"})"),
        ),
        (
            "up * on (job) group_left http_requests_total",
            Some(
                "No match for 2 of 3 series on the left: job differs, such as \"a\" on the left and \"b\" on the right.",
            ),
            None,
        ),
        (
            "(sum by (job) (up) / on (job) up) + up",
            Some("Several series on the right have the same matching labels: they differ in instance."),
            Some("(sum by (job) (up) / on (job) group_right () up) + up"),
        ),
    ] {
        let joins = data("query_joins", &[("query", query), ("time", "500")]).await;
        assert_eq!(
            (joins[0]["problem"].as_str(), joins[0]["suggestion"].as_str()),
            (problem, suggestion),
            "{query}"
        );
        if let Some(suggestion) = suggestion {
            let found = data("query", &[("query", suggestion), ("time", "500")]).await;
            assert_ne!(found["result"], json!([]), "{suggestion}");
        }
    }
    assert_eq!(data("query_joins", &[("query", "up or up * 2")]).await, json!([]));
}
