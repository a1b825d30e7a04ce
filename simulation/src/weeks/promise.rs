//! What must be readable and what must be restorable, from the operator's actions alone.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{DeleteId, RetentionRules};
use model::{TimeRange, TimestampMs};

use super::store::ModelStore;
use super::{DAY_MS, Sample};

/// The promise that was broken, and how.
pub(crate) type BrokenPromise = (&'static str, String);

const STAYS: &str = "no sample leaves before its retention";
const UNDO: &str = "no single command or setting destroys history without a day to undo it";

/// Whether a sample is past one retention.
#[derive(Clone, Copy, Default)]
struct SampleExpiry {
    since_ms: Option<TimestampMs>,
    /// Once it was past it for a day, nothing is promised.
    is_released: bool,
}

#[derive(Default)]
struct ExpectedSample {
    /// The deletes that removed it and were not cancelled.
    deletes: BTreeSet<DeleteId>,
    /// By the raw retention, and by the longest one.
    expiries: [SampleExpiry; 2],
    forgotten_ms: Option<TimestampMs>,
}

/// Everything that was written, and what was done to it.
#[derive(Default)]
pub(super) struct HistoryPromise {
    samples: BTreeMap<Sample, ExpectedSample>,
    /// The deletes that no command has cancelled or made final, with their times.
    undoable: BTreeMap<DeleteId, TimestampMs>,
    forgotten_ms: TimestampMs,
}

impl HistoryPromise {
    pub(super) fn written(&mut self, sample: Sample) {
        self.samples.entry(sample).or_default();
    }

    pub(super) fn deleted(
        &mut self,
        id: DeleteId,
        series: Option<u64>,
        range: TimeRange,
        now_ms: TimestampMs,
    ) {
        self.undoable.insert(id, now_ms);
        for ((of, time_ms), outcome) in &mut self.samples {
            if series.is_none_or(|series| series == *of) && range.contains(TimestampMs(*time_ms)) {
                outcome.deletes.insert(id);
            }
        }
    }

    pub(super) fn cancelled(
        &mut self,
        id: DeleteId,
        is_done: bool,
        now_ms: TimestampMs,
    ) -> Result<(), BrokenPromise> {
        if !is_done && self.undoable.get(&id).is_some_and(|at_ms| now_ms < *at_ms + DAY_MS) {
            return Err((UNDO, format!("delete {id} cannot be cancelled at {now_ms}")));
        }
        if is_done {
            self.undoable.remove(&id);
            for outcome in self.samples.values_mut() {
                outcome.deletes.remove(&id);
            }
        }
        Ok(())
    }

    pub(super) fn cleaned(&mut self) {
        self.undoable.clear();
    }

    pub(super) fn forgotten(&mut self, content: &BTreeSet<Sample>, now_ms: TimestampMs) {
        self.forgotten_ms = now_ms;
        for (_, outcome) in self.samples.iter_mut().filter(|(sample, _)| content.contains(sample)) {
            outcome.forgotten_ms.get_or_insert(now_ms);
        }
    }

    pub(super) fn unforgotten(&mut self, is_done: bool, now_ms: TimestampMs) -> Result<(), BrokenPromise> {
        if !is_done && now_ms < self.forgotten_ms + DAY_MS {
            return Err((UNDO, format!("a forgotten block cannot be taken back at {now_ms}")));
        }
        for outcome in self
            .samples
            .values_mut()
            .filter(|outcome| is_done && outcome.forgotten_ms == Some(self.forgotten_ms))
        {
            outcome.forgotten_ms = None;
        }
        Ok(())
    }

    /// Checks every sample after a round of retention.
    pub(super) fn check(&mut self, store: &ModelStore) -> Result<(), BrokenPromise> {
        let now_ms = store.now_ms;
        let RetentionRules { raw_ms, hour_ms, .. } = store.state.retention.expect("a round sets it").rules;
        let contents = [store.contents(0), store.contents(i64::MAX)];
        for (sample, outcome) in &mut self.samples {
            let broken = |promise, what: &str| Err((promise, format!("{sample:?} is {what} at {now_ms}")));
            let is_deleted = !outcome.deletes.is_empty();
            let is_recent = |id| self.undoable.get(id).is_some_and(|at_ms| now_ms < *at_ms + DAY_MS);
            let is_given_up = !outcome.deletes.iter().all(is_recent)
                || outcome.forgotten_ms.is_some_and(|ms| ms + DAY_MS <= now_ms);
            for ((expiry, retention_ms), held) in
                outcome.expiries.iter_mut().zip([raw_ms, hour_ms]).zip(&contents)
            {
                let is_expired = retention_ms.is_some_and(|ms| TimestampMs(sample.1) + ms <= now_ms);
                expiry.since_ms = is_expired.then(|| expiry.since_ms.unwrap_or(now_ms));
                expiry.is_released |= expiry.since_ms.is_some_and(|ms| ms + DAY_MS <= now_ms);
                if is_deleted && held.readable.contains(sample) {
                    return broken("a deleted sample is not read", "readable");
                }
                if expiry.is_released || is_given_up {
                    continue;
                }
                if !held.restorable.contains(sample) {
                    return broken(UNDO, "destroyed");
                }
                if !is_deleted
                    && !is_expired
                    && outcome.forgotten_ms.is_none()
                    && !held.read_by_default.contains(sample)
                {
                    return broken(STAYS, "not readable");
                }
            }
        }
        Ok(())
    }
}
