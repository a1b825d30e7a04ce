//! Messages for Slack, Microsoft Teams, Telegram and Discord.

use config::alertmanager::receivers::{DiscordConfig, SlackAction, SlackConfig, TeamsConfig, TelegramConfig};
use serde_json::{Value, json};

use super::{HttpMessage, ReceiverInput, object, shortened};

/// The longest title that Slack shows.
const SLACK_TITLE_MAX: usize = 1024;
/// Telegram refuses longer texts.
const TELEGRAM_TEXT_MAX: usize = 4096;
/// Discord refuses longer texts in these fields.
const DISCORD_TITLE_MAX: usize = 256;
const DISCORD_MESSAGE_MAX: usize = 4096;
const DISCORD_CONTENT_MAX: usize = 2000;

pub(super) fn slack(slack: &SlackConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let text = |template: &str| letter.text(template).map(Value::String);
    let markdown = if slack.markdown_in.is_empty() {
        json!(["fallback", "pretext", "text"])
    } else {
        json!(slack.markdown_in)
    };
    let fields = slack.fields.iter().map(|field| {
        Ok(json!({ "title": text(&field.title)?, "value": text(&field.value)?, "short": field.is_short }))
    });
    let actions = slack.actions.iter().map(|action| slack_action(action, letter));
    let mut attachment = object([
        ("title", Value::String(shortened(&letter.text(&slack.title)?, SLACK_TITLE_MAX))),
        ("title_link", text(&slack.title_link)?),
        ("pretext", text(&slack.pretext)?),
        ("fields", Value::Array(fields.collect::<Result<_, String>>()?)),
        ("actions", Value::Array(actions.collect::<Result<_, String>>()?)),
        ("image_url", text(&slack.image_url)?),
        ("thumb_url", text(&slack.thumb_url)?),
        ("color", text(&slack.color)?),
        ("mrkdwn_in", markdown),
    ]);
    // These are always there.
    attachment["text"] = text(&slack.text)?;
    attachment["fallback"] = text(&slack.fallback)?;
    attachment["callback_id"] = text(&slack.callback_id)?;
    attachment["footer"] = text(&slack.footer)?;
    let mut message = object([
        ("channel", text(&slack.channel)?),
        ("username", text(&slack.username)?),
        ("icon_emoji", text(&slack.icon_emoji)?),
        ("icon_url", text(&slack.icon_url)?),
        ("link_names", Value::Bool(slack.links_names)),
        ("text", text(&slack.message_text)?),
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
                        "text": letter.text(&teams.title)?,
                        "weight": "Bolder",
                        "size": "Medium",
                        "wrap": true,
                        "style": "heading",
                        "color": color,
                    },
                    { "type": "TextBlock", "text": letter.text(&teams.text)?, "wrap": true },
                ],
                "msteams": { "width": "full" },
            },
        }],
    });
    HttpMessage::json("POST", letter.secret(&teams.url)?, &message)
}

pub(super) fn teams_connector(
    teams: &TeamsConfig,
    letter: &ReceiverInput<'_>,
) -> Result<HttpMessage, String> {
    let message = json!({
        "@context": "http://schema.org/extensions",
        "type": "MessageCard",
        "title": letter.text(&teams.title)?,
        "summary": letter.text(&teams.summary)?,
        "text": letter.text(&teams.text)?,
        "themeColor": if letter.message.is_firing() { "8C1A1A" } else { "2DC72D" },
    });
    HttpMessage::json("POST", letter.secret(&teams.url)?, &message)
}

pub(super) fn telegram(telegram: &TelegramConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let text = if telegram.parse_mode == "HTML" {
        let html = letter.renderer.html(&telegram.message)?;
        // Half a tag would be refused.
        if html.chars().count() > TELEGRAM_TEXT_MAX {
            format!(
                "This notification is longer than the {TELEGRAM_TEXT_MAX} characters that Telegram takes: shorten its template."
            )
        } else {
            html
        }
    } else {
        shortened(&letter.text(&telegram.message)?, TELEGRAM_TEXT_MAX)
    };
    let message = object([
        ("chat_id", json!(letter.secret(&telegram.chat_id)?)),
        ("text", Value::String(text)),
        ("parse_mode", json!(telegram.parse_mode)),
        ("message_thread_id", json!(telegram.thread_id.map(|id| id.to_string()))),
        ("disable_notification", json!(telegram.is_quiet.then_some("true"))),
        ("disable_web_page_preview", json!("true")),
    ]);
    let api_url = telegram.api_url.trim_end_matches('/');
    let url = format!("{api_url}/bot{}/sendMessage", letter.secret(&telegram.token)?);
    HttpMessage::json("POST", &url, &message)
}

pub(super) fn discord(discord: &DiscordConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let text = |template: &str, limit| letter.text(template).map(|text| shortened(&text, limit));
    let mut message = object([
        ("username", Value::String(discord.username.clone())),
        ("avatar_url", Value::String(discord.avatar_url.clone())),
    ]);
    message["content"] = Value::String(text(&discord.content, DISCORD_CONTENT_MAX)?);
    message["embeds"] = json!([{
        "title": text(&discord.title, DISCORD_TITLE_MAX)?,
        "description": text(&discord.message, DISCORD_MESSAGE_MAX)?,
        "color": if letter.message.is_firing() { 0x99_2d22 } else { 0x2e_cc71 },
    }]);
    HttpMessage::json("POST", letter.secret(&discord.url)?, &message)
}
