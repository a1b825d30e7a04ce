//! Replaces the one secret that `tests/rotation` cannot, because its URL is always the real service's. Nothing is sent.

use std::collections::HashMap;

use alertmanager::message::NotificationMessage;
use alertmanager::receivers::{OutgoingMessage, ReceiverInput};
use model::TimestampMs;

use crate::NotifierSetup;
use crate::rendering::MessageRenderer;

#[tokio::test]
async fn a_replaced_service_key_of_pagerduty_is_in_the_next_message() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("key");
    std::fs::write(&file, "old").unwrap();
    let text = format!(
        "{{route: {{receiver: r}}, receivers: [{{name: r, pagerduty_configs: [{{service_key_file: {file:?}}}]}}]}}"
    );
    let sources = config::ValueSources { base_dir: dir.path(), variable: &|_| None };
    let setup = NotifierSetup::new(alertmanager::file::parse(&text, sources).unwrap(), &[]).unwrap();
    let target = &setup.config.receivers[0].integrations[0].target;
    let now = TimestampMs::now();
    let message = NotificationMessage::sample("r", now, None);
    for key in ["old", "new"] {
        std::fs::write(&file, key).unwrap();
        let source = target.sources()[0];
        let secrets = HashMap::from([(source.clone(), http_client::read_source(source).await.unwrap())]);
        let input = ReceiverInput {
            message: &message,
            group_key: "{}:{}",
            idempotency_key: key,
            sent_at: now,
            renderer: &MessageRenderer::new(&setup.templates, "r", &message, now),
            secrets: &secrets,
        };
        let Ok(OutgoingMessage::Http(requests)) = target.build(&input) else {
            panic!("no request was built")
        };
        let body: serde_json::Value = serde_json::from_slice(&requests[0].body).unwrap();
        assert_eq!(body["service_key"], key);
    }
}
