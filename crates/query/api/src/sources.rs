//! The ports that a process implements for the API, and the data types that they return.

mod admin;
mod cluster;
mod queries;
mod rules;
mod scoped;
mod status;
mod targets;
mod usage;

pub use self::usage::UsageSource;
pub use admin::{Admin, DeleteStatus};
pub use cluster::{
    BlockStatus, BlocksPage, ClusterSource, ClusterStatus, HaPairStatus, IngesterHealth, JobStatus,
    LimitedValue, ListBlocks, MemberStatus, OtherCluster, RaftStatus, ReadCluster, ReceiverStatus,
    ReplicaStatus, SeriesLimits, ShardStatus,
};
pub use queries::{
    AsCluster, Completeness, FoundDrop, QueryLimits, QueryObserver, QueryReport, QueryRequest, ReadScope,
    Steps, ViewSource,
};
pub use rules::{
    ActiveAlert, AlertHold, AlertList, Alertmanagers, BlindSpots, GroupCluster, GroupScope, HeldAlerts,
    MissingResults, OmittedAlerts, Rule, RuleGroup, RuleGroups, RuleKind, RulesSource,
};
pub(crate) use scoped::own_metadata;
pub use scoped::{own_rules, own_targets};
pub use status::{DisplayedConfig, ProcessStatus, RetentionStatus, UnappliedSetting};
pub use targets::{
    ActiveTarget, DroppedTarget, RelabelRule, RelabelStep, TargetFilter, TargetMetadata, Targets,
    TargetsMetadata, TargetsSource,
};
