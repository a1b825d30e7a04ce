//! Incidents at PagerDuty and Opsgenie, identified by the hash of the group's key, so that one sender can close what another
//! opened.

use std::collections::BTreeMap;

use config::alertmanager::receivers::{OpsgenieConfig, OpsgenieResponder, PagerdutyConfig, PagerdutyKey};
use serde_json::{Value, json};

use super::{HttpMessage, ReceiverInput, object, shortened};

/// URL of PagerDuty's API v1.
const PAGERDUTY_V1_URL: &str = "https://events.pagerduty.com/generic/2010-04-15/create_event.json";
/// PagerDuty refuses larger messages.
const PAGERDUTY_BYTES_MAX: usize = 512_000;
/// PagerDuty refuses longer summaries, in either API.
const PAGERDUTY_DESCRIPTION_MAX: usize = 1024;
/// Opsgenie cuts longer ones.
const OPSGENIE_MESSAGE_MAX: usize = 130;

pub(super) fn pagerduty(
    pagerduty: &PagerdutyConfig,
    letter: &ReceiverInput<'_>,
) -> Result<HttpMessage, String> {
    let mut details = BTreeMap::new();
    for (name, value) in &pagerduty.details {
        details.insert(name, value.rendered(&mut |template| letter.text(template))?);
    }
    let request = pagerduty_with(pagerduty, letter, json!(details))?;
    if request.body.len() <= PAGERDUTY_BYTES_MAX {
        return Ok(request);
    }
    let left_out = "the details were left out: with them the message has more than 512 kB";
    pagerduty_with(pagerduty, letter, json!({ "error": left_out }))
}

fn pagerduty_with(
    pagerduty: &PagerdutyConfig,
    letter: &ReceiverInput<'_>,
    details: Value,
) -> Result<HttpMessage, String> {
    let text = |template: &str| letter.text(template).map(Value::String);
    let description = shortened(&letter.text(&pagerduty.description)?, PAGERDUTY_DESCRIPTION_MAX);
    let is_firing = letter.message.is_firing();
    let action = if is_firing { "trigger" } else { "resolve" };
    let key = |source| {
        let key = letter.text(letter.secret(source)?)?;
        if key.is_empty() { Err("the key of the PagerDuty service is empty".to_owned()) } else { Ok(key) }
    };
    let routing_key = match &pagerduty.key {
        PagerdutyKey::Routing(source) => key(source)?,
        PagerdutyKey::Service(source) => {
            let client = |template| if is_firing { text(template) } else { Ok(Value::Null) };
            let mut message = object([
                ("service_key", Value::String(key(source)?)),
                ("incident_key", Value::String(letter.incident_key())),
                ("event_type", json!(action)),
                ("description", Value::String(description)),
                ("client", client(&pagerduty.client)?),
                ("client_url", client(&pagerduty.client_url)?),
                ("details", details),
            ]);
            message["event_action"] = json!("");
            message["payload"] = Value::Null;
            return HttpMessage::json("POST", PAGERDUTY_V1_URL, &message);
        }
    };
    let images = pagerduty.images.iter().map(|image| {
        Ok(json!({ "src": text(&image.src)?, "alt": text(&image.alt)?, "href": text(&image.href)? }))
    });
    let links = pagerduty
        .links
        .iter()
        .map(|link| Ok(json!({ "href": text(&link.href)?, "text": text(&link.text)? })));
    let images =
        images.collect::<Result<Vec<Value>, String>>()?.into_iter().filter(|image| image["src"] != "");
    let links = links.collect::<Result<Vec<Value>, String>>()?.into_iter().filter(|link| link["href"] != "");
    let mut payload = object([
        ("class", text(&pagerduty.class)?),
        ("component", text(&pagerduty.component)?),
        ("group", text(&pagerduty.group)?),
        ("custom_details", details),
    ]);
    payload["summary"] = Value::String(description);
    payload["source"] = text(&pagerduty.source)?;
    payload["severity"] = text(&pagerduty.severity)?;
    let message = object([
        ("routing_key", Value::String(routing_key)),
        ("dedup_key", Value::String(letter.incident_key())),
        ("event_action", json!(action)),
        ("payload", payload),
        ("client", text(&pagerduty.client)?),
        ("client_url", text(&pagerduty.client_url)?),
        ("images", Value::Array(images.collect())),
        ("links", Value::Array(links.collect())),
    ]);
    HttpMessage::json("POST", &pagerduty.url, &message)
}

pub(super) fn opsgenie(
    opsgenie: &OpsgenieConfig,
    letter: &ReceiverInput<'_>,
) -> Result<Vec<HttpMessage>, String> {
    let text = |template: &str| letter.text(template).map(Value::String);
    let alias = letter.incident_key();
    let of_alert = |action| format!("{}v2/alerts/{alias}/{action}?identifierType=alias", opsgenie.api_url);
    let mut requests = Vec::new();
    if letter.message.is_firing() {
        let message = Value::String(shortened(&letter.text(&opsgenie.message)?, OPSGENIE_MESSAGE_MAX));
        let description = text(&opsgenie.description)?;
        let mut details = letter.message.common_labels.clone();
        for (name, template) in &opsgenie.details {
            details.insert(name.clone(), letter.text(template)?);
        }
        let mut alert = object([
            ("description", description.clone()),
            ("responders", Value::Array(responders(&opsgenie.responders, letter)?)),
            ("tags", listed(&letter.text(&opsgenie.tags)?)),
            ("note", text(&opsgenie.note)?),
            ("priority", text(&opsgenie.priority)?),
            ("entity", text(&opsgenie.entity)?),
            ("actions", listed(&letter.text(&opsgenie.actions)?)),
        ]);
        alert["alias"] = Value::String(alias.clone());
        alert["message"] = message.clone();
        alert["details"] = json!(details);
        alert["source"] = text(&opsgenie.source)?;
        requests.push(HttpMessage::json("POST", &format!("{}v2/alerts", opsgenie.api_url), &alert)?);
        if opsgenie.updates_alerts {
            requests.push(HttpMessage::json("PUT", &of_alert("message"), &object([("message", message)]))?);
            let description = object([("description", description)]);
            requests.push(HttpMessage::json("PUT", &of_alert("description"), &description)?);
        }
    } else {
        let body = json!({ "source": text(&opsgenie.source)? });
        requests.push(HttpMessage::json("POST", &of_alert("close"), &body)?);
    }
    let key = letter.text(letter.secret(&opsgenie.key)?)?;
    for request in &mut requests {
        request.headers.push(("Authorization", format!("GenieKey {}", key.trim())));
    }
    Ok(requests)
}

fn responders(configured: &[OpsgenieResponder], letter: &ReceiverInput<'_>) -> Result<Vec<Value>, String> {
    let mut responders = Vec::new();
    for responder in configured {
        let id = letter.text(&responder.id)?;
        let name = letter.text(&responder.name)?;
        let username = letter.text(&responder.username)?;
        let kind = letter.text(&responder.kind)?;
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
    Ok(responders)
}

/// Splits a text at its commas.
fn listed(text: &str) -> Value {
    text.trim().split(',').filter(|item| !item.is_empty()).map(|item| json!(item)).collect()
}
