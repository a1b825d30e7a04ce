//! Remembers the series of the parts that a shard has refused, so that their next parts are not joined with those of other senders.
//!
//! The cause of a refusal usually lasts, and each joined batch with such a part would be sent in vain. A sender is recognized by its
//! series, since proxies and queriers hide its address. This decides only what shares a batch, and never what a sender is told.

use hashbrown::HashSet;
use parking_lot::Mutex;

use crate::parts::ShardPart;

/// How many series are remembered, in about 5 MB. Beyond it every other one is forgotten: one series is enough to recognize a part.
const SERIES_MAX: usize = 400_000;

/// The hashes of the series whose last part was not stored whole.
#[derive(Default)]
pub(super) struct RefusedSeries(Mutex<HashSet<u64>>);

impl RefusedSeries {
    /// Returns whether a part has such a series.
    pub(super) fn contains_any(&self, part: &ShardPart) -> bool {
        let series = self.0.lock();
        !series.is_empty() && list_hashes(part).any(|hash| series.contains(&hash))
    }

    /// Remembers all series of a part. A shard does not say which of them it has refused.
    pub(super) fn add(&self, part: &ShardPart) {
        let mut series = self.0.lock();
        if series.len() + part.data.samples.len() > SERIES_MAX {
            let mut is_kept = false;
            series.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
        }
        series.extend(list_hashes(part));
    }

    /// Forgets the series of a part that was stored whole.
    pub(super) fn remove(&self, part: &ShardPart) {
        let mut series = self.0.lock();
        for hash in list_hashes(part) {
            series.remove(&hash);
        }
    }
}

fn list_hashes(part: &ShardPart) -> impl Iterator<Item = u64> {
    part.data.samples.iter().map(|sample| sample.series.hash())
}

#[cfg(test)]
mod tests {
    use cluster::ShardMap;
    use model::{LabelSet, NodeId, TimestampMs};

    use super::*;
    use crate::{AppendData, HandleSample, SeriesHandle, divide};

    #[test]
    fn a_full_set_makes_room_for_a_new_sender() {
        let refused = RefusedSeries(Mutex::new((0..SERIES_MAX as u64).collect()));
        let series = SeriesHandle::new(LabelSet::from_pairs([("__name__", "m")]));
        let samples = vec![HandleSample::float(series, TimestampMs(1), 0.0)];
        let data = AppendData { samples, ..AppendData::default() };
        let parts = divide(&ShardMap::even(vec![vec![NodeId(1)]]), data).unwrap_or_default();
        refused.add(&parts[0]);
        assert!(refused.contains_any(&parts[0]));
        assert_eq!(refused.0.lock().len(), SERIES_MAX / 2 + 1);
    }
}
