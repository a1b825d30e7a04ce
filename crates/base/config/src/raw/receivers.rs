//! The sections of `receivers` in `alertmanager.yml`, as serde reads them.

use std::collections::BTreeMap;

use super::{HttpConfig, Sigv4, TlsConfig, section};
use crate::alertmanager::YamlTree;
use crate::check::SpannedText;

section! {
    /// One of `receivers`.
    Receiver {
        read {
            name: SpannedText,
            labels: BTreeMap<String, SpannedText>,
            webhook_configs: Vec<Option<WebhookReceiver>>,
            email_configs: Vec<Option<EmailReceiver>>,
            slack_configs: Vec<Option<SlackReceiver>>,
            msteamsv2_configs: Vec<Option<TeamsReceiver>>,
            msteams_configs: Vec<Option<TeamsReceiver>>,
            pagerduty_configs: Vec<Option<PagerdutyReceiver>>,
            opsgenie_configs: Vec<Option<OpsgenieReceiver>>,
            telegram_configs: Vec<Option<TelegramReceiver>>,
            discord_configs: Vec<Option<DiscordReceiver>>,
            sns_configs: Vec<Option<SnsReceiver>>,
        }
        unsupported {
            incidentio_configs, wechat_configs, pushover_configs, victorops_configs, webex_configs,
            jira_configs, rocketchat_configs, mattermost_configs,
        }
        ignored { }
    }
}

section! {
    /// One of `webhook_configs`.
    WebhookReceiver {
        send_resolved: Option<bool>,
        http_config: HttpConfig,
        url: SpannedText,
        url_file: SpannedText,
        max_alerts: u64,
        timeout: SpannedText,
        payload: YamlTree,
    }
}

section! {
    /// One of `email_configs`.
    EmailReceiver {
        read {
            send_resolved: Option<bool>,
            to: SpannedText,
            from: SpannedText,
            hello: SpannedText,
            smarthost: SpannedText,
            auth_username: SpannedText,
            auth_password: SpannedText,
            auth_password_file: SpannedText,
            auth_identity: SpannedText,
            headers: BTreeMap<String, SpannedText>,
            html: SpannedText,
            text: SpannedText,
            require_tls: Option<bool>,
            tls_config: TlsConfig,
            force_implicit_tls: Option<bool>,
            threading: EmailThreading,
        }
        unsupported { }
        ignored { auth_secret, auth_secret_file, }
    }
}

section! {
    /// `threading` of mails.
    EmailThreading { enabled: bool, thread_by_date: SpannedText, }
}

section! {
    /// One of `slack_configs`.
    SlackReceiver {
        read {
            send_resolved: Option<bool>,
            http_config: HttpConfig,
            api_url: SpannedText,
            api_url_file: SpannedText,
            app_token: SpannedText,
            app_token_file: SpannedText,
            app_url: SpannedText,
            channel: SpannedText,
            username: SpannedText,
            color: SpannedText,
            title: SpannedText,
            title_link: SpannedText,
            pretext: SpannedText,
            text: SpannedText,
            message_text: SpannedText,
            fields: Vec<Option<SlackField>>,
            short_fields: bool,
            footer: SpannedText,
            fallback: SpannedText,
            callback_id: SpannedText,
            icon_emoji: SpannedText,
            icon_url: SpannedText,
            image_url: SpannedText,
            thumb_url: SpannedText,
            link_names: bool,
            mrkdwn_in: Vec<SpannedText>,
            actions: Vec<Option<SlackAction>>,
            timeout: SpannedText,
        }
        unsupported { update_message, }
        ignored { }
    }
}

section! {
    /// One of `fields`.
    SlackField { title: SpannedText, value: SpannedText, short: Option<bool>, }
}

section! {
    /// One of `actions`.
    SlackAction {
        r#type: SpannedText,
        text: SpannedText,
        url: SpannedText,
        style: SpannedText,
        name: SpannedText,
        value: SpannedText,
        confirm: SlackConfirmation,
    }
}

section! {
    /// `confirm` of an action.
    SlackConfirmation { text: SpannedText, title: SpannedText, ok_text: SpannedText, dismiss_text: SpannedText, }
}

section! {
    /// One of `msteamsv2_configs` and `msteams_configs`; only the latter have a summary.
    TeamsReceiver {
        send_resolved: Option<bool>,
        http_config: HttpConfig,
        webhook_url: SpannedText,
        webhook_url_file: SpannedText,
        title: SpannedText,
        summary: SpannedText,
        text: SpannedText,
    }
}

section! {
    /// One of `pagerduty_configs`.
    PagerdutyReceiver {
        send_resolved: Option<bool>,
        http_config: HttpConfig,
        service_key: SpannedText,
        service_key_file: SpannedText,
        routing_key: SpannedText,
        routing_key_file: SpannedText,
        url: SpannedText,
        client: SpannedText,
        client_url: SpannedText,
        description: SpannedText,
        details: YamlTree,
        images: Vec<Option<PagerdutyImage>>,
        links: Vec<Option<PagerdutyLink>>,
        source: SpannedText,
        severity: SpannedText,
        class: SpannedText,
        component: SpannedText,
        group: SpannedText,
        timeout: SpannedText,
    }
}

section! {
    /// One of `images`.
    PagerdutyImage { src: SpannedText, alt: SpannedText, href: SpannedText, }
}

section! {
    /// One of `links`.
    PagerdutyLink { href: SpannedText, text: SpannedText, }
}

section! {
    /// One of `opsgenie_configs`.
    OpsgenieReceiver {
        send_resolved: Option<bool>,
        http_config: HttpConfig,
        api_key: SpannedText,
        api_key_file: SpannedText,
        api_url: SpannedText,
        message: SpannedText,
        description: SpannedText,
        source: SpannedText,
        details: BTreeMap<String, SpannedText>,
        entity: SpannedText,
        responders: Vec<Option<OpsgenieResponder>>,
        actions: SpannedText,
        tags: SpannedText,
        note: SpannedText,
        priority: SpannedText,
        update_alerts: bool,
    }
}

section! {
    /// One of `responders`.
    OpsgenieResponder { id: SpannedText, name: SpannedText, username: SpannedText, r#type: SpannedText, }
}

section! {
    /// One of `telegram_configs`.
    TelegramReceiver {
        send_resolved: Option<bool>,
        http_config: HttpConfig,
        api_url: SpannedText,
        bot_token: SpannedText,
        bot_token_file: SpannedText,
        chat_id: i64,
        chat_id_file: SpannedText,
        message_thread_id: i64,
        message: SpannedText,
        disable_notifications: bool,
        parse_mode: SpannedText,
    }
}

section! {
    /// One of `discord_configs`.
    DiscordReceiver {
        send_resolved: Option<bool>,
        http_config: HttpConfig,
        webhook_url: SpannedText,
        webhook_url_file: SpannedText,
        content: SpannedText,
        title: SpannedText,
        message: SpannedText,
        username: SpannedText,
        avatar_url: SpannedText,
    }
}

section! {
    /// One of `sns_configs`.
    SnsReceiver {
        read {
            send_resolved: Option<bool>,
            http_config: HttpConfig,
            api_url: SpannedText,
            sigv4: Sigv4,
            topic_arn: SpannedText,
            phone_number: SpannedText,
            target_arn: SpannedText,
            subject: SpannedText,
            message: SpannedText,
            attributes: BTreeMap<String, SpannedText>,
        }
        unsupported { }
        ignored { use_aws_http_client, }
    }
}
