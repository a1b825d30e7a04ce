//! Delivers samples to a receiver, and says what became of them. Its caller keeps them, and decides when to retry.
//!
//! A proxy or a broken backend also answers 400. So samples count as refused only if the response has counts of written samples,
//! or if the probes that follow it are all accepted. In remote write 2.0, a 400 needs the counts. A probe has no samples, so nothing
//! that was partly stored is sent twice. Probes cannot detect a fault that has already ended. So if certainly nothing of the request
//! was stored, the request is sent once more after the probes.
//!
//! A receiver that does not understand remote write 2.0 gets 1.0, in which any success counts. So samples never change to 1.0
//! at a URL that has reported counts: they wait until it does so again.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use config::{RemoteWrite, RemoteWriteMessage};
use http::StatusCode;
use http_client::StreamDialer;
use model::{LabelSet, MetricMetadata, SampleValue};
use parking_lot::Mutex;
use scrape::{RelabelResult, relabel};
use selection::ExternalLabels;
use tokio::time::Instant;
use tracing::{debug, warn};

use crate::encode::{self, MetadataByFamily, ProbeForm};
use crate::send::RemoteSender;
use crate::verdict::{RollbackCause, SampleRefusal, SendResult, judge};
use crate::{RemoteItem, RemoteValue, RemoteWriteError, count_samples};

/// How Prometheus refuses native histograms. Its status is 500, but no repeat can succeed, and it stores none of the request.
const HISTOGRAMS_DISABLED: &str = "native histograms are disabled";

/// A body that is no protobuf message, so that every receiver refuses it.
const INVALID_BODY: &[u8] = &[0xff];

/// How many consecutive probes must agree: enough to reach each backend of a small pool.
const PROBES_IN_A_ROW: u64 = 8;

/// For this long after a probe was refused, no refusal is final. Otherwise a series of probes would sooner or later
/// miss the broken backend, and blame the samples.
const REFUSED_PROBE_MEMORY: Duration = Duration::from_secs(60);

/// Writes the body of a request.
type RequestEncoder<'a> = &'a (dyn Fn(RemoteWriteMessage, &[RemoteItem]) -> Vec<u8> + Sync);

/// Sends requests to one receiver.
pub struct ReceiverClient {
    config: RemoteWrite,
    sender: RemoteSender,
    message: Mutex<RemoteWriteMessage>,
    probes: Mutex<ProbeHistory>,
    /// Whether the URL is known to have reported counts of written samples. A changed entry gets a new client.
    expects_counts: AtomicBool,
}

/// The answers to a receiver's probes. Requests that are refused at the same time share them.
#[derive(Default)]
struct ProbeHistory {
    /// It changes only when the receiver has accepted another one instead.
    form: ProbeForm,
    accepted: u64,
    last_refused: Option<Instant>,
}

/// What became of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The receiver has all samples.
    Stored,
    /// The receiver will never take some of them.
    Refused {
        /// At most this many; not all receivers say which part they stored.
        samples: u64,
        /// Why the samples were refused, in words for an operator.
        reason: String,
        /// Whether the receiver only says that they are out of order, as it does of samples that it has already.
        is_out_of_order: bool,
    },
    /// The receiver has stored nothing, but may take a part of the request.
    RolledBack {
        /// What it has answered.
        reason: String,
        /// What that says about the samples.
        cause: RollbackCause,
    },
    /// The request is refused, but so was every probe so far. Only other samples can show whether the way to the receiver is open.
    Unconfirmed {
        /// What it has answered.
        reason: String,
    },
    /// The request must be repeated.
    Failed {
        /// Why the request failed, in words for an operator.
        reason: String,
        /// The pause that the receiver asked for.
        retry_after: Option<Duration>,
    },
}

impl ReceiverClient {
    /// Creates the clients of all receivers. They connect with their first request.
    ///
    /// # Errors
    /// When the configuration of one is invalid.
    pub fn for_all(configs: &[RemoteWrite], dialer: &StreamDialer) -> Result<Vec<Self>, RemoteWriteError> {
        configs.iter().map(|config| Self::new(config.clone(), dialer.clone())).collect()
    }

    fn new(config: RemoteWrite, dialer: StreamDialer) -> Result<Self, RemoteWriteError> {
        Ok(Self {
            sender: RemoteSender::new(config.clone(), dialer)?,
            message: Mutex::new(config.message),
            probes: Mutex::default(),
            expects_counts: AtomicBool::new(false),
            config,
        })
    }

    /// Returns the protocol version in use: the configured one, until the receiver turns out not to support it.
    pub fn message(&self) -> RemoteWriteMessage {
        // A fallback ends when another shard's position turns out to know of counts.
        if self.expects_counts() { self.config.message } else { *self.message.lock() }
    }

    /// Returns whether the URL is known to have reported counts of written samples.
    pub fn expects_counts(&self) -> bool {
        self.expects_counts.load(Ordering::Relaxed)
    }

    /// Notes that the URL has reported counts. From now on, a success of remote write 2.0 without them is a failure.
    pub fn expect_counts(&self) {
        self.expects_counts.store(true, Ordering::Relaxed);
    }

    /// Returns the receiver's configuration.
    pub fn config(&self) -> &RemoteWrite {
        &self.config
    }

    /// Returns the labels that a stored series is sent with; `None` when relabeling drops it.
    pub fn relabel(&self, labels: &LabelSet, external: &ExternalLabels) -> Option<LabelSet> {
        let mut labels = external.attach(labels);
        if !self.config.relabel.is_empty() {
            let mut builder = labels.to_builder();
            let result = relabel(&mut builder, &self.config.relabel);
            labels = (result == RelabelResult::Keep).then(|| builder.build())?;
        }
        Some(labels).filter(|labels| !labels.is_empty())
    }

    /// Sends samples once. Those of a series must be adjacent and in order of time, and its exemplars follow them. Cancel-safe.
    pub async fn send(&self, items: &[RemoteItem], families: &MetadataByFamily) -> DeliveryOutcome {
        self.deliver(items, &|message, items| encode::request(message, items, families)).await
    }

    /// Returns whether the receiver takes or refuses a request without samples, instead of failing.
    pub async fn is_answering(&self) -> bool {
        let message = self.message();
        let result = self.exchange(message, &encode::probe(message, self.probe_form())).await;
        !matches!(result, SendResult::Later(..))
    }

    /// Sends a request without samples, which shows whether the way to the receiver is open.
    pub async fn probe(&self) -> DeliveryOutcome {
        let encoder: RequestEncoder<'_> = &|message, _| encode::probe(message, self.probe_form());
        // One failure may change the protocol version, and the next one the form.
        for _ in 0..2 {
            let before = (self.message(), self.probe_form());
            let outcome = self.deliver(&[], encoder).await;
            if (self.message(), self.probe_form()) == before {
                return outcome;
            }
        }
        self.deliver(&[], encoder).await
    }

    fn probe_form(&self) -> ProbeForm {
        self.probes.lock().form
    }

    async fn deliver(&self, items: &[RemoteItem], encoder: RequestEncoder<'_>) -> DeliveryOutcome {
        match self.send_request(items, encoder).await {
            DeliveryOutcome::Failed { reason, .. }
                if reason.contains(HISTOGRAMS_DISABLED) && items.iter().any(is_histogram) =>
            {
                self.send_floats(items, encoder, reason).await
            }
            outcome => outcome,
        }
    }

    /// Sends the rest of a request whose histograms were refused.
    async fn send_floats(
        &self,
        items: &[RemoteItem],
        encoder: RequestEncoder<'_>,
        reason: String,
    ) -> DeliveryOutcome {
        let floats: Vec<RemoteItem> = items.iter().filter(|item| !is_histogram(item)).cloned().collect();
        let histograms = (items.len() - floats.len()) as u64;
        match self.send_request(&floats, encoder).await {
            DeliveryOutcome::Stored => DeliveryOutcome::refused(histograms, reason),
            DeliveryOutcome::Refused { samples, reason, .. } => {
                DeliveryOutcome::refused(samples + histograms, reason)
            }
            undecided => undecided,
        }
    }

    async fn send_request(&self, items: &[RemoteItem], encoder: RequestEncoder<'_>) -> DeliveryOutcome {
        let message = self.message();
        let total = count_samples(items);
        let mut items = Cow::Borrowed(items);
        let is_unsendable =
            |item: &RemoteItem| message == RemoteWriteMessage::V1 && encode::has_custom_buckets(&item.what);
        if items.iter().any(is_unsendable) {
            items.to_mut().retain(|item| !is_unsendable(item));
        }
        let unsendable = total - count_samples(&items);
        let bytes = encoder(message, &items);
        let mut result = self.exchange(message, &bytes).await;
        if let SendResult::Refused(SampleRefusal { reason, written: None, .. })
        | SendResult::NothingStored(SampleRefusal { reason, .. }) = &result
        {
            if let Err(undecided) = self.confirm_refusal(message, reason).await {
                return undecided;
            }
            if matches!(result, SendResult::NothingStored(_)) {
                result = self.exchange(message, &bytes).await;
            }
        }
        if matches!(result, SendResult::UnknownMessage(_)) {
            result = self.fall_back(&bytes).await;
        }
        match result {
            SendResult::Stored(Some(written)) if written < total => DeliveryOutcome::refused(
                total - written,
                "the receiver reported success but did not store all samples".to_owned(),
            ),
            SendResult::Stored(_) if unsendable > 0 => DeliveryOutcome::refused(
                unsendable,
                "remote write 1.0 has no histograms with custom buckets".to_owned(),
            ),
            SendResult::Stored(_) => DeliveryOutcome::Stored,
            // It has only refused exemplars.
            SendResult::Refused(refusal) if total > 0 && refusal.written >= Some(total) => {
                DeliveryOutcome::Stored
            }
            SendResult::Refused(refusal) | SendResult::NothingStored(refusal) => DeliveryOutcome::Refused {
                samples: total.saturating_sub(refusal.written.unwrap_or_default()),
                reason: refusal.reason,
                is_out_of_order: refusal.is_out_of_order && unsendable == 0,
            },
            // No single sample is too large for a sound receiver.
            SendResult::RolledBack(reason, RollbackCause::TooLarge) if total <= 1 => {
                DeliveryOutcome::failed(reason)
            }
            SendResult::RolledBack(reason, cause) => DeliveryOutcome::RolledBack { reason, cause },
            SendResult::Later(reason, retry_after) => DeliveryOutcome::Failed { reason, retry_after },
            SendResult::UnknownMessage(reason) => DeliveryOutcome::failed(reason),
        }
    }

    /// Finds out by probes whether a request was refused for its samples. The error is its outcome if that stays unknown.
    async fn confirm_refusal(
        &self,
        message: RemoteWriteMessage,
        reason: &str,
    ) -> Result<(), DeliveryOutcome> {
        let form = self.probe_form();
        let probe = encode::probe(message, form);
        let needed = self.probes.lock().accepted + PROBES_IN_A_ROW;
        while self.probes.lock().accepted < needed {
            match self.exchange(message, &probe).await {
                SendResult::Stored(_) => self.probes.lock().accepted += 1,
                SendResult::Refused(refusal) | SendResult::NothingStored(refusal) => {
                    self.probes.lock().last_refused = Some(Instant::now());
                    self.try_other_probes(message, form).await;
                    let reason = format!("even a request without samples is refused: {}", refusal.reason);
                    let probes = self.probes.lock();
                    if probes.accepted == 0 && probes.form == form {
                        return Err(DeliveryOutcome::Unconfirmed { reason });
                    }
                    return Err(DeliveryOutcome::failed(reason));
                }
                SendResult::Later(reason, retry_after) => {
                    return Err(DeliveryOutcome::Failed { reason, retry_after });
                }
                SendResult::RolledBack(reason, _) | SendResult::UnknownMessage(reason) => {
                    return Err(DeliveryOutcome::failed(reason));
                }
            }
        }
        if self.probes.lock().last_refused.is_some_and(|time| time.elapsed() < REFUSED_PROBE_MEMORY) {
            let reason =
                format!("a request without samples was refused in the last minute, and now: {reason}");
            return Err(DeliveryOutcome::failed(reason));
        }
        Ok(())
    }

    /// Changes to a form of probe that the receiver accepts, if there is one. That confirms no refusal yet, since a fault
    /// may have ended meanwhile.
    async fn try_other_probes(&self, message: RemoteWriteMessage, refused: ProbeForm) {
        for form in ProbeForm::ALL {
            if form != refused
                && matches!(
                    self.exchange(message, &encode::probe(message, form)).await,
                    SendResult::Stored(_)
                )
            {
                let mut probes = self.probes.lock();
                probes.form = form;
                // The refusal of a form that was never accepted is no sign of a broken backend.
                if probes.accepted == 0 {
                    probes.last_refused = None;
                }
                return;
            }
        }
    }

    /// Changes to remote write 1.0 after a request of 2.0 was not understood. Returns what is then known of that request.
    async fn fall_back(&self, bytes: &[u8]) -> SendResult {
        if let Err(reason) = self.check_that_bodies_are_read().await {
            return SendResult::Later(reason, None);
        }
        // The way may have been repaired meanwhile.
        let result = self.exchange(RemoteWriteMessage::V2, bytes).await;
        match result {
            SendResult::UnknownMessage(ref error) => {
                if std::mem::replace(&mut *self.message.lock(), RemoteWriteMessage::V1)
                    != RemoteWriteMessage::V1
                {
                    warn!(
                        remote = self.config.name,
                        error, "receiver does not support remote write 2.0; using 1.0"
                    );
                }
                result
            }
            // This refusal is not confirmed yet.
            SendResult::Refused(SampleRefusal { reason, written: None, .. })
            | SendResult::NothingStored(SampleRefusal { reason, .. }) => SendResult::Later(reason, None),
            _ => result,
        }
    }

    /// Checks that a real receiver answers, and not a proxy that accepts everything. With remote write 1.0, any 200
    /// would mark samples as sent.
    async fn check_that_bodies_are_read(&self) -> Result<(), String> {
        for _ in 0..PROBES_IN_A_ROW {
            let response = self.sender.send(RemoteWriteMessage::V1, INVALID_BODY).await;
            let status = response.map_err(|error| service::chain(&error))?.status;
            if status.is_success() {
                return Err(format!(
                    "even an invalid request is accepted with {status}, and nothing is reported as written: \
                     check what answers at the URL, or remove protobuf_message"
                ));
            }
        }
        Ok(())
    }

    async fn exchange(&self, message: RemoteWriteMessage, bytes: &[u8]) -> SendResult {
        let response = match self.sender.send(message, bytes).await {
            Ok(response) => response,
            // Even a missing secret file may come back, so retry.
            Err(error) => return SendResult::Later(service::chain(&error), None),
        };
        let is_understood =
            response.written.is_some() && response.status != StatusCode::UNSUPPORTED_MEDIA_TYPE;
        if message == RemoteWriteMessage::V2 && is_understood {
            self.expect_counts();
        }
        judge(response, message, self.expects_counts())
    }

    /// Sends metadata once, as remote write 1.0, which cannot attach it to samples. Returns whether the receiver has answered for it.
    pub async fn send_metadata(&self, metadata: &[MetricMetadata]) -> bool {
        for part in metadata.chunks(self.config.queue.samples_per_send_max) {
            if !self.send_without_samples(&encode::metadata(part)).await {
                return false;
            }
        }
        true
    }

    /// Sends exemplars without a sample once, as remote write 1.0, since 2.0 cannot carry them.
    pub async fn send_exemplars(&self, exemplars: &[RemoteItem]) {
        for part in exemplars.chunks(self.config.queue.samples_per_send_max) {
            let bytes = encode::request(RemoteWriteMessage::V1, part, &MetadataByFamily::new());
            if !self.send_without_samples(&bytes).await {
                return;
            }
        }
    }

    async fn send_without_samples(&self, bytes: &[u8]) -> bool {
        let result = self.exchange(RemoteWriteMessage::V1, bytes).await;
        if !matches!(result, SendResult::Stored(_)) {
            debug!(remote = self.config.name, ?result, "metadata or exemplars not sent");
        }
        !matches!(result, SendResult::Later(..))
    }
}

impl DeliveryOutcome {
    fn refused(samples: u64, reason: String) -> Self {
        Self::Refused { samples, reason, is_out_of_order: false }
    }

    fn failed(reason: String) -> Self {
        Self::Failed { reason, retry_after: None }
    }
}

fn is_histogram(item: &RemoteItem) -> bool {
    matches!(item.what, RemoteValue::Sample { value: SampleValue::Histogram(_), .. })
}
