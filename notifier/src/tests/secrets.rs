//! Replaces the secrets that `tests/rotation` cannot, because their URL is always the real service's. Nothing is sent.

use std::collections::HashMap;

use alertmanager::message::NotificationMessage;
use alertmanager::receivers::{OutgoingMessage, ReceiverInput};
use model::TimestampMs;

use crate::NotifierSetup;
use crate::rendering::MessageRenderer;

/// Checks that each message has the current content of the file `key`, after the text `before_key`.
async fn check(integration: &str, before_key: &str) {
    let dir = tempfile::tempdir().unwrap();
    let text = format!("{{route: {{receiver: r}}, receivers: [{{name: r, {integration}}}]}}");
    let sources = config::ValueSources { base_dir: dir.path(), variable: &|_| None };
    let setup = NotifierSetup::new(alertmanager::file::parse(&text, sources).unwrap(), &[]).unwrap();
    let target = &setup.config.receivers[0].integrations[0].target;
    let now = TimestampMs::now();
    let message = NotificationMessage::sample("r", now, None);
    for key in ["old", "new"] {
        std::fs::write(dir.path().join("key"), key).unwrap();
        let mut secrets = HashMap::new();
        for source in target.sources() {
            secrets.insert(source.clone(), http_client::read_source(source).await.unwrap());
        }
        let input = ReceiverInput {
            message: &message,
            group_key: "{}:{}",
            idempotency_key: key,
            sent_at: now,
            renderer: &MessageRenderer::new(&setup.templates, "r", &message, now),
            secrets: &secrets,
            is_test: false,
        };
        let Ok(OutgoingMessage::Http(exchange)) = target.build(&input) else {
            panic!("no request was built")
        };
        let body = String::from_utf8_lossy(&exchange.requests[0].body);
        assert!(body.contains(&format!("{before_key}{key}")), "{body}");
    }
}

#[tokio::test]
async fn a_replaced_key_is_in_the_next_message() {
    check("pagerduty_configs: [{service_key_file: key}]", r#""service_key":""#).await;
    check("pushover_configs: [{token_file: key, user_key: u}]", "&token=").await;
    check("pushover_configs: [{token: t, user_key_file: key}]", "&user=").await;
}
