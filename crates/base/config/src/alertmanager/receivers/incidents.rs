//! Incident management receivers: `pagerduty_configs` and `opsgenie_configs`.

use std::collections::BTreeMap;

use model::labels::quote;

use super::{IntegrationConfig, IntegrationContext, IntegrationTarget, defaults, text, text_or};
use crate::alertmanager::YamlTree;
use crate::check::{KeyPath, SpannedText};
use crate::{HttpUrl, SecretSource, raw};

/// The details that are always sent to PagerDuty.
const PAGERDUTY_DETAILS: [(&str, &str); 4] = [
    ("firing", "{{ .Alerts.Firing | toJson }}"),
    ("resolved", "{{ .Alerts.Resolved | toJson }}"),
    ("num_firing", "{{ .Alerts.Firing | len }}"),
    ("num_resolved", "{{ .Alerts.Resolved | len }}"),
];

/// PagerDuty. All texts are templates.
#[derive(Clone, Debug, PartialEq)]
pub struct PagerdutyConfig {
    /// Which service, and by which API.
    pub key: PagerdutyKey,
    /// URL of the Events API v2.
    pub url: String,
    /// Name of the sender.
    pub client: String,
    /// Link back to the sender.
    pub client_url: String,
    /// One-line summary of the incident.
    pub description: String,
    /// Further details of the incident.
    pub details: BTreeMap<String, YamlTree>,
    /// Images in the incident.
    pub images: Vec<PagerdutyImage>,
    /// Links in the incident.
    pub links: Vec<PagerdutyLink>,
    /// The affected system.
    pub source: String,
    /// Severity of the incident.
    pub severity: String,
    /// What sort of event it is.
    pub class: String,
    /// Which part of the source is broken.
    pub component: String,
    /// The group to which the source belongs.
    pub group: String,
}

/// The service to notify, and the API version. The key is a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PagerdutyKey {
    /// `service_key`, for API v1.
    Service(SecretSource),
    /// `routing_key`, for API v2.
    Routing(SecretSource),
}

/// An image in an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PagerdutyImage {
    /// URL of the image.
    pub src: String,
    /// Alternative text of the image.
    pub alt: String,
    /// Target of the link.
    pub href: String,
}

/// A link in an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PagerdutyLink {
    /// Target of the link.
    pub href: String,
    /// Text of the link.
    pub text: String,
}

/// Opsgenie. All texts are templates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpsgenieConfig {
    /// The API key; a template, even when read from a file.
    pub key: SecretSource,
    /// URL of the API, with a trailing slash.
    pub api_url: String,
    /// One-line summary of the alert.
    pub message: String,
    /// Longer description of the alert.
    pub description: String,
    /// Source of the alert.
    pub source: String,
    /// Further pairs, beside the labels that all alerts have.
    pub details: BTreeMap<String, String>,
    /// The affected system.
    pub entity: String,
    /// The people and teams responsible for the alert.
    pub responders: Vec<OpsgenieResponder>,
    /// Available actions, separated by commas.
    pub actions: String,
    /// Tags, separated by commas.
    pub tags: String,
    /// A first note.
    pub note: String,
    /// From `P1` to `P5`.
    pub priority: String,
    /// Whether message and description of an open alert are changed.
    pub updates_alerts: bool,
}

/// A person or team responsible for an alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpsgenieResponder {
    /// Unique id, if used.
    pub id: String,
    /// Name, if used.
    pub name: String,
    /// User name, if used.
    pub username: String,
    /// `team`, `teams`, `user`, `escalation` or `schedule`.
    pub kind: String,
}

impl IntegrationContext<'_, '_> {
    pub(super) fn pagerduty(
        &mut self,
        raw: raw::PagerdutyReceiver,
        place: &KeyPath,
    ) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let http = self.http(raw.http_config, place);
        let service = self.secret(raw.service_key, raw.service_key_file, "service_key", place);
        let routing = self.secret(raw.routing_key, raw.routing_key_file, "routing_key", place);
        let key = service.map(PagerdutyKey::Service).or(routing.map(PagerdutyKey::Routing));
        let key = self.required(key, place, "missing service or routing key in PagerDuty config");
        let mut details = match raw.details {
            Some(YamlTree::Map(details)) => details,
            None => BTreeMap::new(),
            Some(_) => {
                self.faults.add(&place.key("details"), "expected a mapping of keys to values");
                BTreeMap::new()
            }
        };
        for (name, template) in PAGERDUTY_DETAILS {
            details.entry(name.to_owned()).or_insert_with(|| YamlTree::Text(template.to_owned()));
        }
        let client = text_or(raw.client, r#"{{ template "pagerduty.default.client" . }}"#);
        let images = self.faults.items(&place.key("images"), raw.images, "image");
        let links = self.faults.items(&place.key("links"), raw.links, "link");
        let image = |(place, raw): (KeyPath, raw::PagerdutyImage)| {
            raw.report(&place, self.faults);
            PagerdutyImage { src: text(raw.src), alt: text(raw.alt), href: text(raw.href) }
        };
        let images = images.into_iter().map(image).collect();
        let link = |(place, raw): (KeyPath, raw::PagerdutyLink)| {
            raw.report(&place, self.faults);
            PagerdutyLink { href: text(raw.href), text: text(raw.text) }
        };
        let links = links.into_iter().map(link).collect();
        let given = |value: Option<SpannedText>| value.map(|text| text.value).filter(|text| !text.is_empty());
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(true),
            http,
            timeout_ms: self.timeout(raw.timeout.as_ref(), place),
            target: IntegrationTarget::Pagerduty(Box::new(PagerdutyConfig {
                key: key?,
                url: defaults::url(raw.url, "url", &self.defaults.pagerduty_url, place, self.faults),
                client_url: text_or(raw.client_url, r#"{{ template "pagerduty.default.clientURL" . }}"#),
                description: text_or(raw.description, r#"{{ template "pagerduty.default.description" .}}"#),
                details,
                images,
                links,
                source: given(raw.source).unwrap_or_else(|| client.clone()),
                severity: given(raw.severity).unwrap_or_else(|| "error".to_owned()),
                class: text(raw.class),
                component: text(raw.component),
                group: text(raw.group),
                client,
            })),
        })
    }

    pub(super) fn opsgenie(
        &mut self,
        raw: raw::OpsgenieReceiver,
        place: &KeyPath,
    ) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let http = self.http(raw.http_config, place);
        let key = self.secret(raw.api_key, raw.api_key_file, "api_key", place);
        let key = key.or_else(|| self.defaults.opsgenie_key.clone());
        let key = self.required(key, place, "api_key is missing here and opsgenie_api_key in global");
        let mut api_url =
            defaults::url(raw.api_url, "api_url", &self.defaults.opsgenie_url, place, self.faults);
        if !api_url.ends_with('/') {
            api_url.push('/');
        }
        // Its successor has the same API at another address.
        if HttpUrl::parse(&api_url).is_ok_and(|url| url.address.contains(".opsgenie.com")) {
            self.faults.warn(format!(
                "{place}: Opsgenie shuts down on 2027-04-05: set api_url to that of Jira Service Management, or use another receiver"
            ));
        }
        let responders = self.faults.items(&place.key("responders"), raw.responders, "responder");
        let default = |value: Option<SpannedText>, name: &str| {
            text_or(value, &format!(r#"{{{{ template "opsgenie.default.{name}" . }}}}"#))
        };
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(true),
            http,
            timeout_ms: None,
            target: IntegrationTarget::Opsgenie(Box::new(OpsgenieConfig {
                key: key?,
                api_url,
                message: default(raw.message, "message"),
                description: default(raw.description, "description"),
                source: default(raw.source, "source"),
                details: raw.details.into_iter().flatten().map(|(name, text)| (name, text.value)).collect(),
                entity: text(raw.entity),
                responders: responders.into_iter().map(|(place, raw)| self.responder(raw, &place)).collect(),
                actions: text(raw.actions),
                tags: text(raw.tags),
                note: text(raw.note),
                priority: text(raw.priority),
                updates_alerts: raw.update_alerts.unwrap_or(false),
            })),
        })
    }

    fn responder(&mut self, raw: raw::OpsgenieResponder, place: &KeyPath) -> OpsgenieResponder {
        raw.report(place, self.faults);
        let kind = text(raw.r#type);
        let responder = OpsgenieResponder {
            id: text(raw.id),
            name: text(raw.name),
            username: text(raw.username),
            kind: if kind.contains("{{") { kind } else { kind.to_lowercase() },
        };
        if responder.id.is_empty() && responder.name.is_empty() && responder.username.is_empty() {
            self.faults.add(place, "a responder needs one of id, username or name");
        }
        let kinds = ["team", "teams", "user", "escalation", "schedule"];
        if !responder.kind.contains("{{") && !kinds.contains(&responder.kind.as_str()) {
            let message = format!("{} is none of {}", quote(&responder.kind), kinds.join(", "));
            self.faults.add(&place.key("type"), message);
        }
        responder
    }
}
