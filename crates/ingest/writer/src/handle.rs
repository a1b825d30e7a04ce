//! Series handles: the labels of a series, and where its shard stores it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use model::{Exemplar, FloatHistogram, LabelSet, SeriesRef, ShardId, TimestampMs};
use parking_lot::Mutex;
use storage::SeriesLabels;

use crate::forms::StoredForm;

/// Handle of a series for writers. Cheap to clone; all clones share the reference once it is known.
///
/// Once the shard has returned a reference for the series, appends send that instead of the labels.
#[derive(Clone)]
pub struct SeriesHandle(Arc<HandleInner>);

struct HandleInner {
    labels: SeriesLabels,
    /// What is left out of `labels`. It never changes, so that labels and hash always agree.
    form: StoredForm,
    hash: u64,
    /// The id of the last form that was found to leave the labels as they are.
    unaltered_by: AtomicU64,
    /// The handle of this series in the last form that altered it.
    altered: Mutex<Option<SeriesHandle>>,
    /// Whether the series was stored in another form before, and limits must let it pass.
    is_renamed: AtomicBool,
    location: Mutex<Option<SeriesLocation>>,
    /// The value of `ControlState::recoveries` for which `location` holds.
    recoveries: AtomicU32,
}

/// Shard of a series, and the reference within that shard.
pub(crate) type SeriesLocation = (ShardId, SeriesRef);

impl SeriesHandle {
    /// Creates a handle from labels only.
    pub fn new(labels: LabelSet) -> Self {
        let hash = labels.stable_hash();
        Self::with_location(SeriesLabels::Set(labels), StoredForm::default(), hash, None, 0)
    }

    /// Creates a handle from valid labels with the known stable hash of their form.
    pub(crate) fn with_location(
        labels: SeriesLabels,
        form: StoredForm,
        hash: u64,
        location: Option<SeriesLocation>,
        recoveries: u32,
    ) -> Self {
        Self(Arc::new(HandleInner {
            labels,
            unaltered_by: AtomicU64::new(form.id),
            form,
            hash,
            altered: Mutex::new(None),
            is_renamed: AtomicBool::new(false),
            location: Mutex::new(location),
            recoveries: AtomicU32::new(recoveries),
        }))
    }

    /// Returns the labels.
    pub fn labels(&self) -> LabelSet {
        let labels = self.0.labels.decode();
        self.0.form.apply(
            labels.expect("labels of a handle were decoded before it was made, or have the bytes of such"),
        )
    }

    /// Returns whether the series had a label before it got its form.
    pub(crate) fn was_sent_with(&self, (name, value): &(String, String)) -> bool {
        self.0.labels.decode().is_ok_and(|labels| labels.get(name) == value)
    }

    /// Returns the handle of this series in a form; `None` if it is this one. Reads the labels once for each form.
    pub(crate) fn in_form(&self, form: &StoredForm) -> Option<Self> {
        if self.0.unaltered_by.load(Ordering::Relaxed) == form.id {
            return None;
        }
        let mut altered = self.0.altered.lock();
        if altered.as_ref().is_some_and(|altered| altered.0.form.id == form.id) {
            return altered.clone();
        }
        let labels = self.labels();
        let stored = form.apply(labels.clone());
        if stored == labels {
            self.0.unaltered_by.store(form.id, Ordering::Relaxed);
            return None;
        }
        let handle =
            Self::with_location(SeriesLabels::Set(labels), form.clone(), stored.stable_hash(), None, 0);
        handle.set_renamed(altered.as_ref().unwrap_or(self).is_kept());
        Some(altered.insert(handle).clone())
    }

    /// Returns whether the series was stored in another form, and has not been stored in this one yet.
    pub(crate) fn is_renamed(&self) -> bool {
        self.0.is_renamed.load(Ordering::Relaxed)
    }

    /// Sets what [`SeriesHandle::is_renamed`] returns.
    pub(crate) fn set_renamed(&self, is_renamed: bool) {
        self.0.is_renamed.store(is_renamed, Ordering::Relaxed);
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
        self.location().is_some()
    }

    /// Returns the reference within a shard, if that shard returned one.
    pub(crate) fn reference_in(&self, shard: ShardId) -> Option<SeriesRef> {
        self.location().filter(|(known, _)| *known == shard).map(|(_, reference)| reference)
    }

    /// Returns where the series is stored, if known.
    pub(crate) fn location(&self) -> Option<SeriesLocation> {
        *self.0.location.lock()
    }

    /// Sets or clears where the series is stored.
    pub(crate) fn set_location(&self, location: Option<SeriesLocation>) {
        *self.0.location.lock() = location;
        if location.is_some() {
            self.set_renamed(false);
        }
    }

    /// Forgets a location from before a recovery: the new head gives the same references to other series.
    pub(crate) fn forget_lost_location(&self, recoveries: u32) {
        if self.0.recoveries.load(Ordering::Acquire) != recoveries {
            self.set_location(None);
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

#[cfg(test)]
mod tests {
    use selection::ExternalLabels;

    use super::*;

    #[test]
    fn a_kept_handle_follows_the_form_and_is_renamed_only_if_it_was_stored() {
        let form = |value: &str| {
            StoredForm::without(ExternalLabels::new(&[("cluster".to_owned(), value.to_owned())].into()))
        };
        let plain = LabelSet::from_pairs([("__name__", "up")]);
        let scraped = || SeriesHandle::new(LabelSet::from_pairs([("__name__", "up"), ("cluster", "eu")]));
        assert!(!scraped().in_form(&form("eu")).expect("it has that label").is_renamed());
        let handle = scraped();
        assert!(handle.in_form(&form("us")).is_none());
        handle.set_location(Some((ShardId(1), SeriesRef(7))));
        let stored = handle.in_form(&form("eu")).expect("it has that label");
        assert_eq!((stored.hash(), stored.labels(), stored.location()), (plain.stable_hash(), plain, None));
        assert!(stored.is_renamed());
        stored.set_location(Some((ShardId(2), SeriesRef(8))));
        assert!(
            handle.in_form(&form("eu")).is_some_and(|again| again.is_same(&stored) && !again.is_renamed())
        );
        assert!(handle.in_form(&StoredForm::default()).is_none());
    }
}
