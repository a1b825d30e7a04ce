//! Sends one notification: reads its secrets, renders it, confirms that this process may still notify, reads the receiver's
//! response, and logs the delivery at once. If this process dies before that, the next one sends it again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alertmanager::message::NotificationMessage;
use alertmanager::receivers::{self, DeliveryVerdict, HttpMessage, OutgoingMessage, ReceiverInput};
use alertmanager::{LogEntry, LogKey};
use config::SecretSource;
use config::alertmanager::{IntegrationConfig, IntegrationTarget};
use http::{HeaderMap, HeaderValue, Method};
use http_client::{HttpClientError, HttpClientSettings, HttpRequestHead, HttpSession};
use model::TimestampMs;

use crate::book::NotifierBook;
use crate::log_writer::LogWriter;
use crate::mail;
use crate::rendering::MessageRenderer;
use crate::setup::NotifierSetup;

/// How long one request may take, unless the receiver says otherwise.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How much of an answer is read.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// A notification with everything needed to send it.
pub(crate) struct DeliveryJob {
    pub(crate) setup: Arc<NotifierSetup>,
    /// Indexes into the configuration.
    pub(crate) receiver: usize,
    pub(crate) integration: usize,
    pub(crate) message: NotificationMessage,
    pub(crate) idempotency_key: String,
    /// The log entry to write once the receiver has the notification.
    pub(crate) key: LogKey,
    pub(crate) entry: LogEntry,
    pub(crate) now: TimestampMs,
}

/// Result of one delivery.
pub(crate) struct DeliveryResult {
    pub(crate) key: LogKey,
    pub(crate) entry: LogEntry,
    pub(crate) outcome: DeliveryOutcome,
    /// Whether the delivery is recorded in the book.
    pub(crate) is_logged: bool,
    pub(crate) took: Duration,
}

/// The outcome of an attempt.
#[derive(Debug)]
pub(crate) enum DeliveryOutcome {
    /// The receiver responded, or nothing could be sent.
    Answered(DeliveryVerdict),
    /// This process may not notify any more; nothing was sent.
    Deposed,
}

pub(crate) async fn deliver(
    job: DeliveryJob,
    book: Arc<dyn NotifierBook>,
    log: Arc<LogWriter>,
) -> DeliveryResult {
    let started = Instant::now();
    let limit = integration(&job).timeout_ms.map_or(TIMEOUT, Duration::from_millis);
    let outcome = match tokio::time::timeout(limit, send(&job, &*book)).await {
        Ok(outcome) => outcome,
        Err(_) => DeliveryOutcome::Answered(DeliveryVerdict::Busy(format!(
            "no answer within {} s",
            limit.as_secs_f64()
        ))),
    };
    let took = started.elapsed();
    let is_logged = matches!(outcome, DeliveryOutcome::Answered(DeliveryVerdict::Taken))
        && log.note(job.key.clone(), job.entry.clone()).await;
    DeliveryResult { key: job.key, entry: job.entry, outcome, is_logged, took }
}

fn integration(job: &DeliveryJob) -> &IntegrationConfig {
    &job.setup.config.receivers[job.receiver].integrations[job.integration]
}

async fn send(job: &DeliveryJob, book: &dyn NotifierBook) -> DeliveryOutcome {
    let integration = integration(job);
    let mut secrets = HashMap::new();
    for source in receivers::sources(integration) {
        match http_client::read_source(source).await {
            Ok(text) => drop(secrets.insert(source.clone(), text)),
            // The file may be in the middle of being rewritten.
            Err(error) => return DeliveryOutcome::Answered(DeliveryVerdict::Busy(error.to_string())),
        }
    }
    let parcel = match parcel(job, &secrets) {
        Ok(parcel) => parcel,
        Err(fault) => return DeliveryOutcome::Answered(DeliveryVerdict::Refused(fault)),
    };
    if !book.may_notify().await {
        return DeliveryOutcome::Deposed;
    }
    let verdict = match (parcel, &integration.target) {
        (OutgoingMessage::Mail(mail), IntegrationTarget::Email(email)) => {
            mail::send(email, &mail, &secrets).await
        }
        (OutgoingMessage::Http(requests), target) => {
            let client = &job.setup.clients[job.receiver][job.integration];
            ask_all(client, requests, target).await
        }
        (OutgoingMessage::Mail(_), _) => unreachable!("only mail receivers get mails"),
    };
    DeliveryOutcome::Answered(verdict)
}

fn parcel(job: &DeliveryJob, secrets: &HashMap<SecretSource, String>) -> Result<OutgoingMessage, String> {
    let receiver = &job.setup.config.receivers[job.receiver].name;
    let renderer = MessageRenderer::new(&job.setup.templates, receiver, &job.message, job.now);
    let letter = ReceiverInput {
        message: &job.message,
        group_key: &job.key.group,
        idempotency_key: &job.idempotency_key,
        sent_at: job.now,
        renderer: &renderer,
        secrets,
    };
    receivers::build(integration(job), &letter)
}

/// Sends requests one after another, until one is not accepted.
async fn ask_all(
    client: &Arc<HttpClientSettings>,
    requests: Vec<HttpMessage>,
    target: &IntegrationTarget,
) -> DeliveryVerdict {
    let mut session = HttpSession::new(Arc::clone(client));
    for request in requests {
        let verdict = ask(&mut session, request, target).await;
        if verdict != DeliveryVerdict::Taken {
            return verdict;
        }
    }
    DeliveryVerdict::Taken
}

async fn ask(session: &mut HttpSession, request: HttpMessage, target: &IntegrationTarget) -> DeliveryVerdict {
    let mut headers = HeaderMap::new();
    for (name, value) in request.headers {
        match HeaderValue::from_str(&value) {
            Ok(value) => drop(headers.insert(name_of(name), value)),
            Err(_) => {
                return DeliveryVerdict::Refused(format!("the value of {name} cannot be sent in a header"));
            }
        }
    }
    let method = if request.method == "PUT" { Method::PUT } else { Method::POST };
    let outgoing =
        HttpRequestHead { method, url: &request.url, headers: &headers, body: request.body.into() };
    let answer = match session.send(outgoing).await {
        Ok(answer) => answer,
        Err(error) => return DeliveryVerdict::Busy(without_url(&error)),
    };
    let status = answer.status().as_u16();
    let content_type = answer.header(http::header::CONTENT_TYPE).to_owned();
    // The status says enough when the rest cannot be read.
    let body = session.read(answer, ANSWER_BYTES_MAX).await.unwrap_or_default();
    receivers::judge(target, status, &content_type, &body)
}

fn name_of(name: &'static str) -> http::HeaderName {
    http::HeaderName::from_bytes(name.as_bytes()).expect("the names of headers are constants")
}

/// Describes the error without the URL, which often holds a secret.
fn without_url(error: &HttpClientError) -> String {
    match error {
        HttpClientError::Request { reason, .. } => reason.clone(),
        HttpClientError::TooLong { limit, .. } => format!("the answer is longer than {limit} bytes"),
        HttpClientError::BadRequest(_) => "the request cannot be made of this configuration".to_owned(),
        HttpClientError::File { .. } => error.to_string(),
    }
}
