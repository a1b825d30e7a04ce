//! Decides whether one more replica fits on an ingester, from the sizes that ingesters report in their heartbeats.
//!
//! A replica fits if it leaves a third of the memory for heads and of the disk free, or if one of its shard's ingesters that is no
//! larger already holds as much. Without the second case, a well-filled cluster could never replace a disk.
//!
//! A replica counts with the size of its shard's largest one from the moment it is planned, so one that is still being copied or
//! replayed leaves no false room.

use std::collections::BTreeMap;
use std::fmt;

use model::{NodeId, ShardId};

use crate::{ClusterMember, ControlState};

/// One in this many bytes stays free. The pods of a lost zone come back as a third more series, and heads begin to refuse some at 90 %.
const FREE_PART: u64 = 3;
/// Capacities count as equal if they differ by one in this many bytes, as those of equal machines do.
const CAPACITY_TOLERANCE_PART: u64 = 20;
/// Ingesters hold as much if they differ by this part of a replica, since equal shards never have quite the same size.
const LOAD_TOLERANCE_PART: u64 = 4;

/// An amount of memory for heads, and of disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it all")]
pub struct Footprint {
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

/// What one ingester reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngesterRoom {
    /// What all its replicas together may take.
    pub capacity: Footprint,
    /// What each of them takes.
    pub replicas: BTreeMap<ShardId, Footprint>,
}

/// The reports of the live ingesters that the control leader has heard from.
pub type RoomReports = BTreeMap<NodeId, IngesterRoom>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RoomResource {
    Memory,
    Disk,
}

/// What an ingester lacks for one more replica. It prints with the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomShortage {
    ingester: String,
    resource: RoomResource,
    needed_bytes: u64,
    capacity_bytes: u64,
}

/// What each ingester holds once all planned replicas are filled.
pub(crate) struct RoomLedger<'a> {
    state: &'a ControlState,
    reports: &'a RoomReports,
    /// The largest reported replica of each shard.
    largest: BTreeMap<ShardId, Footprint>,
    used: BTreeMap<NodeId, Footprint>,
}

impl Footprint {
    fn bytes(self, resource: RoomResource) -> u64 {
        match resource {
            RoomResource::Memory => self.memory_bytes,
            RoomResource::Disk => self.disk_bytes,
        }
    }

    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            memory_bytes: operation(self.memory_bytes, other.memory_bytes),
            disk_bytes: operation(self.disk_bytes, other.disk_bytes),
        }
    }
}

impl IngesterRoom {
    /// Room for everything, for a plan that goes by load alone.
    pub(crate) const UNLIMITED: Self = Self {
        capacity: Footprint { memory_bytes: u64::MAX, disk_bytes: u64::MAX },
        replicas: BTreeMap::new(),
    };
}

impl fmt::Display for RoomShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (resource, remedy) = match self.resource {
            RoomResource::Memory => ("memory for heads", "more memory"),
            RoomResource::Disk => ("disk", "larger disks"),
        };
        write!(
            f,
            "{} would use {} of its {} MiB of {resource}, and a third must stay free: add ingesters, or give them {remedy}",
            self.ingester,
            self.needed_bytes.div_ceil(1 << 20),
            self.capacity_bytes >> 20
        )
    }
}

impl<'a> RoomLedger<'a> {
    pub(crate) fn new(state: &'a ControlState, reports: &'a RoomReports) -> Self {
        let mut largest = BTreeMap::<ShardId, Footprint>::new();
        for (shard, size) in reports.values().flat_map(|room| &room.replicas) {
            let known = largest.entry(*shard).or_default();
            *known = known.combine(*size, u64::max);
        }
        let mut ledger = Self { state, reports, largest, used: BTreeMap::new() };
        for (shard, placement) in &state.shard_map.shards {
            let size = ledger.replica_size(*shard);
            for node in placement.hosts() {
                ledger.reserve(node, size);
            }
        }
        ledger
    }

    pub(crate) fn reserve(&mut self, node: NodeId, size: Footprint) {
        let used = self.used.entry(node).or_default();
        *used = used.combine(size, u64::saturating_add);
    }

    pub(crate) fn has_report(&self, node: NodeId) -> bool {
        self.reports.contains_key(&node)
    }

    /// Returns the size of a shard's replica. That of a new shard includes the series that it is about to get.
    pub(crate) fn replica_size(&self, shard: ShardId) -> Footprint {
        let reported = self.largest.get(&shard).copied().unwrap_or_default();
        reported.combine(self.size_of_slots(shard, self.state.shard_map.slots_of(shard)), u64::max)
    }

    /// Returns what some of a shard's slots take in the head that has their series: after a split, that is an ancestor's.
    pub(crate) fn size_of_slots(&self, shard: ShardId, slots: u16) -> Footprint {
        let map = &self.state.shard_map;
        let catalogue = &self.state.catalogue;
        let mut holder = shard;
        while let Some(origin) = map.origins.get(&holder)
            && origin.from_ms.is_none_or(|from_ms| catalogue.published_until_ms(origin.parent) <= from_ms)
        {
            holder = origin.parent;
        }
        let held_slots = map.slots_held(holder, catalogue.published_until_ms(holder)).max(1);
        let whole = self.largest.get(&holder).copied().unwrap_or_default();
        let scale = |bytes: u64| bytes.saturating_mul(u64::from(slots)) / u64::from(held_slots);
        Footprint { memory_bytes: scale(whole.memory_bytes), disk_bytes: scale(whole.disk_bytes) }
    }

    /// Returns what an ingester is known to lack for a replica of this size, whose series `peers` hold now.
    pub(crate) fn find_shortage(
        &self,
        member: &ClusterMember,
        size: Footprint,
        peers: &[NodeId],
    ) -> Option<RoomShortage> {
        let capacity = self.reports.get(&member.node)?.capacity;
        for resource in [RoomResource::Memory, RoomResource::Disk] {
            let capacity_bytes = capacity.bytes(resource);
            let needed_bytes = self.used_bytes(member.node, resource).saturating_add(size.bytes(resource));
            let holds_as_much = |peer: &NodeId| {
                let Some(room) = self.reports.get(peer) else { return false };
                let peer_capacity_bytes = room.capacity.bytes(resource);
                peer_capacity_bytes - peer_capacity_bytes / CAPACITY_TOLERANCE_PART <= capacity_bytes
                    && self.used_bytes(*peer, resource)
                        >= needed_bytes - size.bytes(resource) / LOAD_TOLERANCE_PART
            };
            if needed_bytes >= capacity_bytes / FREE_PART * (FREE_PART - 1)
                && !peers.iter().any(holds_as_much)
            {
                return Some(RoomShortage {
                    ingester: member.name.clone(),
                    resource,
                    needed_bytes,
                    capacity_bytes,
                });
            }
        }
        None
    }

    fn used_bytes(&self, node: NodeId, resource: RoomResource) -> u64 {
        self.used.get(&node).map_or(0, |used| used.bytes(resource))
    }
}
