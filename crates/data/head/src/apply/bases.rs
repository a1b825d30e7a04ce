//! The base samples for delta-encoded values in the log.

use batch::{BaseSamples, BatchSample, SeriesSlot};
use model::{SampleValue, SeriesRef, TimestampMs};

use crate::Head;
use crate::head::APPLY_SLICE_SAMPLES;
use crate::state::HeadState;

impl BaseSamples for Head {
    fn newest(&self, samples: &[BatchSample]) -> Vec<Option<(TimestampMs, f64)>> {
        let mut found = Vec::with_capacity(samples.len());
        for slice in samples.chunks(APPLY_SLICE_SAMPLES) {
            let state = self.state.read();
            state.prefetch(slice);
            found.extend(slice.iter().map(|sample| {
                let SeriesSlot::Ref(series) = sample.series else { return None };
                let newest = state.slots.by_ref(series)?.newest_float();
                newest.filter(|(time_ms, _)| *time_ms >= state.dropped_until_ms)
            }));
        }
        found
    }

    fn values_at(&self, wanted: &[(SeriesRef, TimestampMs)]) -> Vec<Option<f64>> {
        let mut found = Vec::with_capacity(wanted.len());
        for slice in wanted.chunks(APPLY_SLICE_SAMPLES) {
            // Older samples are decoded into the state's buffer.
            let HeadState { slots, store, dropped_until_ms, .. } = &mut *self.state.write();
            found.extend(slice.iter().map(|(series, time_ms)| {
                let series = slots.by_ref(*series).filter(|_| *time_ms >= *dropped_until_ms)?;
                match series.find(*time_ms, store)? {
                    SampleValue::Float(value) => Some(value),
                    SampleValue::Histogram(_) => None,
                }
            }));
        }
        found
    }
}
