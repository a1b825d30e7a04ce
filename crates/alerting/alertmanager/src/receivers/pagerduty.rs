//! `pagerduty_configs`: incidents at PagerDuty, identified by the hash of the group's key, so that one sender can close what
//! another opened.

use std::collections::BTreeMap;

use config::schema::{HttpKeys, Redact, RedactedValue, SecretText, SpannedText};
use config::{SecretSource, YamlTree, section};
use serde_json::{Value, json};

use super::size::AlertsFit;
use super::{
    DEFAULT_LINK, DEFAULT_SENDER, HttpMessage, Integration, IntegrationConfig, OutgoingMessage,
    ReceiverDefaults, ReceiverInput, SectionCheck, TemplateRenderer, inline, object, shortened,
};
use crate::MessageError;
use crate::message::to_json;

const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
/// The details that are always sent to PagerDuty.
const PAGERDUTY_DETAILS: [(&str, &str); 4] = [
    ("firing", "{{ .Alerts.Firing | toJson }}"),
    ("resolved", "{{ .Alerts.Resolved | toJson }}"),
    ("num_firing", "{{ .Alerts.Firing | len }}"),
    ("num_resolved", "{{ .Alerts.Resolved | len }}"),
];
/// URL of PagerDuty's API v1.
const PAGERDUTY_V1_URL: &str = "https://events.pagerduty.com/generic/2010-04-15/create_event.json";
/// PagerDuty refuses larger messages.
const PAGERDUTY_BYTES_MAX: usize = 512_000;
/// Room for the summary, links and other fields.
const PAGERDUTY_BYTES_BESIDE_DETAILS: usize = 32_000;
/// PagerDuty refuses longer summaries, in either API.
const PAGERDUTY_DESCRIPTION_MAX: usize = 1024;

section! {
    /// The keys of `global`.
    PagerdutyGlobal {
        pagerduty_url: SpannedText,
    }
}

section! {
    /// One of `pagerduty_configs`.
    PagerdutyKeys {
        send_resolved: Option<bool>,
        http_config: HttpKeys,
        service_key: SecretText,
        service_key_file: SpannedText,
        routing_key: SecretText,
        routing_key_file: SpannedText,
        url: SpannedText,
        client: String = r#"{{ template "pagerduty.default.client" . }}"#,
        client_url: String = r#"{{ template "pagerduty.default.clientURL" . }}"#,
        description: String = r#"{{ template "pagerduty.default.description" .}}"#,
        details: YamlTree,
        images: Vec<Option<PagerdutyImage>>,
        links: Vec<Option<PagerdutyLink>>,
        source: String = "",
        severity: String = "",
        class: String = "",
        component: String = "",
        group: String = "",
        timeout: SpannedText,
    }
}

section! {
    /// One of `images`.
    PagerdutyImage { src: String = "", alt: String = "", href: String = "", }
}

section! {
    /// One of `links`.
    PagerdutyLink { href: String = "", text: String = "", }
}

#[derive(Clone, Debug)]
pub(super) struct PagerdutyDefaults {
    url: String,
}

impl PagerdutyDefaults {
    pub(super) fn new(keys: PagerdutyGlobal, check: &mut SectionCheck<'_>) -> Self {
        Self { url: check.url("pagerduty_url", keys.pagerduty_url.as_ref(), PAGERDUTY_URL) }
    }
}

#[derive(Debug)]
struct Pagerduty {
    keys: PagerdutyKeys,
    /// A template.
    key: SecretSource,
    /// Whether that is a `service_key`, for API v1.
    is_v1: bool,
    url: String,
    details: BTreeMap<String, YamlTree>,
    images: Vec<PagerdutyImage>,
    links: Vec<PagerdutyLink>,
}

pub(super) fn read(
    mut keys: PagerdutyKeys,
    global: &ReceiverDefaults,
    check: &mut SectionCheck<'_>,
) -> Option<IntegrationConfig> {
    let http = check.http(keys.http_config.as_ref(), global);
    let service = check.secret("service_key", keys.service_key.as_ref(), keys.service_key_file.as_ref());
    let routing = check.secret("routing_key", keys.routing_key.as_ref(), keys.routing_key_file.as_ref());
    let is_v1 = service.is_some();
    let key = check.required(service.or(routing), "missing service or routing key in PagerDuty config");
    let mut details = check.mapping("details", keys.details.take());
    for (name, template) in PAGERDUTY_DETAILS {
        details.entry(name.to_owned()).or_insert_with(|| YamlTree::Text(template.to_owned()));
    }
    check.redacted.set("details", details.redacted());
    if let RedactedValue::Mapping(redacted) = check.redacted.entry("details") {
        // A user's own details may be anything.
        let own =
            redacted.iter_mut().filter(|(name, _)| PAGERDUTY_DETAILS.iter().all(|(usual, _)| usual != name));
        own.for_each(|(_, value)| value.hide());
    }
    let images = check.items("image", keys.images.take(), |_, _, _| {});
    let links = check.items("link", keys.links.take(), |_, _, _| {});
    check.timeout(keys.timeout.as_ref());
    let url = check.url("url", keys.url.as_ref(), &global.pagerduty.url);
    if keys.source.is_empty() {
        keys.source = check.show("source", keys.client.clone());
    }
    if keys.severity.is_empty() {
        keys.severity = "error".to_owned();
    }
    let sends_resolved = keys.send_resolved.flatten().unwrap_or(true);
    Some(check.integration(
        sends_resolved,
        http,
        Pagerduty { keys, key: key?, is_v1, url, details, images, links },
    ))
}

impl Integration for Pagerduty {
    fn sources(&self) -> Vec<&SecretSource> {
        vec![&self.key]
    }

    fn templates(&self) -> Vec<(&'static str, &str)> {
        vec![
            ("description", &self.keys.description),
            ("client", &self.keys.client),
            ("key", inline(&self.key)),
        ]
    }

    fn build(&self, input: &ReceiverInput<'_>) -> Result<OutgoingMessage, MessageError> {
        let room = PAGERDUTY_BYTES_MAX - PAGERDUTY_BYTES_BESIDE_DETAILS;
        let fits = |details: &Value| to_json(details).len() <= room;
        let every_alert = input.renderer.trial(usize::MAX);
        // Counts are those of the whole group.
        let render = |name: &str, value: &YamlTree, listing: &dyn TemplateRenderer| {
            let renderer = if name.starts_with("num_") { &*every_alert } else { listing };
            value.rendered(&mut |template| renderer.text(template))
        };
        let fit = |configured: &[(&String, &YamlTree)]| {
            let make = |alerts| {
                let listing = input.renderer.trial(alerts);
                let mut details = BTreeMap::new();
                for (name, value) in configured {
                    details.insert(name.as_str(), render(name, value, &*listing)?);
                }
                details.extend(input.left_out(alerts).map(|note| ("left_out", YamlTree::Text(note))));
                Ok(json!(details))
            };
            input.most_alerts(make, fits)
        };
        let mut configured = Vec::from_iter(&self.details);
        let mut fitted = fit(&configured);
        // A search renders half a megabyte many times, so each detail gets its own only when one of them fails.
        if matches!(fitted, AlertsFit::Failed) {
            configured.retain(|(name, value)| {
                let sized =
                    |alerts| render(name, value, &*input.renderer.trial(alerts)).map(|value| json!(value));
                // Trials report no failures, so the last run reports it.
                !matches!(input.most_alerts(sized, fits), AlertsFit::Failed)
                    || value.rendered(&mut |template| input.text(template)).is_ok()
            });
            fitted = fit(&configured);
        }
        let details = match fitted {
            AlertsFit::Fits(details) => details,
            AlertsFit::TooLarge(_) | AlertsFit::Failed => {
                json!({ "error": "the details were left out: with them the message has more than 512 kB" })
            }
        };
        Ok(self.request(input, details)?.into())
    }

    fn is_retryable(&self, status: u16, _: &str) -> bool {
        status == if self.is_v1 { 403 } else { 429 }
    }
}

impl Pagerduty {
    fn request(&self, input: &ReceiverInput<'_>, details: Value) -> Result<HttpMessage, MessageError> {
        let text = |template: &str| Value::String(input.optional(template));
        let text_or = |template: &str, default| Value::String(input.text_or(template, default));
        let description = shortened(&input.title(&self.keys.description), PAGERDUTY_DESCRIPTION_MAX);
        let is_firing = input.message.is_firing();
        let action = if is_firing { "trigger" } else { "resolve" };
        let key = input.text(input.secret(&self.key)?)?;
        if key.is_empty() {
            return Err(MessageError::NoKey("the PagerDuty service"));
        }
        if self.is_v1 {
            let client = |template, default| if is_firing { text_or(template, default) } else { Value::Null };
            let mut message = object([
                ("service_key", Value::String(key)),
                ("incident_key", Value::String(input.incident_key())),
                ("event_type", json!(action)),
                ("description", Value::String(description)),
                ("client", client(&self.keys.client, DEFAULT_SENDER)),
                ("client_url", client(&self.keys.client_url, DEFAULT_LINK)),
                ("details", details),
            ]);
            message["event_action"] = json!("");
            message["payload"] = Value::Null;
            return HttpMessage::json("POST", PAGERDUTY_V1_URL, &message);
        }
        let images = self.images.iter().map(
            |image| json!({ "src": text(&image.src), "alt": text(&image.alt), "href": text(&image.href) }),
        );
        let links =
            self.links.iter().map(|link| json!({ "href": text(&link.href), "text": text(&link.text) }));
        let images = images.filter(|image| image["src"] != "");
        let links = links.filter(|link| link["href"] != "");
        let mut payload = object([
            ("class", text(&self.keys.class)),
            ("component", text(&self.keys.component)),
            ("group", text(&self.keys.group)),
            ("custom_details", details),
        ]);
        payload["summary"] = Value::String(description);
        payload["source"] = text_or(&self.keys.source, DEFAULT_SENDER);
        payload["severity"] = text_or(&self.keys.severity, "error");
        let message = object([
            ("routing_key", Value::String(key)),
            ("dedup_key", Value::String(input.incident_key())),
            ("event_action", json!(action)),
            ("payload", payload),
            ("client", text_or(&self.keys.client, DEFAULT_SENDER)),
            ("client_url", text_or(&self.keys.client_url, DEFAULT_LINK)),
            ("images", Value::Array(images.collect())),
            ("links", Value::Array(links.collect())),
        ]);
        HttpMessage::json("POST", &self.url, &message)
    }
}
