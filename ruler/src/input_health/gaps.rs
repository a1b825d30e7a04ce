//! Remembers when the cluster last took in no samples. After such a gap an empty result does not mean that an alert is over.
//!
//! A ruler sees gaps only while it runs. Between the last command of a group and its own start, it assumes one.

use std::sync::Arc;

use alerts::{GroupAlertState, ProgressKind};
use model::{TimeRange, TimestampMs};
use parking_lot::Mutex;
use session::KnownSession;
use tokio::sync::OnceCell;

use crate::status::peers::ask_others;

/// About how long it takes to notice that the control group or a member is gone.
const NOTICED_AFTER_MS: i64 = proto::timers::USABLE_LEASE.as_millis() as i64 + 1_000;
/// If the clock advances this much between two checks, the machine was suspended. That is a gap even if no membership
/// has lapsed.
const SUSPENSION_MS_MIN: i64 = 300_000;

/// The latest gap; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct DataGaps {
    started_ms: TimestampMs,
    seen: Arc<Mutex<LatestGap>>,
    inherited: Arc<OnceCell<OtherRulers>>,
}

/// What other rulers knew when this one started.
#[derive(Debug)]
struct OtherRulers {
    last_gap: Option<TimeRange>,
    running_since_ms: Option<TimestampMs>,
}

#[derive(Debug, Default)]
struct LatestGap {
    range: Option<TimeRange>,
    is_open: bool,
    /// When this ruler first reached the cluster.
    watched_since_ms: Option<TimestampMs>,
    /// When it last looked.
    looked_ms: Option<TimestampMs>,
}

impl LatestGap {
    /// Returns the latest gap. An evaluation may be the first to see a suspension.
    fn read(&self, now_ms: TimestampMs) -> Option<TimeRange> {
        let suspended_ms = self.looked_ms.filter(|looked_ms| now_ms - *looked_ms >= SUSPENSION_MS_MIN);
        suspended_ms.map(|start_ms| TimeRange::new(start_ms, now_ms)).or(self.range)
    }
}

impl DataGaps {
    pub(crate) fn new() -> Self {
        Self { started_ms: TimestampMs::now(), seen: Arc::default(), inherited: Arc::default() }
    }

    /// Records whether samples can arrive now.
    pub(crate) fn note(&self, is_gap: bool, now_ms: TimestampMs) {
        let mut latest = self.seen.lock();
        latest.watched_since_ms.get_or_insert(now_ms);
        latest.range = latest.read(now_ms);
        latest.looked_ms = Some(now_ms);
        if is_gap {
            let start_ms = match latest.range {
                Some(range) if latest.is_open => range.start,
                _ => now_ms - NOTICED_AFTER_MS,
            };
            latest.range = Some(TimeRange::new(start_ms, now_ms));
        }
        latest.is_open = is_gap;
    }

    /// Returns the time from a group's last command until this ruler began to watch, in which everything may have been down.
    pub(crate) fn find_unwatched(&self, group: &GroupAlertState) -> Option<TimeRange> {
        let left_at_ms = group.touched_ms();
        // In a rolling restart, a group may be handed over just before this ruler begins to watch.
        let is_handed_over =
            group.progress().is_some_and(|progress| progress.kind == ProgressKind::HandedOver);
        if left_at_ms == TimestampMs::ZERO || (is_handed_over && left_at_ms >= self.running_since_ms()) {
            return None;
        }
        let watched_since_ms = *self.seen.lock().watched_since_ms.get_or_insert_with(TimestampMs::now);
        (left_at_ms < watched_since_ms).then(|| TimeRange::new(left_at_ms, watched_since_ms))
    }

    /// Returns since when some ruler has always been running. In a rolling restart, each learns that from those before it.
    pub(crate) fn running_since_ms(&self) -> TimestampMs {
        let inherited = self.inherited.get().and_then(|others| others.running_since_ms);
        inherited.map_or(self.started_ms, |since_ms| since_ms.min(self.started_ms))
    }

    /// Asks the other rulers for the gaps that they saw, once. An outage may have killed this ruler, which then takes
    /// its groups back from rulers that saw the outage.
    pub(crate) async fn inherit(&self, session: &KnownSession) {
        self.inherited.get_or_init(|| ask_other_rulers(session)).await;
    }

    /// Returns the latest gap, which may still grow.
    pub(crate) fn last(&self) -> Option<TimeRange> {
        let inherited = self.inherited.get().and_then(|others| others.last_gap);
        let Some(seen) = self.seen.lock().read(TimestampMs::now()) else { return inherited };
        match inherited {
            // A ruler that starts during an outage sees only its end.
            Some(inherited) if inherited.end >= seen.start => {
                Some(TimeRange::new(inherited.start.min(seen.start), seen.end))
            }
            _ => Some(seen),
        }
    }
}

async fn ask_other_rulers(session: &KnownSession) -> OtherRulers {
    let responses = ask_others(session).await;
    let gaps = responses.iter().filter_map(|response| response.last_gap);
    OtherRulers {
        last_gap: gaps.map(|gap| TimeRange::from_ms(gap.start_ms, gap.end_ms)).max_by_key(|gap| gap.end),
        running_since_ms: responses
            .iter()
            .filter_map(|response| response.running_since_ms)
            .min()
            .map(TimestampMs),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspension_is_a_gap() {
        let gaps = DataGaps::new();
        let woken_ms = TimestampMs::now();
        let slept_ms = woken_ms - SUSPENSION_MS_MIN;
        gaps.note(false, slept_ms);
        assert_eq!(gaps.last().map(|gap| gap.start), Some(slept_ms));
        gaps.note(false, woken_ms);
        assert_eq!(gaps.last(), Some(TimeRange::new(slept_ms, woken_ms)));
    }
}
