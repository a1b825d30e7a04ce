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
//! The most urgent change comes first:
//!
//! 1. *Repairs* replace voters that have left, are draining or were unreachable for too long, and give a group its number of voters.
//! 2. *Moves* take a replica out of a zone that has two, or from a node with much load to one with little.
//! 3. When nothing else is due, the preferred leaders are spread. A group prefers the first of its replicas.
//!
//! The load of a replica is its number of slots: series are spread evenly over slots. A node takes part in one move at a time.

mod hung_disks;
mod transfer;

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, ShardId};

pub use self::hung_disks::HungDisks;
pub use self::transfer::plan_transfer;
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

impl PlacementPlan {
    /// Adds a change, which the control group refuses if the group's placement is no longer `current`.
    fn push_change(&mut self, group: GroupName, current: &GroupPlacement, replicas: Vec<NodeId>) {
        self.commands.push(ControlCommand::Place { group, epoch: current.epoch, replicas });
    }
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

/// The load of each node's replicas. A node without any may be missing.
type NodeLoads = BTreeMap<NodeId, usize>;

/// The next voters of a group; `None` if no change is due.
type NextVoters = Result<Option<Vec<NodeId>>, PlacementObstacle>;

/// Plans one round. `is_lost` returns whether a dead ingester was unreachable for so long that it should be replaced.
pub fn plan(state: &ControlState, rooms: &RoomReports, is_lost: &dyn Fn(NodeId) -> bool) -> PlacementPlan {
    let Some(settings) = &state.settings else { return PlacementPlan::default() };
    let mut planner = PlacementPlanner::new(state, rooms, is_lost);
    let ingesters = planner.staying().count().max(1);
    let mut plan = PlacementPlan::default();
    match planner.plan_control(control_voters(ingesters)) {
        Ok(None) => {}
        Ok(Some(next)) => plan.push_change(GroupName::Control, &state.control, next),
        Err(obstacle) => {
            plan.waiting.insert(GroupName::Control, obstacle);
        }
    }
    planner.plan_shards((settings.replicas as usize).clamp(1, ingesters), &mut plan);
    if plan.commands.is_empty() {
        planner.spread_leaders(&mut plan);
    }
    plan
}

/// Plans the replicas of `shard_count` new shards: `replica_count` each (fewer if there are fewer ingesters), in
/// different zones if possible. Replicas and first replicas are spread evenly. Deterministic.
pub fn place(shard_count: usize, replica_count: usize, ingesters: &[&ClusterMember]) -> Vec<Vec<NodeId>> {
    let mut load: NodeLoads = ingesters.iter().map(|member| (member.node, 0)).collect();
    let mut shards_led = load.clone();
    let mut placements = Vec::with_capacity(shard_count);
    for _ in 0..shard_count {
        let mut replicas = choose_hosts(ingesters, replica_count, &load);
        for node in &replicas {
            *load.entry(*node).or_default() += 1;
        }
        replicas.sort_by_key(|node| shards_led[node]);
        if let Some(leader) = replicas.first() {
            *shards_led.entry(*leader).or_default() += 1;
        }
        placements.push(replicas);
    }
    placements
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
    let parent_replicas = &state.shard_map.shards[&parent].replicas;
    // The parent keeps these series until it has published them, so its nodes need the room too.
    let size = planner.ledger.size_of_slots(parent, state.shard_map.slots_of(parent).div_ceil(2));
    let with_room: Vec<_> = planner
        .usable()
        .filter(|member| planner.ledger.find_shortage(member, size, parent_replicas).is_none())
        .collect();
    let mut replicas = choose_hosts(&with_room, parent_replicas.len(), &planner.load);
    if replicas.len() < parent_replicas.len() || planner.exposes_to_zone(parent_replicas, &replicas) {
        for member in planner.members(parent_replicas) {
            if let Some(shortage) = planner.ledger.find_shortage(member, size, parent_replicas) {
                return Err(PlacementObstacle::NoRoom(shortage));
            }
        }
        replicas.clone_from(parent_replicas);
    }
    if !planner.knows_room(parent_replicas) || !planner.knows_room(&replicas) {
        return Err(PlacementObstacle::RoomUnknown);
    }
    replicas.sort_by_key(|node| (!state.is_live(*node), count_shards_led(&state.shard_map, *node)));
    Ok(replicas)
}

/// Plans the replicas of a shard that is split off by load alone. The control leader replaces this choice by one that fits,
/// unless it has not applied the parent yet.
pub(crate) fn suggest_child(state: &ControlState, parent: ShardId) -> Vec<NodeId> {
    let rooms = state.members.keys().map(|node| (*node, IngesterRoom::UNLIMITED)).collect();
    place_child(state, &rooms, parent).expect("all members have unlimited room")
}

/// Returns the number of the control group's voters.
pub fn control_voters(ingesters: usize) -> usize {
    if ingesters >= INGESTERS_FOR_FIVE_VOTERS { 5 } else { ingesters.clamp(1, 3) }
}

/// Chooses the nodes of a new group: `count` of the candidates, or all if there are fewer.
fn choose_hosts(candidates: &[&ClusterMember], count: usize, load: &NodeLoads) -> Vec<NodeId> {
    let mut hosts = Vec::new();
    while hosts.len() < count
        && let Some(host) = find_best_host(candidates.iter().copied(), &hosts, load)
    {
        hosts.push(host);
    }
    hosts.iter().map(|host| host.node).collect()
}

/// Returns the best node for one more replica beside `others`: in the zone with the fewest of them, then with the least load.
fn find_best_host<'a>(
    candidates: impl Iterator<Item = &'a ClusterMember>,
    others: &[&ClusterMember],
    load: &NodeLoads,
) -> Option<&'a ClusterMember> {
    candidates
        .filter(|member| others.iter().all(|other| other.node != member.node))
        .min_by_key(|member| (count_in_zone(member, others), load_of(member, load), member.node))
}

fn load_of(member: &ClusterMember, load: &NodeLoads) -> usize {
    load.get(&member.node).copied().unwrap_or(0)
}

/// Counts the shards that prefer a node as their leader.
fn count_shards_led(map: &ShardMap, node: NodeId) -> usize {
    map.shards.values().filter(|shard| shard.replicas.first() == Some(&node)).count()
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
    load: &'a NodeLoads,
    /// The size of a replica; `None` for the control group, of which every ingester has a copy anyway.
    size: Option<Footprint>,
}

/// The two passes over all shards.
#[derive(Clone, Copy)]
enum PlanningPass {
    Repairs,
    Moves,
}

/// The cluster as it will be after the changes that this round has planned so far.
struct PlacementPlanner<'a> {
    state: &'a ControlState,
    is_lost: &'a dyn Fn(NodeId) -> bool,
    ledger: RoomLedger<'a>,
    /// Number of slots of each node's replicas, including planned changes.
    load: NodeLoads,
    /// The nodes that are gaining or losing a replica.
    busy: BTreeSet<NodeId>,
}

impl<'a> PlacementPlanner<'a> {
    fn new(state: &'a ControlState, rooms: &'a RoomReports, is_lost: &'a dyn Fn(NodeId) -> bool) -> Self {
        let mut load = BTreeMap::new();
        for (id, shard) in &state.shard_map.shards {
            let slots = usize::from(state.shard_map.slots_of(*id));
            for node in &shard.replicas {
                *load.entry(*node).or_default() += slots;
            }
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

    /// Returns whether the `current` voters survive the loss of any zone, and the `next` ones would not.
    fn exposes_to_zone(&self, current: &[NodeId], next: &[NodeId]) -> bool {
        self.survives_any_zone(current) && !self.survives_any_zone(next)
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

    /// Books a planned change, so that the following ones do not all choose the same node.
    fn book_change(&mut self, shard: &GroupPlacement, slots: usize, size: Footprint, next: &[NodeId]) {
        for node in next.iter().filter(|node| !shard.replicas.contains(node)) {
            *self.load.entry(*node).or_default() += slots;
            // A node that was about to leave still has its replica.
            if !shard.leaving.contains(node) {
                self.ledger.reserve(*node, size);
            }
        }
        for node in shard.replicas.iter().filter(|node| !next.contains(node)) {
            self.load.entry(*node).and_modify(|load| *load -= slots);
        }
        self.mark_busy(shard, next);
    }

    fn mark_busy(&mut self, shard: &GroupPlacement, next: &[NodeId]) {
        self.busy.extend(next.iter().filter(|node| !shard.voters.contains(node)));
        self.busy.extend(shard.hosts().filter(|node| !next.contains(node)));
    }

    fn plan_control(&self, wanted: usize) -> NextVoters {
        let placement = &self.state.control;
        let current = &placement.replicas;
        let group = PlannedGroup { placement, wanted, load: &BTreeMap::new(), size: None };
        // The group does not grow if it would then no longer survive the loss of a zone. Nobody has asked for five
        // voters, and five with three in one zone are less safe than three.
        let repair = self
            .plan_repair(&group)?
            .filter(|next| next.len() <= current.len() || !self.exposes_to_zone(current, next));
        Ok(repair.or_else(|| self.plan_move(&group, 1)))
    }

    /// Plans at most one change for each shard. `wanted` is the number of its voters.
    fn plan_shards(&mut self, wanted: usize, plan: &mut PlacementPlan) {
        let map = &self.state.shard_map;
        let changes_max = self.usable().count().max(CHANGES_MIN);
        let mut in_progress = 0;
        for shard in map.shards.values().filter(|shard| !shard.settled) {
            self.mark_busy(shard, &shard.replicas);
            in_progress += 1;
        }
        let mut decided = BTreeSet::new();
        // All repairs are planned before any move, so that moves use up neither the limit of concurrent changes nor the
        // room that repairs need.
        for pass in [PlanningPass::Repairs, PlanningPass::Moves] {
            for (id, shard) in &map.shards {
                // A change that is under way can always be corrected, or those that wait for a dead node would block all others.
                if (shard.settled && in_progress >= changes_max) || decided.contains(id) {
                    continue;
                }
                let slots = usize::from(map.slots_of(*id));
                let size = self.ledger.replica_size(*id);
                let group = PlannedGroup { placement: shard, wanted, load: &self.load, size: Some(size) };
                let next = match pass {
                    PlanningPass::Repairs => self.plan_repair(&group),
                    PlanningPass::Moves => Ok(self.plan_move(&group, slots)),
                };
                match next {
                    Ok(None) => continue,
                    Ok(Some(next)) => {
                        self.book_change(shard, slots, size, &next);
                        in_progress += usize::from(shard.settled);
                        plan.push_change(GroupName::Shard(*id), shard, next);
                    }
                    Err(obstacle) => {
                        plan.waiting.insert(GroupName::Shard(*id), obstacle);
                    }
                }
                decided.insert(*id);
            }
        }
    }

    /// Plans the next step towards the wanted number of voters, none of them unwanted. A majority of the next voters is alive:
    /// otherwise the change could start and never finish, and leave the group without a leader.
    fn plan_repair(&self, group: &PlannedGroup<'_>) -> NextVoters {
        let GroupPlacement { replicas: current, voters, settled, .. } = group.placement;
        // A group without a report may not be bootstrapped yet; only its first voters can do that.
        if voters.is_empty() || current.is_empty() || !self.has_majority(voters) {
            return Ok(None);
        }
        // A node that never got its vote goes first, since it holds up the whole change. Next is a dead one, and then one that drains.
        let unwanted = current.iter().copied().filter(|node| self.is_unwanted(*node));
        let unwanted = unwanted.min_by_key(|node| (voters.contains(node), self.state.is_live(*node)));
        let next = if let Some(surplus) = self.find_surplus(group) {
            without(current, surplus)
        } else if let Some(unwanted) = unwanted {
            self.exchange(group, unwanted)?
        } else if *settled && current.len() < group.wanted {
            self.grow(group)?
        } else {
            return Ok(None);
        };
        if self.has_majority(&next) { Ok(Some(next)) } else { Err(PlacementObstacle::NoIngester) }
    }

    /// Returns the voter to remove after an operator has scaled in.
    fn find_surplus(&self, group: &PlannedGroup<'_>) -> Option<NodeId> {
        let current = &group.placement.replicas;
        if current.len() <= group.wanted {
            return None;
        }
        let mut staying = self.members(current);
        staying.retain(|member| !member.draining);
        let surplus = if staying.len() > group.wanted {
            let least_useful = staying.iter().max_by_key(|member| {
                (!member.live, count_in_zone(member, &staying), group.load.get(&member.node), member.node)
            });
            least_useful?.node
        } else {
            let departing = current.iter().filter(|node| staying.iter().all(|member| member.node != **node));
            *departing.min_by_key(|node| self.state.is_live(**node))?
        };
        // The last change must settle first, unless it may be waiting for a node that will not come back.
        (group.placement.settled || current.iter().any(|node| self.is_unwanted(*node))).then_some(surplus)
    }

    /// Puts another node in the place of an unwanted one.
    fn exchange(&self, group: &PlannedGroup<'_>, unwanted: NodeId) -> Result<Vec<NodeId>, PlacementObstacle> {
        let GroupPlacement { replicas: current, voters, .. } = group.placement;
        match self.choose_host(group, &without(current, unwanted)) {
            Ok(host) => Ok(current.iter().map(|node| if *node == unwanted { host } else { *node }).collect()),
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
        let current = &group.placement.replicas;
        let mut next = current.clone();
        while next.len() < group.wanted {
            match self.choose_host(group, &next) {
                Ok(host) => next.push(host),
                Err(obstacle) => {
                    // Keep the number odd: four voters survive no more losses than three, and have one more that can
                    // fail. Two are the exception, since their data at least survives the loss of a disk.
                    if next.len() > 2 && next.len().is_multiple_of(2) {
                        next.pop();
                    }
                    return if next.len() > current.len() { Ok(next) } else { Err(obstacle) };
                }
            }
        }
        Ok(next)
    }

    /// Chooses the node for one more replica beside `others`.
    fn choose_host(&self, group: &PlannedGroup<'_>, others: &[NodeId]) -> Result<NodeId, PlacementObstacle> {
        let others = self.members(others);
        let with_room = self.usable().filter(|member| self.find_shortage(group, member).is_none());
        let Some(host) = find_best_host(with_room, &others, group.load) else {
            let shortage = find_best_host(self.usable(), &others, group.load)
                .and_then(|member| self.find_shortage(group, member));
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
        // A node that has the replica needs no more room for it.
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
        let current = &group.placement.replicas;
        if !group.placement.settled || !self.has_majority(current) {
            return None;
        }
        let members = self.members(current);
        let with_room: Vec<_> =
            self.usable().filter(|member| self.find_shortage(group, member).is_none()).collect();
        let mut sources: Vec<_> =
            members.iter().enumerate().filter(|(_, member)| !self.busy.contains(&member.node)).collect();
        sources.sort_by_key(|(_, member)| Reverse(load_of(member, group.load)));
        for (index, source) in sources {
            let Some(destination) = self.find_better_host(group, source, &with_room, slots) else { continue };
            let mut next = current.clone();
            next[index] = destination;
            if self.knows_fit(group, &next) && !self.exposes_to_zone(current, &next) {
                return Some(next);
            }
        }
        None
    }

    /// Returns the node among `with_room` to which the replica on `source` should move now, if there is one.
    fn find_better_host(
        &self,
        group: &PlannedGroup<'_>,
        source: &ClusterMember,
        with_room: &[&ClusterMember],
        slots: usize,
    ) -> Option<NodeId> {
        let others = self.members(&without(&group.placement.replicas, source.node));
        let candidates = with_room.iter().copied().filter(|candidate| candidate.node != source.node);
        let ideal = find_best_host(candidates.clone(), &others, group.load)?;
        let idle = candidates.filter(|candidate| !self.busy.contains(&candidate.node));
        let destination = find_best_host(idle, &others, group.load)?;
        let destination_load = load_of(destination, group.load);
        // A difference of up to half a replica is not worth a copy over the network.
        let margin = slots / 2;
        // The ideal node is busy. A replica that went to a clearly worse one now would have to move again.
        if destination_load > load_of(ideal, group.load) + margin {
            return None;
        }
        let is_better = match count_in_zone(destination, &others).cmp(&count_in_zone(source, &others)) {
            Ordering::Less => true,
            Ordering::Equal => destination_load + slots + margin < load_of(source, group.load),
            Ordering::Greater => false,
        };
        is_better.then_some(destination.node)
    }

    /// Orders the replicas of shards so that the preferred leaders are spread over the nodes.
    fn spread_leaders(&self, plan: &mut PlacementPlan) {
        let map = &self.state.shard_map;
        // A node that may soon return keeps its position.
        let mut shards_led: BTreeMap<NodeId, usize> = self
            .staying()
            .filter(|member| !self.is_unwanted(member.node))
            .map(|member| (member.node, count_shards_led(map, member.node)))
            .collect();
        for (id, shard) in &map.shards {
            if !shard.settled || !self.has_majority(&shard.replicas) {
                continue;
            }
            let Some(index) = find_better_leader(&shard.replicas, &shards_led) else { continue };
            let mut next = shard.replicas.clone();
            next.swap(0, index);
            shards_led.entry(shard.replicas[0]).and_modify(|count| *count -= 1);
            shards_led.entry(next[0]).and_modify(|count| *count += 1);
            plan.push_change(GroupName::Shard(*id), shard, next);
        }
    }
}

/// Returns the index of the replica that should lead in place of the first. `shards_led` has only the nodes that may lead.
fn find_better_leader(replicas: &[NodeId], shards_led: &BTreeMap<NodeId, usize>) -> Option<usize> {
    let followers = replicas.iter().enumerate().skip(1);
    let (fewest, index) =
        followers.filter_map(|(index, node)| Some((*shards_led.get(node)?, index))).min()?;
    // With a difference of one, the two nodes would only swap their counts.
    shards_led.get(&replicas[0]).is_none_or(|count| fewest + 1 < *count).then_some(index)
}
