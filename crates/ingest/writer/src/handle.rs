//! Series handles: the labels of a series, and where its shard stores it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use model::{Exemplar, FloatHistogram, LabelSet, SeriesRef, ShardId, TimestampMs};
use parking_lot::Mutex;
use selection::ExternalLabels;
use storage::SeriesLabels;

use crate::forms::StoredForm;
use crate::packed_labels::PackedLabels;
use crate::shared_text::TextSharing;

/// Handle of a series for writers. Cheap to clone; all clones share the reference once it is known.
///
/// Once the shard has returned a reference for the series, appends send that instead of the labels.
#[derive(Clone)]
pub struct SeriesHandle(Arc<HandleInner>);

/// A scraper holds one for each series, so a test keeps it from growing.
struct HandleInner {
    labels: HandleLabels,
    /// What is left out of `labels`. It never changes, so that labels and hash always agree.
    omitted: Option<Arc<ExternalLabels>>,
    hash: u64,
    /// The id of the last form that was found to leave the labels as they are.
    unaltered_by: AtomicU64,
    /// Whether the series was stored in another form before, and limits must let it pass.
    is_renamed: AtomicBool,
    state: Mutex<HandleState>,
    /// The value of `ControlState::recoveries` for which the location holds.
    recoveries: AtomicU32,
}

enum HandleLabels {
    Whole(SeriesLabels),
    Packed(PackedLabels),
}

struct HandleState {
    shard: Option<ShardId>,
    /// Has no meaning without a shard. One `Option` around both would take another word.
    reference: SeriesRef,
    /// The id of the last form that altered this series, and its handle in that form. Boxed, since most series have none.
    altered: Option<Box<(u64, SeriesHandle)>>,
}

/// Shard of a series, and the reference within that shard.
pub(crate) type SeriesLocation = (ShardId, SeriesRef);

impl SeriesHandle {
    /// Creates a handle from labels only.
    pub fn new(labels: LabelSet) -> Self {
        let hash = labels.stable_hash();
        Self::with_location(SeriesLabels::Set(labels), StoredForm::default(), hash, None, 0)
    }

    /// Creates the handle of a scraped series, which also holds its key: its text in the target's response.
    ///
    /// Whatever the labels have in common with the key, or with the labels of the target, is kept only once. So is most of what
    /// the key has in common with those of the series before it.
    pub fn scraped(labels: &LabelSet, key: &[u8], sharing: &mut TextSharing) -> Self {
        let packed = HandleLabels::Packed(PackedLabels::pack(labels, key, sharing));
        Self::build(packed, StoredForm::default(), labels.stable_hash(), None, 0)
    }

    /// Creates a handle from valid labels with the known stable hash of their form.
    pub(crate) fn with_location(
        labels: SeriesLabels,
        form: StoredForm,
        hash: u64,
        location: Option<SeriesLocation>,
        recoveries: u32,
    ) -> Self {
        Self::build(HandleLabels::Whole(labels), form, hash, location, recoveries)
    }

    fn build(
        labels: HandleLabels,
        form: StoredForm,
        hash: u64,
        location: Option<SeriesLocation>,
        recoveries: u32,
    ) -> Self {
        let mut state = HandleState { shard: None, reference: SeriesRef(0), altered: None };
        state.set_location(location);
        Self(Arc::new(HandleInner {
            labels,
            unaltered_by: AtomicU64::new(form.id),
            omitted: form.omitted,
            hash,
            is_renamed: AtomicBool::new(false),
            state: Mutex::new(state),
            recoveries: AtomicU32::new(recoveries),
        }))
    }

    /// Returns the key of a [scraped](Self::scraped) series, in parts that follow each other. That of any other series is empty.
    #[inline]
    pub fn key_parts(&self) -> [&[u8]; 3] {
        match &self.0.labels {
            HandleLabels::Whole(_) => [&[], &[], &[]],
            HandleLabels::Packed(packed) => packed.key_parts(),
        }
    }

    /// Returns the labels. Those of a scraped or pushed series are built each time.
    pub fn labels(&self) -> LabelSet {
        let labels = self.original_labels();
        match &self.0.omitted {
            Some(omitted) => omitted.canonical(&labels),
            None => labels,
        }
    }

    /// Returns the labels that the series had before it got its form.
    fn original_labels(&self) -> LabelSet {
        match &self.0.labels {
            HandleLabels::Whole(labels) => labels
                .decode()
                .expect("labels of a handle were decoded before it was made, or have the bytes of such"),
            HandleLabels::Packed(packed) => packed.unpack(),
        }
    }

    /// Returns whether the series had a label before it got its form.
    pub(crate) fn was_sent_with(&self, (name, value): &(String, String)) -> bool {
        self.original_labels().get(name) == value
    }

    /// Returns the handle of this series in a form; `None` if it is this one. Reads the labels once for each form.
    pub(crate) fn in_form(&self, form: &StoredForm) -> Option<Self> {
        if self.0.unaltered_by.load(Ordering::Relaxed) == form.id {
            return None;
        }
        let mut state = self.0.state.lock();
        let altered = state.altered.as_deref();
        if let Some((_, handle)) = altered.filter(|(form_id, _)| *form_id == form.id) {
            return Some(handle.clone());
        }
        let labels = self.labels();
        let stored = form.apply(labels.clone());
        if stored == labels {
            self.0.unaltered_by.store(form.id, Ordering::Relaxed);
            return None;
        }
        let handle =
            Self::with_location(SeriesLabels::Set(labels), form.clone(), stored.stable_hash(), None, 0);
        handle.set_renamed(altered.map_or(state.shard.is_some(), |(_, earlier)| earlier.is_kept()));
        state.altered = Some(Box::new((form.id, handle.clone())));
        Some(handle)
    }

    /// Returns whether the series was stored in another form, and has not been stored in this one yet.
    pub(crate) fn is_renamed(&self) -> bool {
        self.0.is_renamed.load(Ordering::Relaxed)
    }

    /// Sets what [`SeriesHandle::is_renamed`] returns.
    pub(crate) fn set_renamed(&self, is_renamed: bool) {
        self.0.is_renamed.store(is_renamed, Ordering::Relaxed);
    }

    /// Returns how many bytes the labels take when they are not packed.
    pub fn labels_bytes(&self) -> usize {
        match &self.0.labels {
            HandleLabels::Whole(labels) => labels.size_bytes(),
            HandleLabels::Packed(packed) => packed.unpacked_bytes(),
        }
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
        let state = self.0.state.lock();
        Some((state.shard?, state.reference))
    }

    /// Sets or clears where the series is stored.
    pub(crate) fn set_location(&self, location: Option<SeriesLocation>) {
        self.0.state.lock().set_location(location);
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

impl HandleState {
    fn set_location(&mut self, location: Option<SeriesLocation>) {
        self.shard = location.map(|(shard, _)| shard);
        self.reference = location.map_or(SeriesRef(0), |(_, reference)| reference);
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
    /// Whether the float is known not to count up from its start.
    pub is_gauge: bool,
    /// Tells a delta from its retry; `None` for other samples.
    pub origin: Option<batch::DeltaOrigin>,
    /// Who sent it, where several may write its series.
    pub sender: batch::SampleSender,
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
    use super::*;

    #[test]
    fn a_kept_handle_follows_the_form_and_is_renamed_only_if_it_was_stored() {
        let form = |value: &str| {
            StoredForm::without(ExternalLabels::new(&[("cluster".to_owned(), value.to_owned())].into()))
        };
        let plain = LabelSet::from_pairs([("__name__", "up")]);
        let target = LabelSet::from_pairs([("cluster", "eu")]);
        let scraped =
            || SeriesHandle::scraped(&plain.with_defaults(&target), b"up", &mut TextSharing::new(&target));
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

    #[test]
    fn a_handle_with_its_reference_counts_takes_128_bytes() {
        assert_eq!(size_of::<HandleInner>() + 2 * size_of::<usize>(), 128);
    }

    #[test]
    fn whole_labels_are_not_kept() {
        let labels = LabelSet::from_pairs([("__name__", "up")]);
        let handle = SeriesHandle::scraped(&labels, b"up", &mut TextSharing::new(&LabelSet::empty()));
        assert!(handle.labels().unshared_bytes() > 0);
        assert_eq!((handle.hash(), handle.labels()), (labels.stable_hash(), labels));
    }
}
