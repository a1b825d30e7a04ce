//! The ingester: hosts the replicas of shards and of the control group on one disk.
//!
//! Who owns what, and in which module or folder:
//!
//! ```text
//! IngesterRole              role
//! ├─ DataDir, RaftHost      data_dir        the locked disk, and the Raft log that all groups share
//! ├─ ControlPlane           control_group   this node's replica of the control group, and what the node reports to it
//! ├─ ClusterBucket          bucket          the bucket, with its fence and manifests
//! ├─ PushReceivers          pushes          decode pushes, and write them to the shards' leaders
//! ├─ IngestService          ingest_service  takes the writers' batches for the shards that this node leads
//! ├─ StoreService           store_service   answers queriers from the heads
//! └─ HostedShards           shard           filled by the worker ShardHost, which also spawns each replica's workers
//!    └─ ShardReplica                        one for each shard here: its Raft group and its queues of batches
//!       └─ SharedState                      the Head and the LateHeads, to which the group's ShardMachine applies the log
//!
//! Workers beside them:      membership      brings the members of each Raft group in line with its placement
//!                           health          watches the disk and the links
//!                           limits          keeps new series out
//!                           shipping        copies the logs to the bucket
//!                           sending         sends stored samples to other systems
//!                           kubernetes      replaces an outdated pod, and takes unreachable ones out of their Service
//! ```
//!
//! Life cycle:
//! 1. [`DataDir::open`] locks the data directory and reads, or makes, the identity of its disk.
//! 2. [`admit`] finds out which node this disk belongs to; [`IngesterRole::build`] opens the Raft host and joins the control group.
//! 3. [`IngesterRole::start`] spawns the workers: `bootstrapper`, the control leader's duties, one host that starts the shards the
//!    control state places here, and for each shard a proposer, a cutter and a snapshotter (`shard`); for each group the
//!    reconciler of its members (`membership`), which `health` tells who should lead.
//! 4. Shutdown stops accepting, hands leadership over where another replica is there, and closes the log.
//!
//! Invariants: nothing is acknowledged before it is committed and applied; only the leader of a shard builds and publishes its
//! blocks, and a deposed one does no harm, because a block's name and bytes follow from the log.

pub mod bucket;
mod config;
mod control_group;
mod data_dir;
mod error;
mod health;
mod ingest_service;
mod kubernetes;
mod limits;
mod membership;
mod metrics;
mod pushes;
mod role;
mod sending;
mod shard;
pub mod shipping;
mod store_service;
pub mod survivor;
mod team_usage;
#[cfg(test)]
mod tests;

pub use bucket::{bootstrap, content as bucket_content};
pub use config::{IngesterConfig, LogConfig};
pub use control_group::settings::SettingsRequest;
pub use data_dir::admission::{admit, early_routes};
pub use data_dir::{DataDir, NodeIdentity};
pub use error::IngesterError;
pub use health::SLOW as SLOW_SYNC;
pub use kubernetes::broken_peers::replace_broken_peers;
pub use kubernetes::outdated_pod::OutdatedPodWatch;
pub use pushes::PushConfig;
pub use role::IngesterRole;
