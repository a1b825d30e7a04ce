//! Finds the evaluations of one group whose input arrived after they ran, so that the page Rules can show them.
//!
//! They are not evaluated again. Their results were computed from a part of the input, and only `norn backfill --replace` corrects those.

mod arrivals;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use model::{TimeRange, TimestampMs};
use session::KnownSession;
use tracing::warn;

use self::arrivals::LATE_MS;
pub(crate) use self::arrivals::LateArrivals;
use crate::definitions::load::{ConfiguredGroups, LoadedGroup};
use crate::status::SharedStatus;

/// How often a group looks at the arrivals.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The late input of one group.
#[derive(Clone)]
pub(crate) struct LateInput {
    group: Arc<LoadedGroup>,
    configured: ConfiguredGroups,
    arrivals: Arc<LateArrivals>,
    /// The number of the last arrival that was examined.
    seen_number: u64,
}

impl LateInput {
    pub(crate) fn new(
        group: Arc<LoadedGroup>,
        configured: ConfiguredGroups,
        arrivals: Arc<LateArrivals>,
    ) -> Self {
        Self { group, configured, seen_number: 0, arrivals }
    }

    /// Shows late input for the evaluations from `since_ms` on, until it is dropped.
    pub(crate) async fn show(
        mut self,
        session: KnownSession,
        status: SharedStatus,
        since_ms: TimestampMs,
    ) -> Infallible {
        self.seen_number = self.arrivals.newest_number();
        let offset_ms = self.group.query_offset_ms;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(from_ms) = self.find_oldest_time(&session).await else { continue };
            let span = TimeRange::new(from_ms.max(since_ms) - offset_ms, TimestampMs::now() - offset_ms);
            if !span.is_empty() {
                status.note_late_input(span);
            }
        }
    }

    /// Returns the first evaluation that has got late input since the last call.
    async fn find_oldest_time(&mut self, session: &KnownSession) -> Option<TimestampMs> {
        let arrivals = self.arrivals.list_after(self.seen_number);
        self.seen_number = arrivals.last()?.number;
        let metrics = self.list_metrics();
        if metrics.is_empty() {
            return None;
        }
        let mut late_times_ms = Vec::new();
        let mut answered = BTreeSet::new();
        for arrival in &arrivals {
            let shard = arrival.since.shard();
            // An answer covers the shard's later arrivals too.
            if answered.contains(&shard) {
                continue;
            }
            let changes = session.changes_since(shard, Some(&arrival.since), &metrics).await;
            let Some(until_ms) = changes.ok().and_then(|changes| changes.unchanged_until_ms) else {
                warn!(lease = self.group.lease(), %shard, "cannot tell whether late samples are input of this group");
                answered.insert(shard);
                continue;
            };
            // A group with an offset has not read samples that are late by less than that.
            let eval_ms = until_ms.saturating_add(self.group.query_offset_ms);
            if until_ms < arrival.late_before_ms && eval_ms < arrival.late_before_ms + LATE_MS {
                late_times_ms.push(eval_ms);
                answered.insert(shard);
            }
        }
        late_times_ms.into_iter().min()
    }

    /// Returns the metrics that the recording rules name. The result of another rule stands for the metrics that it is computed from.
    fn list_metrics(&self) -> Vec<String> {
        let index = self.configured.index();
        let mut open: Vec<&str> = self.group.recording_inputs().collect();
        let mut metrics = BTreeSet::new();
        while let Some(metric) = open.pop() {
            if metrics.insert(metric) {
                open.extend(index.find_inputs(metric).into_iter().flatten().map(String::as_str));
            }
        }
        metrics.into_iter().filter(|metric| index.find_inputs(metric).is_none()).map(str::to_owned).collect()
    }
}
