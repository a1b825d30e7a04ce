//! Remembers when the cluster last took in no samples. After such a gap an empty result does not mean that an alert is over.

use std::sync::Arc;

use model::{TimeRange, TimestampMs};
use parking_lot::Mutex;

/// About how long it takes to notice that the control group or a member is gone.
const NOTICED_AFTER_MS: i64 = 8_000;

/// The latest gap; clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct DataGaps(Arc<Mutex<LatestGap>>);

#[derive(Debug, Default)]
struct LatestGap {
    range: Option<TimeRange>,
    is_open: bool,
}

impl DataGaps {
    /// Records whether samples can arrive now.
    pub(crate) fn note(&self, is_gap: bool, now_ms: TimestampMs) {
        let mut latest = self.0.lock();
        if is_gap {
            let open = latest.range.filter(|_| latest.is_open);
            latest.range =
                Some(TimeRange::new(open.map_or(now_ms - NOTICED_AFTER_MS, |open| open.start), now_ms));
        }
        latest.is_open = is_gap;
    }

    /// Returns the latest gap, which may still grow.
    pub(crate) fn last(&self) -> Option<TimeRange> {
        self.0.lock().range
    }
}
