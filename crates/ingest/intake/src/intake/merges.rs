//! Finds pushed series that relabeling has made equal, while the cluster's level does not let the shards do that.
//!
//! Each process knows only the pushes that it received.

use std::collections::HashMap;

use batch::{SOURCE_SILENCE_MS_MAX as SILENCE_MS_MAX, SeriesSource};
use model::{LabelSet, TimestampMs};
use storage::SeriesWrite;

use super::senders::hash_sender;

/// How many relabeled series are watched, in about 13 MB. Further ones are not.
const WATCHED_MAX: usize = 200_000;
/// How often silent series are forgotten while there is no room.
const SWEEP_INTERVAL_MS: i64 = 60_000;

/// Which sent series writes each stored series.
#[derive(Default)]
pub(super) struct SeriesSources {
    /// By the hash of the labels after relabeling.
    sources: HashMap<u64, SeriesSource>,
    swept_ms: TimestampMs,
}

impl SeriesSources {
    /// Returns whether a write may be stored, whose labels were `sent` and are `stored` after relabeling.
    pub(super) fn admit(&mut self, sent: &LabelSet, stored: &LabelSet, write: &SeriesWrite) -> bool {
        // Deltas of several series add up to a true total.
        let Some(time_ms) = newest_ms(write).filter(|_| !write.is_delta) else { return true };
        let key = stored.stable_hash();
        if let Some(source) = self.sources.get_mut(&key) {
            return source.admit(hash_sender(sent), time_ms);
        }
        // Series that the rules leave alone take no room. They are still found as rivals.
        if sent != stored && self.make_room(TimestampMs::now()) {
            self.sources.insert(key, SeriesSource::new(hash_sender(sent), time_ms));
        }
        true
    }

    /// Returns whether one more series can be watched.
    fn make_room(&mut self, now_ms: TimestampMs) -> bool {
        if self.sources.len() >= WATCHED_MAX && now_ms.ms_since(self.swept_ms).abs() >= SWEEP_INTERVAL_MS {
            self.swept_ms = now_ms;
            self.sources
                .retain(|_, source| now_ms.ms_since(source.newest_ms).saturating_abs() <= SILENCE_MS_MAX);
        }
        self.sources.len() < WATCHED_MAX
    }
}

/// Returns the time of the newest sample that is no staleness marker.
fn newest_ms(write: &SeriesWrite) -> Option<TimestampMs> {
    let floats =
        write.samples.iter().filter(|(_, value)| !model::is_stale(*value)).map(|(time_ms, _)| *time_ms);
    let histograms = write.histograms.iter().filter(|(_, histogram)| !model::is_stale(histogram.sum));
    floats.chain(histograms.map(|(time_ms, _)| *time_ms)).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pushes samples such as `a15`, of pod `a` at second 15, under a rule that drops the pod. `_` stands for no pod, and a last `!` for a
    /// staleness marker. Returns the refused ones.
    fn refused(samples: &str, template: &SeriesWrite) -> String {
        let stored = LabelSet::from_pairs([("__name__", "m")]);
        let mut sources = SeriesSources::default();
        let mut refused = Vec::new();
        for sample in samples.split(' ') {
            let (pod, second) = sample.split_at(1);
            let sent = if pod == "_" { stored.clone() } else { stored.to_builder().set("pod", pod).build() };
            let value = if second.ends_with('!') { model::stale_nan() } else { 1.0 };
            let time_ms = TimestampMs(second.trim_end_matches('!').parse::<i64>().expect("a number") * 1000);
            if !sources.admit(
                &sent,
                &stored,
                &SeriesWrite { samples: vec![(time_ms, value)], ..template.clone() },
            ) {
                refused.push(sample);
            }
        }
        refused.join(" ")
    }

    #[test]
    fn series_that_alternate_are_refused_and_successors_are_not() {
        let plain = SeriesWrite::new(LabelSet::default());
        for (samples, expected) in [
            ("a0 b3 a15 b18 a30 b33", "b18 b33"),
            ("a0 b3 c6 a15 b18 c21", "b18 c21"),
            ("a0 _3 a15 _18", "_18"),
            ("a0 a15 b20 b35 b50 b65 b80", ""),
            ("a0 a15 b20 a15 a30! b35", ""),
            ("a0 b3 a15 b18 b48 b63 b78", "b18 b48"),
            ("a0 a15 b100 a105 b115 a120", "a120"),
        ] {
            assert_eq!(refused(samples, &plain), expected, "{samples}");
        }
        assert_eq!(refused("a0 b3 a15 b18", &SeriesWrite { is_delta: true, ..plain }), "");
    }

    #[test]
    fn silent_series_make_room() {
        let mut sources = SeriesSources::default();
        sources
            .sources
            .extend((0..WATCHED_MAX as u64).map(|key| (key, SeriesSource::new(key as u32, TimestampMs(0)))));
        assert!(!sources.make_room(TimestampMs(SILENCE_MS_MAX)));
        assert!(sources.make_room(TimestampMs(SILENCE_MS_MAX + SWEEP_INTERVAL_MS)));
    }
}
