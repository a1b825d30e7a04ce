//! Plans around ingesters whose disks hang. Their memberships live on, but they store no entry, so the planner takes them for dead.

use std::collections::BTreeMap;
use std::time::Duration;

use model::NodeId;

use super::{PlacementPlan, plan};
use crate::room::RoomReports;
use crate::{ControlState, MemberRole};

/// How much longer a rebuild waits for a hung disk than for a dead ingester. This lets the alarm fire first: after the
/// rebuild, nothing would page for the disk.
const ALARM_HEAD_START: Duration = Duration::from_secs(30);

/// The disks that hang, and when their replicas are given up.
pub struct HungDisks<'a> {
    /// For how long each disk has hung.
    pub durations: &'a BTreeMap<NodeId, Duration>,
    /// How long a dead ingester is waited for.
    pub replace_after: Duration,
}

impl HungDisks<'_> {
    /// Plans one round as [`plan`] does. A hung disk gets no replica and counts for no majority. Its replicas are rebuilt only
    /// while most disks work: otherwise the fault is hardly that of one disk.
    pub fn plan(
        &self,
        state: &ControlState,
        rooms: &RoomReports,
        is_lost: &dyn Fn(NodeId) -> bool,
    ) -> PlacementPlan {
        let mut hung: Vec<NodeId> = self.durations.keys().copied().collect();
        hung.retain(|node| state.is_live(*node));
        if hung.is_empty() {
            return plan(state, rooms, is_lost);
        }
        let do_most_work = hung.len() * 2 < state.live(MemberRole::Ingester).count();
        let hang_max = self.replace_after.saturating_add(ALARM_HEAD_START);
        let is_given_up = |node| {
            if hung.contains(&node) {
                do_most_work && self.durations[&node] >= hang_max
            } else {
                is_lost(node)
            }
        };
        plan(&state.with_members_down(&hung), rooms, &is_given_up)
    }
}
