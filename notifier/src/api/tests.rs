//! Sends the API the requests that Alertmanager 0.33 got, and compares the responses with the recorded ones.

use std::collections::BTreeSet;
use std::path::Path;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use jiff::Timestamp;
use serde_json::Value;
use tower::ServiceExt;

use super::*;
use crate::{MemoryStore, NotifierConfig, NotifierRole};

const CONFIG: &str = include_str!("../../tests/recorded/api.yml");
const RECORDED: &str = include_str!("../../tests/recorded/api.json");
/// The prefix of timestamps from the time of the recording.
const RECORDED_AT: &str = "2026-12-24T05:";
/// The placeholder for a timestamp of the present.
const PRESENT: &str = "present";

fn router() -> Router {
    router_with(NotifierConfig::default())
}

fn router_with(settings: NotifierConfig) -> Router {
    router_over(settings, Arc::new(MemoryStore::default()))
}

pub(super) fn router_over(settings: NotifierConfig, store: Arc<dyn NotifierStore>) -> Router {
    let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
    let config = alertmanager::file::parse(CONFIG, sources).expect("a valid file");
    let setup = NotifierSetup::new(config, &[]).expect("valid templates");
    let context = service::ServiceContext::new("test");
    NotifierRole::new(settings, &context, store, setup).http_routes().into_router()
}

pub(super) async fn ask(router: &Router, case: &Value, ids: &[(String, String)]) -> (u16, String) {
    let named = |text: &str| ids.iter().fold(text.to_owned(), |text, (name, id)| text.replace(name, id));
    let method = case["method"].as_str().unwrap_or(if case["body"].is_null() { "GET" } else { "POST" });
    let mut request = Request::builder().method(method).uri(named(case["path"].as_str().expect("a path")));
    if let Some(media_type) =
        case["type"].as_str().or((!case["body"].is_null()).then_some("application/json"))
    {
        let form = "application/x-www-form-urlencoded";
        request = request.header("Content-Type", if media_type.is_empty() { form } else { media_type });
    }
    let body = Body::from(named(case["body"].as_str().unwrap_or_default()));
    let response = router.clone().oneshot(request.body(body).expect("a request")).await.expect("an answer");
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
    (status, String::from_utf8(body.to_vec()).expect("text"))
}

/// Makes answers comparable by normalizing current timestamps, ids of unnamed silences, and Norn's own messages.
fn normal(value: &mut Value, is_present: &dyn Fn(&str) -> bool) {
    match value {
        Value::String(text) => {
            if is_present(text) {
                *text = PRESENT.to_owned();
            }
            if text.parse::<alertmanager_state::SilenceId>().is_ok() {
                *text = "id".to_owned();
            }
            // Go's own error text follows this part.
            for end in ["body from \"\" failed", "body failed", "`"] {
                if let Some(at) = text.find(end) {
                    text.truncate(at);
                }
            }
        }
        Value::Array(items) => {
            items.iter_mut().for_each(|item| normal(item, is_present));
            // Ids are random, and so is their order.
            if items.iter().any(|item| item.get("id").is_some() || item.is_string()) {
                items.sort_by_key(Value::to_string);
            }
        }
        Value::Object(members) => {
            members.remove("routeLabels");
            members.values_mut().for_each(|value| normal(value, is_present));
        }
        _ => {}
    }
}

#[tokio::test]
async fn answers_are_those_of_alertmanager() {
    let router = router();
    // What was the future in the recording must stay the future.
    let recording = RECORDED.replace("2030-01-", "2100-01-");
    let cases: Vec<Value> = serde_json::from_str(&recording).expect("JSON");
    let mut ids: Vec<(String, String)> = Vec::new();
    let mut errors = Vec::new();
    for case in &cases {
        let (status, text) = ask(&router, case, &ids).await;
        if let Some(name) = case["save"].as_str() {
            let response: Value = serde_json::from_str(&text).expect("JSON");
            ids.push((format!("${name}"), response["silenceID"].as_str().expect("an id").to_owned()));
        }
        // Of two names for one silence the first was recorded.
        let text = ids.iter().fold(text, |text, (name, id)| text.replace(id, name));
        let mut ours = serde_json::from_str(&text).unwrap_or(Value::Null);
        let now = Timestamp::from(model::TimestampMs::now());
        normal(&mut ours, &|text| {
            text.parse::<Timestamp>().is_ok_and(|time| (now - time).as_secs() < 60 && now >= time)
        });
        let mut theirs = case["answer"].clone();
        normal(&mut theirs, &|text| text.starts_with(RECORDED_AT));
        if (status, &ours) != (case["status"].as_u64().expect("a status") as u16, &theirs) {
            errors.push(format!(
                "{} {}\n  ours   {status} {ours}\n  theirs {} {theirs}",
                case["path"], case["body"], case["status"]
            ));
        }
    }
    assert!(errors.is_empty(), "{} of {}:\n{}", errors.len(), cases.len(), errors.join("\n"));
}

#[tokio::test]
async fn the_plan_says_why_and_when() {
    let router = router();
    let alert = json!([{ "labels": { "alertname": "a" }, "endsAt": "2100-01-01T00:00:00Z" }]).to_string();
    let post = json!({ "path": "/api/v2/alerts", "body": alert });
    assert_eq!(ask(&router, &post, &[]).await.0, 200);
    let (_, text) = ask(&router, &json!({ "path": "/api/v2/alerts/plan" }), &[]).await;
    let plan: Value = serde_json::from_str(&text).expect("JSON");
    let group = &plan["groups"][0];
    assert_eq!(group["key"], r#"{}:{alertname="a"}"#);
    assert_eq!(group["alerts"][0]["state"], "nobody to tell");
    assert!(group["nextLookAt"].as_str().is_some_and(|time| time.parse::<Timestamp>().is_ok()));
}

#[tokio::test]
async fn listings_follow_the_silences() {
    let router = router();
    let alert = json!([{ "labels": { "alertname": "a" }, "endsAt": "2100-01-01T00:00:00Z" }]).to_string();
    assert_eq!(ask(&router, &json!({ "path": "/api/v2/alerts", "body": alert }), &[]).await.0, 200);
    let mut id = Value::Null;
    // Each silence replaces the one before it.
    for (pattern, is_silenced) in [("a|b", true), ("b|c", false), ("a.*", true)] {
        let silence = json!({
            "id": id,
            "matchers": [{ "name": "alertname", "value": pattern, "isRegex": true }],
            "startsAt": "2000-01-01T00:00:00Z",
            "endsAt": "2100-01-01T00:00:00Z",
            "createdBy": "me",
            "comment": "why",
        });
        let post = json!({ "path": "/api/v2/silences", "body": silence.to_string() });
        let (_, text) = ask(&router, &post, &[]).await;
        id = serde_json::from_str::<Value>(&text).expect("JSON")["silenceID"].clone();
        let (_, text) = ask(&router, &json!({ "path": "/api/v2/alerts" }), &[]).await;
        let alerts: Value = serde_json::from_str(&text).expect("JSON");
        let expected = if is_silenced { json!([id]) } else { json!([]) };
        assert_eq!(alerts[0]["status"]["silencedBy"], expected, "{pattern}");
    }
}

/// Returns routes that know one alert named `Other`, and 300 named `Storm`, whose list has several parts.
async fn router_in_a_storm(settings: NotifierConfig) -> Router {
    let router = router_with(settings);
    let mut alerts = vec![json!({ "labels": { "alertname": "Other", "pod": "other" } })];
    for pod in 0..300 {
        let labels = json!({ "alertname": "Storm", "pod": format!("{pod:03}") });
        alerts.push(json!({ "labels": labels, "annotations": { "text": "<".repeat(1000) } }));
    }
    let post = json!({ "path": "/api/v2/alerts", "body": json!(alerts).to_string() });
    assert_eq!(ask(&router, &post, &[]).await.0, 200);
    router
}

/// Reads a list, and checks that it has the bytes of one that is written whole.
async fn read_list(router: &Router, path: &str) -> Value {
    let (status, text) = ask(router, &json!({ "path": format!("/api/v2/{path}") }), &[]).await;
    assert_eq!(status, 200, "{text}");
    let list = serde_json::from_str(&text).expect("JSON");
    assert!(message::to_json(&list) == text.as_bytes(), "{path} has other bytes");
    list
}

fn collect_fingerprints<'a>(lists: impl IntoIterator<Item = &'a Value>) -> BTreeSet<String> {
    let alerts = lists.into_iter().flat_map(|list| list.as_array().expect("a list"));
    alerts.map(|alert| alert["fingerprint"].to_string()).collect()
}

fn alerts_of(groups: &Value) -> impl Iterator<Item = &Value> {
    groups.as_array().expect("a list").iter().map(|group| &group["alerts"])
}

#[tokio::test]
async fn long_lists_are_complete_unless_a_limit_is_given() {
    let router = router_in_a_storm(NotifierConfig::default()).await;
    let all = collect_fingerprints([&read_list(&router, "alerts").await]);
    assert_eq!(all.len(), 301);
    assert_eq!(collect_fingerprints(alerts_of(&read_list(&router, "alerts/groups").await)), all);
    assert_eq!(collect_fingerprints(alerts_of(&read_list(&router, "alerts/plan").await["groups"])), all);

    let first = read_list(&router, "alerts?alert_limit=2").await;
    let pods = first.as_array().expect("a list").iter().filter_map(|alert| alert["labels"]["pod"].as_str());
    assert_eq!(pods.collect::<BTreeSet<_>>(), ["000", "001", "other"].into());
    let plan = read_list(&router, "alerts/plan?alert_limit=2").await;
    assert_eq!(collect_fingerprints(alerts_of(&plan["groups"])), collect_fingerprints([&first]));
    assert_eq!(plan["omittedAlerts"], json!({ "Storm": 298 }));
}

#[tokio::test]
async fn only_memory_limits_the_readers_of_long_lists() {
    let memory = Some(storage::MemoryAccount::new(100 << 20, || 0));
    let router = router_in_a_storm(NotifierConfig { memory, ..NotifierConfig::default() }).await;
    let open = async || {
        let request = Request::get("/api/v2/alerts").body(Body::empty()).expect("a request");
        router.clone().oneshot(request).await.expect("an answer")
    };
    let mut unread = Vec::new();
    for _ in 0..100 {
        unread.push(open().await);
    }
    assert!(unread[..40].iter().all(|response| response.status() == 200));
    assert_eq!(open().await.status(), 503);
    to_bytes(unread.remove(0).into_body(), usize::MAX).await.expect("a body");
    assert_eq!(open().await.status(), 200);
}

#[tokio::test]
async fn short_memory_refuses_lists_and_then_new_alerts_but_known_ones_still_resolve() {
    let account = storage::MemoryAccount::new(50_000, || 0);
    let router =
        router_with(NotifierConfig { memory: Some(Arc::clone(&account)), ..NotifierConfig::default() });
    let post = async |alerts: Value| {
        ask(&router, &json!({ "path": "/api/v2/alerts", "body": alerts.to_string() }), &[]).await.0
    };
    let other_work = account.reserve_with_priority(40_000);
    assert_eq!(post(json!([{ "labels": { "alertname": "known" } }])).await, 200);
    for path in ["/api/v2/alerts", "/api/v2/alerts/groups", "/api/v2/alerts/plan"] {
        assert_eq!(ask(&router, &json!({ "path": path }), &[]).await.0, 503, "{path}");
    }
    let more_work = account.reserve_with_priority(3000);
    let resolved = json!({ "labels": { "alertname": "known" }, "endsAt": "2000-01-01T00:00:00Z" });
    assert_eq!(post(json!([resolved, { "labels": { "alertname": "new" } }])).await, 503);
    drop((other_work, more_work));
    assert_eq!(read_list(&router, "alerts").await, json!([]));
}

#[tokio::test]
async fn a_long_list_of_silences_is_complete() {
    let router = router();
    let silence = json!({
        "matchers": [{ "name": "alertname", "value": "a", "isRegex": false }],
        "startsAt": "2000-01-01T00:00:00Z",
        "endsAt": "2100-01-01T00:00:00Z",
        "createdBy": "me",
        "comment": "<".repeat(10_000),
    });
    let post = json!({ "path": "/api/v2/silences", "body": silence.to_string() });
    for _ in 0..10 {
        assert_eq!(ask(&router, &post, &[]).await.0, 200);
    }
    assert_eq!(read_list(&router, "silences").await.as_array().map(Vec::len), Some(10));
}
