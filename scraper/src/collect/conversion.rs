//! Assembles classic histograms from their series, for jobs that convert them (`convert_classic_histograms_to_nhcb`).
//!
//! The series of a family are adjacent, but not always those of one histogram: Kong lists all buckets, then all counts, then all sums.
//! Each series remembers its histogram, so converting a known histogram needs no label operations.

use std::sync::Arc;

use hashbrown::HashTable;
use model::{FloatHistogram, TimestampMs};
use scrape::SampleExemplar;
use scrape::classic::{ClassicHistogram, ClassicPart};
use writer::SeriesHandle;
use xxhash_rust::xxh3::xxh3_64;

/// Prefix of the keys of converted histograms; no target's key has it, since names are UTF-8.
const KEY_MARK: u8 = 0xff;

/// A converted histogram, to which several series belong.
pub(crate) struct ConvertedSeries {
    /// Key in the series cache.
    pub(crate) key: Vec<u8>,
    key_hash: u64,
    /// `None` if metric relabelling drops it.
    pub(crate) series: Option<SeriesHandle>,
    /// Whether it has no series because of `norn.dropped_series`.
    pub(crate) is_dropped: bool,
}

impl ConvertedSeries {
    pub(crate) fn new(key: Vec<u8>, series: Option<SeriesHandle>) -> Self {
        Self { key_hash: xxh3_64(&key), key, series, is_dropped: false }
    }

    /// Returns the key of the histogram with these encoded labels, as sent by the target.
    pub(crate) fn key_of(labels: &[u8]) -> Vec<u8> {
        [&[KEY_MARK], labels].concat()
    }
}

/// A series that is part of a converted histogram.
pub(crate) struct HistogramPart {
    pub(crate) part: ClassicPart,
    pub(crate) whole: Arc<ConvertedSeries>,
}

/// The histograms of the family that is being read.
#[derive(Default)]
pub(crate) struct HistogramAssembly {
    /// In the order of their first series.
    open: Vec<OpenHistogram>,
    /// Their positions, by the hashes of their keys.
    positions: HashTable<usize>,
    kept: u64,
}

struct OpenHistogram {
    whole: Arc<ConvertedSeries>,
    parts: ClassicHistogram,
    time_ms: Option<TimestampMs>,
    start_ms: TimestampMs,
    exemplars: Vec<SampleExemplar>,
}

/// A complete converted histogram.
pub(crate) struct ConvertedHistogram {
    pub(crate) whole: Arc<ConvertedSeries>,
    pub(crate) histogram: FloatHistogram,
    /// The target's own timestamp, ms.
    pub(crate) time_ms: Option<TimestampMs>,
    /// Start of counting, ms; 0 if unknown.
    pub(crate) start_ms: TimestampMs,
    /// Exemplars of its buckets that have a timestamp, in time order.
    pub(crate) exemplars: Vec<SampleExemplar>,
}

impl HistogramAssembly {
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns how many of the histograms metric relabelling keeps.
    pub(crate) fn count_kept(&self) -> u64 {
        self.kept
    }

    /// Returns the open histogram with this key.
    pub(crate) fn present(&self, key: &[u8]) -> Option<&Arc<ConvertedSeries>> {
        let position = self.positions.find(xxh3_64(key), |position| self.open[*position].whole.key == key)?;
        Some(&self.open[*position].whole)
    }

    /// Adds a series to its histogram.
    pub(crate) fn add(
        &mut self,
        part: &HistogramPart,
        value: f64,
        time_ms: Option<TimestampMs>,
        start_ms: TimestampMs,
        exemplars: Vec<SampleExemplar>,
    ) {
        let position = self.find_or_open(&part.whole);
        let histogram = &mut self.open[position];
        histogram.parts.add(part.part, value);
        (histogram.time_ms, histogram.start_ms) = (time_ms, start_ms);
        histogram.exemplars.extend(exemplars.into_iter().filter(|exemplar| exemplar.time_ms.is_some()));
    }

    fn find_or_open(&mut self, whole: &Arc<ConvertedSeries>) -> usize {
        let is_same = |position: &usize| {
            let other = &self.open[*position].whole;
            Arc::ptr_eq(other, whole) || other.key == whole.key
        };
        if let Some(position) = self.positions.find(whole.key_hash, is_same) {
            return *position;
        }
        let position = self.open.len();
        self.kept += u64::from(whole.series.is_some());
        self.open.push(OpenHistogram {
            whole: Arc::clone(whole),
            parts: ClassicHistogram::default(),
            time_ms: None,
            start_ms: TimestampMs::ZERO,
            exemplars: Vec::new(),
        });
        self.positions.insert_unique(whole.key_hash, position, |other| self.open[*other].whole.key_hash);
        position
    }

    /// Returns the histograms and forgets them. Those whose series contradict each other are left out.
    pub(crate) fn take(&mut self) -> impl Iterator<Item = ConvertedHistogram> + use<> {
        std::mem::take(self).open.into_iter().filter_map(|open| {
            let OpenHistogram { whole, mut parts, time_ms, start_ms, mut exemplars } = open;
            exemplars.sort_by_key(|exemplar| exemplar.time_ms);
            Some(ConvertedHistogram { whole, histogram: parts.take()?, time_ms, start_ms, exemplars })
        })
    }
}
