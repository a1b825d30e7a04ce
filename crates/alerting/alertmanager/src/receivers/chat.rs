//! Messages for Slack, Microsoft Teams, Telegram and Discord.

use config::alertmanager::receivers::{DiscordConfig, SlackAction, SlackConfig, TeamsConfig, TelegramConfig};
use serde_json::{Value, json};

use super::size::{SizeLimit, TextMarkup};
use super::{
    DEFAULT_BODY, DEFAULT_LINK, DEFAULT_SENDER, DEFAULT_TITLE, HttpMessage, ReceiverInput, object, shortened,
};
use crate::message::to_json;

/// The longest title that Slack shows.
const SLACK_TITLE_MAX: usize = 1024;
/// Slack cuts longer texts without saying what is missing.
const SLACK_ATTACHMENT_TEXT: SizeLimit = SizeLimit::Bytes(8000);
const SLACK_MESSAGE_TEXT: SizeLimit = SizeLimit::Characters(40_000);
/// Teams refuses larger requests.
const TEAMS_BYTES_MAX: usize = 28_000;
/// Leaves most of a request to the text.
const TEAMS_TITLE: SizeLimit = SizeLimit::JsonBytes(2000);
const TEAMS_DEFAULT_TEXT: &str = r#"{{ template "__markdown_alerts" . }}"#;
/// Telegram refuses longer texts.
const TELEGRAM_TEXT: SizeLimit = SizeLimit::Characters(4096);
/// Discord refuses longer texts in these fields.
const DISCORD_TITLE: SizeLimit = SizeLimit::Characters(256);
const DISCORD_MESSAGE: SizeLimit = SizeLimit::Characters(4096);
const DISCORD_CONTENT: SizeLimit = SizeLimit::Characters(2000);

pub(super) fn slack(slack: &SlackConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let text = |template: &str| Value::String(letter.optional(template));
    let text_or = |template: &str, default| Value::String(letter.text_or(template, default));
    let markdown = if slack.markdown_in.is_empty() {
        json!(["fallback", "pretext", "text"])
    } else {
        json!(slack.markdown_in)
    };
    let fields = slack.fields.iter().map(
        |field| json!({ "title": text(&field.title), "value": text(&field.value), "short": field.is_short }),
    );
    let actions = slack.actions.iter().filter_map(|action| slack_action(action, letter).ok());
    let mut attachment = object([
        ("title", Value::String(shortened(&letter.text_or(&slack.title, DEFAULT_TITLE), SLACK_TITLE_MAX))),
        ("title_link", text_or(&slack.title_link, DEFAULT_LINK)),
        ("pretext", Value::String(letter.body(&slack.pretext, "", SLACK_ATTACHMENT_TEXT))),
        ("fields", Value::Array(fields.collect())),
        ("actions", Value::Array(actions.collect())),
        ("image_url", text(&slack.image_url)),
        ("thumb_url", text(&slack.thumb_url)),
        ("color", text_or(&slack.color, r#"{{ template "__color" . }}"#)),
        ("mrkdwn_in", markdown),
    ]);
    // These are always there.
    attachment["text"] = Value::String(letter.body(&slack.text, DEFAULT_BODY, SLACK_ATTACHMENT_TEXT));
    attachment["fallback"] = text_or(&slack.fallback, DEFAULT_TITLE);
    attachment["callback_id"] = text(&slack.callback_id);
    attachment["footer"] = text(&slack.footer);
    let mut message = object([
        ("channel", text(&slack.channel)),
        ("username", text_or(&slack.username, DEFAULT_SENDER)),
        ("icon_emoji", text(&slack.icon_emoji)),
        ("icon_url", text(&slack.icon_url)),
        ("link_names", Value::Bool(slack.links_names)),
        ("text", Value::String(letter.body(&slack.message_text, DEFAULT_BODY, SLACK_MESSAGE_TEXT))),
    ]);
    message["attachments"] = json!([attachment]);
    HttpMessage::json("POST", letter.secret(&slack.url)?, &message)
}

fn slack_action(action: &SlackAction, letter: &ReceiverInput<'_>) -> Result<Value, String> {
    let text = |template: &str| letter.text(template).map(Value::String);
    let confirmation = match &action.confirmation {
        None => Value::Null,
        Some(confirmation) => object([
            ("title", text(&confirmation.title)?),
            ("text", text(&confirmation.text)?),
            ("ok_text", text(&confirmation.ok_text)?),
            ("dismiss_text", text(&confirmation.dismiss_text)?),
        ]),
    };
    Ok(object([
        ("type", text(&action.kind)?),
        ("text", text(&action.text)?),
        ("url", text(&action.url)?),
        ("style", text(&action.style)?),
        ("name", text(&action.name)?),
        ("value", text(&action.value)?),
        ("confirm", confirmation),
    ]))
}

pub(super) fn teams_workflow(teams: &TeamsConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let color = if letter.message.is_firing() { "Attention" } else { "Good" };
    let title = TEAMS_TITLE.shorten(letter.text_or(&teams.title, DEFAULT_TITLE));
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
    with_teams_text(message, "/attachments/0/content/body/1/text", teams, letter)
}

pub(super) fn teams_connector(
    teams: &TeamsConfig,
    letter: &ReceiverInput<'_>,
) -> Result<HttpMessage, String> {
    let message = json!({
        "@context": "http://schema.org/extensions",
        "type": "MessageCard",
        "title": TEAMS_TITLE.shorten(letter.text_or(&teams.title, DEFAULT_TITLE)),
        "summary": TEAMS_TITLE.shorten(letter.text_or(&teams.summary, DEFAULT_TITLE)),
        "text": "",
        "themeColor": if letter.message.is_firing() { "8C1A1A" } else { "2DC72D" },
    });
    with_teams_text(message, "/text", teams, letter)
}

/// Completes a card with as much text as the request has room for; `pointer` says where it goes.
fn with_teams_text(
    mut card: Value,
    pointer: &str,
    teams: &TeamsConfig,
    letter: &ReceiverInput<'_>,
) -> Result<HttpMessage, String> {
    let room = SizeLimit::JsonBytes(TEAMS_BYTES_MAX - to_json(&card).len());
    let text = letter.body(&teams.text, TEAMS_DEFAULT_TEXT, room);
    *card.pointer_mut(pointer).expect("the card has a text") = Value::String(text);
    HttpMessage::json("POST", letter.secret(&teams.url)?, &card)
}

pub(super) fn telegram(telegram: &TelegramConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let markup = if telegram.parse_mode == "HTML" { TextMarkup::Html } else { TextMarkup::Plain };
    let fitted = letter.fitted(&telegram.message, DEFAULT_BODY, TELEGRAM_TEXT, markup);
    // Telegram refuses Markdown that is cut or not escaped.
    let parse_mode = if fitted.is_intact || markup == TextMarkup::Html { &telegram.parse_mode } else { "" };
    let message = object([
        ("chat_id", json!(letter.secret(&telegram.chat_id)?)),
        ("text", Value::String(fitted.text)),
        ("parse_mode", json!(parse_mode)),
        ("message_thread_id", json!(telegram.thread_id.map(|id| id.to_string()))),
        ("disable_notification", json!(telegram.is_quiet.then_some("true"))),
        ("disable_web_page_preview", json!("true")),
    ]);
    let api_url = telegram.api_url.trim_end_matches('/');
    let url = format!("{api_url}/bot{}/sendMessage", letter.secret(&telegram.token)?);
    HttpMessage::json("POST", &url, &message)
}

pub(super) fn discord(discord: &DiscordConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let mut message = object([
        ("username", Value::String(discord.username.clone())),
        ("avatar_url", Value::String(discord.avatar_url.clone())),
    ]);
    message["content"] = Value::String(letter.body(&discord.content, "", DISCORD_CONTENT));
    message["embeds"] = json!([{
        "title": DISCORD_TITLE.shorten(letter.text_or(&discord.title, DEFAULT_TITLE)),
        "description": letter.body(&discord.message, DEFAULT_BODY, DISCORD_MESSAGE),
        "color": if letter.message.is_firing() { 0x99_2d22 } else { 0x2e_cc71 },
    }]);
    HttpMessage::json("POST", letter.secret(&discord.url)?, &message)
}
