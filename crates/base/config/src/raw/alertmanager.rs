//! `alertmanager.yml` as serde reads it: every key of Alertmanager 0.34 but those of receivers, which are in `receivers`.

use std::collections::BTreeMap;

use super::{Receiver, TlsConfig, section};
use crate::check::SpannedText;
use crate::labels::RawLabels;

section! {
    /// The whole file.
    AlertmanagerFile {
        read {
            global: AlertmanagerGlobal,
            route: AlertRoute,
            inhibit_rules: Vec<Option<InhibitRule>>,
            receivers: Vec<Option<Receiver>>,
            templates: Vec<SpannedText>,
            time_intervals: Vec<Option<NamedIntervals>>,
            mute_time_intervals: Vec<Option<NamedIntervals>>,
        }
        unsupported { tracing, event_recorder, }
        ignored { }
    }
}

section! {
    /// A part that is added to the file.
    AlertmanagerPart {
        route: AlertRoute,
        inhibit_rules: Vec<Option<InhibitRule>>,
        receivers: Vec<Option<Receiver>>,
        time_intervals: Vec<Option<NamedIntervals>>,
    }
}

section! {
    /// `global`: the defaults of receivers.
    AlertmanagerGlobal {
        read {
            resolve_timeout: SpannedText,
            http_config: HttpConfig,
            smtp_from: SpannedText,
            smtp_hello: SpannedText,
            smtp_smarthost: SpannedText,
            smtp_auth_username: SpannedText,
            smtp_auth_password: SpannedText,
            smtp_auth_password_file: SpannedText,
            smtp_auth_identity: SpannedText,
            smtp_require_tls: Option<bool>,
            smtp_tls_config: TlsConfig,
            smtp_force_implicit_tls: Option<bool>,
            slack_api_url: SpannedText,
            slack_api_url_file: SpannedText,
            slack_app_token: SpannedText,
            slack_app_token_file: SpannedText,
            slack_app_url: SpannedText,
            pagerduty_url: SpannedText,
            opsgenie_api_url: SpannedText,
            opsgenie_api_key: SpannedText,
            opsgenie_api_key_file: SpannedText,
            telegram_api_url: SpannedText,
            telegram_bot_token: SpannedText,
            telegram_bot_token_file: SpannedText,
        }
        unsupported { }
        ignored {
            smtp_auth_secret, smtp_auth_secret_file, jira_api_url, wechat_api_url, wechat_api_secret,
            wechat_api_secret_file, wechat_api_corp_id, victorops_api_url, victorops_api_key, victorops_api_key_file,
            webex_api_url, rocketchat_api_url, rocketchat_token, rocketchat_token_file, rocketchat_token_id,
            rocketchat_token_id_file, mattermost_webhook_url, mattermost_webhook_url_file,
        }
    }
}

section! {
    /// `http_config`, which is a section of its own here.
    HttpConfig {
        read, with an http client { }
        unsupported { }
        ignored { }
    }
}

section! {
    /// `route`, and each one below it.
    AlertRoute {
        receiver: SpannedText,
        group_by: Vec<SpannedText>,
        r#match: BTreeMap<String, SpannedText>,
        match_re: BTreeMap<String, SpannedText>,
        matchers: Vec<SpannedText>,
        mute_time_intervals: Vec<SpannedText>,
        active_time_intervals: Vec<SpannedText>,
        r#continue: bool,
        routes: Vec<Option<AlertRoute>>,
        group_wait: SpannedText,
        group_interval: SpannedText,
        repeat_interval: SpannedText,
        labels: RawLabels,
    }
}

section! {
    /// One of `inhibit_rules`.
    InhibitRule {
        name: SpannedText,
        source_match: BTreeMap<String, SpannedText>,
        source_match_re: BTreeMap<String, SpannedText>,
        source_matchers: Vec<SpannedText>,
        target_match: BTreeMap<String, SpannedText>,
        target_match_re: BTreeMap<String, SpannedText>,
        target_matchers: Vec<SpannedText>,
        equal: Vec<SpannedText>,
    }
}

section! {
    /// One of `time_intervals`.
    NamedIntervals { name: SpannedText, time_intervals: Vec<Option<TimeInterval>>, }
}

section! {
    /// Conditions on a time that hold together.
    TimeInterval {
        times: Vec<Option<TimesOfDay>>,
        weekdays: Vec<SpannedText>,
        days_of_month: Vec<SpannedText>,
        months: Vec<SpannedText>,
        years: Vec<SpannedText>,
        location: SpannedText,
    }
}

section! {
    /// One of `times`.
    TimesOfDay { start_time: SpannedText, end_time: SpannedText, }
}
