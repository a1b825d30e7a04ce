//! The steps that all push protocols share, between decoding a request and responding to it.
//!
//! A handler reads a body, acquires a slot, decodes the body, and gives the samples to [`Intake::push`], which:
//! 1. removes the series that the caller's tenant may not write (`ownership`);
//! 2. relabels the rest (`relabeling`), and removes those of `norn.dropped_series` (`dropping`);
//! 3. marks the samples of the standby of an HA pair (`pairs`);
//! 4. checks the tenant's rate, and appends what is left.
//!
//! Nothing is buffered or retried here. The sender waits until the shards have committed its samples, and the `outcome` tells it
//! whether they are stored, refused for good, or to be sent again. Until then, the sender has the only safe copy.

mod dropping;
mod merges;
mod outcome;
mod ownership;
mod pairs;
mod refusals;
mod relabeling;
mod senders;

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use access::{Caller, FollowedTenants};
use config::RelabelRule;
use drops::DropList;
use model::{ErrorKind, ErrorReason, MetricMetadata, TimestampMs};
use parking_lot::Mutex;
use storage::{AppendOutcome, Appender, SeriesWrite, StorageError, WriteRequest};
use tokio::sync::{Semaphore, SemaphorePermit};

use self::merges::SeriesSources;
pub use self::outcome::{PushOutcome, PushVerdict};
pub(crate) use self::outcome::{add_retry_after, respond_with};
use self::pairs::{DroppedSeries, apply_elections};
pub use self::pairs::{HaPairs, HaVerdict};
pub use self::refusals::{PushRefusal, RefusalReason};
use self::relabeling::MergeCheck;
pub use self::senders::{HaPair, HaSender};

/// How many requests are decoded and stored at once; more wait.
const REQUESTS_MAX: usize = 128;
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
    /// Counts a push that is being answered, with the refusals in its outcome.
    fn count_push(&self, protocol: Protocol, outcome: &PushOutcome);

    /// Counts lost samples that are in the outcome of no push.
    fn count_loss(&self, protocol: Protocol, refusal: &PushRefusal);
}

/// Accepts pushes. One per process, shared by all protocols.
pub struct Intake {
    appender: Arc<dyn Appender>,
    pairs: Arc<dyn HaPairs>,
    observer: Arc<dyn PushObserver>,
    slots: Semaphore,
    stored_metadata: StoredMetadata,
    relabel_rules: Mutex<Arc<[RelabelRule]>>,
    dropped_series: Mutex<Arc<DropList>>,
    sources: Arc<Mutex<SeriesSources>>,
    tenants: FollowedTenants,
}

impl Intake {
    /// Creates an intake that writes to an appender.
    pub fn new(
        appender: Arc<dyn Appender>,
        pairs: Arc<dyn HaPairs>,
        observer: Arc<dyn PushObserver>,
        tenants: FollowedTenants,
    ) -> Arc<Self> {
        let slots = Semaphore::new(REQUESTS_MAX);
        Arc::new(Self {
            appender,
            pairs,
            observer,
            slots,
            stored_metadata: StoredMetadata::default(),
            relabel_rules: Mutex::default(),
            dropped_series: Mutex::default(),
            sources: Arc::default(),
            tenants,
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
    }

    /// Replaces the list of the series that are left out.
    pub fn set_dropped_series(&self, list: Arc<DropList>) {
        *self.dropped_series.lock() = list;
    }

    /// Waits until one more request may be decoded.
    pub(crate) async fn acquire_slot(&self) -> SemaphorePermit<'_> {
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
        let outcome = self.store(protocol, caller, request, left_out).await;
        let outcome = outcome.unwrap_or_else(|error| PushOutcome::from_error(&error));
        caller.count_written(outcome.stored());
        self.observer.count_push(protocol, &outcome);
        outcome
    }

    /// Counts and logs samples that no sender will send again, although their push failed.
    pub fn count_lost(&self, protocol: Protocol, refusal: &PushRefusal) {
        self.observer.count_loss(protocol, refusal);
    }

    /// Refuses a push that was not read or decoded.
    pub(crate) fn refuse(&self, protocol: Protocol, error: &StorageError) -> PushOutcome {
        let outcome = PushOutcome::from_error(error);
        self.observer.count_push(protocol, &outcome);
        outcome
    }

    /// Counts a request that its handler refuses as a whole.
    pub(crate) fn count_bad_request(&self, protocol: Protocol, message: &str) {
        self.observer.count_push(protocol, &PushOutcome::bad_request(message.to_owned()));
    }

    /// Filters and appends the samples. Refusals of single series are in the outcome; an error concerns the whole push.
    async fn store(
        &self,
        protocol: Protocol,
        caller: &Caller,
        mut request: WriteRequest,
        mut left_out: Vec<PushRefusal>,
    ) -> Result<PushOutcome, StorageError> {
        // Before the election, so that the series of both replicas of a pair stay the same as the stored ones.
        let mut dropped = self.relabel(&mut request.series, &mut left_out).await?;
        let list = Arc::clone(&self.dropped_series.lock());
        dropping::remove_listed(&list, &mut request.series, &mut dropped);
        let ha_drops = match protocol {
            // Groups are sampled by one ingester, whatever labels they have.
            Protocol::Pushgateway => DroppedSeries::default(),
            Protocol::RemoteWrite1 | Protocol::RemoteWrite2 | Protocol::Otlp => {
                apply_elections(&*self.pairs, caller, &mut request.series).await?
            }
        };
        let samples = || count_samples(&request.series) - ha_drops.passed_on;
        if let Some(message) = caller.exceeds_rate(samples) {
            // Not 429, on which Prometheus drops the samples.
            return Err(StorageError::new(ErrorKind::Unavailable, message));
        }
        if caller.tenant().is_some() {
            ownership::mark_owner(caller, &mut request);
        }
        let has_elected = ha_drops.refusals.is_empty() || count_samples(&request.series) > ha_drops.passed_on;
        // A request of which nothing is left calls no shard.
        let mut outcome = self.append(protocol, request).await?;
        if let Some(PushRefusal { example, .. }) = ha_drops.refusals.first() {
            let text = if has_elected { format!("partly stored: {example}") } else { example.clone() };
            outcome.verdict = PushVerdict::PassedOver(text);
        }
        // These dropped samples count as written: they are no loss, and a sender treats a count of zero as a failure.
        for points in [&ha_drops.standby, &dropped] {
            outcome.samples += points.samples;
            outcome.histograms += points.histograms;
            outcome.exemplars += points.exemplars;
        }
        outcome.dropped = dropped.samples + dropped.histograms;
        outcome.refusals.extend(ha_drops.refusals.into_iter().chain(left_out));
        // A loss outweighs any other verdict, since the sender must hear of it.
        if let Some(message) = refusals::message(&outcome.refusals) {
            outcome.verdict = PushVerdict::Refused(message);
        }
        Ok(outcome)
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
        let merges = if self.pairs.shards_decide() {
            MergeCheck::Shards { pairs: self.pairs.labels() }
        } else {
            MergeCheck::Here(Arc::clone(&self.sources))
        };
        let relabeled = relabeling::apply(rules, tenants, merges, std::mem::take(series)).await?;
        *series = relabeled.kept;
        left_out.extend(relabeled.refusals);
        Ok(relabeled.dropped)
    }

    async fn append(
        &self,
        protocol: Protocol,
        mut request: WriteRequest,
    ) -> Result<PushOutcome, StorageError> {
        let new_metadata = self.stored_metadata.keep_new(&mut request.metadata);
        let mut totals = PointCounts::default();
        request.series.iter().for_each(|series| totals.add(series));
        // If the protocol reports written counts by kind, append each kind separately.
        let histogram_series = match protocol {
            Protocol::RemoteWrite2 => take_histograms(&mut request.series),
            Protocol::RemoteWrite1 | Protocol::Otlp | Protocol::Pushgateway => Vec::new(),
        };
        let histogram_request = WriteRequest { series: histogram_series, metadata: Vec::new() };
        let (floats, histograms) =
            tokio::join!(self.append_unless_empty(request), self.append_unless_empty(histogram_request));
        let mut outcome = floats?;
        let histograms = histograms?;
        // Only now is the metadata stored. After a failure, the sender's retry must bring it to the shards again.
        self.stored_metadata.remember(new_metadata);
        let samples = count_written(&outcome);
        let histogram_count = count_written(&histograms);
        outcome.merge(histograms);
        Ok(PushOutcome {
            samples,
            histograms: histogram_count,
            exemplars: totals.exemplars.saturating_sub(outcome.dropped_exemplars),
            dropped: 0,
            refusals: refusals::from_append(&outcome, totals.samples + totals.histograms),
            verdict: PushVerdict::Stored,
        })
    }

    async fn append_unless_empty(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError> {
        if request.series.is_empty() && request.metadata.is_empty() {
            return Ok(AppendOutcome::default());
        }
        self.appender.append(request).await
    }
}

fn count_samples(series: &[SeriesWrite]) -> u64 {
    series.iter().map(|one| (one.samples.len() + one.histograms.len()) as u64).sum()
}

/// Returns how many samples the sender may regard as written. A retry after a change of leader finds its samples already there,
/// so duplicates count.
fn count_written(outcome: &AppendOutcome) -> u64 {
    outcome.accepted + outcome.duplicate
}

/// Runs a decoder off the async threads. After a panic the request is refused for good, since a retry would panic
/// again.
pub(crate) async fn decode_off_thread<T: Send + 'static>(
    decode: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    tokio::task::spawn_blocking(decode).await.unwrap_or_else(|error| {
        Err(StorageError::from_reason(
            ErrorKind::Invalid,
            ErrorReason::with_context("the request body cannot be decoded", error),
        ))
    })
}

/// Takes the histograms out of series, with labels of their own. Exemplars follow them unless floats remain, since a shard drops those
/// of a series that it does not have yet.
fn take_histograms(series: &mut Vec<SeriesWrite>) -> Vec<SeriesWrite> {
    let mut taken = Vec::new();
    for series in series.iter_mut().filter(|series| !series.histograms.is_empty()) {
        taken.push(SeriesWrite {
            histograms: std::mem::take(&mut series.histograms),
            starts: series.starts.clone(),
            replica: series.replica.clone(),
            relabeled_from: series.relabeled_from,
            exemplars: if series.samples.is_empty() {
                std::mem::take(&mut series.exemplars)
            } else {
                Vec::new()
            },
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

/// Metadata that shards already store: senders repeat it, and each repetition would be kept in the log.
#[derive(Default)]
struct StoredMetadata {
    /// Fingerprints of the metadata.
    known: Mutex<HashSet<u64>>,
    hasher: RandomState,
}

impl StoredMetadata {
    /// Removes metadata that is already stored; returns the fingerprints of the rest, to be remembered once it is stored.
    fn keep_new(&self, metadata: &mut Vec<MetricMetadata>) -> Vec<u64> {
        let mut new = Vec::new();
        // Shards let metadata expire, so it counts as new once in each period.
        let period = TimestampMs::now().0 / batch::METADATA_REPEAT_MS;
        let known = self.known.lock();
        metadata.retain(|entry| {
            let fingerprint = self.hasher.hash_one((entry, period));
            let is_new = !known.contains(&fingerprint);
            new.extend(is_new.then_some(fingerprint));
            is_new
        });
        new
    }

    fn remember(&self, fingerprints: Vec<u64>) {
        let mut known = self.known.lock();
        if known.len() + fingerprints.len() > FAMILIES_MAX {
            known.clear();
        }
        known.extend(fingerprints);
    }
}

#[cfg(test)]
mod tests {
    use model::{Exemplar, FloatHistogram, LabelSet};

    use super::*;

    #[test]
    fn the_exemplars_of_a_histogram_are_appended_with_it() {
        let exemplar = Exemplar {
            labels: LabelSet::from_pairs([("trace_id", "1")]),
            value: 1.0,
            time_ms: TimestampMs(1),
        };
        let sent = SeriesWrite {
            histograms: vec![(TimestampMs(1), Arc::new(FloatHistogram::default()))],
            exemplars: vec![exemplar],
            ..SeriesWrite::new(LabelSet::from_pairs([("__name__", "wait")]))
        };
        let mut series = vec![sent.clone()];
        assert_eq!(take_histograms(&mut series), [sent]);
        assert!(series.is_empty());
    }
}
