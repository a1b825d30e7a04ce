//! The whole role with a store in memory and a real receiver on loopback.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Request, StatusCode};
use axum::routing::post;
use serde_json::{Value, json};
use service::ServiceContext;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tower::ServiceExt;

use crate::{MemoryStore, NotifierConfig, NotifierRole, NotifierSetup};

/// Far above what a notification takes here, for busy machines.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What a receiver received: the idempotency key, and the message.
type Got = (String, Value);

/// Serves a webhook that fails `failures` times before it accepts anything.
async fn receiver(failures: u32) -> (String, mpsc::UnboundedReceiver<Got>) {
    let (sender, got) = mpsc::unbounded_channel();
    let left = Arc::new(AtomicU32::new(failures));
    let take = move |headers: HeaderMap, body: Bytes| async move {
        let key = headers["idempotency-key"].to_str().expect("a text").to_owned();
        sender.send((key, serde_json::from_slice(&body).expect("JSON"))).expect("the test listens");
        let fails = left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
        if fails { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
    tokio::spawn(async move { axum::serve(listener, Router::new().route("/", post(take))).await });
    (url, got)
}

fn setup(url: &str) -> NotifierSetup {
    let text = format!(
        r#"
route: {{receiver: a, group_by: [alertname], group_wait: 100ms, group_interval: 2s, labels: {{team: "{{{{ .Status }}}}"}}}}
receivers: [{{name: a, webhook_configs: [{{url: "{url}"}}]}}]
"#
    );
    let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
    let config = alertmanager::file::parse(&text, sources).expect("a valid file");
    NotifierSetup::new(config, &[]).expect("valid templates")
}

async fn post_alert(router: &Router, ends_at: &str) {
    let alert =
        json!([{ "labels": { "alertname": "a" }, "endsAt": ends_at, "startsAt": "2026-01-01T00:00:00Z" }]);
    let request = Request::post("/api/v2/alerts").header("Content-Type", "application/json");
    let request = request.body(Body::from(alert.to_string())).expect("a request");
    let response = router.clone().oneshot(request).await.expect("an answer");
    assert_eq!(response.status(), StatusCode::OK);
}

async fn next(got: &mut mpsc::UnboundedReceiver<Got>) -> Got {
    tokio::time::timeout(TIMEOUT, got.recv())
        .await
        .expect("a notification in time")
        .expect("the server lives")
}

#[tokio::test]
async fn a_receiver_that_fails_is_told_once_when_it_works() {
    let (url, mut got) = receiver(1).await;
    let context = ServiceContext::new("test");
    let notifier =
        NotifierRole::new(NotifierConfig::default(), &context, Arc::new(MemoryStore::default()), setup(&url));
    let router = notifier.http_routes().into_router();
    notifier.start();
    post_alert(&router, "2100-01-01T00:00:00Z").await;
    let first = next(&mut got).await;
    let second = next(&mut got).await;
    assert_eq!(first, second, "the same is sent again, under the same key");
    assert_eq!([&first.1["status"], &first.1["routeLabels"]["team"]], ["firing", "firing"]);
    post_alert(&router, "2026-02-01T00:00:00Z").await;
    let last = next(&mut got).await;
    assert_eq!(last.1["status"], "resolved", "nothing else was told in between");
    assert_ne!(last.0, first.0);
    context.stop(TIMEOUT).await;
    assert!(got.try_recv().is_err());
}
