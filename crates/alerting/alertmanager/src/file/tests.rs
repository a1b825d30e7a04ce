//! Whole files: their parsed contents, and the messages for their errors.

use std::path::Path;

use config::YamlTree;

use super::*;

fn read(text: &str) -> Result<AlertmanagerConfig, String> {
    let sources = ValueSources { base_dir: Path::new("/etc/norn"), variable: &|_| None };
    parse(text, sources).map_err(|error| error.to_string())
}

/// A file with every part, and what Alertmanager 0.33 shows of it.
const FULL: &str = include_str!("../../tests/file/full.yml");
const FULL_REDACTED: &str = include_str!("../../tests/file/full.shown.yml");

#[test]
fn it_is_shown_as_alertmanager_shows_it() {
    let config = read(FULL).expect("a valid file");
    let ours = YamlTree::from_yaml(&config.redacted);
    // Blank keys, and those that Norn does not support, are not shown.
    let left_out = ["url_file: \"\"", "update_message"];
    let theirs =
        FULL_REDACTED.split_inclusive('\n').filter(|line| !left_out.iter().any(|key| line.contains(key)));
    let theirs = YamlTree::from_yaml(&theirs.collect::<String>());
    assert!(ours.is_some());
    assert_eq!(ours, theirs, "{}", config.redacted);
}

#[test]
fn what_is_shown_reads_again() {
    let redacted = read(FULL).expect("a valid file").redacted.replace("<secret>", "http://a");
    let again = read(&redacted).expect("what is shown is a file");
    assert_eq!(
        YamlTree::from_yaml(&again.redacted.replace("<secret>", "http://a")),
        YamlTree::from_yaml(&redacted)
    );
}

#[test]
fn no_key_shows_its_secret() {
    // Not a valid file: many of these keys exclude one another.
    let text = "
global:
  http_config:
    bearer_token: MARKER
    basic_auth: {password: MARKER}
    authorization: {credentials: MARKER}
    oauth2: {endpoint_params: {password: MARKER}, client_secret: MARKER, client_certificate_key: MARKER, token_url: 'http://u:MARKER@a'}
    tls_config: {key: MARKER}
    proxy_url: http://u:MARKER@proxy
    proxy_connect_header: {a: [MARKER]}
    http_headers: {a: {secrets: [MARKER]}, token: {values: [MARKER]}}
  smtp_auth_password: MARKER
  smtp_auth_secret: MARKER
  smtp_tls_config: {key: MARKER}
  slack_api_url: MARKER
  slack_app_token: MARKER
  opsgenie_api_key: MARKER
  telegram_bot_token: MARKER
  pagerduty_url: http://u:MARKER@a
  wechat_api_secret: MARKER
  victorops_api_key: MARKER
  rocketchat_token: MARKER
  rocketchat_token_id: MARKER
  mattermost_webhook_url: MARKER
receivers:
  - name: a
    discord_configs: [{webhook_url: MARKER}]
    email_configs: [{auth_password: MARKER, auth_secret: MARKER, tls_config: {key: MARKER}}]
    incidentio_configs: [{url: 'http://u:MARKER@a', alert_source_token: MARKER}]
    jira_configs: [{api_url: 'http://u:MARKER@a'}]
    mattermost_configs: [{webhook_url: MARKER}]
    msteams_configs: [{webhook_url: MARKER}]
    msteamsv2_configs: [{webhook_url: MARKER}]
    opsgenie_configs: [{api_key: MARKER, api_url: 'http://u:MARKER@a'}]
    pagerduty_configs: [{service_key: MARKER, routing_key: MARKER, details: {own: MARKER}}]
    pushover_configs: [{user_key: MARKER, token: MARKER}]
    rocketchat_configs: [{token: MARKER, token_id: MARKER}]
    sns_configs: [{sigv4: {secret_key: MARKER}}]
    slack_configs: [{api_url: MARKER, app_token: MARKER}]
    telegram_configs: [{bot_token: MARKER}]
    victorops_configs: [{api_key: MARKER}]
    webex_configs: [{http_config: {authorization: {credentials: MARKER}}}]
    wechat_configs: [{api_secret: MARKER}]
    webhook_configs: [{url: MARKER, http_config: {oauth2: {proxy_url: 'http://u:MARKER@a'}}}]
  - {name: inherits, email_configs: [{}], opsgenie_configs: [{}], slack_configs: [{}], telegram_configs: [{}]}
  - {name: too, mattermost_configs: [{}], rocketchat_configs: [{}], victorops_configs: [{}], wechat_configs: [{}]}
";
    let (keys, mut errors) = read_file(text, FileKind::Alertmanager).expect("YAML");
    let visible =
        build(keys, ValueSources { base_dir: Path::new("/"), variable: &|_| None }, &mut errors).redacted;
    assert_eq!(visible.matches("_configs:").count(), text.matches("_configs:").count(), "{visible}");
    assert!(!visible.contains("MARKER") && visible.contains("http://u:xxxxx@proxy"), "{visible}");
}

#[test]
fn all_errors_are_found_at_once() {
    let error = read(
        "
global: {smtp_smarthost: mail, resolve_timeout: 5}
route:
  group_by: [a, a]
  matchers: [a=b]
  routes:
    - {receiver: none, group_interval: 0s, mute_time_intervals: [night]}
    - {receiver: a, matchers: ['a=~(']}
receivers:
  - name: a
    slack_configs: [{update_message: true}]
    webhook_configs: [{}, {url: 'ftp://a'}]
    email_configs: [{to: a}]
  - name: a
time_intervals:
  - {name: b, time_intervals: [{times: [{start_time: '9:00', end_time: '10:00'}], location: Mars/Base}]}
  - {name: c, time_intervals: [{location: Local}]}
inhibit_rules: [{equals: [a]}]
",
    )
    .expect_err("many faults");
    for part in [
        "global.smtp_smarthost: \"mail\" is not a mail server, expected host:port (line 2",
        "global.resolve_timeout: not a valid duration string: \"5\", write the unit as well, like 5s",
        "route.receiver: missing",
        "route: the root route must not have matchers",
        "route.group_by[1]: duplicated label \"a\"",
        "route.routes[0].receiver: undefined receiver \"none\"",
        "route.routes[0].group_interval: cannot be zero",
        "route.routes[0].mute_time_intervals[0]: undefined time interval \"night\"",
        "route.routes[1].matchers[0]: ",
        "receivers[0].slack_configs[0].update_message: not supported yet (line 11",
        "receivers[0].webhook_configs[0]: one of url or url_file must be configured",
        "receivers[0].webhook_configs[1].url: URL scheme must be 'http' or 'https'",
        "receivers[0].email_configs[0]: from is missing here and smtp_from in global",
        "receivers[1].name: notification config name \"a\" is not unique",
        "time_intervals[0].time_intervals[0].times[0].start_time: \"9:00\" is not a time",
        "time_intervals[0].time_intervals[0].location: \"Mars/Base\" is not a time zone",
        "time_intervals[1].time_intervals[0].location: Local is not supported",
        "inhibit_rules[0].equals: unknown key, did you mean \"equal\"?",
    ] {
        assert!(error.contains(part), "{part}\nis not in\n{error}");
    }
}

#[test]
fn other_files_are_told_apart() {
    let error = read("scrape_configs: []\n").expect_err("a file for Prometheus");
    assert!(error.contains("this is a file for Prometheus"), "{error}");
    assert!(read("").expect_err("nothing").contains("route: missing"));
}

#[test]
fn services_that_shut_down_are_warned_of() {
    for (integration, expected) in [
        ("msteams_configs: [{webhook_url: 'http://a'}]", Some("msteams_configs[0]: Microsoft is retiring")),
        ("msteamsv2_configs: [{webhook_url: 'http://a'}]", None),
        ("opsgenie_configs: [{api_key: k}]", Some("opsgenie_configs[0]: Opsgenie shuts down")),
        ("opsgenie_configs: [{api_key: k, api_url: 'https://api.atlassian.com/jsm/ops/integration/'}]", None),
    ] {
        let text = format!("{{route: {{receiver: r}}, receivers: [{{name: r, {integration}}}]}}");
        let sources = ValueSources { base_dir: std::path::Path::new(""), variable: &|_| None };
        let warnings = super::parse(&text, sources).expect("a valid file").warnings;
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{warnings:?}");
        assert!(expected.is_none_or(|expected| warnings[0].contains(expected)), "{warnings:?}");
    }
}

#[test]
fn a_content_type_of_a_mail_is_warned_of() {
    let mail = "{to: a@b, from: c@d, smarthost: 'e:25', headers: {content-type: text/html}}";
    let text = format!("route: {{receiver: r}}\nreceivers: [{{name: r, email_configs: [{mail}]}}]");
    let warnings = read(&text).expect("a valid file").warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("content-type: has no effect"), "{warnings:?}");
}
