//! Trials of configurations. Only a server on loopback is sent anything.

use std::path::Path;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;

fn make_setup(text: &str) -> Arc<NotifierSetup> {
    let sources = config::ValueSources { base_dir: Path::new(""), variable: &|_| None };
    let config = alertmanager::file::parse(text, sources).expect("a valid file");
    Arc::new(NotifierSetup::new(config, &[]).expect("valid templates"))
}

fn with_integrations(integrations: &str) -> Arc<NotifierSetup> {
    make_setup(&format!(
        "{{route: {{receiver: r, group_by: [alertname]}}, receivers: [{{name: r, {integrations}}}]}}"
    ))
}

/// Returns an alert that begins on a Thursday.
fn make_alert() -> TrialAlert {
    let labels = LabelSet::from_pairs([("alertname", "DiskFull"), ("team", "db")]);
    TrialAlert { labels, annotations: BTreeMap::new(), at: TimestampMs(1000), is_resolved: false }
}

#[tokio::test]
async fn it_finds_the_receivers_and_what_mutes_the_alert() {
    let setup = make_setup(
        "
route:
  receiver: default
  routes:
    - {matchers: [team=db], receiver: chat, continue: true, mute_time_intervals: [weekend]}
    - {matchers: [team=db], receiver: pager, active_time_intervals: [weekend], group_by: [team]}
receivers: [{name: default}, {name: chat}, {name: pager}]
time_intervals: [{name: weekend, time_intervals: [{weekdays: [saturday, sunday]}]}]
inhibit_rules:
  - {source_matchers: [alertname=Outage], target_matchers: [team=web]}
  - {source_matchers: [alertname=Outage], target_matchers: [alertname=DiskFull], equal: [team]}
",
    );
    let alert = make_alert();
    let groups = setup.try_routes(&alert, "", TrialMode::Render).await;
    let found: Vec<_> =
        groups.iter().map(|group| (group.receiver.as_str(), group.muted_by.join(","))).collect();
    assert_eq!(found, [("chat", String::new()), ("pager", "weekend".to_owned())]);
    for (team, inhibits) in [("db", true), ("web", false)] {
        let outage = LabelSet::from_pairs([("alertname", "Outage"), ("team", team)]);
        let source = r#"{alertname="Outage",team="db"}"#.to_owned();
        let expected = TrialInhibition { index: 1, source, firing: inhibits.then(|| outage.clone()) };
        assert_eq!(setup.try_inhibitions(&alert.labels, vec![outage]), [expected]);
    }
}

#[tokio::test]
async fn every_kind_of_receiver_shows_its_message_without_secrets() {
    let integrations = r#"
        webhook_configs: [{url: 'URL/MARKER'}, {url_file: absent}],
        email_configs: [{to: a@example.org, from: b@example.org, smarthost: '127.0.0.1:1', auth_username: u, auth_password: MARKER}],
        pagerduty_configs: [{url: 'URL/', routing_key: 'MARKER<"'}, {url: 'URL/', service_key: '{{ if .Status }}MARKER{{ end }}'}],
        opsgenie_configs: [{api_url: 'URL/', api_key: MARKER}],
        slack_configs: [{api_url: 'URL/MARKER'}],
        telegram_configs: [{api_url: 'URL/', bot_token: MARKER, chat_id: 1}],
        discord_configs: [{webhook_url: 'URL/MARKER'}],
        msteams_configs: [{webhook_url: 'URL/MARKER'}],
        msteamsv2_configs: [{webhook_url: 'URL/MARKER'}],
        sns_configs: [{api_url: 'URL/', topic_arn: 'arn:aws:sns:eu-west-1:1:a', sigv4: {region: eu-west-1, access_key: a, secret_key: MARKER}}],
        incidentio_configs: [{url: 'URL/', alert_source_token: MARKER}],
        jira_configs: [{api_url: 'URL/', project: P, issue_type: Bug, http_config: {basic_auth: {username: u, password: MARKER}}}],
        mattermost_configs: [{webhook_url: 'URL/MARKER'}],
        pushover_configs: [{token: 'MARKER &ü', user_key: MARKER}],
        rocketchat_configs: [{api_url: 'URL/', token: MARKER, token_id: MARKER}],
        victorops_configs: [{api_url: 'URL/', api_key: MARKER, routing_key: k}],
        webex_configs: [{api_url: 'URL/', room_id: r, http_config: {authorization: {credentials: MARKER}}}],
        wechat_configs: [{api_url: 'URL/', api_secret: MARKER, corp_id: c}]"#;
    let setup = with_integrations(&integrations.replace("URL", "http://127.0.0.1:1"));
    let groups = setup.try_routes(&make_alert(), "http://norn", TrialMode::Render).await;
    assert_eq!(groups[0].deliveries.len(), 20);
    for delivery in &groups[0].deliveries {
        let shown = format!("{delivery:?}");
        assert!(delivery.errors.is_empty() && delivery.answer.is_none(), "{shown}");
        assert!(
            shown.contains("DiskFull") && !shown.contains("MARKER") && !shown.contains("TEST"),
            "{shown}"
        );
    }
}

#[tokio::test]
async fn a_sent_message_is_marked_and_has_an_incident_of_its_own() {
    let (sender, mut got) = mpsc::unbounded_channel();
    let take = move |uri: Uri, body: String| async move {
        sender.send(serde_json::from_str::<Value>(&body).expect("JSON")).expect("the test listens");
        let status = if uri.path().starts_with("/gone") { StatusCode::NOT_FOUND } else { StatusCode::OK };
        (status, format!("seen at {uri}"))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(take)).await });
    let setup = with_integrations(&format!(
        "webhook_configs: [{{url: '{url}/MARKER'}}, {{url: '{url}/gone/MARKER', send_resolved: false}}]"
    ));
    setup.try_routes(&make_alert(), "", TrialMode::Render).await;
    assert!(got.try_recv().is_err(), "nothing is sent unasked");

    let groups = setup.try_routes(&make_alert(), "", TrialMode::Send).await;
    let [taken, refused] = &groups[0].deliveries[..] else { panic!("{groups:?}") };
    assert_eq!(taken.answer.as_deref(), Some("seen at <secret>"));
    assert_eq!(refused.errors, ["unexpected status code 404: seen at <secret>"]);
    let firing = got.try_recv().expect("a message");
    assert_eq!(firing["groupKey"], r#"{}:{alertname="DiskFull"}:test"#);
    assert_eq!(firing["commonAnnotations"]["summary"], "TEST: ");
    assert_eq!(firing["alerts"][0]["labels"][TEST_LABEL], "true");
    got.try_recv().expect("the refused one");

    setup.try_routes(&TrialAlert { is_resolved: true, ..make_alert() }, "", TrialMode::Send).await;
    let resolved = got.try_recv().expect("a message");
    assert_eq!((resolved["status"].as_str(), &resolved["groupKey"]), (Some("resolved"), &firing["groupKey"]));
    assert!(got.try_recv().is_err(), "the second integration wants no resolutions");
}

#[tokio::test]
async fn a_test_says_so_with_any_template_and_shows_no_credentials_that_a_service_quotes() {
    let quote = |headers: HeaderMap| async move { (StatusCode::UNAUTHORIZED, format!("{headers:?}")) };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(quote)).await });
    let integrations = r##"
        slack_configs: [{api_url: 'URL/s', title: down, channel: '#{{ .CommonLabels.alertname }}', http_config: {http_headers: {X-Key: {secrets: [MARKER]}}}}],
        pagerduty_configs: [{url: 'URL/', routing_key: k, description: down, http_config: {basic_auth: {username: u, password: MARKER}}}],
        opsgenie_configs: [{api_url: 'URL/', api_key: '"MARKER"', message: down}],
        rocketchat_configs: [{api_url: 'URL/', token: MARKER, token_id: MARKER, title: down}],
        webex_configs: [{api_url: 'URL/', room_id: r, message: down, http_config: {authorization: {credentials: MARKER}}}]"##;
    let setup = with_integrations(&integrations.replace("URL", &url));
    let groups = setup.try_routes(&make_alert(), "", TrialMode::Send).await;
    assert_eq!(groups[0].deliveries.len(), 5);
    for delivery in &groups[0].deliveries {
        let shown = format!("{delivery:?}");
        assert!(shown.contains("TEST: down") && shown.contains("401"), "{shown}");
        // The second is `u:MARKER` in base64.
        assert!(!shown.contains("MARKER") && !shown.contains("dTpNQVJLRVI"), "{shown}");
    }
    assert!(format!("{groups:?}").contains("#DiskFull"), "the channel is that of the real alert");
}
