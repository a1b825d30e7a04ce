//! Microsoft Teams, by a workflow (`msteamsv2_configs`) or a connector (`msteams_configs`).

use config::schema::{HttpKeys, SecretText, SpannedText};
use config::{HttpClient, SecretSource, section};
use serde_json::{Value, json};

use super::size::SizeLimit;
use super::{
    DEFAULT_MARKDOWN, HttpMessage, Integration, IntegrationConfig, OutgoingMessage, ReceiverDefaults,
    ReceiverInput, SectionCheck,
};
use crate::MessageError;
use crate::message::to_json;

/// Teams refuses larger requests.
const TEAMS_BYTES_MAX: usize = 28_000;
/// Leaves most of a request to the text.
const TEAMS_TITLE: SizeLimit = SizeLimit::JsonBytes(2000);

section! {
    /// One of `msteamsv2_configs` and `msteams_configs`; only the latter have a summary.
    TeamsKeys {
        send_resolved: Option<bool>,
        http_config: HttpKeys,
        webhook_url: SecretText,
        webhook_url_file: SpannedText,
        title: SpannedText,
        summary: SpannedText,
        text: SpannedText,
    }
}

#[derive(Debug)]
struct Teams {
    url: SecretSource,
    title: String,
    /// Only connectors have it.
    summary: Option<String>,
    text: String,
}

pub(super) fn workflow(
    keys: TeamsKeys,
    global: &ReceiverDefaults,
    check: &mut SectionCheck<'_>,
) -> Option<IntegrationConfig> {
    if let Some(summary) = &keys.summary {
        check.errors.at(&check.path.key("summary"), summary, "unknown key, only msteams_configs has it");
    }
    let mut http = check.http(keys.http_config.as_ref(), global);
    if keys.http_config.as_ref().is_some_and(|http| http.proxy_url.is_none()) {
        http.proxy = global.http.proxy.clone();
    }
    read(keys, None, http, check)
}

pub(super) fn connector(
    mut keys: TeamsKeys,
    global: &ReceiverDefaults,
    check: &mut SectionCheck<'_>,
) -> Option<IntegrationConfig> {
    let path = check.path;
    check.errors.warn(format!(
        "{path}: Microsoft is retiring the connectors of Teams: create a workflow, and use msteamsv2_configs"
    ));
    let http = check.http(keys.http_config.as_ref(), global);
    let summary = template("summary", keys.summary.take(), check);
    read(keys, Some(summary), http, check)
}

fn read(
    keys: TeamsKeys,
    summary: Option<String>,
    http: HttpClient,
    check: &mut SectionCheck<'_>,
) -> Option<IntegrationConfig> {
    let url = check.secret_url("webhook_url", keys.webhook_url.as_ref(), keys.webhook_url_file.as_ref());
    let url = check.required(url, "one of webhook_url or webhook_url_file must be configured")?;
    let title = template("title", keys.title, check);
    let text = template("text", keys.text, check);
    Some(check.integration(
        keys.send_resolved.flatten().unwrap_or(true),
        http,
        Teams { url, title, summary, text },
    ))
}

/// Returns a template, or its default, which differs between the two kinds.
fn template(key: &'static str, text: Option<SpannedText>, check: &mut SectionCheck<'_>) -> String {
    let default = format!(r#"{{{{ template "{}.default.{key}" . }}}}"#, check.kind);
    check.show(key, text.map_or(default, |text| text.value))
}

impl Integration for Teams {
    fn sources(&self) -> Vec<&SecretSource> {
        vec![&self.url]
    }

    fn templates(&self) -> Vec<(&'static str, &str)> {
        vec![("title", &self.title), ("text", &self.text)]
    }

    fn build(&self, input: &ReceiverInput<'_>) -> Result<OutgoingMessage, MessageError> {
        let request = match &self.summary {
            Some(summary) => teams_connector(self, summary, input),
            None => teams_workflow(self, input),
        };
        Ok(request?.into())
    }
}

fn teams_workflow(teams: &Teams, input: &ReceiverInput<'_>) -> Result<HttpMessage, MessageError> {
    let color = if input.message.is_firing() { "Attention" } else { "Good" };
    let title = TEAMS_TITLE.shorten(input.title(&teams.title));
    let message = json!({
        "type": "message",
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": [
                    {
                        "type": "TextBlock",
                        "text": title,
                        "weight": "Bolder",
                        "size": "Medium",
                        "wrap": true,
                        "style": "heading",
                        "color": color,
                    },
                    { "type": "TextBlock", "text": "", "wrap": true },
                ],
                "msteams": { "width": "full" },
            },
        }],
    });
    with_teams_text(message, "/attachments/0/content/body/1/text", teams, input)
}

fn teams_connector(
    teams: &Teams,
    summary: &str,
    input: &ReceiverInput<'_>,
) -> Result<HttpMessage, MessageError> {
    let message = json!({
        "@context": "http://schema.org/extensions",
        "type": "MessageCard",
        "title": TEAMS_TITLE.shorten(input.title(&teams.title)),
        "summary": TEAMS_TITLE.shorten(input.title(summary)),
        "text": "",
        "themeColor": if input.message.is_firing() { "8C1A1A" } else { "2DC72D" },
    });
    with_teams_text(message, "/text", teams, input)
}

/// Completes a card with as much text as the request has room for; `pointer` says where it goes.
fn with_teams_text(
    mut card: Value,
    pointer: &str,
    teams: &Teams,
    input: &ReceiverInput<'_>,
) -> Result<HttpMessage, MessageError> {
    let room = SizeLimit::JsonBytes(TEAMS_BYTES_MAX - to_json(&card).len());
    let text = input.body(&teams.text, DEFAULT_MARKDOWN, room);
    *card.pointer_mut(pointer).expect("the card has a text") = Value::String(text);
    HttpMessage::json("POST", input.secret(&teams.url)?, &card)
}
