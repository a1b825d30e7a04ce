//! `receivers`: where notifications are sent. Missing keys are taken from `global`, then from Alertmanager's defaults.
//!
//! Texts that may be templates are kept as written.

mod chat;
mod defaults;
mod email;
mod incidents;
mod sns;
mod webhook;

use std::collections::{BTreeMap, HashSet};

use model::labels::quote;

pub use self::chat::{
    DiscordConfig, SlackAction, SlackConfig, SlackConfirmation, SlackField, TeamsConfig, TelegramConfig,
};
pub(super) use self::defaults::ReceiverDefaults;
pub use self::email::{EmailConfig, EmailThread};
pub use self::incidents::{
    OpsgenieConfig, OpsgenieResponder, PagerdutyConfig, PagerdutyImage, PagerdutyKey, PagerdutyLink,
};
pub use self::sns::{SnsConfig, SnsDestination};
pub use self::webhook::WebhookConfig;
use crate::check::{ConfigFaults, KeyPath, SpannedText};
use crate::http_client::{self, HttpClient, pair};
use crate::{HttpUrl, Secret, SecretSource, ValueSources, raw};

/// A receiver of notifications, with any number of integrations.
#[derive(Clone, Debug, PartialEq)]
pub struct ReceiverConfig {
    /// Unique; routes name it.
    pub name: String,
    /// Labels for finding the receiver; `name` is one of them.
    pub labels: BTreeMap<String, String>,
    /// Each integration is notified separately.
    pub integrations: Vec<IntegrationConfig>,
}

/// One way to notify a receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct IntegrationConfig {
    /// Which of the receiver's integrations of this kind it is, counted from 0.
    pub index: u32,
    /// Whether resolved alerts are notified.
    pub sends_resolved: bool,
    /// Settings of the HTTP client; not used for mail.
    pub http: HttpClient,
    /// How long one request may take, when that is limited.
    pub timeout_ms: Option<u64>,
    /// The destination and content of notifications.
    pub target: IntegrationTarget,
}

/// Kind and settings of an integration.
#[derive(Clone, Debug, PartialEq)]
pub enum IntegrationTarget {
    /// Any server that accepts Alertmanager's own message.
    Webhook(WebhookConfig),
    /// SMTP server and recipient.
    Email(Box<EmailConfig>),
    /// Slack, or a compatible service.
    Slack(Box<SlackConfig>),
    /// Microsoft Teams by a workflow.
    TeamsWorkflow(TeamsConfig),
    /// Microsoft Teams by a connector.
    TeamsConnector(TeamsConfig),
    /// PagerDuty service, by either API.
    Pagerduty(Box<PagerdutyConfig>),
    /// Opsgenie alert API.
    Opsgenie(Box<OpsgenieConfig>),
    /// Telegram bot and chat.
    Telegram(TelegramConfig),
    /// Discord channel, by its webhook.
    Discord(DiscordConfig),
    /// Amazon SNS topic, phone number or mobile endpoint.
    Sns(SnsConfig),
}

impl IntegrationTarget {
    /// Returns the name that Alertmanager's log and metrics use.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Webhook(_) => "webhook",
            Self::Email(_) => "email",
            Self::Slack(_) => "slack",
            Self::TeamsWorkflow(_) => "msteamsv2",
            Self::TeamsConnector(_) => "msteams",
            Self::Pagerduty(_) => "pagerduty",
            Self::Opsgenie(_) => "opsgenie",
            Self::Telegram(_) => "telegram",
            Self::Discord(_) => "discord",
            Self::Sns(_) => "sns",
        }
    }
}

/// Context for validating integrations.
struct IntegrationContext<'a, 'f> {
    defaults: &'a ReceiverDefaults,
    sources: ValueSources<'a>,
    faults: &'f mut ConfigFaults,
}

pub(super) fn build_all(
    raw: Option<Vec<Option<raw::Receiver>>>,
    defaults: &ReceiverDefaults,
    sources: ValueSources<'_>,
    faults: &mut ConfigFaults,
) -> Vec<ReceiverConfig> {
    let mut names = HashSet::new();
    let mut receivers = Vec::new();
    for (place, raw) in faults.items(&KeyPath::root().key("receivers"), raw, "receiver") {
        raw.report(&place, faults);
        let Some(name) = raw.name.clone().filter(|name| !name.value.is_empty()) else {
            faults.add(&place.key("name"), "missing: routes name the receiver by it");
            continue;
        };
        if !names.insert(name.value.clone()) {
            let message = format!("notification config name {} is not unique", quote(&name.value));
            faults.at(&place.key("name"), &name, message);
        }
        let mut labels: BTreeMap<String, String> =
            raw.labels.iter().flatten().map(|(label, text)| (label.clone(), text.value.clone())).collect();
        if let Some(other) = labels.insert("name".to_owned(), name.value.clone())
            && other != name.value
        {
            let message =
                format!("must match the receiver's name {}, got {}", quote(&name.value), quote(&other));
            faults.add(&place.key("labels").key("name"), message);
        }
        let mut build = IntegrationContext { defaults, sources, faults };
        receivers.push(ReceiverConfig {
            name: name.value,
            labels,
            integrations: build.integrations(raw, &place),
        });
    }
    receivers
}

impl IntegrationContext<'_, '_> {
    fn integrations(&mut self, raw: raw::Receiver, place: &KeyPath) -> Vec<IntegrationConfig> {
        let mut all = Vec::new();
        self.list(&mut all, raw.webhook_configs, place.key("webhook_configs"), Self::webhook);
        self.list(&mut all, raw.email_configs, place.key("email_configs"), Self::email);
        self.list(&mut all, raw.pagerduty_configs, place.key("pagerduty_configs"), Self::pagerduty);
        self.list(&mut all, raw.opsgenie_configs, place.key("opsgenie_configs"), Self::opsgenie);
        self.list(&mut all, raw.slack_configs, place.key("slack_configs"), Self::slack);
        self.list(&mut all, raw.telegram_configs, place.key("telegram_configs"), Self::telegram);
        self.list(&mut all, raw.discord_configs, place.key("discord_configs"), Self::discord);
        self.list(&mut all, raw.msteams_configs, place.key("msteams_configs"), Self::teams_connector);
        self.list(&mut all, raw.msteamsv2_configs, place.key("msteamsv2_configs"), Self::teams_workflow);
        self.list(&mut all, raw.sns_configs, place.key("sns_configs"), Self::sns);
        all
    }

    fn list<T>(
        &mut self,
        all: &mut Vec<IntegrationConfig>,
        raw: Option<Vec<Option<T>>>,
        place: KeyPath,
        build: fn(&mut Self, T, &KeyPath) -> Option<IntegrationConfig>,
    ) {
        for (index, (place, raw)) in self.faults.items(&place, raw, "receiver").into_iter().enumerate() {
            let built = build(self, raw, &place);
            all.extend(built.map(|integration| IntegrationConfig { index: index as u32, ..integration }));
        }
    }

    /// Returns the HTTP client settings: the receiver's own section as a whole, or that of `global`.
    fn http(&mut self, raw: Option<raw::HttpConfig>, place: &KeyPath) -> HttpClient {
        let Some(mut raw) = raw else { return self.defaults.http.clone() };
        let place = place.key("http_config");
        raw.report(&place, self.faults);
        http_client::build(raw.take_http(), &place, self.sources, self.faults)
    }

    /// Reads a secret that is given inline or in a file.
    fn secret(
        &mut self,
        inline: Option<SpannedText>,
        file: Option<SpannedText>,
        key: &str,
        place: &KeyPath,
    ) -> Option<SecretSource> {
        let file_key = format!("{key}_file");
        pair(inline, file, [key, &file_key], place, self.sources.base_dir, self.faults)
    }

    /// Reads a URL that holds a secret, inline or from a file.
    fn secret_url(
        &mut self,
        inline: Option<SpannedText>,
        file: Option<SpannedText>,
        key: &str,
        place: &KeyPath,
    ) -> Option<SecretSource> {
        self.faults.convert_given(&place.key(key), inline.as_ref(), check_url);
        self.secret(inline, file, key, place)
    }

    fn required<T>(&mut self, value: Option<T>, place: &KeyPath, message: &str) -> Option<T> {
        if value.is_none() {
            self.faults.add(place, message);
        }
        value
    }

    fn timeout(&mut self, value: Option<&SpannedText>, place: &KeyPath) -> Option<u64> {
        let timeout = self.faults.convert_given(&place.key("timeout"), value, parse_go_duration_ms);
        timeout.filter(|ms| *ms > 0)
    }
}

/// Returns a text that is given, or its default. A blank one is empty.
fn text_or(value: Option<SpannedText>, default: &str) -> String {
    value.map_or_else(|| default.to_owned(), |text| text.value)
}

/// Returns a text, empty when it is not given.
fn text(value: Option<SpannedText>) -> String {
    text_or(value, "")
}

/// Checks a URL, which may name a user and a password before its host.
fn check_url(url: &str) -> Result<(), String> {
    let without_user = url.split_once("://").map(|(scheme, rest)| {
        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let host = rest[..end].rfind('@').map_or(0, |at| at + 1);
        format!("{scheme}://{}", &rest[host..])
    });
    HttpUrl::parse(without_user.as_deref().unwrap_or(url)).map(|_| ())
}

/// Reads a duration as Go does: `1m30s`, `1.5h`, `500ms`.
fn parse_go_duration_ms(text: &str) -> Result<u64, String> {
    let fault = || format!("{} is not a duration, expected a number with its unit like 10s", quote(text));
    let units = [("ns", 1e-6), ("us", 1e-3), ("µs", 1e-3), ("ms", 1.0), ("s", 1e3), ("m", 6e4), ("h", 3.6e6)];
    let mut total = 0.0;
    let mut rest = text;
    if text == "0" {
        return Ok(0);
    }
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(fault)?;
        let (number, after) = rest.split_at(digits);
        let unit_length = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_length);
        let (_, factor) = units.into_iter().find(|(name, _)| *name == unit).ok_or_else(fault)?;
        total += number.parse::<f64>().map_err(|_| fault())? * factor;
        rest = after;
    }
    Ok(total as u64)
}
