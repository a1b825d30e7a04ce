//! Sends one notification: reads its secrets, renders it, confirms that this process may still notify, reads the receiver's
//! response, and logs the delivery at once. If this process dies before that, the next one sends it again.
//!
//! `norn check route --send` takes the same way, through [`DeliveryJob::send`].

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alertmanager::message::NotificationMessage;
use alertmanager::receivers::{
    self, DeliveryVerdict, HttpExchange, HttpMessage, Integration, OutgoingMessage, ReceiverInput,
    TemplateRenderer as _,
};
use alertmanager_state::{LogEntry, LogKey};
use axum::body::Bytes;
use config::secrets::SecretTexts;
use config::{HttpUrl, SecretSource};
use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue, Method};
use http_client::{HttpClientError, HttpClientSettings, HttpRequestHead, HttpSession};
use model::TimestampMs;

use crate::log_writer::LogWriter;
use crate::mail;
use crate::queues::PlannedRound;
use crate::rendering::{MessageRenderer, TemplateErrors, render_route_labels};
use crate::response::{DeliveryResponse, FailureKind, retry_after};
use crate::setup::NotifierSetup;
use crate::store::NotifierStore;

/// How long one request may take, unless the receiver says otherwise.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a response is read.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A notification with everything needed to send it.
pub(crate) struct DeliveryJob {
    pub(crate) setup: Arc<NotifierSetup>,
    /// Indexes into the configuration.
    pub(crate) receiver: usize,
    pub(crate) integration: usize,
    pub(crate) message: NotificationMessage,
    pub(crate) idempotency_key: String,
    pub(crate) group_key: String,
    pub(crate) now: TimestampMs,
    pub(crate) is_test: bool,
}

/// What an attempt has done so far. It outlasts an attempt that times out.
#[derive(Default)]
pub(crate) struct DeliveryRecord {
    /// The errors of templates that were replaced by their defaults.
    pub(crate) template_errors: Vec<String>,
    /// The keys and passwords of the integration, which a message may hold.
    pub(crate) keys: SecretTexts,
    /// Those, and the secrets in the URLs and headers of the requests.
    pub(crate) secrets: SecretTexts,
    pub(crate) bodies: Vec<MessageBody>,
    /// The body of the last response that accepted a request.
    pub(crate) answer: Vec<u8>,
}

/// What was handed to a service.
pub(crate) enum MessageBody {
    Http(Bytes),
    Mail(Vec<u8>),
}

/// Result of one delivery.
pub(crate) struct DeliveryResult {
    pub(crate) key: LogKey,
    pub(crate) entry: LogEntry,
    pub(crate) outcome: DeliveryOutcome,
    /// Whether the delivery is recorded in the store.
    pub(crate) is_logged: bool,
    pub(crate) took: Duration,
    /// The errors of templates that were replaced by their defaults.
    pub(crate) template_errors: Vec<String>,
}

/// The outcome of an attempt.
#[derive(Debug)]
pub(crate) enum DeliveryOutcome {
    /// The receiver responded, or nothing could be sent.
    Answered(DeliveryResponse),
    /// This process may not notify any more; nothing was sent.
    Deposed,
}

/// Sends the notification with this index in a plan. It always returns a result, since only that frees the integration's permit.
pub(crate) async fn deliver(
    round: Arc<PlannedRound>,
    index: usize,
    external_url: String,
    store: Arc<dyn NotifierStore>,
    log: Arc<LogWriter>,
) -> DeliveryResult {
    let started = Instant::now();
    let due = &round.plan.notifications[index];
    let key = due.key.clone();
    let entry = due.entry.clone();
    let limit = find_timeout(&round.snapshot.setup, due.receiver, due.integration);
    let mut record = DeliveryRecord::default();
    let attempt = async {
        // The plan is large, and must not be kept while a receiver hangs.
        let job = off_thread(move || DeliveryJob::new(&round, index, &external_url)).await;
        job.send(store.may_notify(), &mut record).await
    };
    let outcome = within(limit, attempt).await;
    let took = started.elapsed();
    let is_logged = matches!(&outcome, DeliveryOutcome::Answered(response) if response.verdict == DeliveryVerdict::Taken)
        && log.note(key.clone(), entry.clone()).await;
    DeliveryResult { key, entry, outcome, is_logged, took, template_errors: record.template_errors }
}

/// Returns how long an attempt of an integration may take.
pub(crate) fn find_timeout(setup: &NotifierSetup, receiver: usize, integration: usize) -> Duration {
    setup.config.receivers[receiver].integrations[integration]
        .timeout_ms
        .map_or(TIMEOUT, Duration::from_millis)
}

/// Runs an attempt, and turns its timeout or panic into an outcome.
pub(crate) async fn within(
    limit: Duration,
    attempt: impl Future<Output = DeliveryOutcome>,
) -> DeliveryOutcome {
    match tokio::time::timeout(limit, AssertUnwindSafe(attempt).catch_unwind()).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => {
            DeliveryOutcome::Answered(DeliveryVerdict::Busy("internal error: see the log".to_owned()).into())
        }
        Err(_) => {
            let verdict = DeliveryVerdict::Busy(format!("no answer within {} s", limit.as_secs_f64()));
            DeliveryOutcome::Answered(DeliveryResponse { kind: FailureKind::Timeout, ..verdict.into() })
        }
    }
}

/// Keeps the rendering of a large group from delaying other deliveries. A panic continues in the caller.
async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    service::blocking(work).await.unwrap_or_else(|error| std::panic::resume_unwind(Box::new(error)))
}

impl DeliveryJob {
    fn new(round: &PlannedRound, index: usize, external_url: &str) -> Self {
        let PlannedRound { snapshot, plan } = round;
        let due = &plan.notifications[index];
        let setup = &snapshot.setup;
        let alert = |index: usize| &*snapshot.alerts[index];
        Self {
            setup: Arc::clone(setup),
            receiver: due.receiver,
            integration: due.integration,
            message: NotificationMessage::from_alerts(
                &setup.config,
                &setup.routes,
                alert,
                plan,
                due,
                external_url,
            ),
            idempotency_key: due.idempotency_key.clone(),
            group_key: due.key.group.to_string(),
            now: TimestampMs::now(),
            is_test: false,
        }
    }

    /// Returns what to send, and a record with the errors of templates and the keys.
    pub(crate) fn render(
        mut self,
        secrets: &HashMap<SecretSource, String>,
    ) -> (Result<OutgoingMessage, DeliveryVerdict>, DeliveryRecord) {
        let templates = &self.setup.templates;
        let receiver = &self.setup.config.receivers[self.receiver];
        let mut problems = render_route_labels(templates, &receiver.name, &mut self.message, self.now);
        let renderer = MessageRenderer::new(templates, &receiver.name, &self.message, self.now);
        let mut keys = SecretTexts::default();
        for secret in secrets.values() {
            // Some secrets are templates, such as PagerDuty's key.
            let rendered = secret.contains("{{").then(|| renderer.text(secret).ok()).flatten();
            let secret = rendered.as_ref().unwrap_or(secret);
            // The host of a secret URL stays readable in errors. Its other parts are added with the request.
            if HttpUrl::parse(secret).is_err() {
                keys.add(secret);
            }
        }
        let errors = TemplateErrors::default();
        let outgoing = receiver.integrations[self.integration].target.build(&ReceiverInput {
            message: &self.message,
            group_key: &self.group_key,
            idempotency_key: &self.idempotency_key,
            sent_at: self.now,
            renderer: &renderer.reporting_to(&errors),
            secrets,
            is_test: self.is_test,
        });
        problems.extend(errors.borrow().iter().map(ToString::to_string));
        let outgoing = outgoing.map_err(|error| DeliveryVerdict::from(error).hide(&keys));
        (
            outgoing,
            DeliveryRecord {
                template_errors: problems,
                secrets: keys.clone(),
                keys,
                ..DeliveryRecord::default()
            },
        )
    }

    /// Makes one attempt. `may_notify` is awaited just before something is sent. The outcome quotes no secret.
    pub(crate) async fn send(
        self,
        may_notify: impl Future<Output = bool>,
        record: &mut DeliveryRecord,
    ) -> DeliveryOutcome {
        let setup = Arc::clone(&self.setup);
        let integration = &setup.config.receivers[self.receiver].integrations[self.integration];
        let client = &setup.clients[self.receiver][self.integration];
        let mut secrets = HashMap::new();
        for source in integration.target.sources() {
            match http_client::read_source(source).await {
                Ok(text) => drop(secrets.insert(source.clone(), text)),
                // The file may be in the middle of being rewritten.
                Err(error) => {
                    return DeliveryOutcome::Answered(DeliveryVerdict::Busy(error.to_string()).into());
                }
            }
        }
        let ((outgoing, rendered), secrets) = off_thread(move || (self.render(&secrets), secrets)).await;
        *record = rendered;
        let outgoing = match outgoing {
            Ok(outgoing) => outgoing,
            Err(verdict) => return DeliveryOutcome::Answered(verdict.into()),
        };
        if !may_notify.await {
            return DeliveryOutcome::Deposed;
        }
        let response: DeliveryResponse = match outgoing {
            OutgoingMessage::Mail(mail) => {
                record.bodies.push(MessageBody::Mail(mail.message.clone()));
                mail::send(&mail, &secrets).await.into()
            }
            OutgoingMessage::Http(exchange) => ask_all(client, exchange, &*integration.target, record).await,
        };
        DeliveryOutcome::Answered(DeliveryResponse {
            verdict: response.verdict.hide(&record.secrets),
            ..response
        })
    }
}

/// Sends requests one after another, until one fails that the others depend on.
async fn ask_all(
    client: &Arc<HttpClientSettings>,
    mut exchange: HttpExchange,
    target: &dyn Integration,
    record: &mut DeliveryRecord,
) -> DeliveryResponse {
    let mut session = HttpSession::new(Arc::clone(client));
    let mut refusal = None;
    while !exchange.requests.is_empty() {
        record.answer.clear();
        for request in std::mem::take(&mut exchange.requests) {
            let continues_if_refused = request.continues_if_refused;
            match ask(&mut session, request, target, record).await {
                Ok(body) => record.answer = body,
                Err(response)
                    if continues_if_refused && matches!(response.verdict, DeliveryVerdict::Refused(_)) =>
                {
                    refusal = Some(response);
                }
                Err(response) => return response,
            }
        }
        exchange = match exchange.advance(&record.answer) {
            Ok(following) => following,
            Err(verdict) => return verdict.into(),
        };
    }
    refusal.unwrap_or_else(|| DeliveryVerdict::Taken.into())
}

/// Returns the body of the response, if the request is accepted.
async fn ask(
    session: &mut HttpSession,
    request: HttpMessage,
    target: &dyn Integration,
    record: &mut DeliveryRecord,
) -> Result<Vec<u8>, DeliveryResponse> {
    let mut headers = HeaderMap::new();
    for (name, value) in request.headers {
        match HeaderValue::from_bytes(value.as_bytes()) {
            Ok(value) => drop(headers.insert(name_of(name), value)),
            Err(_) => {
                let reason = format!("the value of {name} cannot be sent in a header");
                return Err(DeliveryVerdict::Refused(reason).into());
            }
        }
    }
    let method = Method::from_bytes(request.method.as_bytes()).expect("the methods are constants");
    let body = Bytes::from(request.body);
    record.bodies.push(MessageBody::Http(body.clone()));
    let response = session.send(HttpRequestHead { method, url: &request.url, headers: &headers, body }).await;
    record.secrets.extend(session.secrets());
    record.secrets.add_path(&request.url);
    let response = response.map_err(|error| DeliveryVerdict::Busy(without_url(&error)))?;
    let status = response.status().as_u16();
    let content_type = response.header(http::header::CONTENT_TYPE).to_owned();
    let retry_after = retry_after(response.header(http::header::RETRY_AFTER), TimestampMs::now());
    // The status says enough when the rest cannot be read.
    let body = session.read(response, RESPONSE_BYTES_MAX).await.unwrap_or_default();
    match receivers::judge(target, status, &content_type, &body, &record.secrets) {
        DeliveryVerdict::Taken => Ok(body),
        verdict => Err(DeliveryResponse { verdict, kind: FailureKind::from_status(status), retry_after }),
    }
}

fn name_of(name: &'static str) -> http::HeaderName {
    http::HeaderName::from_bytes(name.as_bytes()).expect("the names of headers are constants")
}

/// Describes the error without the URL, which often holds a secret.
fn without_url(error: &HttpClientError) -> String {
    match error {
        HttpClientError::Request { reason, .. } => reason.to_string(),
        HttpClientError::TooLong { limit, .. } => format!("the answer is longer than {limit} bytes"),
        HttpClientError::BadRequest(_) => "cannot build a request from this configuration".to_owned(),
        HttpClientError::File { .. } | HttpClientError::Connect(_) | HttpClientError::NoAwsRegion => {
            error.to_string()
        }
    }
}
