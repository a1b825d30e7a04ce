//! Plans placements: a pure function from the control state to the next changes.
//!
//! Each round makes few changes that are correct on their own: a leader deposed between two rounds leaves nothing
//! unfinished. A group is changed only while a majority of its voters is alive, and only after its last change has
//! settled, unless that waits for a dead node.
//!
//! One rule holds for all groups: a voter leaves only in exchange for another, or because an operator has scaled in. So the size
//! of a group follows from the ingesters that are members, whether they answer or not. A replica goes only where it fits
//! ([`crate::room`]); otherwise the plan says what the group waits for.
//!
//! By urgency: replace voters that left, are draining or were unreachable too long; add voters to groups with too few; spread
//! groups with two replicas in one zone; move replicas from nodes with much load to nodes with little; spread leaders by the order of
//! the replicas.
//!
//! The load of a replica is its number of slots: series are spread evenly over slots. A node takes part in one move at a time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, ShardId};

use crate::placement::{GroupName, GroupPlacement};
use crate::room::{Footprint, IngesterRoom, RoomLedger, RoomReports, RoomShortage};
use crate::{ClusterMember, ControlCommand, ControlState, MemberRole, ShardMap};

/// As many shards may change their voters at the same time as there are ingesters, and at least this many. Each change copies a
/// replica over the network.
const CHANGES_MIN: usize = 4;
/// From this many ingesters on the control group has five voters instead of three, and survives the loss of two.
const INGESTERS_FOR_FIVE_VOTERS: usize = 5;

/// The result of one round.
#[derive(Debug, Default)]
pub struct PlacementPlan {
    /// The changes that are due.
    pub commands: Vec<ControlCommand>,
    /// The groups that need a new replica and cannot get one.
    pub waiting: BTreeMap<GroupName, PlacementObstacle>,
}

/// Why a replica cannot be placed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementObstacle {
    /// All live ingesters have one already, or drain.
    #[error("no other ingester can take it: start those that are down, or add one")]
    NoIngester,
    /// It fits on no ingester. This is what the best one lacks.
    #[error("{0}")]
    NoRoom(RoomShortage),
    /// This usually ends with the next heartbeats.
    #[error("the ingesters have not reported their room yet")]
    RoomUnknown,
}

/// The next voters of a group; `None` if no change is due.
type NextVoters = Result<Option<Vec<NodeId>>, PlacementObstacle>;

/// Plans one round. `is_lost` returns whether a dead ingester was unreachable for so long that it should be replaced.
pub fn plan(state: &ControlState, rooms: &RoomReports, is_lost: &dyn Fn(NodeId) -> bool) -> PlacementPlan {
    let Some(settings) = &state.settings else { return PlacementPlan::default() };
    let mut planner = PlacementPlanner::new(state, rooms, is_lost);
    let ingesters = planner.staying().count().max(1);
    let mut changes: Vec<(GroupName, u64, Vec<NodeId>)> = Vec::new();
    let mut waiting = BTreeMap::new();
    match planner.plan_control(control_voters(ingesters)) {
        Ok(next) => changes.extend(next.map(|next| (GroupName::Control, state.control.epoch, next))),
        Err(obstacle) => drop(waiting.insert(GroupName::Control, obstacle)),
    }
    let map = &state.shard_map;
    let changes_max = planner.usable().count().max(CHANGES_MIN);
    let mut in_progress = map.shards.values().filter(|shard| !shard.settled).count();
    map.shards
        .values()
        .filter(|shard| !shard.settled)
        .for_each(|shard| planner.note_busy(shard, &shard.replicas));
    let wanted = (settings.replicas as usize).clamp(1, ingesters);
    let mut decided = BTreeSet::new();
    // Repairs first.
    for may_move in [false, true] {
        for (id, shard) in &map.shards {
            // A change that is under way can always be corrected, or those that wait for a dead node would block all others.
            if (shard.settled && in_progress >= changes_max) || decided.contains(id) {
                continue;
            }
            let slots = usize::from(map.slots_of(*id));
            let size = planner.ledger.replica_size(*id);
            let group = PlannedGroup { placement: shard, wanted, load: &planner.load, size: Some(size) };
            match if may_move { Ok(planner.plan_move(&group, slots)) } else { planner.plan_repair(&group) } {
                Ok(None) => continue,
                Ok(Some(next)) => {
                    planner.note(shard, slots, size, &next);
                    in_progress += usize::from(shard.settled);
                    changes.push((GroupName::Shard(*id), shard.epoch, next));
                }
                Err(obstacle) => drop(waiting.insert(GroupName::Shard(*id), obstacle)),
            }
            decided.insert(*id);
        }
    }
    if changes.is_empty() {
        changes = planner.spread_leaders(&state.shard_map);
    }
    let command = |(group, epoch, replicas)| ControlCommand::Place { group, epoch, replicas };
    PlacementPlan { commands: changes.into_iter().map(command).collect(), waiting }
}

/// Plans the replicas of `shard_count` new shards: `replica_count` each (fewer if there are fewer ingesters), in
/// different zones if possible. Replicas and first replicas are spread evenly. Deterministic.
pub fn place(shard_count: usize, replica_count: usize, ingesters: &[&ClusterMember]) -> Vec<Vec<NodeId>> {
    let mut load: BTreeMap<NodeId, usize> = ingesters.iter().map(|member| (member.node, 0)).collect();
    let mut leads = load.clone();
    let place_one = |_| {
        let mut replicas: Vec<&ClusterMember> = Vec::new();
        while replicas.len() < replica_count.min(ingesters.len()) {
            let best = best(ingesters.iter().copied(), &replicas, &load);
            replicas.push(best.expect("fewer replicas than nodes were chosen"));
        }
        let mut replicas: Vec<NodeId> = replicas.into_iter().map(|member| member.node).collect();
        replicas.iter().for_each(|node| *load.entry(*node).or_default() += 1);
        replicas.sort_by_key(|node| leads[node]);
        replicas.first().map(|node| leads.entry(*node).and_modify(|count| *count += 1));
        replicas
    };
    (0..shard_count).map(place_one).collect()
}

/// Plans the replicas of a shard that is split off: on the nodes with room and the least load, led by the one that leads least.
/// If those would survive less than the parent's, it stays with the parent's.
///
/// # Errors
/// If it does not fit there either.
///
/// # Panics
/// If there is no shard `parent`.
pub fn place_child(
    state: &ControlState,
    rooms: &RoomReports,
    parent: ShardId,
) -> Result<Vec<NodeId>, PlacementObstacle> {
    let planner = PlacementPlanner::new(state, rooms, &|_| false);
    let shards = &state.shard_map.shards;
    let of_parent = &shards[&parent].replicas;
    // The parent keeps these series until it has published them, so its nodes need the room too.
    let size = planner.ledger.size_of_slots(parent, state.shard_map.slots_of(parent).div_ceil(2));
    let find_shortage = |member: &ClusterMember| planner.ledger.find_shortage(member, size, of_parent);
    let mut members = Vec::new();
    while members.len() < of_parent.len()
        && let Some(member) =
            best(planner.usable().filter(|member| find_shortage(member).is_none()), &members, &planner.load)
    {
        members.push(member);
    }
    let mut replicas: Vec<NodeId> = members.iter().map(|member| member.node).collect();
    if replicas.len() < of_parent.len() || planner.exposes_to_zone(of_parent, &replicas) {
        if let Some(shortage) = planner.members(of_parent).into_iter().find_map(find_shortage) {
            return Err(PlacementObstacle::NoRoom(shortage));
        }
        replicas.clone_from(of_parent);
    }
    if !planner.knows_room(of_parent) || !planner.knows_room(&replicas) {
        return Err(PlacementObstacle::RoomUnknown);
    }
    let leads = |node: NodeId| shards.values().filter(|shard| shard.replicas.first() == Some(&node)).count();
    replicas.sort_by_key(|node| (!state.is_live(*node), leads(*node)));
    Ok(replicas)
}

/// Plans the replicas of a shard that is split off by load alone. Only a control leader from before 0.6.0 keeps this choice.
pub(crate) fn suggest_child(state: &ControlState, parent: ShardId) -> Vec<NodeId> {
    let rooms = state.members.keys().map(|node| (*node, IngesterRoom::UNLIMITED)).collect();
    place_child(state, &rooms, parent).expect("all members have unlimited room")
}

/// Returns the number of the control group's voters.
pub fn control_voters(ingesters: usize) -> usize {
    if ingesters >= INGESTERS_FOR_FIVE_VOTERS { 5 } else { ingesters.clamp(1, 3) }
}

/// Returns the best node for one more replica: in the zone with the fewest, then with the least load.
fn best<'a>(
    nodes: impl Iterator<Item = &'a ClusterMember>,
    beside: &[&ClusterMember],
    load: &BTreeMap<NodeId, usize>,
) -> Option<&'a ClusterMember> {
    let free = nodes.filter(|member| beside.iter().all(|other| other.node != member.node));
    free.min_by_key(|m| (count_in_zone(m, beside), load.get(&m.node).copied().unwrap_or_default(), m.node))
}

fn without(nodes: &[NodeId], one: NodeId) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| *node != one).collect()
}

/// Counts the others that are in a member's zone.
fn count_in_zone(member: &ClusterMember, beside: &[&ClusterMember]) -> usize {
    let others = beside.iter().filter(|other| other.node != member.node);
    others.filter(|other| !member.zone.is_empty() && other.zone == member.zone).count()
}

/// A group, and what decides its placement.
struct PlannedGroup<'a> {
    placement: &'a GroupPlacement,
    /// How many voters it should have.
    wanted: usize,
    load: &'a BTreeMap<NodeId, usize>,
    /// The size of a replica; `None` for the control group, of which every ingester has a copy anyway.
    size: Option<Footprint>,
}

struct PlacementPlanner<'a> {
    state: &'a ControlState,
    is_lost: &'a dyn Fn(NodeId) -> bool,
    ledger: RoomLedger<'a>,
    /// Number of slots of each node's replicas, including planned changes.
    load: BTreeMap<NodeId, usize>,
    /// The nodes that are gaining or losing a replica.
    busy: BTreeSet<NodeId>,
}

impl<'a> PlacementPlanner<'a> {
    fn new(state: &'a ControlState, rooms: &'a RoomReports, is_lost: &'a dyn Fn(NodeId) -> bool) -> Self {
        let mut load = BTreeMap::new();
        for (id, shard) in &state.shard_map.shards {
            let slots = usize::from(state.shard_map.slots_of(*id));
            shard.replicas.iter().for_each(|node| *load.entry(*node).or_default() += slots);
        }
        Self { state, is_lost, ledger: RoomLedger::new(state, rooms), load, busy: BTreeSet::new() }
    }

    /// Returns the ingesters that may get replicas.
    fn usable(&self) -> impl Iterator<Item = &'a ClusterMember> {
        self.state.live(MemberRole::Ingester).filter(|member| !member.draining)
    }

    /// Returns the ingesters that no operator has taken out, however long they have been unreachable.
    fn staying(&self) -> impl Iterator<Item = &'a ClusterMember> {
        self.state.members.values().filter(|member| member.role == MemberRole::Ingester && !member.draining)
    }

    fn has_majority(&self, voters: &[NodeId]) -> bool {
        voters.iter().filter(|node| self.state.is_live(**node)).count() * 2 > voters.len()
    }

    /// Returns whether the voters `now` survive the loss of any zone, and the `next` ones would not.
    fn exposes_to_zone(&self, now: &[NodeId], next: &[NodeId]) -> bool {
        self.survives_any_zone(now) && !self.survives_any_zone(next)
    }

    fn survives_any_zone(&self, voters: &[NodeId]) -> bool {
        let mut live = self.members(voters);
        live.retain(|member| member.live);
        let most_in_zone = live.iter().map(|member| count_in_zone(member, &live) + 1).max().unwrap_or(0);
        (live.len() - most_in_zone) * 2 > voters.len()
    }

    /// Returns whether all live ones of these nodes have reported their room and their replicas.
    fn knows_room(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().all(|node| !self.state.is_live(*node) || self.ledger.has_report(*node))
    }

    /// Returns whether a voter should be replaced: it left the cluster for good, is draining, or was unreachable too long.
    fn is_unwanted(&self, node: NodeId) -> bool {
        let member = self.state.members.get(&node);
        member.is_none_or(|member| member.draining || (!member.live && (self.is_lost)(node)))
    }

    fn note(&mut self, shard: &GroupPlacement, slots: usize, size: Footprint, next: &[NodeId]) {
        for node in next.iter().filter(|node| !shard.replicas.contains(node)) {
            *self.load.entry(*node).or_default() += slots;
            if !shard.leaving.contains(node) {
                self.ledger.reserve(*node, size);
            }
        }
        for node in shard.replicas.iter().filter(|node| !next.contains(node)) {
            self.load.entry(*node).and_modify(|load| *load -= slots);
        }
        self.note_busy(shard, next);
    }

    fn note_busy(&mut self, shard: &GroupPlacement, next: &[NodeId]) {
        self.busy.extend(next.iter().filter(|node| !shard.voters.contains(node)));
        self.busy.extend(shard.hosts().filter(|node| !next.contains(node)));
    }

    fn plan_control(&self, wanted: usize) -> NextVoters {
        let placement = &self.state.control;
        let now = &placement.replicas;
        let group = PlannedGroup { placement, wanted, load: &BTreeMap::new(), size: None };
        // Nobody has asked for five voters, and with three of them in one zone they survive less than three voters do.
        let repair = self
            .plan_repair(&group)?
            .filter(|next| next.len() <= now.len() || !self.exposes_to_zone(now, next));
        Ok(repair.or_else(|| self.plan_move(&group, 1)))
    }

    /// Plans the next step towards the wanted number of voters, none of them unwanted. A majority of the next voters is alive:
    /// otherwise the change could start and never finish, and leave the group without a leader.
    fn plan_repair(&self, group: &PlannedGroup<'_>) -> NextVoters {
        let GroupPlacement { replicas: now, voters, settled, .. } = group.placement;
        // A group without a report may not be bootstrapped yet; only its first voters can found it.
        if voters.is_empty() || now.is_empty() || !self.has_majority(voters) {
            return Ok(None);
        }
        // One that never got its vote holds up the whole change. A dead one is more urgent than one that drains.
        let unwanted = now.iter().copied().filter(|node| self.is_unwanted(*node));
        let unwanted = unwanted.min_by_key(|node| (voters.contains(node), self.state.is_live(*node)));
        let next = if let Some(surplus) = self.find_surplus(group) {
            without(now, surplus)
        } else if let Some(unwanted) = unwanted {
            self.exchange(group, unwanted)?
        } else if *settled && now.len() < group.wanted {
            self.grow(group)?
        } else {
            return Ok(None);
        };
        if self.has_majority(&next) { Ok(Some(next)) } else { Err(PlacementObstacle::NoIngester) }
    }

    /// Returns the voter to remove after an operator has scaled in.
    fn find_surplus(&self, group: &PlannedGroup<'_>) -> Option<NodeId> {
        let now = &group.placement.replicas;
        if now.len() <= group.wanted {
            return None;
        }
        let mut staying = self.members(now);
        staying.retain(|member| !member.draining);
        let surplus = if staying.len() > group.wanted {
            let least_useful = staying.iter().max_by_key(|member| {
                (!member.live, count_in_zone(member, &staying), group.load.get(&member.node), member.node)
            });
            least_useful?.node
        } else {
            let departing = now.iter().filter(|node| staying.iter().all(|member| member.node != **node));
            *departing.min_by_key(|node| self.state.is_live(**node))?
        };
        (group.placement.settled || now.iter().any(|node| self.is_unwanted(*node))).then_some(surplus)
    }

    /// Puts another node in the place of an unwanted one.
    fn exchange(&self, group: &PlannedGroup<'_>, unwanted: NodeId) -> Result<Vec<NodeId>, PlacementObstacle> {
        let GroupPlacement { replicas: now, voters, .. } = group.placement;
        match self.choose_host(group, &without(now, unwanted)) {
            Ok(host) => Ok(now.iter().map(|node| if *node == unwanted { host } else { *node }).collect()),
            // The change that was to give it a vote cannot end, so it is called off.
            Err(PlacementObstacle::NoIngester | PlacementObstacle::NoRoom(_))
                if !voters.contains(&unwanted) =>
            {
                Ok(voters.clone())
            }
            Err(obstacle) => Err(obstacle),
        }
    }

    /// Adds as many of the missing voters as are of use.
    fn grow(&self, group: &PlannedGroup<'_>) -> Result<Vec<NodeId>, PlacementObstacle> {
        let now = &group.placement.replicas;
        let mut next = now.clone();
        while next.len() < group.wanted {
            match self.choose_host(group, &next) {
                Ok(host) => next.push(host),
                Err(obstacle) => {
                    // Four voters survive no more losses than three, and have one more that can fail. Two at least survive a disk.
                    if next.len() > 2 && next.len().is_multiple_of(2) {
                        next.pop();
                    }
                    return if next.len() > now.len() { Ok(next) } else { Err(obstacle) };
                }
            }
        }
        Ok(next)
    }

    /// Chooses the node for one more replica beside `others`.
    fn choose_host(&self, group: &PlannedGroup<'_>, others: &[NodeId]) -> Result<NodeId, PlacementObstacle> {
        let others = self.members(others);
        let with_room = self.usable().filter(|member| self.find_shortage(group, member).is_none());
        let Some(host) = best(with_room, &others, group.load) else {
            let shortage =
                best(self.usable(), &others, group.load).and_then(|member| self.find_shortage(group, member));
            return Err(shortage.map_or(PlacementObstacle::NoIngester, PlacementObstacle::NoRoom));
        };
        // Waiting for a heartbeat is better than choosing a worse node, from which the replica would move again.
        if self.knows_fit(group, &[host.node]) { Ok(host.node) } else { Err(PlacementObstacle::RoomUnknown) }
    }

    /// Returns whether the size of a group's replica is known, and the room of these hosts.
    fn knows_fit(&self, group: &PlannedGroup<'_>, hosts: &[NodeId]) -> bool {
        group.size.is_none() || (self.knows_room(&group.placement.voters) && self.knows_room(hosts))
    }

    fn find_shortage(&self, group: &PlannedGroup<'_>, member: &ClusterMember) -> Option<RoomShortage> {
        if group.placement.hosts().any(|host| host == member.node) {
            return None;
        }
        self.ledger.find_shortage(member, group.size?, &group.placement.voters)
    }

    fn members(&self, nodes: &[NodeId]) -> Vec<&'a ClusterMember> {
        nodes.iter().filter_map(|node| self.state.members.get(node)).collect()
    }

    /// Moves one replica to a better node: out of a shared zone, or to a node whose load stays clearly lower. Waits while that node is busy.
    /// `slots` is the load of the replica.
    fn plan_move(&self, group: &PlannedGroup<'_>, slots: usize) -> Option<Vec<NodeId>> {
        let now = &group.placement.replicas;
        if !group.placement.settled || !self.has_majority(now) {
            return None;
        }
        let members = self.members(now);
        let with_room: Vec<_> =
            self.usable().filter(|member| self.find_shortage(group, member).is_none()).collect();
        let load = group.load;
        let of = |node: NodeId| load.get(&node).copied().unwrap_or_default();
        let mut givers: Vec<_> =
            members.iter().enumerate().filter(|(_, member)| !self.busy.contains(&member.node)).collect();
        givers.sort_by_key(|(_, member)| Reverse(of(member.node)));
        for (index, member) in givers {
            let others: Vec<&ClusterMember> =
                members.iter().copied().filter(|other| other.node != member.node).collect();
            let candidates = || with_room.iter().copied().filter(|candidate| candidate.node != member.node);
            let idle = candidates().filter(|candidate| !self.busy.contains(&candidate.node));
            let (Some(better), Some(ideal)) = (best(idle, &others, load), best(candidates(), &others, load))
            else {
                continue;
            };
            // A replica that went to a worse node now would have to move again.
            if of(better.node) > of(ideal.node) + slots / 2 {
                continue;
            }
            let stays = count_in_zone(member, &others);
            let goes = count_in_zone(better, &others);
            if goes < stays || (stays == goes && of(better.node) + slots + slots / 2 < of(member.node)) {
                let mut next = now.clone();
                next[index] = better.node;
                if self.knows_fit(group, &next) && !self.exposes_to_zone(now, &next) {
                    return Some(next);
                }
            }
        }
        None
    }

    /// Orders the replicas of shards so that the preferred leaders are spread over the nodes.
    fn spread_leaders(&self, map: &ShardMap) -> Vec<(GroupName, u64, Vec<NodeId>)> {
        // A node that may soon return keeps its position.
        let wanted = self.staying().filter(|member| !self.is_unwanted(member.node));
        let mut leads: BTreeMap<NodeId, usize> = wanted.map(|member| (member.node, 0)).collect();
        for first in map.shards.values().filter_map(|shard| shard.replicas.first()) {
            leads.entry(*first).and_modify(|count| *count += 1);
        }
        let mut changes = Vec::new();
        let can_change = |shard: &GroupPlacement| shard.settled && self.has_majority(&shard.replicas);
        for (id, shard) in map.shards.iter().filter(|(_, shard)| can_change(shard)) {
            let Some(first) = shard.replicas.first() else { continue };
            let now = leads.get(first).copied().unwrap_or(usize::MAX);
            let index = (1..shard.replicas.len()).filter(|index| leads.contains_key(&shard.replicas[*index]));
            let best = index.min_by_key(|index| leads[&shard.replicas[*index]]);
            let Some(best) = best.filter(|index| leads[&shard.replicas[*index]].saturating_add(1) < now)
            else {
                continue;
            };
            let mut next = shard.replicas.clone();
            next.swap(0, best);
            leads.entry(*first).and_modify(|count| *count -= 1);
            leads.entry(next[0]).and_modify(|count| *count += 1);
            changes.push((GroupName::Shard(*id), shard.epoch, next));
        }
        changes
    }
}
