//! Searches for names and values: lines of JSON, and what is refused.

use axum::body::Body;
use http::{Request, header};

use crate::tests::requests::check_error;
use crate::tests::support::{Memory, routes, send};

async fn search(path: &str) -> Vec<String> {
    let request =
        Request::get(format!("/api/v1/search/{path}")).body(Body::empty()).expect("a sound request");
    let (status, headers, body) = send(&routes(Memory::new()), request).await;
    let text = String::from_utf8(body).expect("JSON is UTF-8");
    assert_eq!(status, 200, "{text}");
    assert_eq!(headers[header::CONTENT_TYPE], "application/x-ndjson; charset=utf-8");
    text.lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn searches_answer_in_lines() {
    let last = |has_more| format!(r#"{{"status":"success","has_more":{has_more}}}"#);
    assert_eq!(
        search("metric_names?search[]=p&fuzz_alg=jarowinkler&batch_size=1&include_score=true&sort_by=score")
            .await,
        [
            r#"{"results":[{"name":"http_requests_total","score":0.85}]}"#.to_owned(),
            r#"{"results":[{"name":"up","score":0.09999999999999998}]}"#.to_owned(),
            last(false),
        ]
    );
    assert_eq!(
        search("metric_names?search[]=htpt").await[0],
        r#"{"results":[{"name":"http_requests_total"}]}"#
    );
    let names = r#"{"results":[{"name":"http.status"},{"name":"instance"}]}"#.to_owned();
    assert_eq!(search("label_names?search[]=ST&case_sensitive=false").await, [names, last(false)]);
    let values = |value: &str| format!(r#"{{"results":[{{"value":"{value}"}}]}}"#);
    assert_eq!(search("label_values?label=job&limit=1").await, [values("a"), last(true)]);
    assert_eq!(
        search("label_values?label=job&sort_by=alpha&sort_dir=dsc&limit=1").await,
        [values("b"), last(true)]
    );
    assert_eq!(
        search("label_values?label=job&search[]=(").await,
        [r#"{"results":[]}"#.to_owned(), last(false)]
    );
}

#[tokio::test]
async fn searches_say_what_is_wrong() {
    for (path, error) in [
        ("label_values", "missing required parameter \"label\""),
        ("metric_names?limit=0", "invalid limit \"0\": must be a positive integer"),
        ("metric_names?limit=10001", "limit 10001 exceeds the maximum (10000)"),
        ("metric_names?fuzz_threshold=101", "invalid fuzz_threshold \"101\": must be 0-100"),
        ("metric_names?sort_by=score", "sort_by=score requires search[] to be set"),
        ("metric_names?sort_dir=asc", "sort_dir is only valid when sort_by is set"),
        ("metric_names?start=2&end=1", "end timestamp must not be before start timestamp"),
        ("metric_names?case_sensitive=maybe", "invalid case_sensitive \"maybe\": must be boolean"),
    ] {
        check_error(&format!("search/{path}"), 400, "bad_data", error).await;
    }
}

#[tokio::test]
async fn terms_are_bounded() {
    let path = format!("search/metric_names?search[]=up&search[]={}", "a".repeat(1025));
    check_error(&path, 400, "bad_data", "search[] term too long: got 1025 bytes, maximum is 1024").await;
    let path = format!("search/metric_names?{}", "search[]=a&".repeat(33));
    check_error(&path, 400, "bad_data", "too many search[] terms: got 33, maximum is 32").await;
}
