//! Adds the zero from which a counter started, so that its first increase counts.
//!
//! The head decides, because only it knows the newest sample of a series, also after a scraper has restarted or handed a target over.
//! A zero among earlier samples would look like a reset. The rule is that of Prometheus (`tsdb/head_append.go`, `AppendCTZeroSample`).

use std::sync::Arc;

use batch::WideSample;
use model::histogram::CounterResetHint;
use model::{FloatHistogram, SampleValue, SeriesRef, TimestampMs};

use super::HeadState;
use super::append::SampleVerdict;

impl HeadState {
    /// Appends a zero at the start of a sample, if that is after the last cut and after all samples of the series. Returns whether it did.
    pub(super) fn add_start_zero(
        &mut self,
        stamp_ms: TimestampMs,
        series: SeriesRef,
        time_ms: TimestampMs,
        wide: &WideSample,
    ) -> bool {
        let start_ms = wide.start_ms;
        let is_newest = self.slots.by_ref(series).is_some_and(|series| series.newest_ms() < Some(start_ms));
        if !is_newest
            || !(self.sealed_until_ms..time_ms).contains(&start_ms)
            || self.is_too_new(stamp_ms, time_ms)
        {
            return false;
        }
        let zero = wide.histogram.as_deref().map_or(SampleValue::Float(0.0), make_empty);
        matches!(self.append_value(stamp_ms, series, start_ms, zero, None), Some(SampleVerdict::Accepted))
    }
}

/// Returns a histogram without observations that can be subtracted from this one.
fn make_empty(histogram: &FloatHistogram) -> SampleValue {
    SampleValue::Histogram(Arc::new(FloatHistogram {
        reset_hint: CounterResetHint::Reset,
        schema: histogram.schema,
        zero_threshold: histogram.zero_threshold,
        custom_bounds: histogram.custom_bounds.clone(),
        ..FloatHistogram::default()
    }))
}

#[cfg(test)]
mod tests {
    use batch::{AppendBatch, BatchBuilder};
    use model::{LabelSet, Samples, TimeRange};

    use super::*;
    use crate::{Head, HeadConfig};

    #[test]
    fn a_zero_is_added_only_after_all_samples_of_its_series() {
        let head = Head::new(HeadConfig {
            out_of_order_window_ms: 0,
            future_ms_max: 0,
            series_max: 9,
            exemplars_max: 0,
        });
        head.set_late_window(10_000);
        // A first sample, its retry and the next one; a restart; a restart by a clock that is behind; a start after the sample.
        for (start_ms, time_ms, has_zero) in
            [(5, 10, true), (5, 10, false), (5, 20, false), (25, 30, true), (28, 40, false), (60, 50, false)]
        {
            let mut builder = BatchBuilder::new();
            let index = builder.declare(&LabelSet::from_pairs([("__name__", "m")]));
            builder.push_declared(index, TimestampMs(time_ms), 1.0);
            builder.widen_last_from_zero(TimestampMs(start_ms), None);
            let batch = AppendBatch::decode(&builder.finish()).expect("a builder writes batches");
            let outcome = head.apply(TimestampMs(1000), &batch);
            assert_eq!((outcome.accepted + outcome.duplicate, outcome.refused()), (1, 0), "at {time_ms}");
            let first_ms = batch.changed_times(&outcome).map(|(_, time_ms)| time_ms.0).min();
            assert_eq!(first_ms, Some(if has_zero { start_ms } else { time_ms }));
        }
        let selected = head.select(&[], TimeRange::ALL, TimestampMs::MIN, 10).expect("nothing is dropped");
        let mut samples = Samples::default();
        chunk::read_merged(&selected[0].chunks, TimestampMs::MIN, TimestampMs::MAX, &mut samples)
            .expect("undamaged");
        assert_eq!(samples.timestamps, [5, 10, 20, 25, 30, 40, 50].map(TimestampMs));
        assert_eq!(samples.floats, [0.0, 1.0, 1.0, 0.0, 1.0, 1.0, 1.0]);
    }
}
