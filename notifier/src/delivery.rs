//! Sends one notification: reads its secrets, renders it, confirms that this process may still notify, reads the receiver's
//! response, and logs the delivery at once. If this process dies before that, the next one sends it again.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alertmanager::message::NotificationMessage;
use alertmanager::receivers::{
    self, DeliveryVerdict, HttpExchange, HttpMessage, Integration, OutgoingMessage, ReceiverInput,
};
use alertmanager_state::{LogEntry, LogKey};
use config::SecretSource;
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
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a response is read.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A notification with everything needed to send it.
struct DeliveryJob {
    setup: Arc<NotifierSetup>,
    /// Indexes into the configuration.
    receiver: usize,
    integration: usize,
    message: NotificationMessage,
    idempotency_key: String,
    key: LogKey,
    now: TimestampMs,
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
    let integration = &round.snapshot.setup.config.receivers[due.receiver].integrations[due.integration];
    let limit = integration.timeout_ms.map_or(TIMEOUT, Duration::from_millis);
    let mut template_errors = Vec::new();
    let attempt = async {
        // The plan is large, and must not be kept while a receiver hangs.
        let job = off_thread(move || DeliveryJob::new(&round, index, &external_url)).await;
        send(job, &*store, &mut template_errors).await
    };
    let outcome = match tokio::time::timeout(limit, AssertUnwindSafe(attempt).catch_unwind()).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => {
            DeliveryOutcome::Answered(DeliveryVerdict::Busy("internal error: see the log".to_owned()).into())
        }
        Err(_) => {
            let verdict = DeliveryVerdict::Busy(format!("no answer within {} s", limit.as_secs_f64()));
            DeliveryOutcome::Answered(DeliveryResponse { kind: FailureKind::Timeout, ..verdict.into() })
        }
    };
    let took = started.elapsed();
    let is_logged = matches!(&outcome, DeliveryOutcome::Answered(response) if response.verdict == DeliveryVerdict::Taken)
        && log.note(key.clone(), entry.clone()).await;
    DeliveryResult { key, entry, outcome, is_logged, took, template_errors }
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
            key: due.key.clone(),
            now: TimestampMs::now(),
        }
    }

    /// Returns what to send, and the errors of templates.
    fn render(
        mut self,
        secrets: &HashMap<SecretSource, String>,
    ) -> (Result<OutgoingMessage, alertmanager::MessageError>, Vec<String>) {
        let templates = &self.setup.templates;
        let receiver = &self.setup.config.receivers[self.receiver];
        let mut problems = render_route_labels(templates, &receiver.name, &mut self.message, self.now);
        let errors = TemplateErrors::default();
        let input = ReceiverInput {
            message: &self.message,
            group_key: &self.key.group,
            idempotency_key: &self.idempotency_key,
            sent_at: self.now,
            renderer: &MessageRenderer::new(templates, &receiver.name, &self.message, self.now)
                .reporting_to(&errors),
            secrets,
            is_test: false,
        };
        let parcel = receiver.integrations[self.integration].target.build(&input);
        problems.extend(errors.borrow().iter().map(ToString::to_string));
        (parcel, problems)
    }
}

async fn send(
    job: DeliveryJob,
    store: &dyn NotifierStore,
    template_errors: &mut Vec<String>,
) -> DeliveryOutcome {
    let setup = Arc::clone(&job.setup);
    let integration = &setup.config.receivers[job.receiver].integrations[job.integration];
    let client = &setup.clients[job.receiver][job.integration];
    let mut secrets = HashMap::new();
    for source in integration.target.sources() {
        match http_client::read_source(source).await {
            Ok(text) => drop(secrets.insert(source.clone(), text)),
            // The file may be in the middle of being rewritten.
            Err(error) => return DeliveryOutcome::Answered(DeliveryVerdict::Busy(error.to_string()).into()),
        }
    }
    let ((parcel, errors), secrets) = off_thread(move || (job.render(&secrets), secrets)).await;
    *template_errors = errors;
    let parcel = match parcel {
        Ok(parcel) => parcel,
        Err(failure) => return DeliveryOutcome::Answered(DeliveryVerdict::from(failure).into()),
    };
    if !store.may_notify().await {
        return DeliveryOutcome::Deposed;
    }
    DeliveryOutcome::Answered(match parcel {
        OutgoingMessage::Mail(mail) => mail::send(&mail, &secrets).await.into(),
        OutgoingMessage::Http(exchange) => ask_all(client, exchange, &*integration.target).await,
    })
}

/// Sends requests one after another, until one fails that the others depend on.
async fn ask_all(
    client: &Arc<HttpClientSettings>,
    mut exchange: HttpExchange,
    target: &dyn Integration,
) -> DeliveryResponse {
    let mut session = HttpSession::new(Arc::clone(client));
    let mut refusal = None;
    while !exchange.requests.is_empty() {
        let mut last_body = Vec::new();
        for request in std::mem::take(&mut exchange.requests) {
            let continues_if_refused = request.continues_if_refused;
            match ask(&mut session, request, target).await {
                Ok(body) => last_body = body,
                Err(response)
                    if continues_if_refused && matches!(response.verdict, DeliveryVerdict::Refused(_)) =>
                {
                    refusal = Some(response);
                }
                Err(response) => return response,
            }
        }
        exchange = match exchange.advance(&last_body) {
            Ok(following) => following,
            Err(verdict) => return verdict.into(),
        };
    }
    refusal.unwrap_or_else(|| DeliveryVerdict::Taken.into())
}

/// Returns the body of the response, if the request is accepted.
pub(crate) async fn ask(
    session: &mut HttpSession,
    request: HttpMessage,
    target: &dyn Integration,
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
    let outgoing =
        HttpRequestHead { method, url: &request.url, headers: &headers, body: request.body.into() };
    let response = match session.send(outgoing).await {
        Ok(response) => response,
        Err(error) => return Err(DeliveryVerdict::Busy(without_url(&error)).into()),
    };
    let status = response.status().as_u16();
    let content_type = response.header(http::header::CONTENT_TYPE).to_owned();
    let retry_after = retry_after(response.header(http::header::RETRY_AFTER), TimestampMs::now());
    // The status says enough when the rest cannot be read.
    let body = session.read(response, RESPONSE_BYTES_MAX).await.unwrap_or_default();
    match receivers::judge(target, status, &content_type, &body).hide_url(&request.url) {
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
