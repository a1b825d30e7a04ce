//! Counts the series that are in use, and their samples, by the values of a label. It decodes no chunk.

use std::collections::HashMap;

use model::TimestampMs;

use crate::Head;
use crate::read::look::{STEP_ITEMS, SteppedView};

/// A series is in use for this long after a sample, as a query with the usual lookback sees it.
const ACTIVE_MS: i64 = 300_000;

/// The series that have one value of a label.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueActivity {
    /// Empty for the series without the label.
    pub value: String,
    /// Those that have a recent sample which is no staleness marker.
    pub series: u64,
    /// The sum of their rates. A series with one sample counts as if it got one in five minutes.
    pub samples_per_second: f64,
}

impl Head {
    /// Returns the values that have series in use, in any order. `is_counted` gets the stable hash of each. Linear in all series.
    pub fn count_active(
        &self,
        label: &str,
        now_ms: TimestampMs,
        is_counted: impl Fn(u64) -> bool,
    ) -> Vec<ValueActivity> {
        self.look(|look| {
            let name = look.state().index.name_id(label);
            let slots = look.state().index.all().clone();
            let mut by_pair = HashMap::<Option<u32>, ValueActivity>::new();
            for (position, slot) in slots.iter().enumerate() {
                if position % STEP_ITEMS == 0 {
                    look.pause()?;
                }
                let state = look.state();
                let Some(series) = state.slots.get(slot) else { continue };
                if !series.is_live_since(now_ms - ACTIVE_MS) || !is_counted(series.hash) {
                    continue;
                }
                let pair =
                    series.pairs.iter().copied().find(|pair| Some(state.index.name_of_pair(*pair)) == name);
                let activity = by_pair.entry(pair).or_insert_with(|| ValueActivity {
                    value: pair.map_or("", |pair| state.index.value(pair)).to_owned(),
                    series: 0,
                    samples_per_second: 0.0,
                });
                activity.series += 1;
                activity.samples_per_second +=
                    1000.0 / series.recent_interval_ms().unwrap_or(ACTIVE_MS as f64);
            }
            Ok(by_pair.into_values().collect())
        })
    }
}

#[cfg(test)]
mod tests {
    use batch::{AppendBatch, BatchBuilder};
    use model::{LabelSet, stale_nan};

    use super::*;
    use crate::HeadConfig;

    #[test]
    fn series_that_have_ended_or_are_silent_do_not_count() {
        let head = Head::new(HeadConfig {
            out_of_order_window_ms: 0,
            future_ms_max: 0,
            series_max: u64::MAX,
            exemplars_max: 0,
        });
        let mut builder = BatchBuilder::new();
        for (name, team, step_ms, end_ms, last_value) in [
            ("fast", "shop", 1000, 1_000_000, 1.0),
            ("slow", "shop", 10_000, 1_000_000, 1.0),
            ("ended", "shop", 1000, 1_000_000, stale_nan()),
            ("silent", "bank", 1000, 600_000, 1.0),
            ("common", "", 2000, 1_000_000, 1.0),
        ] {
            let series = builder.declare(&LabelSet::from_pairs([("__name__", name), ("team", team)]));
            for time_ms in (500_000..=end_ms).step_by(step_ms) {
                builder.push_declared(
                    series,
                    TimestampMs(time_ms),
                    if time_ms == end_ms { last_value } else { 1.0 },
                );
            }
        }
        let now_ms = TimestampMs(1_000_000);
        assert_eq!(
            head.apply(now_ms, &AppendBatch::decode(&builder.finish()).expect("a batch")).refused(),
            0
        );
        let mut found = head.count_active("team", now_ms, |_| true);
        found.sort_by_key(|activity| activity.series);
        let found: Vec<_> =
            found.iter().map(|one| (one.value.as_str(), one.series, one.samples_per_second)).collect();
        assert_eq!(found, [("", 1, 0.5), ("shop", 2, 1.1)]);
        assert_eq!(head.count_active("team", now_ms, |_| false), []);
    }
}
