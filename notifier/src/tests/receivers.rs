//! The whole role with receivers on loopback that hang, limit the rate or the size, or get a template that fails.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{Method, Request, StatusCode, Uri};
use axum::response::IntoResponse;
use serde_json::{Value, json};
use service::ServiceContext;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tower::ServiceExt;

use crate::{MemoryStore, NotifierConfig, NotifierRole, NotifierSetup};

/// It only ends hangs. PagerDuty's largest message takes a debug build seconds, and far longer on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);

/// A notifier, and the server that `URL` stands for in its receivers. `/hang` never answers, `/limit` answers 429 except for the
/// channel `#free`, and `/gone` 404. `/discord` answers 429 as Discord does to a URL without a version.
struct TestedNotifier {
    context: ServiceContext,
    api: Router,
    /// The path and body of each request but those that hang, and those that only look something up.
    got: mpsc::UnboundedReceiver<(String, Bytes)>,
    _role: NotifierRole,
}

/// A receiver `r` with some integrations, and a group for each alert name. That of `Fast` has a step every second.
fn setup(integrations: &str, templates: &str) -> NotifierSetup {
    let fast = "{matchers: [alertname=Fast], group_interval: 1s}";
    let text = format!(
        "{{route: {{receiver: r, group_by: [alertname], group_wait: 0s, routes: [{fast}]}}, receivers: [{{name: r, {integrations}}}]}}"
    );
    let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
    let config = alertmanager::file::parse(&text, sources).expect("a valid file");
    NotifierSetup::new(config, &[("own.tmpl".to_owned(), templates.to_owned())]).expect("valid templates")
}

/// Answers what WeChat and Jira are asked before a notification. The Jira at `/closed` has a closed issue for every group.
/// So has that at `/locked`, which refuses to edit it.
fn look_up(method: &Method, path: &str) -> Option<Value> {
    let closed = json!({ "key": "P-1", "fields": { "status": { "statusCategory": { "key": "done" } } } });
    match (method.as_str(), path) {
        ("GET", "/gettoken") => Some(json!({ "access_token": "t" })),
        ("POST", "/search") => Some(json!({ "issues": [] })),
        ("POST", "/closed/search" | "/locked/search") => Some(json!({ "issues": [closed] })),
        ("GET", "/closed/issue/P-1/transitions" | "/locked/issue/P-1/transitions") => {
            Some(json!({ "transitions": [{ "id": "7", "name": "Reopen" }] }))
        }
        _ => None,
    }
}

impl TestedNotifier {
    async fn start(integrations: &str, templates: &str) -> Self {
        let (sender, got) = mpsc::unbounded_channel();
        let take = move |method: Method, uri: Uri, body: Bytes| async move {
            if uri.path() == "/hang" {
                std::future::pending::<()>().await;
            }
            if let Some(found) = look_up(&method, uri.path()) {
                return found.to_string().into_response();
            }
            let is_free = String::from_utf8_lossy(&body).contains("#free");
            drop(sender.send((uri.path().to_owned(), body)));
            match uri.path() {
                "/limit" if !is_free => {
                    (StatusCode::TOO_MANY_REQUESTS, [("Retry-After", "300")]).into_response()
                }
                "/discord" => {
                    let headers = [("Retry-After", "1500"), ("X-RateLimit-Reset-After", "2")];
                    (StatusCode::TOO_MANY_REQUESTS, headers).into_response()
                }
                "/gone" | "/locked/issue/P-1" => StatusCode::NOT_FOUND.into_response(),
                "/api/v1/chat.postMessage" => r#"{"success": true}"#.into_response(),
                "/message/send" => r#"{"errcode": 0}"#.into_response(),
                _ => "ok".into_response(),
            }
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(take)).await });
        let context = ServiceContext::new("test");
        let setup = setup(&integrations.replace("URL", &url), templates);
        let role =
            NotifierRole::new(NotifierConfig::default(), &context, Arc::new(MemoryStore::default()), setup);
        role.start();
        Self { context, api: role.http_routes().into_router(), got, _role: role }
    }

    async fn post(&self, alerts: impl IntoIterator<Item = Value>) {
        let request = Request::post("/api/v2/alerts").header("Content-Type", "application/json");
        let request = request.body(Body::from(Value::from_iter(alerts).to_string())).expect("a request");
        assert_eq!(self.api.clone().oneshot(request).await.expect("an answer").status(), StatusCode::OK);
    }

    async fn next(&mut self) -> (String, String) {
        let next = tokio::time::timeout(TIMEOUT, self.got.recv()).await.expect("a notification in time");
        let (path, body) = next.expect("the server lives");
        (path, String::from_utf8(body.into()).expect("UTF-8"))
    }

    /// Waits until the plan shows something under a key of a group, and returns that.
    async fn planned(&self, group: usize, key: &str) -> Value {
        let displayed = async {
            loop {
                let request = Request::get("/api/v2/alerts/plan").body(Body::empty()).expect("a request");
                let body = self.api.clone().oneshot(request).await.expect("an answer").into_body();
                let body = axum::body::to_bytes(body, usize::MAX).await.expect("a body");
                let plan: Value = serde_json::from_slice(&body).expect("JSON");
                if let Some(first) = plan["groups"][group][key].get(0) {
                    return first.clone();
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, displayed).await.expect("the plan shows it in time")
    }

    fn metric(&self, series: &str) -> f64 {
        self.find_metric(series).unwrap_or_else(|| panic!("no {series}"))
    }

    fn find_metric(&self, series: &str) -> Option<f64> {
        let text = self.context.metrics().encode();
        text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }

    /// Waits until a series has at least this value.
    async fn reaches(&self, series: &str, value: f64) {
        let reached = async {
            while self.find_metric(series).is_none_or(|found| found < value) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, reached)
            .await
            .unwrap_or_else(|_| panic!("{series} stays below {value}"));
    }
}

fn alert(name: &str) -> Value {
    json!({ "labels": { "alertname": name } })
}

/// Alerts of one group, each with a description of this many bytes.
fn pods(count: usize, bytes: usize) -> impl Iterator<Item = Value> {
    (0..count).map(move |pod| {
        let annotations = json!({ "description": format!("{pod} {}", "a & ".repeat(bytes / 4)) });
        json!({ "labels": { "alertname": "PodDown", "pod": format!("p{pod}") }, "annotations": annotations })
    })
}

#[tokio::test]
async fn an_integration_that_hangs_delays_no_other() {
    let integrations = "webhook_configs: [{url: URL/hang, timeout: 1h}, {url: URL/well}]";
    let mut tested = TestedNotifier::start(integrations, "").await;
    tested.post((0..100).map(|group| alert(&format!("a{group}")))).await;
    for _ in 0..100 {
        tested.next().await;
    }
    tested.post([alert("z")]).await;
    assert!(tested.next().await.1.contains(r#""alertname":"z""#));
    let failure = tested.planned(100, "failures").await;
    assert_eq!(failure["integration"], "webhook[0]");
    let expected = "waiting for a failing integration (101 undelivered): no answer for";
    assert!(failure["reason"].as_str().is_some_and(|reason| reason.starts_with(expected)), "{failure}");
    let delay = |index| {
        let labels = format!(r#"receiver="r",integration="webhook",index="{index}""#);
        tested.metric(&format!("norn_alertmanager_delivery_delay_seconds{{{labels}}}"))
    };
    assert!(delay(0) >= 5.0);
    assert_eq!(delay(1), 0.0);
}

#[tokio::test]
async fn retry_after_holds_back_no_other_channel() {
    for integrations in [
        "slack_configs: [{api_url: URL/limit, channel: '#{{ .GroupLabels.alertname }}'}]",
        "mattermost_configs: [{webhook_url: URL/limit, channel: '#{{ .GroupLabels.alertname }}'}]",
        "webhook_configs: [{url: 'URL/limit?to={{ .GroupLabels.alertname }}'}]",
        "pagerduty_configs: [{url: URL/limit, routing_key: '{{ .GroupLabels.alertname }}'}]",
    ] {
        let mut tested = TestedNotifier::start(integrations, "").await;
        tested.post([alert("busy")]).await;
        tested.next().await;
        tested.planned(0, "failures").await;
        tested.post([alert("free")]).await;
        assert!(tested.next().await.1.contains("free"), "{integrations}");
    }
}

#[tokio::test]
async fn the_pause_of_discord_is_not_read_from_a_header_in_milliseconds() {
    let mut tested = TestedNotifier::start("discord_configs: [{webhook_url: URL/discord}]", "").await;
    tested.post([alert("a")]).await;
    assert_eq!(tested.next().await, tested.next().await);
}

#[tokio::test]
async fn retry_after_holds_back_other_groups_too() {
    let mut tested = TestedNotifier::start("slack_configs: [{api_url: URL/limit}]", "").await;
    tested.post([alert("a")]).await;
    tested.next().await;
    tested.planned(0, "failures").await;
    tested.post([alert("b")]).await;
    let undelivered =
        r#"norn_alertmanager_undelivered_notifications{receiver="r",integration="slack",index="0"}"#;
    tested.reaches(undelivered, 2.0).await;
    let failure = tested.planned(1, "failures").await;
    let again_at: jiff::Timestamp =
        failure["nextAttemptAt"].as_str().expect("a text").parse().expect("a time");
    assert!(again_at.as_millisecond() > model::TimestampMs::now().0 + 200_000, "{failure}");
    assert!(tested.got.try_recv().is_err());
}

#[tokio::test]
async fn a_notification_fails_when_it_is_refused_or_replaced_and_not_at_each_attempt() {
    let integrations = "slack_configs: [{api_url: URL/limit}], webhook_configs: [{url: URL/gone}]";
    let tested = TestedNotifier::start(integrations, "").await;
    let failed = |kind| {
        format!(r#"alertmanager_notifications_failed_total{{integration="{kind}",reason="clientError"}}"#)
    };
    tested.post([alert("Slow")]).await;
    tested.reaches(r#"alertmanager_notification_requests_failed_total{integration="slack"}"#, 1.0).await;
    tested.reaches(&failed("webhook"), 1.0).await;
    assert_eq!(tested.metric(r#"alertmanager_notifications_total{integration="webhook"}"#), 1.0);
    assert_eq!(tested.metric(&failed("slack")), 0.0);
    tested.post([alert("Fast")]).await;
    tested.reaches(&failed("slack"), 1.0).await;
    assert_eq!(tested.metric(r#"alertmanager_notification_requests_total{integration="slack"}"#), 1.0);
}

#[tokio::test]
async fn requests_that_depend_on_responses_are_one_attempt() {
    let jira =
        "api_url: URL/closed, project: P, issue_type: Bug, reopen_transition: Reopen, reopen_duration: 1h";
    let mut tested = TestedNotifier::start(&format!("jira_configs: [{{{jira}}}]"), "").await;
    tested.post([alert("Down")]).await;
    let (path, body) = tested.next().await;
    assert!(path == "/closed/issue/P-1" && body.contains("[FIRING:1] Down"), "{path}: {body}");
    let (path, body) = tested.next().await;
    assert_eq!(
        [path.as_str(), body.trim()],
        ["/closed/issue/P-1/transitions", r#"{"transition":{"id":"7"}}"#]
    );
    tested.reaches(r#"alertmanager_notifications_total{integration="jira"}"#, 1.0).await;
    assert_eq!(tested.metric(r#"alertmanager_notification_requests_total{integration="jira"}"#), 1.0);
    assert_eq!(tested.metric(r#"alertmanager_notification_requests_failed_total{integration="jira"}"#), 0.0);
}

#[tokio::test]
async fn a_refused_update_is_reported_and_the_issue_is_still_reopened() {
    let jira =
        "api_url: URL/locked, project: P, issue_type: Bug, reopen_transition: Reopen, reopen_duration: 1h";
    let mut tested = TestedNotifier::start(&format!("jira_configs: [{{{jira}}}]"), "").await;
    tested.post([alert("Down")]).await;
    assert_eq!(tested.next().await.0, "/locked/issue/P-1");
    assert_eq!(tested.next().await.0, "/locked/issue/P-1/transitions");
    tested.reaches(r#"alertmanager_notification_requests_failed_total{integration="jira"}"#, 1.0).await;
}

#[tokio::test]
async fn a_template_that_fails_is_replaced_by_its_default() {
    let integrations = r#"
        slack_configs: [{api_url: URL/slack, channel: ops, text: BAD, fields: [{title: t, value: BAD}]}],
        msteams_configs: [{webhook_url: URL/msteams, text: BAD}],
        msteamsv2_configs: [{webhook_url: URL/msteamsv2, text: BAD}],
        telegram_configs: [{api_url: URL, bot_token: t, chat_id: 1, parse_mode: MarkdownV2, message: BAD}],
        discord_configs: [{webhook_url: URL/discord, message: BAD}],
        pagerduty_configs: [{url: URL/pagerduty, routing_key: k, severity: BAD, details: {own: BAD}}],
        opsgenie_configs: [{api_url: URL, api_key: k, description: BAD, responders: [{name: BAD, type: team}]}],
        jira_configs: [{api_url: URL, project: P, issue_type: Bug, description: BAD, labels: [BAD], fields: {own: BAD}}],
        mattermost_configs: [{webhook_url: URL/mattermost, text: BAD}],
        rocketchat_configs: [{api_url: URL, token: t, token_id: i, text: BAD}],
        victorops_configs: [{api_url: URL, api_key: k, routing_key: r, state_message: BAD, message_type: BAD}],
        webex_configs: [{api_url: URL/webex, room_id: r, http_config: {bearer_token: t}, message: BAD}],
        wechat_configs: [{api_url: URL, api_secret: s, corp_id: c, message: BAD}],
        webhook_configs: [{url: URL/webhook, payload: {a: BAD}}]"#;
    let broken_subject = r#"{{ define "__subject" }}{{ .Nosuch }}{{ end }}"#;
    let mut tested =
        TestedNotifier::start(&integrations.replace("BAD", "'{{ .Nosuch }}'"), broken_subject).await;
    tested.post([alert("Down")]).await;
    for _ in 0..14 {
        let (path, body) = tested.next().await;
        let expected: &[&str] = match path.as_str() {
            "/slack" => &["[FIRING:1] Down", "alertname = Down", r#""channel":"ops""#],
            "/pagerduty" => &["[FIRING:1] Down", r#""severity":"error""#, r#""num_firing":1"#],
            "/webhook" => &[r#""groupKey""#],
            "/bott/sendMessage" | "/webex" | "/message/send" => &["alertname = Down"],
            "/k/r" => &["[FIRING:1] Down", "alertname = Down", r#""message_type":"CRITICAL""#],
            _ => &["[FIRING:1] Down", "alertname = Down"],
        };
        assert!(expected.iter().all(|part| body.contains(part)), "{path}: {body}");
        assert!(!body.contains("MarkdownV2"), "the default text is not escaped for it");
    }
    let error = tested.planned(0, "templateErrors").await;
    assert!(error["error"].as_str().is_some_and(|error| error.contains("field Nosuch")), "{error}");
    let (kind, _) = error["integration"].as_str().and_then(|name| name.split_once('[')).expect("a name");
    let labels = format!(r#"receiver="r",integration="{kind}",index="0""#);
    assert_eq!(tested.metric(&format!("norn_alertmanager_template_failures_total{{{labels}}}")), 1.0);
}

#[tokio::test]
async fn large_groups_fit_and_say_how_many_alerts_are_left_out() {
    let integrations = r#"
        slack_configs: [{api_url: URL/slack, text: '{{ template "__dense_alerts" . }}'}],
        msteams_configs: [{webhook_url: URL/msteams}],
        msteamsv2_configs: [{webhook_url: URL/msteamsv2}],
        telegram_configs: [{api_url: URL, bot_token: t, chat_id: 1}],
        discord_configs: [{webhook_url: URL/discord}],
        pagerduty_configs: [{url: URL/pagerduty, routing_key: k}],
        jira_configs: [{api_url: URL, project: P, issue_type: Bug}],
        mattermost_configs: [{webhook_url: URL/mattermost}],
        rocketchat_configs: [{api_url: URL, token: t, token_id: i, text: '{{ template "__dense_alerts" . }}'}],
        victorops_configs: [{api_url: URL, api_key: k, routing_key: r}],
        webex_configs: [{api_url: URL/webex, room_id: r, http_config: {bearer_token: t}}],
        wechat_configs: [{api_url: URL, api_secret: s, corp_id: c}],
        opsgenie_configs: [{api_url: URL, api_key: k}]"#;
    // One at a time, since on a busy machine all renderings together outlast the timeout of an attempt.
    for integration in integrations.trim().lines() {
        let mut tested = TestedNotifier::start(integration.trim().trim_end_matches(','), "").await;
        // Together they are also more than a template may write.
        tested.post(pods(1100, 1000)).await;
        let (path, body) = tested.next().await;
        let (pointer, limit) = match path.as_str() {
            "/slack" => ("/attachments/0/text", 8000),
            "/bott/sendMessage" => ("/text", 4096),
            "/discord" => ("/embeds/0/description", 4096),
            "/v2/alerts" => ("/description", 15_000),
            "/pagerduty" => ("", 512_000),
            "/issue" => ("/fields/description", 32_767),
            "/mattermost" => ("/attachments/0/text", 16_383),
            // JSON writes each `&` in six bytes.
            "/api/v1/chat.postMessage" => ("", 21_000),
            "/k/r" => ("/state_message", 20_480),
            "/webex" => ("/markdown", 7439),
            "/message/send" => ("/text/content", 2048),
            _ => ("", 28_000),
        };
        let message: Value = serde_json::from_str(&body).expect("JSON");
        let text = message.pointer(pointer).and_then(Value::as_str).unwrap_or(&body);
        assert!((limit / 2..=limit).contains(&text.len()), "{path}: {} bytes", text.len());
        let left_out = 1100 - text.matches("description").count();
        assert!(text.contains(&format!("{left_out} of 1100 alerts left out")), "{path}: {left_out}");
        let count = if path == "/pagerduty" { r#""num_firing":1100"# } else { "[FIRING:1100]" };
        let has_title = !["/bott/sendMessage", "/webex", "/message/send"].contains(&path.as_str());
        assert!(body.contains(count) || !has_title, "{path}");
        // Otherwise it goes on planning and retrying, on the thread of the next one.
        tested.context.shutdown().cancel();
    }
}

#[tokio::test]
async fn an_alert_that_is_too_large_by_itself_is_cut() {
    let message = "'{{ range .Alerts }}<b>{{ .Annotations.description }}</b>{{ end }}'";
    let integrations =
        format!("telegram_configs: [{{api_url: URL, bot_token: t, chat_id: 1, message: {message}}}]");
    let mut tested = TestedNotifier::start(&integrations, "").await;
    tested.post(pods(2, 5000)).await;
    let message: Value = serde_json::from_str(&tested.next().await.1).expect("JSON");
    let text = message["text"].as_str().expect("a text");
    assert!(text.starts_with("0 a &amp; ") && text.chars().count() <= 4096, "{text}");
    assert!(text.ends_with("…\n\n1 of 2 alerts left out to fit the size limit"), "{text}");
}

/// Accepts one mail, and returns the commands that came before its content or before the client left.
async fn relay(listener: TcpListener, greeting: &str) -> Vec<String> {
    let (stream, _) = listener.accept().await.expect("a connection");
    let (reader, mut writer) = stream.into_split();
    let mut lines = BufReader::new(reader).lines();
    let mut commands = Vec::new();
    let mut response = "220 relay";
    loop {
        writer.write_all(format!("{response}\r\n").as_bytes()).await.expect("the client listens");
        let Some(line) = lines.next_line().await.expect("a line") else { return commands };
        response = match &line[..4] {
            "EHLO" => greeting,
            "AUTH" => "235 welcome",
            "DATA" => {
                writer.write_all(b"354 go on\r\n").await.expect("the client listens");
                while lines.next_line().await.expect("a line").expect("the mail ends") != "." {}
                "250 queued"
            }
            "QUIT" => return commands,
            _ => "250 ok",
        };
        commands.push(line);
    }
}

#[tokio::test]
async fn mail_authenticates_only_where_the_relay_offers_it() {
    for (greeting, identity, login) in [
        ("250 relay", "i", None),
        ("250-relay\r\n250 AUTH PLAIN", "", Some("AUTH PLAIN AHUAcA==")),
        ("250-relay\r\n250 AUTH PLAIN", "i", Some("AUTH PLAIN aQB1AHA=")),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let integrations = format!(
            "email_configs: [{{smarthost: '{}', require_tls: false, auth_identity: '{identity}', auth_username: u, auth_password: p, from: n@x, {}}}]",
            listener.local_addr().expect("it is bound"),
            "to: 'a@x (on call),,b@x,{{ .CommonLabels.owner }}', html: '{{ .Nosuch }}'",
        );
        let tested = TestedNotifier::start(&integrations, "").await;
        tested.post([alert("Down")]).await;
        let commands =
            tokio::time::timeout(TIMEOUT, relay(listener, greeting)).await.expect("a mail in time");
        let envelope = ["MAIL FROM:<n@x>", "RCPT TO:<a@x>", "RCPT TO:<b@x>", "DATA"];
        assert_eq!(commands[1..], login.into_iter().chain(envelope).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_relay_without_tls_gets_neither_password_nor_mail() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let integrations = format!(
        "email_configs: [{{smarthost: '{}', auth_username: u, auth_password: p, from: n@x, to: a@x}}]",
        listener.local_addr().expect("it is bound"),
    );
    let tested = TestedNotifier::start(&integrations, "").await;
    tested.post([alert("Down")]).await;
    let talk = relay(listener, "250-relay\r\n250 AUTH PLAIN");
    assert_eq!(tokio::time::timeout(TIMEOUT, talk).await.expect("an attempt in time"), ["EHLO localhost"]);
}

#[test]
fn samples_tell_errors_from_missing_labels() {
    let slack = |keys: &str| format!("slack_configs: [{{api_url_file: /absent, {keys}}}]");
    let email = |keys: &str| format!("email_configs: [{{smarthost: '127.0.0.1:25', from: n@x, {keys}}}]");
    let when_resolved = "text: '{{ range .Alerts.Resolved }}{{ .EndAt }}{{ end }}'";
    for (integrations, errors, warnings) in [
        (slack("text: '{{ range .Alerts }}{{ .StartsAt.Local }}{{ end }}'"), 0, 0),
        (slack("text: '{{ .Labels.job }}'"), 1, 0),
        (slack(r#"fields: [{title: a, value: '{{ template "nosuch" . }}'}]"#), 1, 0),
        (slack("title: '{{ slice .CommonLabels.commit 0 7 }}'"), 0, 1),
        (slack(when_resolved), 0, 0),
        (slack(&format!("send_resolved: true, {when_resolved}")), 1, 0),
        (email("to: '{{ .CommonLabels.owner }}'"), 0, 0),
        (email("to: '{{ .CommonLabels.owner }}', html: '{{ .Nosuch }}'"), 1, 0),
        (email("to: nobody"), 1, 0),
        ("pushover_configs: [{user_key: u, token_file: /absent, html: true}]".to_owned(), 0, 0),
        ("pushover_configs: [{user_key: u, token: t, sound: '{{ .Nosuch }}'}]".to_owned(), 1, 0),
    ] {
        let found = setup(&integrations, "").render_samples();
        assert_eq!(
            (found.errors.len(), found.warnings.len()),
            (errors, warnings),
            "{integrations}: {found:?}"
        );
    }
}
