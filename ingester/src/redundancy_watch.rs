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

/// How long each voter has been missed. They are timed one by one, so that the restarts of a rollout do not add up.
#[derive(Default)]
struct VoterAbsences {
    /// The sum of a voter's absences, and when it was last absent.
    voters: BTreeMap<NodeId, (Duration, Instant)>,
    updated: Option<Instant>,
}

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
            let is_due =
                absences.update(absent, Instant::now(), delay) >= delay && self.control.group.is_leader();
            alarm.report(
                lost.filter(|_| is_due).map(|lost| [vec![lost.to_string()], waits].concat().join("; ")),
            );
        }
    }
}

impl VoterAbsences {
    /// Notes who is absent now, and returns the longest sum among them. A voter's absences add up until it has been back for
    /// `recovery`, or one that crashes soon after each start would never count.
    fn update(&mut self, absent: impl Iterator<Item = NodeId>, now: Instant, recovery: Duration) -> Duration {
        let before = self.updated.replace(now);
        self.voters.retain(|_, (_, last)| Some(*last) == before || now - *last < recovery);
        let mut longest = Duration::ZERO;
        for node in absent {
            let (sum, last) = self.voters.entry(node).or_insert((Duration::ZERO, now));
            if Some(*last) == before {
                *sum += now - *last;
            }
            *last = now;
            longest = longest.max(*sum);
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restarts_of_a_crash_loop_add_up_and_those_of_a_rollout_do_not() {
        let mut absences = VoterAbsences::default();
        let start = Instant::now();
        for (second, node, expected) in
            [(0, 1, 0), (200, 1, 200), (201, 2, 0), (400, 2, 199), (401, 1, 200), (800, 1, 599), (801, 2, 0)]
        {
            let longest = absences.update(
                [NodeId(node)].into_iter(),
                start + Duration::from_secs(second),
                IngesterConfig::REPLACE_AFTER,
            );
            assert_eq!(longest.as_secs(), expected, "at second {second}");
        }
    }
}
