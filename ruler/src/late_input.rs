//! Finds the slots of one group whose input arrived after they were evaluated, so that the page Rules can show them.
//!
//! They are not evaluated again. Their results were computed from a part of the input, and only `norn backfill --replace` corrects those.

mod arrivals;

use std::collections::BTreeSet;
use std::sync::Arc;

use model::TimestampMs;
use session::ClusterSession;
use tracing::warn;

pub(crate) use self::arrivals::LateArrivals;
use crate::load::{ConfiguredGroups, LoadedGroup};

/// The late input of one group. Times are the group's own slots.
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
        Self { group, configured, seen_number: arrivals.newest_number(), arrivals }
    }

    /// Returns the first slot that has got late input since the last call.
    pub(crate) async fn find_oldest_slot(&mut self, session: &ClusterSession) -> Option<TimestampMs> {
        let arrivals = self.arrivals.list_after(self.seen_number);
        self.seen_number = arrivals.last()?.number;
        let metrics = self.list_metrics();
        let mut oldest_ms = None;
        let mut answered = BTreeSet::new();
        for arrival in arrivals.iter().filter(|_| !metrics.is_empty()) {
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
            let slot_ms = until_ms.saturating_add(self.group.query_offset_ms);
            if slot_ms < arrival.late_before_ms {
                oldest_ms = oldest_ms.into_iter().chain([slot_ms]).min();
                answered.insert(shard);
            }
        }
        oldest_ms
    }

    /// Returns the metrics that the recording rules name. Results of rules are left to the catch-up.
    fn list_metrics(&self) -> Vec<String> {
        let mut metrics: BTreeSet<&str> = self.group.recording_inputs().collect();
        for group in self.configured.get().iter() {
            for rule in group.recording_rules() {
                metrics.remove(rule.record.as_str());
            }
        }
        metrics.into_iter().map(str::to_owned).collect()
    }
}
