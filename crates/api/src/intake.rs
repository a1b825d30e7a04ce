//! The code that all push protocols share: the concurrency limit, appending, and the response to the sender.
//!
//! Order: a handler reads a body, takes a slot, decodes the body, and gives the samples to [`Intake::push`]. The
//! result says what a sender must know: stored; refused permanently, with counts and the first reasons; or to be sent
//! again later.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use async_trait::async_trait;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use model::{ErrorKind, MetricMetadata};
use parking_lot::Mutex;
use storage::{AppendOutcome, Appender, SeriesWrite, StorageError, WriteRequest};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::write::labels::replica_of;

/// How many requests are decoded and stored at once; more wait.
const REQUESTS_MAX: usize = 128;
/// When a sender may try again.
const RETRY_AFTER_SECONDS: &str = "1";
/// Maximum number of limits reported to one sender, besides that of the first refused sample.
const LIMITS_REPORTED_MAX: usize = 5;
/// Maximum number of families remembered as stored; beyond it, all are forgotten and stored again.
const FAMILIES_MAX: usize = 100_000;

/// The protocol by which samples arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// Remote write, first message.
    RemoteWrite1,
    /// Remote write, second message.
    RemoteWrite2,
    /// OTLP, the protocol of OpenTelemetry.
    Otlp,
    /// Groups of metrics that batch jobs left behind, stored repeatedly.
    Pushgateway,
}

impl Protocol {
    /// Returns the name that metrics use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::RemoteWrite1 => "remote_write_1",
            Self::RemoteWrite2 => "remote_write_2",
            Self::Otlp => "otlp",
            Self::Pushgateway => "pushgateway",
        }
    }
}

/// Counts pushes, for metrics.
pub trait PushObserver: Send + Sync {
    /// A push was answered.
    fn pushed(&self, protocol: Protocol, pushed: &Pushed);
}

/// Elects the replica whose samples are accepted in each HA pair: Prometheus servers that send the same series.
#[async_trait]
pub trait HaPairs: Send + Sync {
    /// Records that a replica of a pair sent samples, and returns the pair's elected replica.
    ///
    /// # Errors
    /// Kind `Invalid` when there are too many pairs; `Unavailable` when it cannot be known now.
    async fn hear(&self, pair: &str, replica: &str) -> Result<String, StorageError>;
}

/// Accepts pushes. One per process, shared by all protocols.
pub struct Intake {
    appender: Arc<dyn Appender>,
    pairs: Arc<dyn HaPairs>,
    observer: Arc<dyn PushObserver>,
    slots: Semaphore,
    reported: StoredMetadata,
}

impl Intake {
    /// Creates an intake that writes to an appender.
    pub fn new(
        appender: Arc<dyn Appender>,
        pairs: Arc<dyn HaPairs>,
        observer: Arc<dyn PushObserver>,
    ) -> Arc<Self> {
        let slots = Semaphore::new(REQUESTS_MAX);
        Arc::new(Self { appender, pairs, observer, slots, reported: StoredMetadata::default() })
    }

    /// Waits until one more request may be decoded.
    pub(crate) async fn slot(&self) -> SemaphorePermit<'_> {
        self.slots.acquire().await.expect("the semaphore is never closed")
    }

    /// Appends the decoded samples; `invalid` describes what the decoder left out.
    pub async fn push(&self, protocol: Protocol, request: WriteRequest, invalid: Option<String>) -> Pushed {
        let pushed = match self.passed_over(&request).await {
            Ok(None) => self.append(protocol, request).await,
            Ok(Some(pushed)) => Ok(pushed),
            Err(error) => Err(error),
        };
        let mut pushed = pushed.unwrap_or_else(|error| Pushed::failed(&error));
        if let (PushVerdict::Stored | PushVerdict::Refused(_), Some(invalid)) = (&pushed.fate, invalid) {
            pushed.fate = match std::mem::take(&mut pushed.fate) {
                PushVerdict::Refused(reason) => PushVerdict::Refused(format!("{reason}; {invalid}")),
                _ => PushVerdict::Refused(invalid),
            };
        }
        self.observer.pushed(protocol, &pushed);
        pushed
    }

    /// Refuses a push that was not read or decoded.
    pub(crate) fn refuse(&self, protocol: Protocol, error: &StorageError) -> Pushed {
        let pushed = Pushed::failed(error);
        self.observer.pushed(protocol, &pushed);
        pushed
    }

    /// Returns the outcome for a request from a replica that is not elected; `None` for the elected one. The
    /// first series identifies the replica.
    async fn passed_over(&self, request: &WriteRequest) -> Result<Option<Pushed>, StorageError> {
        let first = request.series.first().and_then(|series| replica_of(&series.labels));
        let Some((pair, replica)) = first else { return Ok(None) };
        let elected = self.pairs.hear(&pair, &replica).await?;
        if elected == replica {
            return Ok(None);
        }
        let count =
            |of: fn(&SeriesWrite) -> usize| request.series.iter().map(|series| of(series) as u64).sum();
        Ok(Some(Pushed {
            // The elected replica has sent the same samples. A sender treats a count of zero as a failure.
            samples: count(|series| series.samples.len()),
            histograms: count(|series| series.histograms.len()),
            exemplars: count(|series| series.exemplars.len()),
            refused: 0,
            fate: PushVerdict::PassedOver(format!(
                "replicas did not match, rejecting sample: replica={replica}, elected={elected}"
            )),
        }))
    }

    async fn append(&self, protocol: Protocol, mut request: WriteRequest) -> Result<Pushed, StorageError> {
        let reported = self.reported.keep_new(&mut request.metadata);
        let exemplars = request.series.iter().map(|series| series.exemplars.len() as u64).sum();
        // If the protocol reports written counts by kind, append each kind separately.
        let apart = match protocol {
            Protocol::RemoteWrite2 => take_histograms(&mut request.series),
            Protocol::RemoteWrite1 | Protocol::Otlp | Protocol::Pushgateway => Vec::new(),
        };
        let apart = WriteRequest { series: apart, metadata: Vec::new() };
        let (floats, histograms) = tokio::join!(self.append_some(request), self.append_some(apart));
        let mut outcome = floats?;
        let histograms = histograms?;
        self.reported.note(reported);
        let written = |outcome: &AppendOutcome| outcome.accepted + outcome.duplicate;
        let samples = written(&outcome);
        let histogram_count = written(&histograms);
        outcome.merge(histograms);
        let refused = outcome.refused();
        let fate = refusal(&outcome).map_or(PushVerdict::Stored, PushVerdict::Refused);
        Ok(Pushed { samples, histograms: histogram_count, exemplars, refused, fate })
    }

    async fn append_some(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        if request.series.is_empty() && request.metadata.is_empty() {
            return Ok(AppendOutcome::default());
        }
        self.appender.append(request).await
    }
}

/// Runs a decoder off the async threads. A panic refuses the request, which would cause it again.
pub(crate) async fn decode_off_thread<T: Send + 'static>(
    decode: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    tokio::task::spawn_blocking(decode).await.unwrap_or_else(|error| {
        Err(StorageError::new(ErrorKind::Invalid, format!("the request body cannot be decoded: {error}")))
    })
}

/// Takes the histograms out of series, with labels of their own.
fn take_histograms(series: &mut Vec<SeriesWrite>) -> Vec<SeriesWrite> {
    let mut taken = Vec::new();
    for series in series.iter_mut().filter(|series| !series.histograms.is_empty()) {
        taken.push(SeriesWrite {
            histograms: std::mem::take(&mut series.histograms),
            starts: series.starts.clone(),
            ..SeriesWrite::new(series.labels.clone())
        });
    }
    series.retain(|series| !series.samples.is_empty() || !series.exemplars.is_empty());
    taken
}

/// The outcome of a push.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pushed {
    /// Samples that are stored, or were already; with remote write 1.0 histograms among them.
    pub samples: u64,
    /// Number of histograms that were stored.
    pub histograms: u64,
    /// Exemplars that were passed on; their individual outcome is not reported.
    pub exemplars: u64,
    /// Samples and histograms that cannot be stored.
    pub refused: u64,
    /// The verdict for the sender.
    pub fate: PushVerdict,
}

/// The verdict on a push, as reported to the sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PushVerdict {
    /// Everything is stored.
    #[default]
    Stored,
    /// Some samples can never be stored, for this reason. The rest is stored.
    Refused(String),
    /// The push comes from a replica of an HA pair that is not elected.
    PassedOver(String),
    /// The same push may succeed later.
    Later(String),
    /// It failed for a reason that is not the sender's fault.
    Failed(String),
}

impl Pushed {
    /// Creates the result of a push that fails before anything is stored.
    pub(crate) fn of(fate: PushVerdict) -> Self {
        Self { fate, ..Self::default() }
    }

    fn failed(error: &StorageError) -> Self {
        // Buffers are full, or this process stops: a retry, here or at another process, can succeed.
        let is_passing = matches!(error.kind, ErrorKind::LimitExceeded | ErrorKind::Cancelled);
        let retry = proto::error::row_of(error.kind).retry || is_passing;
        let fate = match error.kind {
            _ if retry => PushVerdict::Later(error.to_string()),
            ErrorKind::Invalid => PushVerdict::Refused(error.to_string()),
            _ => {
                tracing::error!(error = error as &dyn std::error::Error, "a push failed");
                PushVerdict::Failed(error.to_string())
            }
        };
        Self::of(fate)
    }

    /// Returns the HTTP status; `success` is that of a push of which everything is stored.
    pub fn status(&self, success: StatusCode) -> StatusCode {
        match self.fate {
            PushVerdict::Stored => success,
            PushVerdict::Refused(_) => StatusCode::BAD_REQUEST,
            PushVerdict::PassedOver(_) => StatusCode::ACCEPTED,
            PushVerdict::Later(_) => StatusCode::SERVICE_UNAVAILABLE,
            PushVerdict::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns why not everything is stored; `None` when it is.
    pub(crate) fn reason(&self) -> Option<&str> {
        match &self.fate {
            PushVerdict::Stored => None,
            PushVerdict::Refused(reason)
            | PushVerdict::PassedOver(reason)
            | PushVerdict::Later(reason)
            | PushVerdict::Failed(reason) => Some(reason),
        }
    }

    /// Creates the HTTP answer.
    pub(crate) fn respond(&self, success: StatusCode) -> Response {
        let status = self.status(success);
        let response = match self.reason() {
            None => status.into_response(),
            Some(reason) => answer(status, reason),
        };
        with_pause(response)
    }
}

/// Adds `Retry-After` where a retry may help.
pub(crate) fn with_pause(mut response: Response) -> Response {
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        let value = HeaderValue::from_static(RETRY_AFTER_SECONDS);
        response.headers_mut().insert(header::RETRY_AFTER, value);
    }
    response
}

/// Creates an answer of one line.
pub(crate) fn answer(status: StatusCode, text: &str) -> Response {
    (status, format!("{text}\n")).into_response()
}

/// Describes the samples that can never be stored, with Prometheus's message for the first one; `None` when all were
/// stored.
fn refusal(outcome: &AppendOutcome) -> Option<String> {
    let counts = [
        (outcome.out_of_order, "out of order"),
        (outcome.too_old, "too old"),
        (outcome.too_new, "out of bounds"),
        (outcome.conflicting, "conflicting"),
        (outcome.over_limit, "over the limit of series"),
    ];
    let counts = counts.iter().filter(|(count, _)| *count > 0);
    let counts: Vec<String> = counts.map(|(count, text)| format!("{count} {text}")).collect();
    let mut reasons: Vec<String> = outcome.first_refusal.iter().cloned().collect();
    let is_told = |reason: &str| outcome.first_refusal.as_ref().is_some_and(|first| first.contains(reason));
    let limits = outcome.limit_refusals.iter().filter(|refusal| !is_told(&refusal.reason));
    reasons.extend(limits.take(LIMITS_REPORTED_MAX).map(|refusal| refusal.reason.clone()));
    if !counts.is_empty() {
        reasons.push(format!("samples refused: {}", counts.join(", ")));
    }
    if let Some(first) = &outcome.first_invalid {
        reasons.push(format!("{first} ({} series refused)", outcome.invalid_series));
    }
    if reasons.is_empty() { None } else { Some(reasons.join("; ")) }
}

/// Metadata that shards already store: senders repeat it, and each repetition would be kept in the log.
#[derive(Default)]
struct StoredMetadata {
    /// Fingerprints of the metadata.
    known: Mutex<HashSet<u64>>,
    hasher: RandomState,
}

impl StoredMetadata {
    /// Removes metadata that is already stored; returns the fingerprints of the rest, to be noted once it is stored.
    fn keep_new(&self, metadata: &mut Vec<MetricMetadata>) -> Vec<u64> {
        let mut new = Vec::new();
        let known = self.known.lock();
        metadata.retain(|entry| {
            let fingerprint = self.hasher.hash_one(entry);
            let is_new = !known.contains(&fingerprint);
            new.extend(is_new.then_some(fingerprint));
            is_new
        });
        new
    }

    fn note(&self, fingerprints: Vec<u64>) {
        let mut known = self.known.lock();
        if known.len() + fingerprints.len() > FAMILIES_MAX {
            known.clear();
        }
        known.extend(fingerprints);
    }
}
