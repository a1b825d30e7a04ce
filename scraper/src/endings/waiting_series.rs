//! The series of removed targets that wait for their staleness markers, and which of them this process has continued.
//!
//! The shards may not have the newest samples yet.

use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::HashMap;
use parking_lot::RwLock;
use writer::{HandleSample, SeriesHandle};

/// The removal of one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RemovalId(u64);

/// The waiting series of all targets. The caller limits their number.
#[derive(Default)]
pub(crate) struct WaitingSeries {
    /// The last removal of each series, by the hash of its labels.
    removals: RwLock<HashMap<u64, RemovalId>>,
    next_id: AtomicU64,
}

impl WaitingSeries {
    /// Lets the series of a removed target wait. Those that wait already are now ended by this removal, which is the later one.
    pub(crate) fn add(&self, series: &[SeriesHandle]) -> RemovalId {
        let id = RemovalId(self.next_id.fetch_add(1, Ordering::Relaxed));
        self.removals.write().extend(series.iter().map(|series| (series.hash(), id)));
        id
    }

    /// Notes a scrape. The series in it are its target's from now on.
    pub(crate) fn note_scraped(&self, samples: &[HandleSample]) {
        let removals = self.removals.read();
        if removals.is_empty() {
            return;
        }
        let hashes = samples.iter().map(|sample| sample.series.hash());
        let continued: Vec<u64> = hashes.filter(|hash| removals.contains_key(hash)).collect();
        drop(removals);
        if !continued.is_empty() {
            let mut removals = self.removals.write();
            for hash in continued {
                removals.remove(&hash);
            }
        }
    }

    /// Ends the wait of a removal, and returns those of its series that nothing has continued.
    pub(crate) fn take(&self, id: RemovalId, mut series: Vec<SeriesHandle>) -> Vec<SeriesHandle> {
        let mut removals = self.removals.write();
        series.retain(|series| {
            removals.get(&series.hash()) == Some(&id) && removals.remove(&series.hash()).is_some()
        });
        if removals.len() < removals.capacity() / 4 {
            removals.shrink_to_fit();
        }
        series
    }
}

#[cfg(test)]
mod tests {
    use model::{LabelSet, TimestampMs};

    use super::*;

    fn series(names: &str) -> Vec<SeriesHandle> {
        names.split(',').map(|name| SeriesHandle::new(LabelSet::from_pairs([("__name__", name)]))).collect()
    }

    fn names(series: &[SeriesHandle]) -> Vec<String> {
        series.iter().map(|series| series.labels().to_string()).collect()
    }

    #[test]
    fn a_series_is_ended_by_the_last_target_that_had_it() {
        let waiting = WaitingSeries::default();
        let first = waiting.add(&series("ended,continued,passed_on"));
        let scraped = series("continued,passed_on,new").into_iter();
        let samples: Vec<_> =
            scraped.map(|series| HandleSample::float(series, TimestampMs(1), 1.0)).collect();
        waiting.note_scraped(&samples);
        let second = waiting.add(&series("passed_on"));
        assert_eq!(names(&waiting.take(first, series("ended,continued,passed_on"))), ["ended"]);
        assert_eq!(names(&waiting.take(second, series("passed_on"))), ["passed_on"]);
        assert!(waiting.removals.read().is_empty());
    }
}
