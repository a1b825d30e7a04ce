//! Raft groups that share one log engine, behind our own types.
//!
//! A process opens one [`RaftHost`]: it owns the log of the node and routes messages to its groups. Each [`RaftGroup`]
//! replicates commands to a [`StateMachine`] with a worker of its own. Only this crate uses openraft.
//!
//! This crate does not know what the commands mean, how messages travel ([`RaftTransport`]), where nodes are, or which nodes
//! should be members: identity and placement are up to the callers. A node that lost its disk must return under a new
//! [`NodeId`]: under its old one it would break votes that it no longer remembers.
//!
//! An acknowledged command ([`RaftGroup::propose`] returned `Ok`) is on the disks of a majority and applied here.
//!
//! Read in this order: [`api`], [`config`], [`group`], `members`, `reads`, `elections`, `clocks`, [`host`]; then `store` (the log),
//! `machine` (apply and snapshots), `snapshot` and `files` (on disk), `wire`, `layout`, `network`, `pipeline` and `commits` (messages),
//! `send` and `receive` (snapshot transfer), `probes` (latency of peers), `ticks` (periodic work). [`offline`] repairs groups after the
//! permanent loss of a quorum, `export` copies them elsewhere, and `rollback` detects disks that went back in time.

pub mod api;
mod clocks;
mod commits;
pub mod config;
#[cfg(test)]
mod conformance;
mod contact;
mod elections;
mod error;
mod export;
mod files;
mod full_disk;
pub mod group;
pub mod host;
mod layout;
mod machine;
mod members;
mod network;
pub mod offline;
mod pipeline;
mod probes;
mod promises;
mod quorum_guard;
mod reads;
mod receive;
mod rollback;
mod runtime;
mod send;
mod snapshot;
mod store;
mod ticks;
mod types;
mod uptime;
mod watch;
mod wire;

pub use api::{
    AppliedCommand, ApplyError, FollowerStatus, FoundFile, FrozenState, GroupLeader, GroupMembers,
    GroupState, GroupStatus, MessageStream, RaftTransport, ResponseStream, SharedFile, SnapshotFiles,
    StateMachine, TransportError, WrittenState,
};
pub use config::HostConfig;
pub use error::ConsensusError;
pub use export::{ExportedEntries, ExportedSnapshot};
pub use group::RaftGroup;
pub use host::RaftHost;
pub use model::NodeId;
pub use probes::{NodeLatency, PeerLatency};
pub use ticks::NodeTicks;
pub use wal::disk::Disk;
pub use wal::{ExecutionMode, GroupId, WalConfig, WalHealth, WalStats};
