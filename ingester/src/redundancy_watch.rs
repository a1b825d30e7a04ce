//! Raises the alarm when an ingester stays down and its groups have no other voter to spare.
//!
//! Every ingester times the absences, so that a new control leader continues the alarm; only the leader reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alerts::Alarm;
use control::ControlPlane;
use model::NodeId;
use prometheus_client::metrics::gauge::Gauge;
use session::ClusterSession;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{IngesterConfig, IngesterError};

/// How often the voters are counted.
const ROUND: Duration = Duration::from_secs(1);

/// Watches the voters of all groups.
pub(crate) struct RedundancyWatch {
    pub(crate) control: ControlPlane,
    pub(crate) session: Arc<ClusterSession>,
    /// How long a restart may take.
    pub(crate) replace_after: Duration,
    pub(crate) placement_waiting: Gauge,
}

/// Since when each voter has been missed. They are timed one by one, so that the restarts of a rollout do not add up.
#[derive(Default)]
struct VoterAbsences(BTreeMap<NodeId, Instant>);

impl RedundancyWatch {
    /// Runs until shutdown.
    pub(crate) async fn run(self, shutdown: CancellationToken) -> Result<(), IngesterError> {
        // An operator who postpones rebuilding still has to hear of the loss.
        let delay = self.replace_after.min(IngesterConfig::REPLACE_AFTER);
        let mut alarm = self.session.alarm_check(Alarm::RedundancyLost, Duration::ZERO);
        let mut absences = VoterAbsences::default();
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = self.control.group.ticks().next(ROUND) => {}
            }
            let waits = self.control.placement_waits();
            self.placement_waiting.set(i64::from(!waits.is_empty()));
            let lost = self.control.feed.state().lost_redundancy();
            let absent = lost.iter().flat_map(|lost| lost.absent.keys().copied());
            let is_due = absences.update(absent, Instant::now()) >= delay && self.control.group.is_leader();
            alarm.report(
                lost.filter(|_| is_due).map(|lost| [vec![lost.to_string()], waits].concat().join("; ")),
            );
        }
    }
}

impl VoterAbsences {
    /// Notes who is absent now, and returns the longest absence.
    fn update(&mut self, absent: impl Iterator<Item = NodeId>, now: Instant) -> Duration {
        self.0 = absent.map(|node| (node, self.0.get(&node).copied().unwrap_or(now))).collect();
        self.0.values().map(|since| now - *since).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restarts_of_a_rollout_do_not_add_up() {
        let mut absences = VoterAbsences::default();
        let start = Instant::now();
        for (second, node, expected) in
            [(0, 1, 0), (200, 1, 200), (201, 2, 0), (400, 2, 199), (401, 1, 0), (800, 1, 399)]
        {
            let longest = absences.update([NodeId(node)].into_iter(), start + Duration::from_secs(second));
            assert_eq!(longest.as_secs(), expected, "at second {second}");
        }
    }
}
