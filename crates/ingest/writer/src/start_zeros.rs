//! Chooses the samples that ask their shard for a zero at their start timestamp. The shard adds the zero only if the
//! series has no sample at or after that time.

use cluster::ControlState;
use model::histogram::CounterResetHint;
use model::{ShardId, TimestampMs};

use crate::forms::borders;
use crate::handle::HandleSample;

/// How long before its sample a zero may lie. The head of Prometheus takes none that is older.
const AGE_MS_MAX: i64 = 3_600_000;

/// Which samples of one shard ask for a zero.
pub(crate) struct StartZeros {
    /// The times at which a series may have come to this shard, or changed its form. The shard cannot see its samples from before.
    borders_ms: Vec<TimestampMs>,
}

impl StartZeros {
    pub(crate) fn new(state: &ControlState, shard: ShardId) -> Self {
        let forms_ms = borders(state).iter().map(|border| border.from_ms);
        Self { borders_ms: forms_ms.chain(state.shard_map.begun_ms(shard)).collect() }
    }

    /// Returns whether a sample that is no delta has counted up from zero since a recent start.
    pub(crate) fn applies_to(&self, sample: &HandleSample) -> bool {
        let Some(wide) = sample.wide.as_deref().filter(|wide| wide.start_ms != TimestampMs::ZERO) else {
            return false;
        };
        let is_counter = match &wide.histogram {
            Some(histogram) => histogram.reset_hint != CounterResetHint::Gauge && !histogram.is_stale(),
            None => !wide.is_gauge && !model::is_stale(sample.value),
        };
        is_counter
            && (sample.time_ms.saturating_sub(AGE_MS_MAX)..sample.time_ms).contains(&wide.start_ms)
            && !self
                .borders_ms
                .iter()
                .any(|border_ms| wide.start_ms < *border_ms && *border_ms <= sample.time_ms)
    }
}

#[cfg(test)]
mod tests {
    use model::LabelSet;

    use super::*;
    use crate::handle::{SeriesHandle, WideValue};

    #[test]
    fn only_a_counter_with_a_recent_start_on_this_side_of_a_border_asks_for_a_zero() {
        let zeros = StartZeros { borders_ms: vec![TimestampMs(100)] };
        for (start_ms, time_ms, is_gauge, expected) in [
            (50, 99, false, true),
            (50, 99, true, false),
            (0, 99, false, false),
            (99, 99, false, false),
            (99, 100, false, false),
            (100, 100 + AGE_MS_MAX, false, true),
            (100, 101 + AGE_MS_MAX, false, false),
        ] {
            let series = SeriesHandle::new(LabelSet::from_pairs([("__name__", "m")]));
            let wide = WideValue { start_ms: TimestampMs(start_ms), is_gauge, ..WideValue::default() };
            let sample = HandleSample {
                wide: Some(Box::new(wide)),
                ..HandleSample::float(series, TimestampMs(time_ms), 1.0)
            };
            assert_eq!(zeros.applies_to(&sample), expected, "from {start_ms} at {time_ms}");
        }
    }
}
