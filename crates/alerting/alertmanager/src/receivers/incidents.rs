//! Incidents at PagerDuty and Opsgenie, identified by the hash of the group's key, so that one sender can close what another
//! opened.

use std::collections::BTreeMap;

use config::alertmanager::YamlTree;
use config::alertmanager::receivers::{OpsgenieConfig, OpsgenieResponder, PagerdutyConfig, PagerdutyKey};
use serde_json::{Value, json};

use super::size::{AlertsFit, SizeLimit};
use super::{
    DEFAULT_BODY, DEFAULT_LINK, DEFAULT_SENDER, DEFAULT_TITLE, HttpMessage, ReceiverInput, TemplateRenderer,
    object, shortened,
};
use crate::message::to_json;

/// URL of PagerDuty's API v1.
const PAGERDUTY_V1_URL: &str = "https://events.pagerduty.com/generic/2010-04-15/create_event.json";
/// PagerDuty refuses larger messages.
const PAGERDUTY_BYTES_MAX: usize = 512_000;
/// Room for the summary, links and other fields.
const PAGERDUTY_BYTES_BESIDE_DETAILS: usize = 32_000;
/// PagerDuty refuses longer summaries, in either API.
const PAGERDUTY_DESCRIPTION_MAX: usize = 1024;
/// Opsgenie cuts longer ones.
const OPSGENIE_MESSAGE_MAX: usize = 130;
const OPSGENIE_DESCRIPTION: SizeLimit = SizeLimit::Characters(15_000);
const OPSGENIE_NOTE: SizeLimit = SizeLimit::Characters(25_000);

pub(super) fn pagerduty(
    pagerduty: &PagerdutyConfig,
    letter: &ReceiverInput<'_>,
) -> Result<HttpMessage, String> {
    let room = PAGERDUTY_BYTES_MAX - PAGERDUTY_BYTES_BESIDE_DETAILS;
    let fits = |details: &Value| to_json(details).len() <= room;
    let every_alert = letter.renderer.trial(usize::MAX);
    // Counts are those of the whole group.
    let render = |name: &str, value: &YamlTree, listing: &dyn TemplateRenderer| {
        let renderer = if name.starts_with("num_") { &*every_alert } else { listing };
        value.rendered(&mut |template| renderer.text(template))
    };
    let mut configured = pagerduty.details.clone();
    configured.retain(|name, value| {
        let sized = |alerts| render(name, value, &*letter.renderer.trial(alerts)).map(|value| json!(value));
        // Trials report no failures, so the last run reports it.
        !matches!(letter.most_alerts(sized, fits), AlertsFit::Failed)
            || value.rendered(&mut |template| letter.text(template)).is_ok()
    });
    let make = |alerts| {
        let listing = letter.renderer.trial(alerts);
        let mut details = BTreeMap::new();
        for (name, value) in &configured {
            details.insert(name.as_str(), render(name, value, &*listing)?);
        }
        details.extend(letter.left_out(alerts).map(|note| ("left_out", YamlTree::Text(note))));
        Ok(json!(details))
    };
    let details = match letter.most_alerts(make, fits) {
        AlertsFit::Fits(details) => details,
        AlertsFit::TooLarge(_) | AlertsFit::Failed => {
            json!({ "error": "the details were left out: with them the message has more than 512 kB" })
        }
    };
    pagerduty_with(pagerduty, letter, details)
}

fn pagerduty_with(
    pagerduty: &PagerdutyConfig,
    letter: &ReceiverInput<'_>,
    details: Value,
) -> Result<HttpMessage, String> {
    let text = |template: &str| Value::String(letter.optional(template));
    let text_or = |template: &str, default| Value::String(letter.text_or(template, default));
    let description =
        shortened(&letter.text_or(&pagerduty.description, DEFAULT_TITLE), PAGERDUTY_DESCRIPTION_MAX);
    let is_firing = letter.message.is_firing();
    let action = if is_firing { "trigger" } else { "resolve" };
    let key = |source| {
        let key = letter.text(letter.secret(source)?)?;
        if key.is_empty() { Err("the key of the PagerDuty service is empty".to_owned()) } else { Ok(key) }
    };
    let routing_key = match &pagerduty.key {
        PagerdutyKey::Routing(source) => source,
        PagerdutyKey::Service(source) => {
            let client = |template, default| if is_firing { text_or(template, default) } else { Value::Null };
            let mut message = object([
                ("service_key", Value::String(key(source)?)),
                ("incident_key", Value::String(letter.incident_key())),
                ("event_type", json!(action)),
                ("description", Value::String(description)),
                ("client", client(&pagerduty.client, DEFAULT_SENDER)),
                ("client_url", client(&pagerduty.client_url, DEFAULT_LINK)),
                ("details", details),
            ]);
            message["event_action"] = json!("");
            message["payload"] = Value::Null;
            return HttpMessage::json("POST", PAGERDUTY_V1_URL, &message);
        }
    };
    let images = pagerduty
        .images
        .iter()
        .map(|image| json!({ "src": text(&image.src), "alt": text(&image.alt), "href": text(&image.href) }));
    let links =
        pagerduty.links.iter().map(|link| json!({ "href": text(&link.href), "text": text(&link.text) }));
    let images = images.filter(|image| image["src"] != "");
    let links = links.filter(|link| link["href"] != "");
    let mut payload = object([
        ("class", text(&pagerduty.class)),
        ("component", text(&pagerduty.component)),
        ("group", text(&pagerduty.group)),
        ("custom_details", details),
    ]);
    payload["summary"] = Value::String(description);
    payload["source"] = text_or(&pagerduty.source, DEFAULT_SENDER);
    payload["severity"] = text_or(&pagerduty.severity, "error");
    let message = object([
        ("routing_key", Value::String(key(routing_key)?)),
        ("dedup_key", Value::String(letter.incident_key())),
        ("event_action", json!(action)),
        ("payload", payload),
        ("client", text_or(&pagerduty.client, DEFAULT_SENDER)),
        ("client_url", text_or(&pagerduty.client_url, DEFAULT_LINK)),
        ("images", Value::Array(images.collect())),
        ("links", Value::Array(links.collect())),
    ]);
    HttpMessage::json("POST", &pagerduty.url, &message)
}

pub(super) fn opsgenie(
    opsgenie: &OpsgenieConfig,
    letter: &ReceiverInput<'_>,
) -> Result<Vec<HttpMessage>, String> {
    let text = |template: &str| Value::String(letter.optional(template));
    let text_or = |template: &str, default| Value::String(letter.text_or(template, default));
    let alias = letter.incident_key();
    let of_alert = |action| format!("{}v2/alerts/{alias}/{action}?identifierType=alias", opsgenie.api_url);
    let mut requests = Vec::new();
    if letter.message.is_firing() {
        let message =
            Value::String(shortened(&letter.text_or(&opsgenie.message, DEFAULT_TITLE), OPSGENIE_MESSAGE_MAX));
        let description =
            Value::String(letter.body(&opsgenie.description, DEFAULT_BODY, OPSGENIE_DESCRIPTION));
        let mut details = letter.message.common_labels.clone();
        for (name, template) in &opsgenie.details {
            details.insert(name.clone(), letter.optional(template));
        }
        let mut alert = object([
            ("description", description.clone()),
            ("responders", Value::Array(responders(&opsgenie.responders, letter))),
            ("tags", listed(&letter.optional(&opsgenie.tags))),
            ("note", Value::String(letter.body(&opsgenie.note, "", OPSGENIE_NOTE))),
            ("priority", text(&opsgenie.priority)),
            ("entity", text(&opsgenie.entity)),
            ("actions", listed(&letter.optional(&opsgenie.actions))),
        ]);
        alert["alias"] = Value::String(alias.clone());
        alert["message"] = message.clone();
        alert["details"] = json!(details);
        alert["source"] = text_or(&opsgenie.source, DEFAULT_LINK);
        requests.push(HttpMessage::json("POST", &format!("{}v2/alerts", opsgenie.api_url), &alert)?);
        if opsgenie.updates_alerts {
            requests.push(HttpMessage::json("PUT", &of_alert("message"), &object([("message", message)]))?);
            let description = object([("description", description)]);
            requests.push(HttpMessage::json("PUT", &of_alert("description"), &description)?);
        }
    } else {
        let body = json!({ "source": text_or(&opsgenie.source, DEFAULT_LINK) });
        requests.push(HttpMessage::json("POST", &of_alert("close"), &body)?);
    }
    let key = letter.text(letter.secret(&opsgenie.key)?)?;
    for request in &mut requests {
        request.headers.push(("Authorization", format!("GenieKey {}", key.trim())));
    }
    Ok(requests)
}

/// Leaves out a responder whose template fails.
fn responders(configured: &[OpsgenieResponder], letter: &ReceiverInput<'_>) -> Vec<Value> {
    let mut responders = Vec::new();
    for responder in configured {
        let texts = [&responder.id, &responder.name, &responder.username, &responder.kind];
        let [Ok(id), Ok(name), Ok(username), Ok(kind)] = texts.map(|template| letter.text(template)) else {
            continue;
        };
        if kind == "teams" {
            let teams = name.split(',').filter(|team| !team.is_empty());
            responders.extend(teams.map(|team| json!({ "name": team, "type": "team" })));
        } else if [&id, &name, &username, &kind].iter().any(|text| !text.is_empty()) {
            let mut responder =
                object([("id", json!(id)), ("name", json!(name)), ("username", json!(username))]);
            responder["type"] = Value::String(kind);
            responders.push(responder);
        }
    }
    responders
}

/// Splits a text at its commas.
fn listed(text: &str) -> Value {
    text.trim().split(',').filter(|item| !item.is_empty()).map(|item| json!(item)).collect()
}
