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

/// How long a refused split counts as waiting. A shard that still needs it asks every second.
const SPLIT_KEPT: Duration = Duration::from_secs(10);

/// Has at most two entries for each group.
#[derive(Default)]
pub(crate) struct PlacementWaits {
    repairs: Mutex<BTreeMap<GroupName, PlacementObstacle>>,
    /// The last refusal for each parent.
    splits: Mutex<BTreeMap<ShardId, (Instant, PlacementObstacle)>>,
}

impl PlacementWaits {
    /// Replaces the groups that wait for a replica.
    pub(crate) fn note_repairs(&self, waiting: BTreeMap<GroupName, PlacementObstacle>) {
        let mut repairs = self.repairs.lock();
        for (group, obstacle) in &waiting {
            log_if_new(*group, "a new replica", repairs.get(group), obstacle);
        }
        *repairs = waiting;
    }

    /// Notes why a split was refused, or that it was not.
    pub(crate) fn note_split(&self, parent: ShardId, obstacle: Option<&PlacementObstacle>) {
        let mut splits = self.splits.lock();
        let known = splits.remove(&parent).map(|(_, known)| known);
        if let Some(obstacle) = obstacle {
            log_if_new(GroupName::Shard(parent), "a split", known.as_ref(), obstacle);
            splits.insert(parent, (Instant::now(), obstacle.clone()));
        }
    }
}

impl ControlPlane {
    /// Says which replicas cannot be placed, in one sentence for each kind of obstacle; nothing unless this replica leads.
    pub fn placement_waits(&self) -> Vec<String> {
        if !self.group.is_leader() {
            return Vec::new();
        }
        let repairs = self.waits.repairs.lock().clone();
        let mut sentences = describe("a new replica", repairs.into_iter().collect());
        let mut splits = self.waits.splits.lock();
        splits.retain(|_, (at, _)| at.elapsed() < SPLIT_KEPT);
        let refused =
            splits.iter().map(|(parent, (_, obstacle))| (GroupName::Shard(*parent), obstacle.clone()));
        sentences.extend(describe("a split", refused.collect()));
        sentences
    }
}

/// The figures of an obstacle change all the time, so only another kind is news.
fn log_if_new(
    group: GroupName,
    change: &str,
    known: Option<&PlacementObstacle>,
    obstacle: &PlacementObstacle,
) {
    if known.map(discriminant) == Some(discriminant(obstacle)) {
        return;
    }
    if *obstacle == PlacementObstacle::RoomUnknown {
        info!(%group, change, reason = %obstacle, "placement waits");
    } else {
        warn!(%group, change, reason = %obstacle, "placement waits");
    }
}

fn describe(change: &str, mut waiting: Vec<(GroupName, PlacementObstacle)>) -> Vec<String> {
    let mut sentences = Vec::new();
    // From the end, so that what shards lack comes first: an alarm's text is cut short.
    while let Some((_, obstacle)) = waiting.last().cloned() {
        let alike = waiting.extract_if(.., |(_, other)| discriminant(&*other) == discriminant(&obstacle));
        let groups = list_names(alike.map(|(group, _)| group));
        sentences.push(format!("{change} of {groups} has to wait, because {obstacle}"));
    }
    sentences
}
