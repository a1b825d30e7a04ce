//! Assembles classic histograms from their series, for jobs that convert them (`convert_classic_histograms_to_nhcb`).
//!
//! The series of a histogram are adjacent. Each one remembers its histogram, so converting a known histogram needs no
//! label operations.

use std::sync::Arc;

use model::{FloatHistogram, TimestampMs};
use scrape::SampleExemplar;
use scrape::classic::{ClassicHistogram, ClassicPart};
use writer::SeriesHandle;

/// Prefix of the keys of converted histograms; no target's key has it, since names are UTF-8.
const KEY_MARK: u8 = 0xff;

/// A converted histogram, to which several series belong.
pub(crate) struct ConvertedSeries {
    /// Key in the series cache.
    pub(crate) key: Vec<u8>,
    /// `None` if metric relabelling drops it.
    pub(crate) series: Option<SeriesHandle>,
}

impl ConvertedSeries {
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

/// The histogram that is being assembled.
#[derive(Default)]
pub(crate) struct HistogramAssembly {
    whole: Option<Arc<ConvertedSeries>>,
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
    /// Returns whether the next series belongs to another histogram.
    pub(crate) fn is_of_another(&self, whole: Option<&Arc<ConvertedSeries>>) -> bool {
        match (&self.whole, whole) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(present), Some(whole)) => !Arc::ptr_eq(present, whole) && present.key != whole.key,
        }
    }

    /// Returns the current histogram if it has this key.
    pub(crate) fn present(&self, key: &[u8]) -> Option<&Arc<ConvertedSeries>> {
        self.whole.as_ref().filter(|whole| whole.key == key)
    }

    /// Adds a series of the current histogram, or the first one of the next.
    pub(crate) fn add(
        &mut self,
        part: &HistogramPart,
        value: f64,
        time_ms: Option<TimestampMs>,
        start_ms: TimestampMs,
        exemplars: Vec<SampleExemplar>,
    ) {
        self.whole.get_or_insert_with(|| part.whole.clone());
        self.parts.add(part.part, value);
        (self.time_ms, self.start_ms) = (time_ms, start_ms);
        self.exemplars.extend(exemplars.into_iter().filter(|exemplar| exemplar.time_ms.is_some()));
    }

    /// Returns the current histogram and clears it; `None` if its series contradict each other.
    pub(crate) fn take(&mut self) -> Option<ConvertedHistogram> {
        let Self { whole, mut parts, time_ms, start_ms, mut exemplars } = std::mem::take(self);
        exemplars.sort_by_key(|exemplar| exemplar.time_ms);
        Some(ConvertedHistogram { whole: whole?, histogram: parts.take()?, time_ms, start_ms, exemplars })
    }
}
