//! Remembers which replicas the leader cannot place, and why, for its log, its status and the alarm.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::time::{Duration, Instant};

use cluster::GroupName;
use cluster::planner::PlacementObstacle;
use cluster::redundancy::list_names;
use model::ShardId;
use parking_lot::Mutex;
use tracing::{info, warn};

use crate::ControlPlane;

/// How long a wait lasts after its obstacle was last met. A shard that still needs a split asks every second.
const WAIT_KEPT: Duration = Duration::from_secs(10);
/// Ingesters report their room with each heartbeat. Every start and election waits for that, which is no warning unless it takes this long.
const ROOM_REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// Has at most two entries for each group.
#[derive(Default)]
pub(crate) struct PlacementWaits {
    repairs: Mutex<BTreeMap<GroupName, PlacementWait>>,
    /// The last refusal for each parent.
    splits: Mutex<BTreeMap<GroupName, PlacementWait>>,
}

struct PlacementWait {
    obstacle: PlacementObstacle,
    /// When an obstacle of this kind was first met, and when last.
    since: Instant,
    last_met: Instant,
}

impl PlacementWaits {
    /// Replaces the groups that wait for a replica.
    pub(crate) fn note_repairs(&self, waiting: BTreeMap<GroupName, PlacementObstacle>) {
        let mut repairs = self.repairs.lock();
        let mut known = std::mem::take(&mut *repairs);
        for (group, obstacle) in waiting {
            repairs.insert(group, renew_wait(group, "a new replica", known.remove(&group), obstacle));
        }
    }

    /// Notes why a split was refused, or that it was not.
    pub(crate) fn note_split(&self, parent: ShardId, obstacle: Option<&PlacementObstacle>) {
        let group = GroupName::Shard(parent);
        let mut splits = self.splits.lock();
        let known = splits.remove(&group);
        if let Some(obstacle) = obstacle {
            splits.insert(group, renew_wait(group, "a split", known, obstacle.clone()));
        }
    }
}

impl ControlPlane {
    /// Says which replicas cannot be placed, in one sentence for each kind of obstacle; nothing unless this replica leads.
    pub fn placement_waits(&self) -> Vec<String> {
        if !self.group.is_leader() {
            return Vec::new();
        }
        let mut sentences = describe("a new replica", &self.waits.repairs.lock());
        let mut splits = self.waits.splits.lock();
        splits.retain(|_, wait| wait.last_met.elapsed() < WAIT_KEPT);
        sentences.extend(describe("a split", &splits));
        sentences
    }
}

/// Continues a known wait, or logs a new one. The figures of an obstacle change all the time, so only another kind is new.
fn renew_wait(
    group: GroupName,
    change: &str,
    known: Option<PlacementWait>,
    obstacle: PlacementObstacle,
) -> PlacementWait {
    let now = Instant::now();
    if let Some(known) = known
        && discriminant(&known.obstacle) == discriminant(&obstacle)
        && now - known.last_met < WAIT_KEPT
    {
        return PlacementWait { obstacle, since: known.since, last_met: now };
    }
    if obstacle == PlacementObstacle::RoomUnknown {
        info!(%group, change, reason = %obstacle, "placement waits");
    } else {
        warn!(%group, change, reason = %obstacle, "placement waits");
    }
    PlacementWait { obstacle, since: now, last_met: now }
}

fn describe(change: &str, waits: &BTreeMap<GroupName, PlacementWait>) -> Vec<String> {
    let is_routine = |wait: &PlacementWait| {
        wait.obstacle == PlacementObstacle::RoomUnknown && wait.last_met - wait.since < ROOM_REPORT_TIMEOUT
    };
    let unusual = waits.iter().filter(|(_, wait)| !is_routine(wait));
    let mut waiting: Vec<_> = unusual.map(|(group, wait)| (*group, wait.obstacle.clone())).collect();
    let mut sentences = Vec::new();
    // From the end, so that what shards lack comes first: an alarm's text is cut short.
    while let Some((_, obstacle)) = waiting.last().cloned() {
        let alike = waiting.extract_if(.., |(_, other)| discriminant(&*other) == discriminant(&obstacle));
        let groups = list_names(alike.map(|(group, _)| group));
        sentences.push(format!("{change} of {groups} has to wait, because {obstacle}"));
    }
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_short_wait_for_a_heartbeat_is_no_warning() {
        let since = Instant::now();
        for (obstacle, lasted, warnings) in [
            (PlacementObstacle::RoomUnknown, Duration::from_secs(1), 0),
            (PlacementObstacle::RoomUnknown, ROOM_REPORT_TIMEOUT, 1),
            (PlacementObstacle::NoIngester, Duration::ZERO, 1),
        ] {
            let wait = PlacementWait { obstacle, since, last_met: since + lasted };
            assert_eq!(describe("a split", &[(GroupName::Control, wait)].into()).len(), warnings);
        }
    }
}
