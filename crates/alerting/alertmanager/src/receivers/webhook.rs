//! Alertmanager's own message, for any server.

use config::alertmanager::receivers::WebhookConfig;

use super::{HttpMessage, ReceiverInput};

pub(super) fn build(webhook: &WebhookConfig, letter: &ReceiverInput<'_>) -> Result<HttpMessage, String> {
    let payload = webhook.payload.as_ref();
    let payload = payload.and_then(|payload| payload.rendered(&mut |template| letter.text(template)).ok());
    let url = letter.text(letter.secret(&webhook.url)?)?;
    if url.is_empty() {
        return Err("the webhook's URL is empty after its template was rendered".to_owned());
    }
    let mut request = match payload {
        Some(payload) => HttpMessage::json("POST", &url, &payload)?,
        None => {
            let (message, truncated) = letter.message.truncated(webhook.alerts_max);
            HttpMessage::json("POST", &url, &message.for_webhook(letter.group_key, truncated))?
        }
    };
    request.headers.push(("Idempotency-Key", letter.idempotency_key.to_owned()));
    Ok(request)
}
