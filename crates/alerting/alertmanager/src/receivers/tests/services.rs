//! What the recordings cannot show: wrong keys, tokens that expire, broken responses, and Pushover, whose URL is fixed.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use config::secrets::SecretTexts;
use config::{SecretSource, ValueSources};
use model::TimestampMs;
use serde_json::{Value, json};

use super::{PlainRenderer, run};
use crate::message::NotificationMessage;
use crate::receivers::{
    DeliveryVerdict, HttpExchange, HttpMessage, IntegrationConfig, OutgoingMessage, ReceiverInput, judge,
};

const JIRA: &str = "project: P, issue_type: Bug, summary: s, priority: p";

/// Reads a receiver with one integration. Its URLs are never asked: nothing is sent from this crate.
fn read(global: &str, integration: &str) -> Result<IntegrationConfig, String> {
    let text =
        format!("global: {{{global}}}\nroute: {{receiver: r}}\nreceivers: [{{name: r, {integration}}}]");
    let sources = ValueSources { base_dir: Path::new("/"), variable: &|_| None };
    let mut config = crate::file::parse(&text, sources).map_err(|error| error.to_string())?;
    Ok(config.receivers[0].integrations.remove(0))
}

fn firing() -> NotificationMessage {
    NotificationMessage::sample("r", TimestampMs(0), None)
}

/// Builds the requests for a message at a time, when the file `/secret` holds `secret`.
fn build(
    integration: &IntegrationConfig,
    message: &NotificationMessage,
    now_ms: i64,
    secret: &str,
) -> HttpExchange {
    let secrets = HashMap::from([(SecretSource::File(PathBuf::from("/secret")), secret.to_owned())]);
    let input = ReceiverInput {
        message,
        group_key: "{}:{}",
        idempotency_key: "key",
        sent_at: TimestampMs(now_ms),
        renderer: &PlainRenderer,
        secrets: &secrets,
        is_test: false,
    };
    let Ok(OutgoingMessage::Http(exchange)) = integration.target.build(&input) else {
        panic!("no request was built")
    };
    exchange
}

fn parse_body(request: &HttpMessage) -> Value {
    serde_json::from_slice(&request.body).expect("JSON")
}

#[test]
fn errors_name_their_key() {
    for (integration, expected) in [
        ("incidentio_configs: [{}]", "incidentio_configs[0]: one of url or url_file"),
        ("incidentio_configs: [{url: 'http://a', http_config: {}}]", "exactly one of alert_source_token"),
        (
            "incidentio_configs: [{url: 'http://a', alert_source_token: t, http_config: {bearer_token: t}}]",
            "exactly one of alert_source_token",
        ),
        ("jira_configs: [{}]", "jira_configs[0].api_url: missing: set it here, or jira_api_url in global"),
        ("jira_configs: [{}]", "jira_configs[0].project: missing"),
        ("jira_configs: [{}]", "jira_configs[0].issue_type: missing"),
        ("jira_configs: [{api_type: server}]", "jira_configs[0].api_type: must be auto"),
        ("jira_configs: [{summary: {text: a}}]", "jira_configs[0].summary.text: expected template"),
        ("jira_configs: [{fields: [a]}]", "jira_configs[0].fields: expected a mapping"),
        ("mattermost_configs: [{}]", "webhook_url is missing here and mattermost_webhook_url in global"),
        (
            "mattermost_configs: [{fields: [{title: a}]}]",
            "mattermost_configs[0].fields[0]: missing title or value",
        ),
        (
            "mattermost_configs: [{attachments: [{fields: [{titel: a}]}]}]",
            "attachments[0].fields[0].titel: unknown",
        ),
        ("mattermost_configs: [{priority: {ack: true}}]", "mattermost_configs[0].priority.ack: unknown key"),
        ("pushover_configs: [{token: t}]", "one of user_key or user_key_file"),
        ("pushover_configs: [{html: true, monospace: true}]", "at most one of monospace & html"),
        ("pushover_configs: [{retry: 30}]", "pushover_configs[0].retry: \"30\" is not a duration"),
        ("rocketchat_configs: [{token: t}]", "token_id is missing here and rocketchat_token_id in global"),
        ("victorops_configs: [{api_key: k}]", "victorops_configs[0].routing_key: missing"),
        ("victorops_configs: [{custom_fields: {entity_id: a}}]", "custom_fields.entity_id: is reserved"),
        ("webex_configs: [{room_id: r}]", "webex_configs[0]: http_config.authorization is missing"),
        ("wechat_configs: [{api_secret: s}]", "wechat_configs[0].corp_id: missing"),
        ("wechat_configs: [{message_type: image}]", "message_type: must be text or markdown"),
    ] {
        let error = read("", integration).expect_err(integration);
        assert!(error.contains(expected), "{expected}\nis not in\n{error}");
    }
}

#[test]
fn urls_and_secrets_come_from_global() {
    for (global, integration, expected) in [
        (
            "jira_api_url: 'https://a.atlassian.net/rest/api/2'",
            "jira_configs: [{project: P, issue_type: Bug}]",
            "https://a.atlassian.net/rest/api/3/search/jql",
        ),
        ("mattermost_webhook_url: 'http://a/hook'", "mattermost_configs: [{}]", "http://a/hook"),
        (
            "rocketchat_api_url: 'http://a', rocketchat_token: t, rocketchat_token_id: i",
            "rocketchat_configs: [{}]",
            "http://a/api/v1/chat.postMessage",
        ),
        (
            "victorops_api_url: 'http://a', victorops_api_key_file: secret",
            "victorops_configs: [{routing_key: team}]",
            "http://a/key/team",
        ),
        (
            "webex_api_url: 'http://a/b'",
            "webex_configs: [{room_id: r, http_config: {bearer_token: t}}]",
            "http://a/b",
        ),
        (
            "wechat_api_url: 'http://a', wechat_api_secret: s, wechat_api_corp_id: c",
            "wechat_configs: [{}]",
            "http://a/gettoken?corpid=c&corpsecret=s",
        ),
    ] {
        let exchange = build(&read(global, integration).expect(integration), &firing(), 0, "key\n");
        assert_eq!(exchange.requests[0].url.expose(), expected);
    }
}

#[test]
fn pushover_gets_a_form_and_is_not_retried_over_its_quota() {
    let keys = "user_key: u, token_file: secret, title: a&b, message: ' ', url: l, priority: '1', ttl: 1h, html: true";
    let pushover = read("", &format!("pushover_configs: [{{{keys}}}]")).expect("a valid file");
    let request = build(&pushover, &firing(), 0, "t\n").requests.remove(0);
    assert_eq!(request.url.path_and_query, "/1/messages.json");
    assert_eq!(request.headers, [("Content-Type", "application/x-www-form-urlencoded".to_owned())]);
    assert_eq!(
        String::from_utf8(request.body).expect("ASCII"),
        "title=a%26b&message=%28no+details%29&url=l&url_title=&priority=1&device=&sound=&token=t&user=u\
         &retry=60&expire=3600&ttl=3600&html=1"
    );
    assert!(matches!(
        judge(&*pushover.target, 429, "", b"", &SecretTexts::default()),
        DeliveryVerdict::Refused(_)
    ));
}

#[test]
fn an_error_with_status_200_is_a_refusal() {
    for (integration, accepted, refused) in [
        (
            "victorops_configs: [{api_key: k, routing_key: r}]",
            r#"{"result": "success"}"#,
            r#"{"result": "failure"}"#,
        ),
        ("pushover_configs: [{user_key: u, token: t}]", r#"{"status": 1}"#, r#"{"status": 0}"#),
    ] {
        let target = read("", integration).expect(integration).target;
        assert_eq!(
            judge(&*target, 200, "", accepted.as_bytes(), &SecretTexts::default()),
            DeliveryVerdict::Taken
        );
        assert!(matches!(
            judge(&*target, 200, "", refused.as_bytes(), &SecretTexts::default()),
            DeliveryVerdict::Refused(_)
        ));
    }
}

#[test]
fn wechat_keeps_its_token_while_it_is_valid() {
    let keys = "api_url: 'http://a', corp_id: c, api_secret_file: secret";
    let wechat = read("", &format!("wechat_configs: [{{{keys}}}]")).expect("a valid file");
    let asks_for_token = |now_ms: i64, secret: &str| {
        let mut paths = Vec::new();
        let sent = run(build(&wechat, &firing(), now_ms, secret), |request| {
            paths.push(request.url.path_and_query);
            json!({ "access_token": secret }).to_string()
        });
        assert_eq!(sent, Ok(()));
        assert_eq!(paths.pop(), Some(format!("/message/send?access_token={secret}")));
        !paths.is_empty()
    };
    assert!(asks_for_token(0, "old"));
    assert!(!asks_for_token(7_199_000, "old"));
    assert!(asks_for_token(7_200_000, "old"));
    assert!(asks_for_token(7_200_000, "new"));
    let expired = judge(
        &*wechat.target,
        200,
        "",
        br#"{"errcode": 42001, "errmsg": "expired"}"#,
        &SecretTexts::default(),
    );
    assert_eq!(expired, DeliveryVerdict::Busy("error 42001 from WeChat: expired".to_owned()));
    assert!(asks_for_token(7_200_000, "new"));
    let without_token = build(&wechat, &firing(), 0, "other").advance(b"{}").err();
    assert!(matches!(without_token, Some(DeliveryVerdict::Refused(_))), "{without_token:?}");
}

#[test]
fn jira_gets_no_issue_after_a_broken_search_and_a_missing_transition_is_named() {
    let text = format!("jira_configs: [{{{JIRA}, api_url: 'http://a', reopen_transition: Reopen}}]");
    let jira = read("", &text).expect("a valid file");
    for broken in ["", "{}", "<html>"] {
        let verdict = build(&jira, &firing(), 0, "").advance(broken.as_bytes()).err();
        assert!(matches!(verdict, Some(DeliveryVerdict::Busy(_))), "{broken}: {verdict:?}");
    }
    let response = json!({
        "issues": [{ "key": "P-1", "fields": { "status": { "statusCategory": { "key": "done" } } } }],
        "transitions": [{ "id": "1", "name": "To Do" }],
    });
    let reason = r#"issue "P-1" has no transition "Reopen", only ["To Do"]"#;
    let sent = run(build(&jira, &firing(), 0, ""), |_| response.to_string());
    assert_eq!(sent, Err(DeliveryVerdict::Refused(reason.to_owned())));
}

#[test]
fn version_3_of_jira_gets_a_plain_description_as_a_document() {
    let text = format!("jira_configs: [{{{JIRA}, api_url: 'http://a/rest/api/3', description: down}}]");
    let search = build(&read("", &text).expect("a valid file"), &firing(), 0, "");
    let create = search.advance(br#"{"issues": []}"#).expect("a list of issues");
    let paragraph = json!({ "type": "paragraph", "content": [{ "type": "text", "text": "down" }] });
    assert_eq!(
        parse_body(&create.requests[0])["fields"]["description"],
        json!({ "type": "doc", "version": 1, "content": [paragraph] })
    );
}

#[test]
fn a_shortened_message_to_incidentio_still_fires() {
    let mut message = firing();
    let resolved = NotificationMessage::sample("r", TimestampMs(0), Some(TimestampMs(1))).alerts.remove(0);
    message.alerts.extend(std::iter::repeat_n(resolved, 1499));
    message.alerts.reverse();
    for (alerts_max, listed) in [(1, 1..2), (0, 500..1500)] {
        let text = format!("incidentio_configs: [{{url: 'http://a', max_alerts: {alerts_max}}}]");
        let request = build(&read("", &text).expect("a valid file"), &message, 0, "").requests.remove(0);
        assert!(request.body.len() <= 512 << 10);
        let body = parse_body(&request);
        let count = body["alerts"].as_array().expect("a list").len();
        assert!(listed.contains(&count), "{count}");
        assert_eq!(body["truncatedAlerts"], 1500 - count);
        assert_eq!([&body["status"], &body["alerts"][0]["status"]], ["firing", "firing"]);
    }
}
