//! `telegram_configs`: a chat in Telegram, by a bot.

use config::schema::{HttpKeys, SecretText, SpannedText};
use config::{Secret, SecretSource, section};
use serde_json::{Value, json};

use super::size::{SizeLimit, TextMarkup};
use super::{
    DEFAULT_BODY, HttpMessage, Integration, IntegrationConfig, OutgoingMessage, ReceiverDefaults,
    ReceiverInput, SectionCheck, object,
};
use crate::MessageError;

const TELEGRAM_URL: &str = "https://api.telegram.org";
/// Telegram refuses longer texts.
const TELEGRAM_TEXT: SizeLimit = SizeLimit::Characters(4096);

section! {
    /// The keys of `global`.
    TelegramGlobal {
        telegram_api_url: SpannedText,
        telegram_bot_token: SecretText,
        telegram_bot_token_file: SpannedText,
    }
}

section! {
    /// One of `telegram_configs`.
    TelegramKeys {
        send_resolved: Option<bool>,
        http_config: HttpKeys,
        api_url: SpannedText,
        bot_token: SecretText,
        bot_token_file: SpannedText,
        chat_id: i64,
        chat_id_file: SpannedText,
        message_thread_id: i64,
        message: String = r#"{{ template "telegram.default.message" . }}"#,
        disable_notifications: bool,
        parse_mode: String = "HTML",
    }
}

#[derive(Clone, Debug)]
pub(super) struct TelegramDefaults {
    token: Option<SecretSource>,
    api_url: String,
}

impl TelegramDefaults {
    pub(super) fn new(keys: TelegramGlobal, check: &mut SectionCheck<'_>) -> Self {
        Self {
            token: check.secret(
                "telegram_bot_token",
                keys.telegram_bot_token.as_ref(),
                keys.telegram_bot_token_file.as_ref(),
            ),
            api_url: check.url("telegram_api_url", keys.telegram_api_url.as_ref(), TELEGRAM_URL),
        }
    }
}

#[derive(Debug)]
struct Telegram {
    keys: TelegramKeys,
    api_url: String,
    token: SecretSource,
    chat_id: SecretSource,
}

pub(super) fn read(
    keys: TelegramKeys,
    global: &ReceiverDefaults,
    check: &mut SectionCheck<'_>,
) -> Option<IntegrationConfig> {
    let http = check.http(keys.http_config.as_ref(), global);
    let token = check.secret("bot_token", keys.bot_token.as_ref(), keys.bot_token_file.as_ref());
    let token =
        token.or_else(|| check.inherit(["bot_token", "bot_token_file"], global.telegram.token.as_ref()));
    let token = check.required(token, "missing bot_token or bot_token_file on telegram_config");
    let id = keys.chat_id.filter(|id| *id != 0).map(|id| SecretSource::Inline(Secret::new(id.to_string())));
    let file = check.secret("chat_id", None, keys.chat_id_file.as_ref());
    if id.is_some() && file.is_some() {
        check.error("at most one of chat_id & chat_id_file must be configured");
    }
    let chat_id = check.required(id.or(file), "missing chat_id or chat_id_file on telegram_config");
    if !["", "HTML", "Markdown", "MarkdownV2"].contains(&keys.parse_mode.as_str()) {
        check.errors.add(&check.path.key("parse_mode"), "must be Markdown, MarkdownV2, HTML or empty string");
    }
    let api_url = check.url("api_url", keys.api_url.as_ref(), &global.telegram.api_url);
    let sends_resolved = keys.send_resolved.flatten().unwrap_or(true);
    Some(check.integration(
        sends_resolved,
        http,
        Telegram { keys, api_url, token: token?, chat_id: chat_id? },
    ))
}

impl Integration for Telegram {
    fn sources(&self) -> Vec<&SecretSource> {
        vec![&self.token, &self.chat_id]
    }

    fn templates(&self) -> Vec<(&'static str, &str)> {
        vec![("message", &self.keys.message)]
    }

    fn build(&self, input: &ReceiverInput<'_>) -> Result<OutgoingMessage, MessageError> {
        let markup = if self.keys.parse_mode == "HTML" { TextMarkup::Html } else { TextMarkup::Plain };
        let fitted = input.fitted(&self.keys.message, DEFAULT_BODY, TELEGRAM_TEXT, markup);
        // Telegram refuses Markdown that is cut or not escaped.
        let parse_mode =
            if fitted.is_intact || markup == TextMarkup::Html { &self.keys.parse_mode } else { "" };
        let message = object([
            ("chat_id", json!(input.secret(&self.chat_id)?)),
            ("text", Value::String(input.mark(fitted.text))),
            ("parse_mode", json!(parse_mode)),
            (
                "message_thread_id",
                json!(self.keys.message_thread_id.filter(|id| *id != 0).map(|id| id.to_string())),
            ),
            (
                "disable_notification",
                json!(self.keys.disable_notifications.unwrap_or(false).then_some("true")),
            ),
            ("disable_web_page_preview", json!("true")),
        ]);
        let api_url = self.api_url.trim_end_matches('/');
        let url = format!("{api_url}/bot{}/sendMessage", input.secret(&self.token)?);
        Ok(HttpMessage::json("POST", &url, &message)?.into())
    }

    fn is_html(&self, _: &str) -> bool {
        self.keys.parse_mode == "HTML"
    }
}
