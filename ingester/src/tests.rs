//! A log that an earlier release wrote replays into the state that it has always given, in the control group and in each shard.
//!
//! [`stored_logs`] pins the replay of the directories in `tests/stored`, and [`level_gates`] that of the commands which they lack.
//! A hash that changes means that replicas of two releases diverge, or that a restart changes what is stored: correct the code.
//! Only a change of how these tests hash is a reason to pin new values, which must then come from the last release's code.

mod control_replica;
mod hashes;
mod level_gates;
mod shard_replica;
mod stored_logs;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consensus::{HostConfig, RaftGroup, RaftHost, WalConfig};
use model::NodeId;
use peers::{GrpcTransport, PeerAddresses};
use proto::connect::Connector;

/// The node of a standalone process, and the only voter of all its groups.
const NODE: NodeId = NodeId(1);

/// Opens the Raft log in a directory, or begins one.
async fn open_host(raft_dir: &Path) -> RaftHost {
    // Small segments, since creating the spare ones would take most of the time.
    let wal = WalConfig { segment_bytes: 4 << 20, queue_bytes_max: 2 << 20, ..WalConfig::default() };
    let transport = GrpcTransport::new(0, Connector::default(), Arc::new(PeerAddresses::new([])));
    let config = HostConfig { wal, ..HostConfig::new(NODE, raft_dir) };
    RaftHost::open(config, Arc::new(transport)).await.expect("the log opens")
}

/// Waits until a group of one has applied its whole log.
async fn wait_until_applied(group: &RaftGroup) {
    group.leadership().wait_for(|seen| seen.leader == Some(NODE)).await.expect("it elects itself");
    group.read_barrier().await.expect("it applies its log");
}

/// Returns all commands of a group with their indexes, also those that its snapshot covers.
async fn read_commands(group: &RaftGroup) -> Vec<(u64, Bytes)> {
    let entries = group.export_entries(0, u64::MAX).await.expect("the log is readable");
    let entries = entries.expect("a stored log is so short that none of it is purged");
    assert_eq!(Some(entries.last_index), group.applied_index());
    entries.commands
}
