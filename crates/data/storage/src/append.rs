//! The port for writes: requests, outcomes and the appender trait.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use model::{Exemplar, FloatHistogram, LabelSet, MetricMetadata, TimeRange, TimeRanges, TimestampMs};

use crate::{SeriesLabels, StorageError};

/// Writers send current samples when their wall clock shows a multiple of this, so that the batches of all of them share a log entry.
/// Clocks that differ cost more entries, and nothing else. Reasons: `docs/design/shards.md#batching-log-entries`.
pub const WRITE_TICK: Duration = Duration::from_millis(200);

/// Returns how long it is from a time to the next [`WRITE_TICK`].
pub fn time_to_write_tick(now_ms: TimestampMs) -> Duration {
    WRITE_TICK - Duration::from_millis(now_ms.0.rem_euclid(WRITE_TICK.as_millis() as i64) as u64)
}

/// One series' new samples.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesWrite {
    /// Full labels of the series, without external labels.
    pub labels: SeriesLabels,
    /// `(ms, value)` in time order.
    pub samples: Vec<(TimestampMs, f64)>,
    /// `(ms, native histogram)` in time order. They must be [`FloatHistogram::is_storable`].
    pub histograms: Vec<(TimestampMs, Arc<FloatHistogram>)>,
    /// When the counters of samples started: `(ms of the sample, ms of its start)` in time order, floats and histograms
    /// alike. Samples without an entry have no start.
    pub starts: Vec<(TimestampMs, TimestampMs)>,
    /// Whether each sample is the change since its start, which the shard adds to the series' total.
    pub is_delta: bool,
    /// Whether the floats are known not to count up from their starts, so that no zero may be added there.
    pub is_gauge: bool,
    /// For each delta, `(ms, hash of all that its sender gave except a sum's amount)` in time order. A retry has the same hash.
    pub origins: Vec<(TimestampMs, u64)>,
    /// The exemplars, in time order. The outcome does not count them: they are a debugging aid, and no sample depends
    /// on them.
    pub exemplars: Vec<Exemplar>,
    /// The replica of an HA pair that sent it, if the shard may have to choose between that and another.
    pub replica: Option<Arc<PairReplica>>,
    /// A hash of its labels before relabeling changed them; 0 if it did not.
    pub relabeled_from: u32,
}

/// One replica of an HA pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairReplica {
    /// Of its name; never 0.
    pub hash: u32,
    /// The times for which it is elected.
    pub elected: TimeRanges,
    /// The last time that belongs to another replica than the one that is elected now, if any does.
    pub failover_ms: Option<TimestampMs>,
}

impl PairReplica {
    /// For this long after its election, a replica may still continue series that it has taken over as a standby.
    const SETTLING_MS: i64 = 60_000;

    /// Returns whether it has long been elected for these times. Its samples then need not name it.
    pub fn is_settled(&self, times: TimeRange) -> bool {
        self.elected.covers(&TimeRange::new(times.start.saturating_sub(Self::SETTLING_MS), times.end))
    }
}

impl SeriesWrite {
    /// Returns a write without samples.
    pub fn new(labels: impl Into<SeriesLabels>) -> Self {
        Self {
            labels: labels.into(),
            samples: Vec::new(),
            histograms: Vec::new(),
            starts: Vec::new(),
            is_delta: false,
            is_gauge: false,
            origins: Vec::new(),
            exemplars: Vec::new(),
            replica: None,
            relabeled_from: 0,
        }
    }
}

/// One write: any number of series of any shards.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WriteRequest {
    /// The series with their new samples.
    pub series: Vec<SeriesWrite>,
    /// The metadata of metric families.
    pub metadata: Vec<MetricMetadata>,
}

/// How many values of a limited label are named in one outcome.
pub const LIMIT_REFUSALS_MAX: usize = 100;

/// Why series with one value of a label were refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitRefusal {
    /// The limited label; empty where a limit of all series was reached.
    pub label: String,
    /// The value of the limited label.
    pub value: String,
    /// A message for the sender of the samples.
    pub reason: String,
}

impl LimitRefusal {
    /// Returns whether it is the reason for a series with these labels.
    pub fn concerns(&self, labels: &LabelSet) -> bool {
        self.label.is_empty() || labels.get(&self.label) == self.value
    }
}

/// Exact counts of what happened to the samples of one write. They add up to the samples sent, except those of invalid
/// series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppendOutcome {
    /// Stored, on a majority of disks.
    pub accepted: u64,
    /// Already there with the same bits: success.
    pub duplicate: u64,
    /// The timestamp is taken by another value.
    pub conflicting: u64,
    /// Older than the series' newest sample by more than the out-of-order window allows.
    pub out_of_order: u64,
    /// Older than what the head still accepts.
    pub too_old: u64,
    /// Further in the future than allowed.
    pub too_new: u64,
    /// Refused by a limit on series.
    pub over_limit: u64,
    /// Why series were refused by limits, once for each value of the limited label; [`LIMIT_REFUSALS_MAX`] at most.
    pub limit_refusals: Vec<LimitRefusal>,
    /// For each reason, a message that names a refused series and the timestamp; the first refusal comes first.
    pub examples: Vec<(SampleRefusal, String)>,
    /// Exemplars that are known not to be stored.
    pub dropped_exemplars: u64,
    /// Series, not samples, whose labels cannot be stored. Their samples are in no other count.
    pub invalid_series: u64,
    /// Why the first invalid series cannot be stored.
    pub first_invalid: Option<String>,
}

/// Why a shard refuses a sample for good, by the counts of an [`AppendOutcome`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleRefusal {
    /// See [`AppendOutcome::out_of_order`].
    OutOfOrder,
    /// See [`AppendOutcome::too_old`].
    TooOld,
    /// See [`AppendOutcome::too_new`].
    TooNew,
    /// See [`AppendOutcome::conflicting`].
    Conflicting,
    /// See [`AppendOutcome::over_limit`].
    OverLimit,
}

impl SampleRefusal {
    /// Returns the name that metrics and logs use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::OutOfOrder => "out_of_order",
            Self::TooOld => "too_old",
            Self::TooNew => "too_new",
            Self::Conflicting => "conflicting",
            Self::OverLimit => "over_limit",
        }
    }
}

impl AppendOutcome {
    /// Returns how many samples were refused permanently: sending them again cannot help.
    pub fn refused(&self) -> u64 {
        self.conflicting + self.out_of_order + self.too_old + self.too_new + self.over_limit
    }

    /// Returns the reasons for which samples were refused, each with its count.
    pub fn refusals(&self) -> impl Iterator<Item = (SampleRefusal, u64)> + use<> {
        let counts = [
            (SampleRefusal::OutOfOrder, self.out_of_order),
            (SampleRefusal::TooOld, self.too_old),
            (SampleRefusal::TooNew, self.too_new),
            (SampleRefusal::Conflicting, self.conflicting),
            (SampleRefusal::OverLimit, self.over_limit),
        ];
        counts.into_iter().filter(|(_, samples)| *samples > 0)
    }

    /// Returns the message about the first refused sample.
    pub fn first_refusal(&self) -> Option<&str> {
        self.examples.first().map(|(_, text)| text.as_str())
    }

    /// Returns a message about a sample that was refused for a reason, if a shard has named one.
    pub fn example(&self, reason: SampleRefusal) -> Option<&str> {
        self.examples.iter().find(|(known, _)| *known == reason).map(|(_, text)| text.as_str())
    }

    /// Keeps a message about a refused sample, unless its reason has one.
    pub fn add_example(&mut self, reason: SampleRefusal, text: String) {
        if self.example(reason).is_none() {
            self.examples.push((reason, text));
        }
    }

    /// Returns why a limit on series refused samples, the first reason of several; `None` if no limit did.
    pub fn limit_reason(&self) -> Option<&str> {
        let reason = self.limit_refusals.first().map(|refusal| refusal.reason.as_str());
        (self.over_limit > 0).then_some(reason.unwrap_or("a limit of series is reached"))
    }

    /// Adds another outcome's counts; keeps the earlier examples.
    pub fn merge(&mut self, other: Self) {
        self.accepted += other.accepted;
        self.duplicate += other.duplicate;
        self.conflicting += other.conflicting;
        self.out_of_order += other.out_of_order;
        self.too_old += other.too_old;
        self.too_new += other.too_new;
        self.over_limit += other.over_limit;
        for refusal in other.limit_refusals {
            let is_same = |known: &LimitRefusal| known.label == refusal.label && known.value == refusal.value;
            if self.limit_refusals.len() < LIMIT_REFUSALS_MAX && !self.limit_refusals.iter().any(is_same) {
                self.limit_refusals.push(refusal);
            }
        }
        for (reason, text) in other.examples {
            self.add_example(reason, text);
        }
        self.dropped_exemplars += other.dropped_exemplars;
        self.invalid_series += other.invalid_series;
        self.first_invalid = self.first_invalid.take().or(other.first_invalid);
    }
}

/// A destination for writes.
#[async_trait]
pub trait Appender: Send + Sync {
    /// Writes durably and returns exact counts; refused samples are not an error.
    ///
    /// # Errors
    /// Kind `Unavailable` or `Timeout`: some samples may or may not be stored; the same write may be sent again, since
    /// equal samples count as duplicates. Kind `LimitExceeded` when buffers are full: try again later.
    async fn append(&self, request: WriteRequest) -> Result<AppendOutcome, StorageError>;
}
