//! Sends one notification: reads its secrets, renders it, confirms that this process may still notify, reads the receiver's
//! response, and logs the delivery at once. If this process dies before that, the next one sends it again.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use alertmanager::message::NotificationMessage;
use alertmanager::receivers::{
    self, DeliveryVerdict, HttpMessage, Integration, OutgoingMessage, ReceiverInput,
};
use alertmanager_state::{LogEntry, LogKey};
use config::SecretSource;
use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue, Method};
use http_client::{HttpClientError, HttpClientSettings, HttpRequestHead, HttpSession};
use model::TimestampMs;

use crate::book::NotifierBook;
use crate::log_writer::LogWriter;
use crate::mail;
use crate::queues::PlannedRound;
use crate::rendering::{MessageRenderer, TemplateErrors, render_route_labels};
use crate::response::{DeliveryAnswer, FailureKind, retry_after};
use crate::setup::NotifierSetup;

/// How long one request may take, unless the receiver says otherwise.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How much of an answer is read.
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
    /// Whether the delivery is recorded in the book.
    pub(crate) is_logged: bool,
    pub(crate) took: Duration,
    /// The errors of templates that were replaced by their defaults.
    pub(crate) template_errors: Vec<String>,
}

/// The outcome of an attempt.
#[derive(Debug)]
pub(crate) enum DeliveryOutcome {
    /// The receiver responded, or nothing could be sent.
    Answered(DeliveryAnswer),
    /// This process may not notify any more; nothing was sent.
    Deposed,
}

/// Sends the notification with this index in a plan. It always returns a result, since only that frees the integration's place.
pub(crate) async fn deliver(
    round: Arc<PlannedRound>,
    index: usize,
    external_url: String,
    book: Arc<dyn NotifierBook>,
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
        send(job, &*book, &mut template_errors).await
    };
    let outcome = match tokio::time::timeout(limit, AssertUnwindSafe(attempt).catch_unwind()).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => {
            DeliveryOutcome::Answered(DeliveryVerdict::Busy("internal error: see the log".to_owned()).into())
        }
        Err(_) => {
            let verdict = DeliveryVerdict::Busy(format!("no answer within {} s", limit.as_secs_f64()));
            DeliveryOutcome::Answered(DeliveryAnswer { kind: FailureKind::Timeout, ..verdict.into() })
        }
    };
    let took = started.elapsed();
    let is_logged = matches!(&outcome, DeliveryOutcome::Answered(answer) if answer.verdict == DeliveryVerdict::Taken)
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
        let mut faults = render_route_labels(templates, &receiver.name, &mut self.message, self.now);
        let errors = TemplateErrors::default();
        let letter = ReceiverInput {
            message: &self.message,
            group_key: &self.key.group,
            idempotency_key: &self.idempotency_key,
            sent_at: self.now,
            renderer: &MessageRenderer::new(templates, &receiver.name, &self.message, self.now)
                .reporting_to(&errors),
            secrets,
        };
        let parcel = receiver.integrations[self.integration].target.build(&letter);
        faults.extend(errors.borrow().iter().map(ToString::to_string));
        (parcel, faults)
    }
}

async fn send(
    job: DeliveryJob,
    book: &dyn NotifierBook,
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
        Err(fault) => return DeliveryOutcome::Answered(DeliveryVerdict::Refused(fault.to_string()).into()),
    };
    if !book.may_notify().await {
        return DeliveryOutcome::Deposed;
    }
    DeliveryOutcome::Answered(match parcel {
        OutgoingMessage::Mail(mail) => mail::send(&mail, &secrets).await.into(),
        OutgoingMessage::Http(requests) => ask_all(client, requests, &*integration.target).await,
    })
}

/// Sends requests one after another, until one is not accepted.
async fn ask_all(
    client: &Arc<HttpClientSettings>,
    requests: Vec<HttpMessage>,
    target: &dyn Integration,
) -> DeliveryAnswer {
    let mut session = HttpSession::new(Arc::clone(client));
    for request in requests {
        let answer = ask(&mut session, request, target).await;
        if answer.verdict != DeliveryVerdict::Taken {
            return answer;
        }
    }
    DeliveryVerdict::Taken.into()
}

async fn ask(session: &mut HttpSession, request: HttpMessage, target: &dyn Integration) -> DeliveryAnswer {
    let mut headers = HeaderMap::new();
    for (name, value) in request.headers {
        match HeaderValue::from_str(&value) {
            Ok(value) => drop(headers.insert(name_of(name), value)),
            Err(_) => {
                return DeliveryVerdict::Refused(format!("the value of {name} cannot be sent in a header"))
                    .into();
            }
        }
    }
    let method = if request.method == "PUT" { Method::PUT } else { Method::POST };
    let outgoing =
        HttpRequestHead { method, url: &request.url, headers: &headers, body: request.body.into() };
    let answer = match session.send(outgoing).await {
        Ok(answer) => answer,
        Err(error) => return DeliveryVerdict::Busy(without_url(&error)).into(),
    };
    let status = answer.status().as_u16();
    let content_type = answer.header(http::header::CONTENT_TYPE).to_owned();
    let retry_after = retry_after(answer.header(http::header::RETRY_AFTER), TimestampMs::now());
    // The status says enough when the rest cannot be read.
    let body = session.read(answer, RESPONSE_BYTES_MAX).await.unwrap_or_default();
    let verdict = receivers::judge(target, status, &content_type, &body);
    DeliveryAnswer { verdict, kind: FailureKind::of_status(status), retry_after }
}

fn name_of(name: &'static str) -> http::HeaderName {
    http::HeaderName::from_bytes(name.as_bytes()).expect("the names of headers are constants")
}

/// Describes the error without the URL, which often holds a secret.
fn without_url(error: &HttpClientError) -> String {
    match error {
        HttpClientError::Request { reason, .. } => reason.clone(),
        HttpClientError::TooLong { limit, .. } => format!("the answer is longer than {limit} bytes"),
        HttpClientError::BadRequest(_) => "cannot build a request from this configuration".to_owned(),
        HttpClientError::File { .. } | HttpClientError::Connect(_) | HttpClientError::NoAwsRegion => {
            error.to_string()
        }
    }
}
