//! Converts the room that an ingester reports to and from its wire form.

use cluster::room::{Footprint, IngesterRoom};
use model::ShardId;
use proto::control::{ReplicaSize, RoomReport};

/// Returns a report as the planner reads it.
pub fn decode_room(report: &RoomReport) -> IngesterRoom {
    let capacity = Footprint { memory_bytes: report.memory_bytes_max, disk_bytes: report.disk_bytes_max };
    let replicas = report.replicas.iter().map(|size| {
        (ShardId(size.shard), Footprint { memory_bytes: size.memory_bytes, disk_bytes: size.disk_bytes })
    });
    IngesterRoom { capacity, replicas: replicas.collect() }
}

/// Returns the wire form of a report.
pub fn encode_room(room: &IngesterRoom) -> RoomReport {
    let replicas = room.replicas.iter().map(|(shard, size)| ReplicaSize {
        shard: shard.0,
        memory_bytes: size.memory_bytes,
        disk_bytes: size.disk_bytes,
    });
    RoomReport {
        memory_bytes_max: room.capacity.memory_bytes,
        disk_bytes_max: room.capacity.disk_bytes,
        replicas: replicas.collect(),
    }
}
