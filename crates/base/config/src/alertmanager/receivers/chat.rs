//! Chat receivers: `slack_configs`, `msteamsv2_configs`, `msteams_configs`, `telegram_configs` and `discord_configs`.

use super::{IntegrationConfig, IntegrationContext, IntegrationTarget, defaults, text, text_or};
use crate::check::{KeyPath, SpannedText};
use crate::{HttpAuthentication, Secret, SecretSource, raw};

/// Slack, or a compatible service. All texts are templates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlackConfig {
    /// URL to which messages are posted.
    pub url: SecretSource,
    /// A channel or user, if the URL allows naming one.
    pub channel: String,
    /// The displayed name of the sender.
    pub username: String,
    /// The colour of the bar.
    pub color: String,
    /// Title of the message.
    pub title: String,
    /// Link target of the title.
    pub title_link: String,
    /// Text above the attachment.
    pub pretext: String,
    /// Text in the attachment.
    pub text: String,
    /// The message itself, above the attachment.
    pub message_text: String,
    /// Fields shown as a table.
    pub fields: Vec<SlackField>,
    /// Text below the attachment.
    pub footer: String,
    /// Text for clients that show no attachments.
    pub fallback: String,
    /// Id passed to the handler of actions.
    pub callback_id: String,
    /// The sender's icon, as the name of an emoji.
    pub icon_emoji: String,
    /// URL of the sender's icon.
    pub icon_url: String,
    /// URL of an image below the text.
    pub image_url: String,
    /// URL of a thumbnail beside the text.
    pub thumb_url: String,
    /// Whether names become links.
    pub links_names: bool,
    /// The parts in which Markdown is rendered.
    pub markdown_in: Vec<String>,
    /// Buttons below the message.
    pub actions: Vec<SlackAction>,
}

/// A field in the table of a Slack message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlackField {
    /// Heading of the field.
    pub title: String,
    /// Text of the field.
    pub value: String,
    /// Whether another one fits beside it.
    pub is_short: bool,
}

/// A button below a Slack message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlackAction {
    /// Type of the element, usually `button`.
    pub kind: String,
    /// Label of the button.
    pub text: String,
    /// Target of the link.
    pub url: String,
    /// Colour of the button, by name.
    pub style: String,
    /// Name that the button sends when it is pressed.
    pub name: String,
    /// Value that the button sends.
    pub value: String,
    /// Dialog shown before the action runs.
    pub confirmation: Option<SlackConfirmation>,
}

/// A question that the user must confirm before the action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlackConfirmation {
    /// Text of the question.
    pub text: String,
    /// Heading of the dialog.
    pub title: String,
    /// Label of the confirm button.
    pub ok_text: String,
    /// Label of the cancel button.
    pub dismiss_text: String,
}

/// A channel of Microsoft Teams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TeamsConfig {
    /// URL to which messages are posted.
    pub url: SecretSource,
    /// The heading; a template.
    pub title: String,
    /// Summary shown in lists of messages; a template. Only connectors have it.
    pub summary: String,
    /// The body; a template.
    pub text: String,
}

/// A chat in Telegram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TelegramConfig {
    /// URL of the Telegram API.
    pub api_url: String,
    /// Token of the bot.
    pub token: SecretSource,
    /// Id of the chat.
    pub chat_id: SecretSource,
    /// A topic of the chat, if there is one.
    pub thread_id: Option<i64>,
    /// The text; a template.
    pub message: String,
    /// Whether the message is delivered without a sound.
    pub is_quiet: bool,
    /// The markup of the message: `HTML`, `Markdown`, `MarkdownV2` or empty.
    pub parse_mode: String,
}

/// A channel of Discord.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscordConfig {
    /// URL to which messages are posted.
    pub url: SecretSource,
    /// Text above the card; a template.
    pub content: String,
    /// The heading; a template.
    pub title: String,
    /// The body; a template.
    pub message: String,
    /// The displayed name of the sender.
    pub username: String,
    /// URL of the sender's avatar.
    pub avatar_url: String,
}

impl IntegrationContext<'_, '_> {
    pub(super) fn slack(&mut self, raw: raw::SlackReceiver, place: &KeyPath) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let has_authorization = raw.http_config.as_ref().is_some_and(|http| http.authorization.is_some());
        let mut http = self.http(raw.http_config, place);
        let app_url = defaults::url(raw.app_url, "app_url", &self.defaults.slack_app_url, place, self.faults);
        let url = self.secret_url(raw.api_url, raw.api_url_file, "api_url", place);
        let own_token = self.secret(raw.app_token, raw.app_token_file, "app_token", place);
        if url.is_some() && own_token.is_some() {
            let message = "at most one of api_url/api_url_file & app_token/app_token_file must be configured";
            self.faults.add(place, message);
        }
        let inherits = own_token.is_none() && url.is_none() && !has_authorization;
        let token = own_token.or_else(|| self.defaults.slack_token.clone().filter(|_| inherits));
        if token.is_some() && has_authorization {
            self.faults.add(place, "http authorization can't be set when using Slack App tokens");
        }
        let url = match token {
            Some(credentials) => {
                http.authentication =
                    Some(HttpAuthentication::Credentials { scheme: "Bearer".to_owned(), credentials });
                Some(SecretSource::Inline(Secret::new(app_url)))
            }
            None => url.or_else(|| self.defaults.slack_url.clone()),
        };
        let url = self.required(url, place, "no Slack API URL nor App token set either inline or in a file");
        let short_fields = raw.short_fields.unwrap_or(false);
        let fields = self.faults.items(&place.key("fields"), raw.fields, "field");
        let actions = self.faults.items(&place.key("actions"), raw.actions, "action");
        let default = |value: Option<SpannedText>, name: &str| {
            text_or(value, &format!(r#"{{{{ template "slack.default.{name}" . }}}}"#))
        };
        let timeout_ms = self.timeout(raw.timeout.as_ref(), place);
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(false),
            http,
            timeout_ms,
            target: IntegrationTarget::Slack(Box::new(SlackConfig {
                channel: text(raw.channel),
                username: default(raw.username, "username"),
                color: default(raw.color, "color"),
                title: default(raw.title, "title"),
                title_link: default(raw.title_link, "titlelink"),
                pretext: default(raw.pretext, "pretext"),
                text: default(raw.text, "text"),
                message_text: text(raw.message_text),
                fields: fields
                    .into_iter()
                    .map(|(place, field)| self.field(field, short_fields, &place))
                    .collect(),
                footer: default(raw.footer, "footer"),
                fallback: default(raw.fallback, "fallback"),
                callback_id: default(raw.callback_id, "callbackid"),
                icon_emoji: default(raw.icon_emoji, "iconemoji"),
                icon_url: default(raw.icon_url, "iconurl"),
                image_url: text(raw.image_url),
                thumb_url: text(raw.thumb_url),
                links_names: raw.link_names.unwrap_or(false),
                markdown_in: raw.mrkdwn_in.into_iter().flatten().map(|part| part.value).collect(),
                actions: actions.into_iter().map(|(place, action)| self.action(action, &place)).collect(),
                url: url?,
            })),
        })
    }

    fn field(&mut self, raw: raw::SlackField, short_fields: bool, place: &KeyPath) -> SlackField {
        raw.report(place, self.faults);
        let field = SlackField {
            title: text(raw.title),
            value: text(raw.value),
            is_short: raw.short.flatten().unwrap_or(short_fields),
        };
        if field.title.is_empty() || field.value.is_empty() {
            self.faults.add(place, "missing title or value in Slack field configuration");
        }
        field
    }

    fn action(&mut self, raw: raw::SlackAction, place: &KeyPath) -> SlackAction {
        raw.report(place, self.faults);
        let confirmation = raw.confirm.map(|raw| {
            let place = place.key("confirm");
            raw.report(&place, self.faults);
            if raw.text.as_ref().is_none_or(|text| text.value.is_empty()) {
                self.faults.add(&place, "missing text in Slack confirmation configuration");
            }
            SlackConfirmation {
                text: text(raw.text),
                title: text(raw.title),
                ok_text: text(raw.ok_text),
                dismiss_text: text(raw.dismiss_text),
            }
        });
        let action = SlackAction {
            kind: text(raw.r#type),
            text: text(raw.text),
            url: text(raw.url),
            style: text(raw.style),
            name: text(raw.name),
            value: text(raw.value),
            confirmation,
        };
        if action.kind.is_empty() || action.text.is_empty() {
            self.faults.add(place, "missing type or text in Slack action configuration");
        }
        match (action.url.is_empty(), action.name.is_empty()) {
            // A button with a link sends nothing.
            (false, _) => {
                SlackAction { name: String::new(), value: String::new(), confirmation: None, ..action }
            }
            (true, false) => action,
            (true, true) => {
                self.faults.add(place, "missing name or url in Slack action configuration");
                action
            }
        }
    }

    pub(super) fn teams_workflow(
        &mut self,
        raw: raw::TeamsReceiver,
        place: &KeyPath,
    ) -> Option<IntegrationConfig> {
        if let Some(summary) = &raw.summary {
            self.faults.at(&place.key("summary"), summary, "unknown key, only msteams_configs has it");
        }
        let has_own_proxy = raw.http_config.as_ref().is_none_or(|http| http.proxy_url.is_some());
        let mut integration = self.teams(raw, "msteamsv2", place, IntegrationTarget::TeamsWorkflow)?;
        if !has_own_proxy {
            integration.http.proxy = self.defaults.http.proxy.clone();
        }
        Some(integration)
    }

    pub(super) fn teams_connector(
        &mut self,
        raw: raw::TeamsReceiver,
        place: &KeyPath,
    ) -> Option<IntegrationConfig> {
        self.faults.warn(format!(
            "{place}: Microsoft is retiring the connectors of Teams: create a workflow, and use msteamsv2_configs"
        ));
        self.teams(raw, "msteams", place, IntegrationTarget::TeamsConnector)
    }

    fn teams(
        &mut self,
        raw: raw::TeamsReceiver,
        kind: &str,
        place: &KeyPath,
        target: fn(TeamsConfig) -> IntegrationTarget,
    ) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let http = self.http(raw.http_config, place);
        let url = self.webhook_url(raw.webhook_url, raw.webhook_url_file, place);
        let default = |value: Option<SpannedText>, name: &str| {
            text_or(value, &format!(r#"{{{{ template "{kind}.default.{name}" . }}}}"#))
        };
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(true),
            http,
            timeout_ms: None,
            target: target(TeamsConfig {
                url: url?,
                title: default(raw.title, "title"),
                summary: default(raw.summary, "summary"),
                text: default(raw.text, "text"),
            }),
        })
    }

    pub(super) fn telegram(
        &mut self,
        raw: raw::TelegramReceiver,
        place: &KeyPath,
    ) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let http = self.http(raw.http_config, place);
        let token = self.secret(raw.bot_token, raw.bot_token_file, "bot_token", place);
        let token = token.or_else(|| self.defaults.telegram_token.clone());
        let token = self.required(token, place, "missing bot_token or bot_token_file on telegram_config");
        let id =
            raw.chat_id.filter(|id| *id != 0).map(|id| SecretSource::Inline(Secret::new(id.to_string())));
        let file = self.secret(None, raw.chat_id_file, "chat_id", place);
        if id.is_some() && file.is_some() {
            self.faults.add(place, "at most one of chat_id & chat_id_file must be configured");
        }
        let chat_id = self.required(id.or(file), place, "missing chat_id or chat_id_file on telegram_config");
        let parse_mode = text_or(raw.parse_mode, "HTML");
        if !["", "HTML", "Markdown", "MarkdownV2"].contains(&parse_mode.as_str()) {
            self.faults.add(&place.key("parse_mode"), "must be Markdown, MarkdownV2, HTML or empty string");
        }
        let api_url = defaults::url(raw.api_url, "api_url", &self.defaults.telegram_url, place, self.faults);
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(true),
            http,
            timeout_ms: None,
            target: IntegrationTarget::Telegram(TelegramConfig {
                api_url,
                token: token?,
                chat_id: chat_id?,
                thread_id: raw.message_thread_id.filter(|id| *id != 0),
                message: text_or(raw.message, r#"{{ template "telegram.default.message" . }}"#),
                is_quiet: raw.disable_notifications.unwrap_or(false),
                parse_mode,
            }),
        })
    }

    pub(super) fn discord(
        &mut self,
        raw: raw::DiscordReceiver,
        place: &KeyPath,
    ) -> Option<IntegrationConfig> {
        raw.report(place, self.faults);
        let http = self.http(raw.http_config, place);
        let url = self.webhook_url(raw.webhook_url, raw.webhook_url_file, place);
        Some(IntegrationConfig {
            index: 0,
            sends_resolved: raw.send_resolved.flatten().unwrap_or(true),
            http,
            timeout_ms: None,
            target: IntegrationTarget::Discord(DiscordConfig {
                url: url?,
                content: text(raw.content),
                title: text_or(raw.title, r#"{{ template "discord.default.title" . }}"#),
                message: text_or(raw.message, r#"{{ template "discord.default.message" . }}"#),
                username: text(raw.username),
                avatar_url: text(raw.avatar_url),
            }),
        })
    }

    fn webhook_url(
        &mut self,
        inline: Option<SpannedText>,
        file: Option<SpannedText>,
        place: &KeyPath,
    ) -> Option<SecretSource> {
        let url = self.secret_url(inline, file, "webhook_url", place);
        self.required(url, place, "one of webhook_url or webhook_url_file must be configured")
    }
}
