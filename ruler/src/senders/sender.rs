//! Sends alerts to one Alertmanager: takes batches from its queue, and retries until they are accepted.
//!
//! Its failures and retries do not delay other senders.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use alerts::Alarm;
use config::HttpUrl;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue, USER_AGENT};
use http::{Method, StatusCode};
use http_client::{HttpClientError, HttpClientSettings, HttpRequestHead, HttpSession};
use model::TimestampMs;
use parking_lot::Mutex;
use service::{Backoff, chain};
use session::ClusterSession;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::message::{AlertMessage, encode_body};
use super::metrics::SenderMetrics;
use super::queue::{AlertQueue, SendingBatch};

/// The maximum number of alerts per request.
const BATCH_MAX: usize = 256;
/// The first pause after a failure; it doubles.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause: a resend delay, after which the alerts are sent again in any case.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long an Alertmanager may take no alerts before the others are told of that.
const ALARM_DELAY: Duration = Duration::from_secs(60);
/// The longest response that is read, so that its connection can be kept.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// One Alertmanager with its queue.
pub(super) struct AlertSender {
    pub(super) url: HttpUrl,
    pub(super) capacity: usize,
    pub(super) metrics: SenderMetrics,
    queue: Mutex<AlertQueue>,
    /// Whether the queue has dropped alerts since it was last empty. Only the first time is logged.
    has_overflowed: AtomicBool,
    wake: Notify,
    /// Whether the last request has to be repeated. It is sent again whenever the queue may have shrunk.
    is_retrying: watch::Sender<bool>,
    /// Ends the worker.
    pub(super) stop: CancellationToken,
}

/// What a response means for the alerts.
enum SendOutcome {
    Accepted,
    /// The alerts will never be accepted.
    Refused(String),
    /// The alerts may be accepted later.
    Retry(String),
}

impl AlertSender {
    /// Creates a sender that ends when `stop` is cancelled.
    pub(super) fn new(
        url: HttpUrl,
        capacity: usize,
        metrics: SenderMetrics,
        stop: CancellationToken,
    ) -> Self {
        metrics.capacity.set(capacity as i64);
        Self {
            url,
            capacity,
            metrics,
            queue: Mutex::default(),
            has_overflowed: AtomicBool::new(false),
            wake: Notify::new(),
            is_retrying: watch::Sender::default(),
            stop,
        }
    }

    /// Queues alerts; drops the oldest when the queue is full.
    pub(super) fn put(&self, messages: impl IntoIterator<Item = AlertMessage>) {
        let mut queue = self.queue.lock();
        let dropped: usize =
            messages.into_iter().map(|message| queue.put(message, self.capacity, TimestampMs::now())).sum();
        self.metrics.dropped.inc_by(dropped as u64);
        self.metrics.waiting.set(queue.len() as i64);
        drop(queue);
        if dropped > 0 && !self.has_overflowed.swap(true, Ordering::Relaxed) {
            warn!(
                alertmanager = %self.url,
                dropped,
                capacity = self.capacity,
                "the queue of an Alertmanager is full, so alerts are dropped: raise --alertmanager.notification-queue-capacity"
            );
        }
        self.wake.notify_one();
    }

    /// Waits until at most one batch is queued. An Alertmanager that fails holds nobody up.
    pub(super) async fn wait_until_drained(&self) {
        let mut responses = self.is_retrying.subscribe();
        let drained = responses.wait_for(|is_retrying| *is_retrying || self.queue.lock().len() <= BATCH_MAX);
        drop(self.stop.run_until_cancelled(drained).await);
    }

    /// Takes the queue, for another sender to the same Alertmanager.
    pub(super) fn take_queue(&self) -> AlertQueue {
        std::mem::take(&mut *self.queue.lock())
    }

    /// Sends until the sender is stopped. Cancel-safe: alerts in flight may be sent twice.
    pub(super) async fn run(
        self: Arc<Self>,
        session: Arc<ClusterSession>,
        client: Arc<HttpClientSettings>,
        timeout: Duration,
    ) -> Result<(), Infallible> {
        self.stop.run_until_cancelled(self.send_batches(&session, HttpSession::new(client), timeout)).await;
        Ok(())
    }

    async fn send_batches(
        &self,
        session: &ClusterSession,
        mut connection: HttpSession,
        timeout: Duration,
    ) -> Infallible {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut is_failing = false;
        let mut alarm = session.alarm_check(Alarm::NotificationsFailing, ALARM_DELAY);
        loop {
            let batch = self.next_batch(session);
            self.is_retrying.send_replace(is_failing);
            if batch.messages.is_empty() {
                self.has_overflowed.store(false, Ordering::Relaxed);
                self.wake.notified().await;
                continue;
            }
            let count = batch.messages.len() as u64;
            let outcome = self.send(&mut connection, &batch, timeout).await;
            alarm.report(match &outcome {
                SendOutcome::Accepted => None,
                SendOutcome::Refused(reason) | SendOutcome::Retry(reason) => {
                    Some(format!("Alertmanager {}: {reason}", self.url))
                }
            });
            match outcome {
                SendOutcome::Accepted => {
                    self.metrics.sent.inc_by(count);
                    self.remove_sent(&batch);
                    backoff.reset();
                    if std::mem::take(&mut is_failing) {
                        info!(alertmanager = %self.url, "Alertmanager accepts alerts again");
                    }
                }
                SendOutcome::Refused(reason) => {
                    self.metrics.errors.inc_by(count);
                    self.metrics.dropped.inc_by(count);
                    self.remove_sent(&batch);
                    warn!(alertmanager = %self.url, count, error = reason, "an Alertmanager refused alerts");
                }
                SendOutcome::Retry(reason) => {
                    self.metrics.errors.inc_by(count);
                    if !std::mem::replace(&mut is_failing, true) {
                        warn!(alertmanager = %self.url, count, error = reason, "cannot send alerts to an Alertmanager; retrying");
                    }
                    // The batch stays in the queue, where newer states of its alerts may replace it.
                    tokio::time::sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    /// Returns the next batch, without the alerts of groups that this ruler has lost in the meantime.
    fn next_batch(&self, session: &ClusterSession) -> SendingBatch {
        let now_ms = TimestampMs::now();
        let mut queue = self.queue.lock();
        let (batch, outdated) = queue.batch(BATCH_MAX, |message| message.is_due(session, now_ms));
        self.metrics.dropped.inc_by(outdated as u64);
        self.metrics.waiting.set(queue.len() as i64);
        batch
    }

    fn remove_sent(&self, batch: &SendingBatch) {
        let mut queue = self.queue.lock();
        queue.remove_sent(batch);
        self.metrics.waiting.set(queue.len() as i64);
    }

    async fn send(
        &self,
        connection: &mut HttpSession,
        batch: &SendingBatch,
        timeout: Duration,
    ) -> SendOutcome {
        let began = Instant::now();
        let response =
            tokio::time::timeout(timeout, self.post(connection, encode_body(&batch.messages))).await;
        self.metrics.latency.observe(began.elapsed().as_secs_f64());
        match response {
            Ok(Ok((status, _))) if status.is_success() => SendOutcome::Accepted,
            Ok(Ok((status, text))) => {
                let reason = format!("bad response status {status}: {text}");
                let is_temporary = status.is_server_error()
                    || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT);
                if is_temporary { SendOutcome::Retry(reason) } else { SendOutcome::Refused(reason) }
            }
            Ok(Err(error)) => SendOutcome::Retry(chain(&error)),
            Err(_) => SendOutcome::Retry("no answer in time".to_owned()),
        }
    }

    async fn post(
        &self,
        connection: &mut HttpSession,
        body: Vec<u8>,
    ) -> Result<(StatusCode, String), HttpClientError> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(USER_AGENT, HeaderValue::from_static(concat!("Norn/", env!("CARGO_PKG_VERSION"))));
        let request =
            HttpRequestHead { method: Method::POST, url: &self.url, headers: &headers, body: body.into() };
        let response = connection.send(request).await?;
        let status = response.status();
        // The status says all that matters, even if the text breaks off.
        let text = connection.read(response, RESPONSE_BYTES_MAX).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        Ok((status, text.lines().next().unwrap_or_default().chars().take(256).collect()))
    }
}
