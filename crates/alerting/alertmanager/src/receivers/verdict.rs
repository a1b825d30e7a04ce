//! Interprets the response of a receiver.

use config::secrets::SecretTexts;

use super::Integration;
use crate::MessageError;

/// How much of a response is shown.
pub(super) const DISPLAYED_CHARACTERS_MAX: usize = 512;

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryVerdict {
    /// The receiver accepted the notification.
    Taken,
    /// Try again soon.
    Busy(String),
    /// The same notification would be refused again: retry when its content changes.
    Refused(String),
}

impl DeliveryVerdict {
    /// Hides what the reason quotes of these secrets.
    pub fn hide(self, secrets: &SecretTexts) -> Self {
        match self {
            Self::Taken => Self::Taken,
            Self::Busy(reason) => Self::Busy(secrets.hide(&reason)),
            Self::Refused(reason) => Self::Refused(secrets.hide(&reason)),
        }
    }
}

impl From<MessageError> for DeliveryVerdict {
    fn from(error: MessageError) -> Self {
        Self::Refused(error.to_string())
    }
}

/// Interprets a receiver's response to a request with these secrets.
pub fn judge(
    target: &dyn Integration,
    status: u16,
    content_type: &str,
    body: &[u8],
    secrets: &SecretTexts,
) -> DeliveryVerdict {
    // They are hidden first, since the cut could leave too little of one to recognise it.
    let displayed: String =
        secrets.hide(&String::from_utf8_lossy(body)).trim().chars().take(DISPLAYED_CHARACTERS_MAX).collect();
    if status / 100 == 2 {
        return target.judge_success(content_type, body, &displayed);
    }
    let reason = match displayed.is_empty() {
        true => format!("unexpected status code {status}"),
        false => format!("unexpected status code {status}: {displayed}"),
    };
    if target.is_retryable(status, &displayed) || status / 100 == 5 {
        DeliveryVerdict::Busy(reason)
    } else {
        DeliveryVerdict::Refused(reason)
    }
}

#[cfg(test)]
mod tests {
    use config::HttpUrl;

    use super::*;
    use crate::receivers::tests::integrations;

    fn judge(target: &dyn Integration, status: u16, content_type: &str, body: &[u8]) -> DeliveryVerdict {
        super::judge(target, status, content_type, body, &SecretTexts::default())
    }

    #[test]
    fn responses() {
        let all = integrations();
        let target = |name: &str| &*all.iter().find(|one| one.kind == name).expect(name).target;
        let is = |name, status, body: &str, expected: fn(&DeliveryVerdict) -> bool| {
            let verdict = judge(target(name), status, "text/plain", body.as_bytes());
            assert!(expected(&verdict), "{name} {status} {body}: {verdict:?}");
        };
        is("webhook", 204, "", |verdict| *verdict == DeliveryVerdict::Taken);
        is("webhook", 500, "x", |verdict| {
            *verdict == DeliveryVerdict::Busy("unexpected status code 500: x".to_owned())
        });
        is("webhook", 400, "", |verdict| {
            *verdict == DeliveryVerdict::Refused("unexpected status code 400".to_owned())
        });
        is("pagerduty", 429, "", |verdict| matches!(verdict, DeliveryVerdict::Busy(_)));
        is("slack", 200, "ok", |verdict| *verdict == DeliveryVerdict::Taken);
        is("slack", 200, "no", |verdict| matches!(verdict, DeliveryVerdict::Refused(_)));
        let json = |body: &[u8]| judge(target("slack"), 200, "application/json; charset=utf-8", body);
        assert_eq!(json(br#"{"ok": true}"#), DeliveryVerdict::Taken);
        let refused = DeliveryVerdict::Refused("error response from Slack: channel_not_found".to_owned());
        assert_eq!(json(br#"{"ok": false, "error": "channel_not_found"}"#), refused);
    }

    #[test]
    fn a_reason_shows_no_secret_of_the_url() {
        let padding = " ".repeat(DISPLAYED_CHARACTERS_MAX - 14);
        let cut = format!("Cannot{padding}/a/MARKER-12345");
        for (path, body) in [
            ("/alert/MARK/team", "Cannot POST /alert/MARK/team"),
            ("/hooks/MARKER-12345", r"Cannot POST \/hooks\/MARKER-12345"),
            ("/send?a=b&access_token=MARK", "Cannot POST /send?a=b&amp;access_token=MARK"),
            ("/bot1%3AMARKER-12345/send", "Cannot use 1:MARKER-12345"),
            ("/a/MARKER-12345", cut.as_str()),
        ] {
            let url = HttpUrl::parse(&format!("http://a{path}")).expect("a URL");
            let mut secrets = SecretTexts::default();
            secrets.add_url(&url);
            secrets.add_path(&url);
            let verdict = super::judge(&*integrations()[0].target, 400, "", body.as_bytes(), &secrets);
            let shown = format!("{verdict:?}");
            assert!(shown.contains("400: Cannot") && !shown.contains("MARK"), "{shown}");
        }
    }

    /// A response, and whether Alertmanager 0.33 sent its request again.
    #[derive(Debug, serde::Deserialize)]
    struct RecordedRetry {
        kind: String,
        status: u16,
        body: String,
        is_retried: bool,
    }

    #[test]
    fn retries_are_those_of_alertmanager() {
        let all = integrations();
        let recorded = include_str!("../../tests/recorded/retries.json");
        for case in serde_json::from_str::<Vec<RecordedRetry>>(recorded).expect("JSON") {
            let integration = all.iter().find(|one| one.kind == case.kind).expect("a recorded kind");
            let verdict = judge(&*integration.target, case.status, "application/json", case.body.as_bytes());
            // Norn also retries wherever a service says that it is busy.
            let is_busy = case.status == 429 || case.body.contains("busy");
            // Alertmanager retries even a 400 from WeChat.
            let is_retried = (case.is_retried && case.status != 400) || is_busy;
            assert_eq!(matches!(verdict, DeliveryVerdict::Busy(_)), is_retried, "{case:?}: {verdict:?}");
            let is_error = case.status != 200 || case.body.contains("err");
            assert!(!is_error || verdict != DeliveryVerdict::Taken, "{case:?}");
        }
    }
}
