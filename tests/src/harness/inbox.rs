//! A server that takes JSON and remembers it: an Alertmanager for rulers, or a webhook for those who notify.
//!
//! It does not remember the [`DISK_ALARM`].

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use serde_json::Value;
use tokio::net::TcpListener;

use crate::harness::until;

/// The one alarm that follows from the developer's machine. Any server of a test may raise it, so tests leave it out of what they count.
pub const DISK_ALARM: &str = "NornDiskAlmostFull";

/// How the server answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InboxBehaviour {
    /// It takes what comes.
    #[default]
    Takes,
    /// It says that it is broken.
    Fails,
    /// It takes what comes, and says so after this time.
    Late(Duration),
    /// It takes what comes, and never says so.
    Never,
}

/// Request that the server received.
#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    /// When it came, ms since 1970.
    pub at_ms: i64,
    /// The header `Idempotency-Key`, or nothing.
    pub key: String,
    /// The JSON that was posted.
    pub body: Value,
    /// How it was answered.
    pub behaviour: InboxBehaviour,
}

/// The server with what it got; it ends with the test's runtime.
#[derive(Clone)]
pub struct WebhookInbox {
    /// Where it listens, as `host:port`.
    pub address: String,
    got: Arc<Mutex<Vec<ReceivedRequest>>>,
    behaviour: Arc<Mutex<InboxBehaviour>>,
}

impl WebhookInbox {
    /// Starts it on a port of its own; it takes what is posted to any path.
    pub async fn start() -> Self {
        Self::start_at("127.0.0.1").await
    }

    /// As [`WebhookInbox::start`], on an address of this host.
    pub async fn start_at(ip: &str) -> Self {
        let listener = TcpListener::bind((ip, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let inbox = Self { address, got: Arc::default(), behaviour: Arc::default() };
        let taking = inbox.clone();
        let take = move |headers: HeaderMap, body: Bytes| async move { taking.take(&headers, &body).await };
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(take)).await });
        inbox
    }

    async fn take(&self, headers: &HeaderMap, body: &Bytes) -> StatusCode {
        let key = headers.get("idempotency-key").map(|key| key.to_str().expect("a text").to_owned());
        let behaviour = *self.behaviour.lock().expect("nobody panics with it");
        let mut got = ReceivedRequest {
            at_ms: model::TimestampMs::now().0,
            key: key.unwrap_or_default(),
            body: serde_json::from_slice(body).expect("JSON"),
            behaviour,
        };
        if strip_disk_alarm(&mut got.body) {
            self.got.lock().expect("nobody panics with it").push(got);
        }
        match behaviour {
            InboxBehaviour::Takes => StatusCode::OK,
            InboxBehaviour::Fails => StatusCode::INTERNAL_SERVER_ERROR,
            InboxBehaviour::Late(after) => {
                tokio::time::sleep(after).await;
                StatusCode::OK
            }
            InboxBehaviour::Never => std::future::pending().await,
        }
    }

    /// Changes how it answers from now on.
    pub fn set_behaviour(&self, behaviour: InboxBehaviour) {
        *self.behaviour.lock().expect("nobody panics with it") = behaviour;
    }

    /// Returns everything that came.
    pub fn got(&self) -> Vec<ReceivedRequest> {
        self.got.lock().expect("nobody panics with it").clone()
    }

    /// Waits until this many requests have come, and returns the last of them.
    pub async fn nth(&self, count: usize) -> ReceivedRequest {
        until("a message", async || {
            let got = self.got();
            got.get(count - 1).cloned().ok_or_else(|| format!("{} messages", got.len()))
        })
        .await
    }

    /// Returns the alerts of all requests that a ruler sent, each with the time when it came.
    pub fn alerts(&self) -> Vec<(i64, Value)> {
        let alerts = |got: ReceivedRequest| match got.body {
            Value::Array(alerts) => alerts.into_iter().map(|alert| (got.at_ms, alert)).collect(),
            _ => Vec::new(),
        };
        self.got().into_iter().flat_map(alerts).collect()
    }
}

/// Removes the disk alarm from a ruler's list of alerts or a webhook's message. Returns false if that was all it held.
fn strip_disk_alarm(body: &mut Value) -> bool {
    let alerts = if body.is_array() { Some(body) } else { body.get_mut("alerts") };
    match alerts {
        Some(Value::Array(alerts)) if !alerts.is_empty() => {
            alerts.retain(|alert| alert["labels"]["alertname"] != DISK_ALARM);
            !alerts.is_empty()
        }
        _ => true,
    }
}

/// Reads a time of an alert, ms since 1970.
pub fn time_ms(value: &Value) -> i64 {
    let time = value.as_str().and_then(|text| text.parse::<jiff::Timestamp>().ok());
    time.unwrap_or_else(|| panic!("{value} is no time")).as_millisecond()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::harness::ApiClient;

    #[tokio::test]
    async fn only_the_disk_alarm_is_left_out() {
        let inbox = WebhookInbox::start().await;
        let api = ApiClient::new(&inbox.address);
        let [disk, other] =
            [DISK_ALARM, "NornRulesFailing"].map(|name| json!({"labels": {"alertname": name}}));
        for body in
            [json!([disk]), json!({"alerts": [disk]}), json!([disk, other]), json!({"alerts": [other]})]
        {
            assert_eq!(api.post_json("/", &body).await.expect("an answer").0, 200);
        }
        let bodies: Vec<Value> = inbox.got().into_iter().map(|request| request.body).collect();
        assert_eq!(bodies, [json!([other]), json!({"alerts": [other]})]);
    }
}
