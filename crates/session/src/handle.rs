//! Series handles: the labels of a series, and where its shard stores it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use model::{Exemplar, FloatHistogram, LabelSet, SeriesRef, ShardId, TimestampMs};
use parking_lot::Mutex;
use storage::SeriesLabels;

/// Handle of a series for writers. Cheap to clone; all clones share the reference once it is known.
///
/// Once the shard has returned a reference for the series, appends send that instead of the labels.
#[derive(Clone)]
pub struct SeriesHandle(Arc<HandleInner>);

struct HandleInner {
    labels: SeriesLabels,
    hash: u64,
    place: Mutex<Option<SeriesPlace>>,
    /// The value of `ControlState::recoveries` for which `place` holds.
    recoveries: AtomicU32,
}

/// Shard of a series, and the reference within that shard.
pub(crate) type SeriesPlace = (ShardId, SeriesRef);

impl SeriesHandle {
    /// Creates a handle from labels only.
    pub fn new(labels: LabelSet) -> Self {
        let hash = labels.stable_hash();
        Self::placed(SeriesLabels::Set(labels), hash, None, 0)
    }

    /// Creates a handle from valid labels with a known stable hash.
    pub(crate) fn placed(
        labels: SeriesLabels,
        hash: u64,
        place: Option<SeriesPlace>,
        recoveries: u32,
    ) -> Self {
        let recoveries = AtomicU32::new(recoveries);
        Self(Arc::new(HandleInner { labels, hash, place: Mutex::new(place), recoveries }))
    }

    /// Returns the labels.
    pub fn labels(&self) -> LabelSet {
        self.0
            .labels
            .decode()
            .expect("labels of a handle were decoded before it was made, or have the bytes of such")
    }

    /// Returns how many bytes the labels take.
    pub(crate) fn labels_bytes(&self) -> usize {
        self.0.labels.size_bytes()
    }

    /// Returns the labels' stable hash.
    pub fn hash(&self) -> u64 {
        self.0.hash
    }

    /// Returns whether a shard is known to store the series. True after every successful append, unless a limit refused
    /// the series.
    pub fn is_kept(&self) -> bool {
        self.place().is_some()
    }

    /// Returns the reference within a shard, if that shard returned one.
    pub(crate) fn reference_in(&self, shard: ShardId) -> Option<SeriesRef> {
        self.place().filter(|(known, _)| *known == shard).map(|(_, reference)| reference)
    }

    /// Returns where the series is stored, if known.
    pub(crate) fn place(&self) -> Option<SeriesPlace> {
        *self.0.place.lock()
    }

    /// Sets or clears where the series is stored.
    pub(crate) fn set_place(&self, place: Option<SeriesPlace>) {
        *self.0.place.lock() = place;
    }

    /// Forgets a place from before a recovery: the new head gives the same references to other series.
    pub(crate) fn forget_lost_place(&self, recoveries: u32) {
        if self.0.recoveries.load(Ordering::Acquire) != recoveries {
            self.set_place(None);
            self.0.recoveries.store(recoveries, Ordering::Release);
        }
    }

    /// Returns whether both are clones of the same handle.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// One sample of a known series.
#[derive(Clone)]
pub struct HandleSample {
    /// Series to which the sample belongs.
    pub series: SeriesHandle,
    /// Unix time in milliseconds.
    pub time_ms: TimestampMs,
    /// Float value; the staleness marker ends the series. Ignored for histograms.
    pub value: f64,
    /// Data other than the float; `None` for most samples.
    pub wide: Option<Box<WideValue>>,
}

/// One exemplar of a known series.
#[derive(Clone)]
pub struct HandleExemplar {
    /// Series to which the exemplar belongs.
    pub series: SeriesHandle,
    /// Labels, value and time.
    pub exemplar: Exemplar,
}

/// Data of a sample other than the float.
#[derive(Clone, Debug, Default)]
pub struct WideValue {
    /// Start of counting in ms; 0 if unknown.
    pub start_ms: TimestampMs,
    /// Value of a histogram sample; it must be [`FloatHistogram::is_storable`].
    pub histogram: Option<Arc<FloatHistogram>>,
    /// Whether the value is the change since `start_ms`.
    pub is_delta: bool,
}

impl HandleSample {
    /// Returns a float sample without a start timestamp.
    pub fn float(series: SeriesHandle, time_ms: TimestampMs, value: f64) -> Self {
        Self { series, time_ms, value, wide: None }
    }

    /// Returns the size of the sample in a batch, in floats.
    pub(crate) fn weight(&self) -> usize {
        let histogram = self.wide.as_ref().and_then(|wide| wide.histogram.as_ref());
        1 + histogram.map_or(0, |histogram| {
            let spans = histogram.positive_spans.len() + histogram.negative_spans.len();
            histogram.buckets_len() + spans + histogram.custom_bounds.len()
        })
    }
}
