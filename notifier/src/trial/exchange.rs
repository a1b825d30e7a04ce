//! Renders the message of a trial for each integration of a receiver, and sends it on request: once, without retries.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use alertmanager::message::NotificationMessage;
use alertmanager::receivers::{
    DeliveryVerdict, HttpExchange, IntegrationConfig, OutgoingMessage, ReceiverInput, TemplateRenderer as _,
};
use config::{HttpAuthentication, HttpClient, SecretSource};
use http_client::{HttpClientSettings, HttpSession};
use model::TimestampMs;
use uuid::Uuid;

use super::TrialMode;
use super::redaction::{SecretTexts, format_mail};
use crate::delivery::{TIMEOUT, ask};
use crate::mail;
use crate::rendering::{MessageRenderer, TemplateErrors, render_route_labels};
use crate::setup::NotifierSetup;

/// Stands for the content of a secret's file, which need not exist where nothing is sent. Some secrets are URLs.
const UNREAD_SECRET: &str = "http://secret.invalid/";
/// Stands for the answers that precede a message when nothing is sent: Jira finds no issue, and WeChat gives a token.
const ASSUMED_ANSWER: &[u8] = br#"{"issues": [], "access_token": "unused"}"#;

/// What became of the message for one integration. No text has a secret.
#[derive(Debug, Default)]
pub struct TrialDelivery {
    /// Such as `slack_configs[0]`.
    pub integration: String,
    /// The body of each request, or the mail. URLs and headers are left out, since they hold secrets.
    pub bodies: Vec<String>,
    /// Why the message could not be rendered or delivered, and the errors of templates.
    pub errors: Vec<String>,
    /// The body of the service's last answer, if it accepted the message.
    pub answer: Option<String>,
}

/// One integration, with what the trial has found out about it.
struct IntegrationTrial<'a> {
    integration: &'a IntegrationConfig,
    client: &'a Arc<HttpClientSettings>,
    mode: TrialMode,
    secrets: HashMap<SecretSource, String>,
    hidden: SecretTexts,
    delivery: TrialDelivery,
}

pub(super) async fn try_receiver(
    setup: &NotifierSetup,
    receiver: usize,
    mut message: NotificationMessage,
    group_key: &str,
    mode: TrialMode,
) -> Vec<TrialDelivery> {
    let config = &setup.config.receivers[receiver];
    let label_errors = render_route_labels(&setup.templates, &config.name, &mut message, TimestampMs::now());
    let mut deliveries = Vec::new();
    for (integration, client) in config.integrations.iter().zip(&setup.clients[receiver]) {
        let name = format!("{}_configs[{}]", integration.kind, integration.index);
        let delivery = TrialDelivery { integration: name, ..TrialDelivery::default() };
        if !message.is_firing() && !integration.sends_resolved {
            deliveries.push(delivery);
            continue;
        }
        let mut trial = IntegrationTrial {
            integration,
            client,
            mode,
            secrets: HashMap::new(),
            hidden: SecretTexts::default(),
            delivery,
        };
        trial.delivery.errors.extend_from_slice(&label_errors);
        let limit = integration.timeout_ms.map_or(TIMEOUT, Duration::from_millis);
        let attempt = async {
            trial.read_secrets().await?;
            let outgoing = trial.render(setup, &config.name, &message, group_key)?;
            trial.deliver(outgoing).await
        };
        let timed_out = |_| Err(DeliveryVerdict::Busy(format!("no answer within {} s", limit.as_secs_f64())));
        let outcome = tokio::time::timeout(limit, attempt).await.unwrap_or_else(timed_out);
        if let Err(DeliveryVerdict::Busy(reason) | DeliveryVerdict::Refused(reason)) = outcome {
            trial.delivery.errors.push(reason);
        }
        trial.delivery.errors.iter_mut().for_each(|error| *error = trial.hidden.hide_in_answer(error));
        deliveries.push(trial.delivery);
    }
    deliveries
}

/// Returns the credentials and the values of `http_headers` that a client sends as they are.
fn list_client_secrets(client: &HttpClient) -> Vec<&SecretSource> {
    let credentials = match &client.authentication {
        Some(
            HttpAuthentication::Basic { password: secret, .. }
            | HttpAuthentication::Credentials { credentials: secret, .. }
            | HttpAuthentication::Token(secret),
        ) => Some(secret),
        Some(HttpAuthentication::Oauth2(_) | HttpAuthentication::Sigv4(_)) | None => None,
    };
    client.headers.iter().flat_map(|(_, values)| values).chain(credentials).collect()
}

impl IntegrationTrial<'_> {
    async fn read_secrets(&mut self) -> Result<(), DeliveryVerdict> {
        for source in self.integration.target.sources() {
            let text = if self.mode == TrialMode::Render && source.file().is_some() {
                UNREAD_SECRET.to_owned()
            } else {
                let read = http_client::read_source(source).await;
                read.map_err(|error| DeliveryVerdict::Refused(error.to_string()))?
            };
            self.secrets.insert(source.clone(), text);
        }
        if self.mode == TrialMode::Send {
            // The client adds these itself, and reports those that it cannot read. A service may quote them in its answer.
            for source in list_client_secrets(&self.integration.http) {
                self.hidden.add(&http_client::read_source(source).await.unwrap_or_default());
            }
        }
        Ok(())
    }

    fn render(
        &mut self,
        setup: &NotifierSetup,
        receiver: &str,
        message: &NotificationMessage,
        group_key: &str,
    ) -> Result<OutgoingMessage, DeliveryVerdict> {
        let now = TimestampMs::now();
        let renderer = MessageRenderer::new(&setup.templates, receiver, message, now);
        for secret in self.secrets.values() {
            self.hidden.add(secret);
            // Some secrets are templates, such as PagerDuty's key.
            self.hidden.add(&renderer.text(secret).unwrap_or_default());
        }
        let errors = TemplateErrors::default();
        let built = self.integration.target.build(&ReceiverInput {
            message,
            group_key,
            idempotency_key: &Uuid::new_v4().simple().to_string(),
            sent_at: now,
            renderer: &renderer.reporting_to(&errors),
            secrets: &self.secrets,
            is_test: self.mode == TrialMode::Send,
        });
        self.delivery.errors.extend(errors.into_inner().iter().map(ToString::to_string));
        Ok(built?)
    }

    async fn deliver(&mut self, outgoing: OutgoingMessage) -> Result<(), DeliveryVerdict> {
        let answer = match outgoing {
            OutgoingMessage::Http(exchange) => self.exchange(exchange).await?,
            OutgoingMessage::Mail(mail) => {
                self.delivery.bodies.push(format_mail(&mail.message));
                if self.mode == TrialMode::Send {
                    match mail::send(&mail, &self.secrets).await {
                        DeliveryVerdict::Taken => {}
                        verdict => return Err(verdict),
                    }
                }
                String::new()
            }
        };
        self.delivery.answer = (self.mode == TrialMode::Send).then_some(answer);
        Ok(())
    }

    /// Goes through the requests, and returns the last answer. Earlier ones may hold tokens.
    async fn exchange(&mut self, mut exchange: HttpExchange) -> Result<String, DeliveryVerdict> {
        let mut session = HttpSession::new(Arc::clone(self.client));
        let mut answer = ASSUMED_ANSWER.to_vec();
        while !exchange.requests.is_empty() {
            for request in std::mem::take(&mut exchange.requests) {
                self.hidden.add_request(&request);
                if !request.body.is_empty() {
                    self.delivery.bodies.push(self.hidden.format_request(&request));
                }
                if self.mode == TrialMode::Send {
                    let asked = ask(&mut session, request, &*self.integration.target).await;
                    answer = asked.map_err(|response| response.verdict)?;
                }
            }
            exchange = exchange.advance(&answer)?;
        }
        Ok(self.hidden.format_answer(&answer))
    }
}
