//! `global`: defaults for receivers.

use super::{IntegrationContext, Secret, check_url, text_or};
use crate::alertmanager::receivers::email::SmtpServer;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::http_client::{self, HttpClient, TlsClient, pair};
use crate::{SecretSource, ValueSources, raw};

const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
const OPSGENIE_URL: &str = "https://api.opsgenie.com/";
const TELEGRAM_URL: &str = "https://api.telegram.org";
const SLACK_APP_URL: &str = "https://slack.com/api/chat.postMessage";

/// The section, with Alertmanager's own defaults.
#[derive(Clone, Debug)]
pub(crate) struct ReceiverDefaults {
    pub(super) http: HttpClient,
    pub(super) smtp: SmtpDefaults,
    pub(super) slack_url: Option<SecretSource>,
    pub(super) slack_token: Option<SecretSource>,
    pub(super) slack_app_url: String,
    pub(super) pagerduty_url: String,
    pub(super) opsgenie_url: String,
    pub(super) opsgenie_key: Option<SecretSource>,
    pub(super) telegram_url: String,
    pub(super) telegram_token: Option<SecretSource>,
}

/// Defaults for email.
#[derive(Clone, Debug)]
pub(super) struct SmtpDefaults {
    pub(super) from: Option<String>,
    pub(super) hello: String,
    pub(super) smarthost: Option<SmtpServer>,
    pub(super) username: Option<String>,
    pub(super) password: Option<SecretSource>,
    pub(super) identity: Option<String>,
    pub(super) requires_tls: bool,
    pub(super) tls: TlsClient,
    pub(super) has_implicit_tls: Option<bool>,
}

impl ReceiverDefaults {
    pub(crate) fn new(
        raw: raw::AlertmanagerGlobal,
        sources: ValueSources<'_>,
        faults: &mut ConfigFaults,
    ) -> Self {
        let place = KeyPath::root().key("global");
        raw.report(&place, faults);
        let http = raw.http_config.map(|mut http| {
            let place = place.key("http_config");
            http.report(&place, faults);
            http_client::build(http.take_http(), &place, sources, faults)
        });
        let mut secret = |inline: Option<SpannedText>, file: Option<SpannedText>, key: &str| {
            pair(inline, file, [key, &format!("{key}_file")], &place, sources.base_dir, faults)
        };
        let slack_url = secret(raw.slack_api_url.clone(), raw.slack_api_url_file, "slack_api_url");
        let slack_token = secret(raw.slack_app_token, raw.slack_app_token_file, "slack_app_token");
        let opsgenie_key = secret(raw.opsgenie_api_key, raw.opsgenie_api_key_file, "opsgenie_api_key");
        let telegram_token =
            secret(raw.telegram_bot_token, raw.telegram_bot_token_file, "telegram_bot_token");
        let password = secret(raw.smtp_auth_password, raw.smtp_auth_password_file, "smtp_auth_password");
        faults.convert_given(&place.key("slack_api_url"), raw.slack_api_url.as_ref(), check_url);
        let slack_app_url = url(raw.slack_app_url, "slack_app_url", SLACK_APP_URL, &place, faults);
        if let (Some(url), Some(_)) = (&slack_url, &slack_token)
            && *url != SecretSource::Inline(Secret::new(slack_app_url.as_str()))
        {
            let message = "at most one of slack_app_token/slack_app_token_file & slack_api_url/slack_api_url_file must be configured";
            faults.add(&place, message);
        }
        let given = |text: Option<SpannedText>| text.map(|text| text.value).filter(|text| !text.is_empty());
        Self {
            http: http.unwrap_or_default(),
            smtp: SmtpDefaults {
                from: given(raw.smtp_from),
                hello: text_or(raw.smtp_hello, "localhost"),
                smarthost: faults.convert_given(
                    &place.key("smtp_smarthost"),
                    raw.smtp_smarthost.as_ref(),
                    SmtpServer::parse,
                ),
                username: given(raw.smtp_auth_username),
                password,
                identity: given(raw.smtp_auth_identity),
                requires_tls: raw.smtp_require_tls.flatten().unwrap_or(true),
                tls: IntegrationContext::tls(
                    raw.smtp_tls_config,
                    &place.key("smtp_tls_config"),
                    sources,
                    faults,
                ),
                has_implicit_tls: raw.smtp_force_implicit_tls.flatten(),
            },
            slack_url,
            slack_token,
            slack_app_url,
            pagerduty_url: url(raw.pagerduty_url, "pagerduty_url", PAGERDUTY_URL, &place, faults),
            opsgenie_url: url(raw.opsgenie_api_url, "opsgenie_api_url", OPSGENIE_URL, &place, faults),
            opsgenie_key,
            telegram_url: url(raw.telegram_api_url, "telegram_api_url", TELEGRAM_URL, &place, faults),
            telegram_token,
        }
    }
}

/// Returns a URL that is given, or its default.
pub(super) fn url(
    value: Option<SpannedText>,
    key: &str,
    default: &str,
    place: &KeyPath,
    faults: &mut ConfigFaults,
) -> String {
    faults.convert_given(&place.key(key), value.as_ref(), check_url);
    value.map(|url| url.value).filter(|url| !url.is_empty()).unwrap_or_else(|| default.to_owned())
}
