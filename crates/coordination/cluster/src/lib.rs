//! The state that all roles agree on, as one pure state machine.
//!
//! [`ControlState`] is a function of the sequence of [`ControlCommand`]s applied to it: the control group's replicas apply the
//! committed log, and every other role applies the same commands from a watch stream, so all of them hold the same state at
//! the same version. It uses no clock, random numbers or I/O: times and random ids come with the commands.
//!
//! Invariants:
//! 1. A node id is assigned once, and belongs to one disk: a node that lost its disk gets another id.
//! 2. Every right (membership, lease) has an epoch greater than all earlier ones.
//! 3. A window of a shard is published at most once: `published_until` of a shard only grows.
//! 4. A block's metadata never changes; a block is first tombstoned, later purged.
//! 5. A block is in at most one job. A job replaces its inputs with its outputs in one command or not at all, so the
//!    active blocks of each version hold every sample once.
//! 6. A block, even a tombstoned one, has a note for each delete that concerns any of its samples.
//! 7. The [`level`] only grows, and the log has no entry of a higher level.
//!
//! Read in this order: [`command`], [`level`], [`member`], [`placement`], [`shard_map`], [`split`], [`catalogue`], [`job`], [`delete`],
//! [`retention`], [`selector_retention`], [`history`], [`import`], [`lease`], [`pushed`], [`ha_pair`], [`limits`], [`scrape_jobs`], [`scrape_zones`], [`settings`], [`state`], then the pure planners [`planner`], [`room`], [`growth`] and [`rendezvous`].

pub mod catalogue;
pub mod command;
pub mod delete;
mod error;
pub mod growth;
pub mod ha_pair;
pub mod history;
pub mod import;
pub mod job;
pub mod lease;
pub mod level;
pub mod limits;
pub mod majority;
pub mod member;
pub mod placement;
pub mod planner;
pub mod pushed;
pub mod query_blocks;
pub mod recovery;
pub mod redundancy;
pub mod rendezvous;
pub mod retention;
pub mod room;
pub mod scrape_jobs;
pub mod scrape_zones;
pub mod selector_retention;
pub mod settings;
pub mod shard_map;
pub mod split;
pub mod state;
pub mod uploaded_rules;

#[cfg(test)]
mod tests;

pub use catalogue::{
    BlockEntry, BlockExtent, BlockPage, BlockState, Catalogue, KeepReason, LatePosition, PublishedLate,
};
pub use command::{ControlCommand, ControlResponse, LeaseFence};
pub use delete::{
    DeleteAssessment, DeleteId, DeleteLabels, DeleteOrder, DeleteRequest, JobDelete, MatcherText, ShardDelete,
};
pub use error::{FormatError, InvalidDelete, RebuildError, UnknownRole};
pub use ha_pair::{ElectedReplica, HaReport, PAIRS_MAX};
pub use history::HistoryChange;
pub use import::{ImportState, ImportUnit};
pub use job::{BadBlock, CompactionJob, DownsamplingOrder, JobId, JobOrder};
pub use lease::{Lease, Leases};
pub use level::{ClusterLevel, MemberRelease, OldCluster, RELEASE};
pub use limits::{SeriesLimits, ShardLimits};
pub use member::{ClusterMember, MemberRole};
pub use placement::{GroupName, GroupPlacement};
pub use pushed::{GroupPush, PushedChange, PushedGroups};
pub use query_blocks::QueryBlock;
pub use recovery::{RecoveryOrigin, ShardSeed, ShippedLogEnd};
pub use redundancy::{LostRedundancy, MissingRedundancy, ReplicaFault, STANDALONE};
pub use retention::{ClusterRetention, RetentionChange, RetentionRules};
pub use scrape_jobs::{DiscoveredJobs, ScrapeJobKey};
pub use scrape_zones::TargetCounts;
pub use selector_retention::{ExpiryOrder, ExpiryProgress, RuleSamples, SelectorRetention, SelectorRule};
pub use settings::{EarlierLabels, LabelBorder, WantedSettings};
pub use shard_map::ShardMap;
pub use split::{ShardRouter, SplitOrigin};
pub use state::{ClusterSettings, ControlState, StateError, SurveyedBlock};
pub use uploaded_rules::{RuleNamespace, RulesChange, UploadedGroup, UploadedRules};
