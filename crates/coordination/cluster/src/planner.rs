//! Plans placements: a pure function from the control state to the next changes.
//!
//! Each round makes few changes that are correct on their own: a leader deposed between two rounds leaves nothing
//! unfinished. A group is changed only while a majority of its voters is alive, and only after its last change has
//! settled, unless that waits for a dead node.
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
use crate::{ClusterMember, ControlCommand, ControlState, MemberRole, ShardMap};

/// As many shards may change their voters at the same time as there are ingesters, and at least this many. Each change copies a
/// replica over the network.
const CHANGES_MIN: usize = 4;
/// From this many ingesters on the control group has five voters instead of three, and survives the loss of two.
const INGESTERS_FOR_FIVE_VOTERS: usize = 5;

/// Returns the changes that are due. `is_lost` returns whether a dead ingester was unreachable for so long that it should be
/// replaced.
pub fn plan(state: &ControlState, is_lost: &dyn Fn(NodeId) -> bool) -> Vec<ControlCommand> {
    let Some(settings) = &state.settings else { return Vec::new() };
    let mut planner = PlacementPlanner::new(state, is_lost);
    // Count ingesters that may soon return: with fewer voters the group would survive fewer losses.
    let voters = control_voters(planner.staying().count());
    let mut changes: Vec<(GroupName, u64, Vec<NodeId>)> = Vec::new();
    let control = &state.control;
    if let Some(next) = planner.next(control, voters, &BTreeMap::new(), Some(1)) {
        changes.push((GroupName::Control, control.epoch, next));
    }
    let map = &state.shard_map;
    let changes_max = planner.usable().count().max(CHANGES_MIN);
    let mut in_progress = map.shards.values().filter(|shard| !shard.settled).count();
    map.shards
        .values()
        .filter(|shard| !shard.settled)
        .for_each(|shard| planner.note_busy(shard, &shard.replicas));
    let wanted = (settings.replicas as usize).max(1);
    let mut changed = BTreeSet::new();
    // Repairs first.
    for may_move in [false, true] {
        for (id, shard) in &map.shards {
            if in_progress >= changes_max || changed.contains(id) {
                continue;
            }
            let slots = usize::from(map.slots_of(*id));
            if let Some(next) = planner.next(shard, wanted, &planner.load, may_move.then_some(slots)) {
                planner.note(shard, slots, &next);
                in_progress += usize::from(shard.settled);
                changed.insert(*id);
                changes.push((GroupName::Shard(*id), shard.epoch, next));
            }
        }
    }
    if changes.is_empty() {
        changes = planner.spread_leaders(&state.shard_map);
    }
    let command = |(group, epoch, replicas)| ControlCommand::Place { group, epoch, replicas };
    changes.into_iter().map(command).collect()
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

/// Plans the replicas of a shard that is split off: on the nodes with the least load, led by the one that leads least.
pub(crate) fn place_child(state: &ControlState, parent: ShardId) -> Vec<NodeId> {
    let planner = PlacementPlanner::new(state, &|_| false);
    let shards = &state.shard_map.shards;
    let of_parent = &shards[&parent].replicas;
    let mut members = Vec::new();
    while let Some(member) =
        best(planner.usable(), &members, &planner.load).filter(|_| members.len() < of_parent.len())
    {
        members.push(member);
    }
    let mut replicas = if members.len() < of_parent.len() {
        of_parent.clone()
    } else {
        members.iter().map(|member| member.node).collect()
    };
    let leads = |node: NodeId| shards.values().filter(|shard| shard.replicas.first() == Some(&node)).count();
    replicas.sort_by_key(|node| (!planner.is_live(*node), leads(*node)));
    replicas
}

/// Returns the number of the control group's voters.
pub fn control_voters(ingesters: usize) -> usize {
    if ingesters >= INGESTERS_FOR_FIVE_VOTERS { 5 } else { ingesters.clamp(1, 3) }
}

/// Returns the best node for one more replica: in a separate zone, then with the least load.
fn best<'a>(
    nodes: impl Iterator<Item = &'a ClusterMember>,
    beside: &[&ClusterMember],
    load: &BTreeMap<NodeId, usize>,
) -> Option<&'a ClusterMember> {
    let free = nodes.filter(|member| beside.iter().all(|other| other.node != member.node));
    free.min_by_key(|m| (shares_zone(m, beside), load.get(&m.node).copied().unwrap_or_default(), m.node))
}

fn without(nodes: &[NodeId], one: NodeId) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| *node != one).collect()
}

fn shares_zone(member: &ClusterMember, beside: &[&ClusterMember]) -> bool {
    let is_other = |other: &&&ClusterMember| other.node != member.node;
    !member.zone.is_empty() && beside.iter().filter(is_other).any(|other| other.zone == member.zone)
}

struct PlacementPlanner<'a> {
    state: &'a ControlState,
    is_lost: &'a dyn Fn(NodeId) -> bool,
    /// Number of slots of each node's replicas, including planned changes.
    load: BTreeMap<NodeId, usize>,
    /// The nodes that are gaining or losing a replica.
    busy: BTreeSet<NodeId>,
}

impl<'a> PlacementPlanner<'a> {
    fn new(state: &'a ControlState, is_lost: &'a dyn Fn(NodeId) -> bool) -> Self {
        let mut load = BTreeMap::new();
        for (id, shard) in &state.shard_map.shards {
            let slots = usize::from(state.shard_map.slots_of(*id));
            shard.replicas.iter().for_each(|node| *load.entry(*node).or_default() += slots);
        }
        Self { state, is_lost, load, busy: BTreeSet::new() }
    }

    /// Returns the ingesters that may get replicas.
    fn usable(&self) -> impl Iterator<Item = &'a ClusterMember> {
        self.state.live(MemberRole::Ingester).filter(|member| !member.draining)
    }

    /// Returns the ingesters that may keep replicas, including those that are briefly unreachable.
    fn staying(&self) -> impl Iterator<Item = &'a ClusterMember> {
        let ingesters = self.state.members.values().filter(|member| member.role == MemberRole::Ingester);
        ingesters.filter(|member| !self.is_unwanted(member.node))
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.state.members.get(&node).is_some_and(|member| member.live)
    }

    fn has_majority(&self, voters: &[NodeId]) -> bool {
        voters.iter().filter(|node| self.is_live(**node)).count() * 2 > voters.len()
    }

    /// Returns whether a voter should be replaced: it left the cluster for good, is draining, or was unreachable too long.
    fn is_unwanted(&self, node: NodeId) -> bool {
        let member = self.state.members.get(&node);
        member.is_none_or(|member| member.draining || (!member.live && (self.is_lost)(node)))
    }

    fn note(&mut self, shard: &GroupPlacement, slots: usize, next: &[NodeId]) {
        for node in next.iter().filter(|node| !shard.replicas.contains(node)) {
            *self.load.entry(*node).or_default() += slots;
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

    /// Returns the next voters of a group, if they should change. A majority of them is alive: otherwise the change
    /// could start and never finish, and leave the group without a leader. `movable` is the load of a replica,
    /// if it may move for the sake of balance.
    fn next(
        &self,
        group: &GroupPlacement,
        wanted: usize,
        load: &BTreeMap<NodeId, usize>,
        movable: Option<usize>,
    ) -> Option<Vec<NodeId>> {
        self.better(group, wanted, load, movable).filter(|next| self.has_majority(next))
    }

    fn better(
        &self,
        group: &GroupPlacement,
        wanted: usize,
        load: &BTreeMap<NodeId, usize>,
        movable: Option<usize>,
    ) -> Option<Vec<NodeId>> {
        let now = &group.replicas;
        // A group without a report may not be bootstrapped yet; only its first voters can found it.
        if group.voters.is_empty() || now.is_empty() || !self.has_majority(&group.voters) {
            return None;
        }
        if let Some(index) = now.iter().position(|node| self.is_unwanted(*node)) {
            return if now.len() > wanted {
                Some(without(now, now[index]))
            } else {
                self.replace(now, index, load)
            };
        }
        if !group.settled {
            return None;
        }
        let members = self.members(now);
        if now.len() < wanted {
            let mut more = members;
            while let Some(member) = best(self.usable(), &more, load).filter(|_| more.len() < wanted) {
                more.push(member);
            }
            return Some(more.iter().map(|member| member.node).collect())
                .filter(|more: &Vec<_>| more.len() > now.len());
        }
        if now.len() > wanted {
            let weight =
                |m: &&&ClusterMember| (!m.live, shares_zone(m, &members), load.get(&m.node).copied(), m.node);
            return members.iter().max_by_key(weight).map(|least| without(now, least.node));
        }
        self.rebalance(now, &members, load, movable?)
    }

    fn members(&self, nodes: &[NodeId]) -> Vec<&'a ClusterMember> {
        nodes.iter().filter_map(|node| self.state.members.get(node)).collect()
    }

    /// Replaces a voter with another node. If there is none, not even one that may soon return, a draining node is
    /// removed: otherwise fewer voters would survive fewer disk losses.
    fn replace(&self, now: &[NodeId], index: usize, load: &BTreeMap<NodeId, usize>) -> Option<Vec<NodeId>> {
        let mut next = now.to_vec();
        let unwanted = next.remove(index);
        let others = self.members(&next);
        if let Some(member) = best(self.usable(), &others, load) {
            next.insert(index, member.node);
            return Some(next);
        }
        let comes_back = self.state.members.get(&unwanted).is_some_and(|member| !member.draining);
        let may_be_replaced = self.staying().any(|member| !next.contains(&member.node));
        (!comes_back && !may_be_replaced).then_some(next)
    }

    /// Moves one replica to a better node: out of a shared zone, or to a node whose load stays clearly lower. Waits while that node is busy.
    fn rebalance(
        &self,
        now: &[NodeId],
        members: &[&'a ClusterMember],
        load: &BTreeMap<NodeId, usize>,
        slots: usize,
    ) -> Option<Vec<NodeId>> {
        let of = |node: NodeId| load.get(&node).copied().unwrap_or_default();
        let mut givers: Vec<_> =
            members.iter().enumerate().filter(|(_, member)| !self.busy.contains(&member.node)).collect();
        givers.sort_by_key(|(_, member)| Reverse(of(member.node)));
        for (index, member) in givers {
            let others: Vec<&ClusterMember> =
                members.iter().copied().filter(|other| other.node != member.node).collect();
            let candidates = || self.usable().filter(|candidate| candidate.node != member.node);
            let idle = candidates().filter(|candidate| !self.busy.contains(&candidate.node));
            let (Some(better), Some(ideal)) = (best(idle, &others, load), best(candidates(), &others, load))
            else {
                continue;
            };
            // A replica that went to a worse node now would have to move again.
            if of(better.node) > of(ideal.node) + slots / 2 {
                continue;
            }
            let stays = shares_zone(member, &others);
            let goes = shares_zone(better, &others);
            if (stays && !goes) || (stays == goes && of(better.node) + slots + slots / 2 < of(member.node)) {
                let mut next = now.to_vec();
                next[index] = better.node;
                return Some(next);
            }
        }
        None
    }

    /// Orders the replicas of shards so that the preferred leaders are spread over the nodes.
    fn spread_leaders(&self, map: &ShardMap) -> Vec<(GroupName, u64, Vec<NodeId>)> {
        // A node that may soon return keeps its position.
        let mut leads: BTreeMap<NodeId, usize> = self.staying().map(|member| (member.node, 0)).collect();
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
