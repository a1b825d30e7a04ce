//! The keys that are shown, their order and their defaults, as in Alertmanager 0.34.

use crate::alertmanager::receivers::SnsConfig;

/// A key, and how its value is shown.
pub(super) struct ShownKey(pub(super) &'static str, pub(super) ShownValue);

/// How the value of a key is shown.
pub(super) enum ShownValue {
    /// The value, when there is one.
    Given,
    /// The value, or this YAML.
    Always(&'static str),
    /// The value, or this text.
    Text(&'static str),
    /// Only that a value is set.
    Secret,
    /// The value, that of this key in `global`, or this YAML unless it is empty.
    Global(&'static str, &'static str),
    /// Only that a value is set, here or at this key in `global`.
    GlobalSecret(&'static str),
    /// `http_config`, or that of `global`.
    Http,
    /// `tls_config`, or the value of this key in `global`.
    Tls(&'static str),
    /// A sorted list of matchers.
    Matchers,
    /// A section with these keys.
    Section(&'static [ShownKey]),
    /// A list of sections, when there is one.
    Sections(&'static [ShownKey]),
    /// Months, by their numbers.
    Months,
    /// The headers of mails, with those that are always there.
    Headers,
    /// The labels of a receiver, its name among them.
    Labels,
}

use ShownValue::{
    Always, Given, Global, GlobalSecret, Headers, Http, Labels, Matchers, Months, Secret, Section, Sections,
    Text, Tls,
};

pub(super) const FILE: &[ShownKey] = &[
    ShownKey("global", Section(GLOBAL)),
    ShownKey("route", Section(&ROUTE)),
    ShownKey("inhibit_rules", Sections(INHIBIT_RULE)),
    ShownKey("receivers", Sections(RECEIVER)),
    ShownKey("templates", Always("[]")),
    ShownKey("mute_time_intervals", Sections(NAMED_INTERVALS)),
    ShownKey("time_intervals", Sections(NAMED_INTERVALS)),
];

const NAMED_INTERVALS: &[ShownKey] =
    &[ShownKey("name", Given), ShownKey("time_intervals", Sections(TIME_INTERVAL))];

const TIME_INTERVAL: &[ShownKey] = &[
    ShownKey("times", Given),
    ShownKey("weekdays", Given),
    ShownKey("days_of_month", Given),
    ShownKey("months", Months),
    ShownKey("years", Given),
    ShownKey("location", Given),
];

const GLOBAL: &[ShownKey] = &[
    ShownKey("resolve_timeout", Always("5m")),
    ShownKey("http_config", Http),
    ShownKey("smtp_from", Given),
    ShownKey("smtp_hello", Always("localhost")),
    ShownKey("smtp_smarthost", Given),
    ShownKey("smtp_auth_username", Given),
    ShownKey("smtp_auth_password", Secret),
    ShownKey("smtp_auth_password_file", Given),
    ShownKey("smtp_auth_identity", Given),
    ShownKey("smtp_require_tls", Always("true")),
    ShownKey("smtp_tls_config", Tls("smtp_tls_config")),
    ShownKey("smtp_force_implicit_tls", Given),
    ShownKey("slack_api_url", Secret),
    ShownKey("slack_api_url_file", Given),
    ShownKey("slack_app_token", Secret),
    ShownKey("slack_app_token_file", Given),
    ShownKey("slack_app_url", Always("https://slack.com/api/chat.postMessage")),
    ShownKey("pagerduty_url", Always("https://events.pagerduty.com/v2/enqueue")),
    ShownKey("opsgenie_api_url", Always("https://api.opsgenie.com/")),
    ShownKey("opsgenie_api_key", Secret),
    ShownKey("opsgenie_api_key_file", Given),
    ShownKey("wechat_api_url", Always("https://qyapi.weixin.qq.com/cgi-bin/")),
    ShownKey("victorops_api_url", Always("https://alert.victorops.com/integrations/generic/20131114/alert/")),
    ShownKey("telegram_api_url", Always("https://api.telegram.org")),
    ShownKey("telegram_bot_token", Secret),
    ShownKey("telegram_bot_token_file", Given),
    ShownKey("webex_api_url", Always("https://webexapis.com/v1/messages")),
    ShownKey("rocketchat_api_url", Always("https://open.rocket.chat/")),
];

pub(super) const HTTP: &[ShownKey] = &[
    ShownKey("basic_auth", Given),
    ShownKey("authorization", Given),
    ShownKey("oauth2", Given),
    ShownKey("bearer_token", Given),
    ShownKey("bearer_token_file", Given),
    ShownKey("tls_config", Given),
    ShownKey("follow_redirects", Always("true")),
    ShownKey("enable_http2", Always("true")),
    ShownKey("proxy_url", Given),
    ShownKey("no_proxy", Given),
    ShownKey("proxy_from_environment", Given),
    ShownKey("proxy_connect_header", Given),
    ShownKey("http_headers", Given),
];

pub(super) const TLS: &[ShownKey] = &[
    ShownKey("ca", Given),
    ShownKey("cert", Given),
    ShownKey("key", Given),
    ShownKey("ca_file", Given),
    ShownKey("cert_file", Given),
    ShownKey("key_file", Given),
    ShownKey("server_name", Given),
    ShownKey("insecure_skip_verify", Always("false")),
    ShownKey("min_version", Given),
    ShownKey("max_version", Given),
];

/// Routes contain routes.
static ROUTE: [ShownKey; 13] = [
    ShownKey("receiver", Given),
    ShownKey("group_by", Given),
    ShownKey("match", Given),
    ShownKey("match_re", Given),
    ShownKey("matchers", Matchers),
    ShownKey("mute_time_intervals", Given),
    ShownKey("active_time_intervals", Given),
    ShownKey("continue", Always("false")),
    ShownKey("routes", Sections(&ROUTE)),
    ShownKey("group_wait", Given),
    ShownKey("group_interval", Given),
    ShownKey("repeat_interval", Given),
    ShownKey("labels", Given),
];

const INHIBIT_RULE: &[ShownKey] = &[
    ShownKey("name", Given),
    ShownKey("source_match", Given),
    ShownKey("source_match_re", Given),
    ShownKey("source_matchers", Matchers),
    ShownKey("target_match", Given),
    ShownKey("target_match_re", Given),
    ShownKey("target_matchers", Matchers),
    ShownKey("equal", Given),
];

const RECEIVER: &[ShownKey] = &[
    ShownKey("name", Given),
    ShownKey("labels", Labels),
    ShownKey("discord_configs", Sections(DISCORD)),
    ShownKey("email_configs", Sections(EMAIL)),
    ShownKey("pagerduty_configs", Sections(PAGERDUTY)),
    ShownKey("slack_configs", Sections(SLACK)),
    ShownKey("webhook_configs", Sections(WEBHOOK)),
    ShownKey("opsgenie_configs", Sections(OPSGENIE)),
    ShownKey("sns_configs", Sections(SNS)),
    ShownKey("telegram_configs", Sections(TELEGRAM)),
    ShownKey("msteams_configs", Sections(TEAMS_CONNECTOR)),
    ShownKey("msteamsv2_configs", Sections(TEAMS_WORKFLOW)),
];

const DISCORD: &[ShownKey] = &[
    ShownKey("send_resolved", Always("true")),
    ShownKey("http_config", Http),
    ShownKey("webhook_url", Secret),
    ShownKey("webhook_url_file", Given),
    ShownKey("content", Given),
    ShownKey("title", Text(r#"{{ template "discord.default.title" . }}"#)),
    ShownKey("message", Text(r#"{{ template "discord.default.message" . }}"#)),
    ShownKey("username", Given),
    ShownKey("avatar_url", Given),
];

const EMAIL: &[ShownKey] = &[
    ShownKey("send_resolved", Always("false")),
    ShownKey("to", Given),
    ShownKey("from", Global("smtp_from", "")),
    ShownKey("hello", Global("smtp_hello", "localhost")),
    ShownKey("smarthost", Global("smtp_smarthost", "")),
    ShownKey("auth_username", Global("smtp_auth_username", "")),
    ShownKey("auth_password", GlobalSecret("smtp_auth_password")),
    ShownKey("auth_password_file", Global("smtp_auth_password_file", "")),
    ShownKey("auth_identity", Global("smtp_auth_identity", "")),
    ShownKey("headers", Headers),
    ShownKey("html", Text(r#"{{ template "email.default.html" . }}"#)),
    ShownKey("text", Given),
    ShownKey("require_tls", Global("smtp_require_tls", "true")),
    ShownKey("tls_config", Tls("smtp_tls_config")),
    ShownKey("force_implicit_tls", Global("smtp_force_implicit_tls", "")),
    ShownKey("threading", Given),
];

const PAGERDUTY: &[ShownKey] = &[
    ShownKey("send_resolved", Always("true")),
    ShownKey("http_config", Http),
    ShownKey("service_key", Secret),
    ShownKey("service_key_file", Given),
    ShownKey("routing_key", Secret),
    ShownKey("routing_key_file", Given),
    ShownKey("url", Global("pagerduty_url", "https://events.pagerduty.com/v2/enqueue")),
    ShownKey("client", Text(r#"{{ template "pagerduty.default.client" . }}"#)),
    ShownKey("client_url", Text(r#"{{ template "pagerduty.default.clientURL" . }}"#)),
    ShownKey("description", Text(r#"{{ template "pagerduty.default.description" .}}"#)),
    ShownKey("details", Section(PAGERDUTY_DETAILS)),
    ShownKey("images", Given),
    ShownKey("links", Given),
    ShownKey("source", Text(r#"{{ template "pagerduty.default.client" . }}"#)),
    ShownKey("severity", Given),
    ShownKey("class", Given),
    ShownKey("component", Given),
    ShownKey("group", Given),
    ShownKey("timeout", Always("0s")),
];

const PAGERDUTY_DETAILS: &[ShownKey] = &[
    ShownKey("firing", Text("{{ .Alerts.Firing | toJson }}")),
    ShownKey("num_firing", Text("{{ .Alerts.Firing | len }}")),
    ShownKey("num_resolved", Text("{{ .Alerts.Resolved | len }}")),
    ShownKey("resolved", Text("{{ .Alerts.Resolved | toJson }}")),
];

const SLACK: &[ShownKey] = &[
    ShownKey("send_resolved", Always("false")),
    ShownKey("http_config", Http),
    ShownKey("api_url", GlobalSecret("slack_api_url")),
    ShownKey("api_url_file", Global("slack_api_url_file", "")),
    ShownKey("app_token", GlobalSecret("slack_app_token")),
    ShownKey("app_token_file", Global("slack_app_token_file", "")),
    ShownKey("app_url", Global("slack_app_url", "https://slack.com/api/chat.postMessage")),
    ShownKey("channel", Given),
    ShownKey("username", Text(r#"{{ template "slack.default.username" . }}"#)),
    ShownKey("color", Text(r#"{{ template "slack.default.color" . }}"#)),
    ShownKey("title", Text(r#"{{ template "slack.default.title" . }}"#)),
    ShownKey("title_link", Text(r#"{{ template "slack.default.titlelink" . }}"#)),
    ShownKey("pretext", Text(r#"{{ template "slack.default.pretext" . }}"#)),
    ShownKey("text", Text(r#"{{ template "slack.default.text" . }}"#)),
    ShownKey("message_text", Given),
    ShownKey("fields", Given),
    ShownKey("short_fields", Always("false")),
    ShownKey("footer", Text(r#"{{ template "slack.default.footer" . }}"#)),
    ShownKey("fallback", Text(r#"{{ template "slack.default.fallback" . }}"#)),
    ShownKey("callback_id", Text(r#"{{ template "slack.default.callbackid" . }}"#)),
    ShownKey("icon_emoji", Text(r#"{{ template "slack.default.iconemoji" . }}"#)),
    ShownKey("icon_url", Text(r#"{{ template "slack.default.iconurl" . }}"#)),
    ShownKey("image_url", Given),
    ShownKey("thumb_url", Given),
    ShownKey("link_names", Always("false")),
    ShownKey("mrkdwn_in", Given),
    ShownKey("actions", Given),
    ShownKey("update_message", Always("false")),
    ShownKey("timeout", Always("0s")),
];

const WEBHOOK: &[ShownKey] = &[
    ShownKey("send_resolved", Always("true")),
    ShownKey("http_config", Http),
    ShownKey("url", Secret),
    ShownKey("url_file", Always(r#""""#)),
    ShownKey("max_alerts", Always("0")),
    ShownKey("timeout", Always("0s")),
    ShownKey("payload", Given),
];

const OPSGENIE: &[ShownKey] = &[
    ShownKey("send_resolved", Always("true")),
    ShownKey("http_config", Http),
    ShownKey("api_key", GlobalSecret("opsgenie_api_key")),
    ShownKey("api_key_file", Global("opsgenie_api_key_file", "")),
    ShownKey("api_url", Global("opsgenie_api_url", "https://api.opsgenie.com/")),
    ShownKey("message", Text(r#"{{ template "opsgenie.default.message" . }}"#)),
    ShownKey("description", Text(r#"{{ template "opsgenie.default.description" . }}"#)),
    ShownKey("source", Text(r#"{{ template "opsgenie.default.source" . }}"#)),
    ShownKey("details", Given),
    ShownKey("entity", Given),
    ShownKey("responders", Given),
    ShownKey("actions", Given),
    ShownKey("tags", Given),
    ShownKey("note", Given),
    ShownKey("priority", Given),
    ShownKey("update_alerts", Given),
];

const SNS: &[ShownKey] = &[
    ShownKey("send_resolved", Always("true")),
    ShownKey("http_config", Http),
    ShownKey("api_url", Given),
    ShownKey("sigv4", Section(SIGV4)),
    ShownKey("topic_arn", Given),
    ShownKey("phone_number", Given),
    ShownKey("target_arn", Given),
    ShownKey("subject", Text(SnsConfig::SUBJECT)),
    ShownKey("message", Text(SnsConfig::MESSAGE)),
    ShownKey("attributes", Given),
];

const SIGV4: &[ShownKey] = &[
    ShownKey("region", Given),
    ShownKey("access_key", Given),
    ShownKey("secret_key", Secret),
    ShownKey("profile", Given),
    ShownKey("role_arn", Given),
    ShownKey("external_id", Given),
    ShownKey("use_fips_sts_endpoint", Given),
    ShownKey("service_name", Given),
];

const TELEGRAM: &[ShownKey] = &[
    ShownKey("send_resolved", Always("true")),
    ShownKey("http_config", Http),
    ShownKey("api_url", Global("telegram_api_url", "https://api.telegram.org")),
    ShownKey("bot_token", GlobalSecret("telegram_bot_token")),
    ShownKey("bot_token_file", Global("telegram_bot_token_file", "")),
    ShownKey("chat_id", Given),
    ShownKey("chat_id_file", Given),
    ShownKey("message_thread_id", Given),
    ShownKey("message", Text(r#"{{ template "telegram.default.message" . }}"#)),
    ShownKey("disable_notifications", Given),
    ShownKey("parse_mode", Text("HTML")),
];

const TEAMS_CONNECTOR: &[ShownKey] = &[
    ShownKey("send_resolved", Always("true")),
    ShownKey("http_config", Http),
    ShownKey("webhook_url", Secret),
    ShownKey("webhook_url_file", Given),
    ShownKey("title", Text(r#"{{ template "msteams.default.title" . }}"#)),
    ShownKey("summary", Text(r#"{{ template "msteams.default.summary" . }}"#)),
    ShownKey("text", Text(r#"{{ template "msteams.default.text" . }}"#)),
];

const TEAMS_WORKFLOW: &[ShownKey] = &[
    ShownKey("send_resolved", Always("true")),
    ShownKey("http_config", Http),
    ShownKey("webhook_url", Secret),
    ShownKey("webhook_url_file", Given),
    ShownKey("title", Text(r#"{{ template "msteamsv2.default.title" . }}"#)),
    ShownKey("text", Text(r#"{{ template "msteamsv2.default.text" . }}"#)),
];
