//! The code that all push protocols share: the concurrency limit, appending, and the response to the sender.
//!
//! Order: a handler reads a body, takes a slot, decodes the body, and gives the samples to [`Intake::push`]. The
//! result says what a sender must know: stored; refused permanently, with counts and the first reasons; or to be sent
//! again later.

mod merges;
mod ownership;
mod pairs;
mod refusals;
mod relabeling;
mod senders;

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use access::{Caller, FollowedTenants};
use axum::response::{IntoResponse, Response};
use config::{RelabelAction, RelabelRule};
use http::{HeaderValue, StatusCode, header};
use model::{ErrorKind, MetricMetadata};
use parking_lot::Mutex;
use storage::{AppendOutcome, Appender, SeriesWrite, StorageError, WriteRequest};
use tokio::sync::{Semaphore, SemaphorePermit};

use self::merges::SeriesSources;
use self::pairs::{DroppedSeries, keep_elected};
pub use self::pairs::{HaPairs, HaVerdict};
pub use self::refusals::{PushRefusal, RefusalReason};
pub use self::senders::{HaPair, HaSender};

/// How many requests are decoded and stored at once; more wait.
const REQUESTS_MAX: usize = 128;
/// When a sender may try again.
const RETRY_AFTER_SECONDS: &str = "1";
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
    /// All protocols.
    pub const ALL: [Self; 4] = [Self::RemoteWrite1, Self::RemoteWrite2, Self::Otlp, Self::Pushgateway];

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

/// Counts pushes, and logs what they lose.
pub trait PushObserver: Send + Sync {
    /// A push was answered.
    fn count_push(&self, protocol: Protocol, pushed: &PushOutcome);

    /// Samples are lost that the outcome of no push names.
    fn count_loss(&self, protocol: Protocol, refusal: &PushRefusal);
}

/// Accepts pushes. One per process, shared by all protocols.
pub struct Intake {
    appender: Arc<dyn Appender>,
    pairs: Arc<dyn HaPairs>,
    observer: Arc<dyn PushObserver>,
    slots: Semaphore,
    reported: StoredMetadata,
    relabel_rules: Mutex<Arc<[RelabelRule]>>,
    sources: Arc<Mutex<SeriesSources>>,
    tenants: FollowedTenants,
    /// Returns whether the cluster's level allows marks of owners.
    marks_owners: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Intake {
    /// Creates an intake that writes to an appender. `marks_owners` says whether that takes the marks of [`batch::owners`].
    pub fn new(
        appender: Arc<dyn Appender>,
        pairs: Arc<dyn HaPairs>,
        observer: Arc<dyn PushObserver>,
        tenants: FollowedTenants,
        marks_owners: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Arc<Self> {
        let slots = Semaphore::new(REQUESTS_MAX);
        Arc::new(Self {
            appender,
            pairs,
            observer,
            slots,
            reported: StoredMetadata::default(),
            relabel_rules: Mutex::default(),
            sources: Arc::default(),
            tenants,
            marks_owners: Box::new(marks_owners),
        })
    }

    /// Replaces the rules by which all pushed series are relabeled.
    pub fn set_relabel_rules(&self, rules: &[RelabelRule]) {
        let mut current = self.relabel_rules.lock();
        if **current == *rules {
            return;
        }
        *current = rules.into();
        *self.sources.lock() = SeriesSources::default();
        if rules.iter().any(|rule| matches!(rule.action, RelabelAction::LabelDrop | RelabelAction::LabelKeep))
        {
            tracing::warn!(
                "norn.push_relabel_configs removes labels: series that differ only in those are mixed if they reach different ingesters"
            );
        }
    }

    /// Waits until one more request may be decoded.
    pub(crate) async fn slot(&self) -> SemaphorePermit<'_> {
        self.slots.acquire().await.expect("the semaphore is never closed")
    }

    /// Appends the decoded samples; `left_out` is what the decoder refused.
    pub async fn push(
        &self,
        protocol: Protocol,
        caller: &Caller,
        mut request: WriteRequest,
        mut left_out: Vec<PushRefusal>,
    ) -> PushOutcome {
        left_out.extend(ownership::keep_own(caller, &mut request.series));
        let pushed = self.store(protocol, caller, request, left_out).await;
        let pushed = pushed.unwrap_or_else(|error| PushOutcome::failed(&error));
        caller.count_written(pushed.stored());
        self.observer.count_push(protocol, &pushed);
        pushed
    }

    /// Counts and logs samples that no sender will send again, although their push failed.
    pub fn count_lost(&self, protocol: Protocol, refusal: &PushRefusal) {
        self.observer.count_loss(protocol, refusal);
    }

    /// Refuses a push that was not read or decoded.
    pub(crate) fn refuse(&self, protocol: Protocol, error: &StorageError) -> PushOutcome {
        let pushed = PushOutcome::failed(error);
        self.observer.count_push(protocol, &pushed);
        pushed
    }

    /// Counts a request that its handler refuses as a whole.
    pub(crate) fn count_bad_request(&self, protocol: Protocol, message: &str) {
        self.observer.count_push(protocol, &PushOutcome::bad_request(message.to_owned()));
    }

    async fn store(
        &self,
        protocol: Protocol,
        caller: &Caller,
        mut request: WriteRequest,
        mut left_out: Vec<PushRefusal>,
    ) -> Result<PushOutcome, StorageError> {
        // Before the election, so that the series of both replicas of a pair stay the same as the stored ones.
        let unwanted = self.relabel(&mut request.series, &mut left_out).await?;
        let dropped = match protocol {
            // Groups are sampled by one ingester, whatever labels they have.
            Protocol::Pushgateway => DroppedSeries::default(),
            Protocol::RemoteWrite1 | Protocol::RemoteWrite2 | Protocol::Otlp => {
                keep_elected(&*self.pairs, caller, &mut request.series).await?
            }
        };
        let samples =
            || request.series.iter().map(|one| (one.samples.len() + one.histograms.len()) as u64).sum();
        if let Some(message) = caller.exceeds_rate(samples) {
            // Not 429, on which Prometheus drops the samples.
            return Err(StorageError::new(ErrorKind::Unavailable, message));
        }
        if caller.tenant().is_some() && (self.marks_owners)() {
            ownership::mark_owner(caller, &mut request);
        }
        let mut pushed = match dropped.refusals.first() {
            None => self.append(protocol, request).await?,
            Some(refusal) if request.series.is_empty() => {
                PushOutcome::from_verdict(PushVerdict::PassedOver(refusal.example.clone()))
            }
            Some(refusal) => {
                let verdict = PushVerdict::PassedOver(format!("partly stored: {}", refusal.example));
                PushOutcome { verdict, ..self.append(protocol, request).await? }
            }
        };
        // Neither is a loss, and a sender treats a count of zero as a failure.
        for points in [&dropped.standby, &unwanted] {
            pushed.samples += points.samples;
            pushed.histograms += points.histograms;
            pushed.exemplars += points.exemplars;
        }
        pushed.dropped = unwanted.samples + unwanted.histograms;
        pushed.refusals.extend(dropped.refusals.into_iter().chain(left_out));
        if let Some(message) = refusals::message(&pushed.refusals) {
            pushed.verdict = PushVerdict::Refused(message);
        }
        Ok(pushed)
    }

    /// Relabels series, and returns what the rules dropped.
    async fn relabel(
        &self,
        series: &mut Vec<SeriesWrite>,
        left_out: &mut Vec<PushRefusal>,
    ) -> Result<PointCounts, StorageError> {
        let rules = Arc::clone(&self.relabel_rules.lock());
        if rules.is_empty() {
            return Ok(PointCounts::default());
        }
        let tenants = self.tenants.as_ref().map(|tenants| Arc::clone(&tenants.borrow()));
        let relabeled =
            relabeling::apply(rules, tenants, Arc::clone(&self.sources), std::mem::take(series)).await?;
        *series = relabeled.kept;
        left_out.extend(relabeled.refusals);
        Ok(relabeled.dropped)
    }

    async fn append(
        &self,
        protocol: Protocol,
        mut request: WriteRequest,
    ) -> Result<PushOutcome, StorageError> {
        let reported = self.reported.keep_new(&mut request.metadata);
        let mut sent = PointCounts::default();
        request.series.iter().for_each(|series| sent.add(series));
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
        Ok(PushOutcome {
            samples,
            histograms: histogram_count,
            exemplars: sent.exemplars,
            dropped: 0,
            refusals: refusals::from_append(&outcome, sent.samples + sent.histograms),
            verdict: PushVerdict::Stored,
        })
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

#[derive(Default)]
struct PointCounts {
    samples: u64,
    histograms: u64,
    exemplars: u64,
}

impl PointCounts {
    fn from_series(series: &SeriesWrite) -> Self {
        let mut counts = Self::default();
        counts.add(series);
        counts
    }

    fn is_empty(&self) -> bool {
        self.samples + self.histograms + self.exemplars == 0
    }

    fn add(&mut self, series: &SeriesWrite) {
        self.samples += series.samples.len() as u64;
        self.histograms += series.histograms.len() as u64;
        self.exemplars += series.exemplars.len() as u64;
    }
}

/// The outcome of a push. To the sender, the points of an HA pair's standby and those that relabeling drops count as stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushOutcome {
    /// Samples that are stored, or were already; with remote write 1.0 histograms among them.
    pub samples: u64,
    /// Number of histograms that were stored.
    pub histograms: u64,
    /// Exemplars that were passed on; their individual outcome is not reported.
    pub exemplars: u64,
    /// Samples and histograms that relabeling dropped.
    pub dropped: u64,
    /// What is not stored, and will not be sent again.
    pub refusals: Vec<PushRefusal>,
    /// The verdict for the sender.
    pub verdict: PushVerdict,
}

/// The verdict on a push, as reported to the sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PushVerdict {
    /// Everything is stored.
    #[default]
    Stored,
    /// Some samples can never be stored, for this reason. The rest is stored.
    Refused(String),
    /// Some or all samples are dropped, since another replica of their HA pair is stored for their time.
    PassedOver(String),
    /// The same push may succeed later.
    Later(String),
    /// It failed for a reason that is not the sender's fault.
    Failed(String),
}

impl PushOutcome {
    /// Creates the result of a push that fails before anything is stored.
    pub(crate) fn from_verdict(verdict: PushVerdict) -> Self {
        Self { verdict, ..Self::default() }
    }

    fn failed(error: &StorageError) -> Self {
        // Buffers are full, or this process stops: a retry, here or at another process, can succeed.
        let is_passing = matches!(error.kind, ErrorKind::LimitExceeded | ErrorKind::Cancelled);
        let retry = proto::error::row_of(error.kind).retry || is_passing;
        let verdict = match error.kind {
            _ if retry => PushVerdict::Later(error.to_string()),
            ErrorKind::Invalid => return Self::bad_request(error.to_string()),
            _ => {
                tracing::error!(error = error as &dyn std::error::Error, "a push failed");
                PushVerdict::Failed(error.to_string())
            }
        };
        Self::from_verdict(verdict)
    }

    fn bad_request(message: String) -> Self {
        let refusal = PushRefusal { reason: RefusalReason::BadRequest, samples: 1, example: message.clone() };
        Self { refusals: vec![refusal], ..Self::from_verdict(PushVerdict::Refused(message)) }
    }

    /// Returns how many samples and histograms of this push are stored, or were already.
    pub fn stored(&self) -> u64 {
        let standby = self.refusals.iter().filter(|refusal| refusal.reason == RefusalReason::HaStandby);
        self.samples + self.histograms - self.dropped - standby.map(|refusal| refusal.samples).sum::<u64>()
    }

    /// Returns how many samples are lost.
    pub(crate) fn lost(&self) -> u64 {
        let lost = self.refusals.iter().filter(|refusal| refusal.reason != RefusalReason::HaStandby);
        lost.map(|refusal| refusal.samples).sum()
    }

    /// Returns the HTTP status; `success` is that of a push of which everything is stored.
    pub fn status(&self, success: StatusCode) -> StatusCode {
        match self.verdict {
            PushVerdict::Stored => success,
            PushVerdict::Refused(_) => StatusCode::BAD_REQUEST,
            PushVerdict::PassedOver(_) => StatusCode::ACCEPTED,
            PushVerdict::Later(_) => StatusCode::SERVICE_UNAVAILABLE,
            PushVerdict::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns why not everything is stored; `None` when it is.
    pub(crate) fn reason(&self) -> Option<&str> {
        match &self.verdict {
            PushVerdict::Stored => None,
            PushVerdict::Refused(reason)
            | PushVerdict::PassedOver(reason)
            | PushVerdict::Later(reason)
            | PushVerdict::Failed(reason) => Some(reason),
        }
    }

    /// Creates the HTTP response.
    pub(crate) fn respond(&self, success: StatusCode) -> Response {
        let status = self.status(success);
        let response = match self.reason() {
            None => status.into_response(),
            Some(reason) => respond_with(status, reason),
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

/// Creates a response of one line.
pub(crate) fn respond_with(status: StatusCode, text: &str) -> Response {
    (status, format!("{text}\n")).into_response()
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
