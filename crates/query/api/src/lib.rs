//! The Prometheus HTTP API over the ports: queries, label queries, targets and status.
//!
//! Agnostic of the process it runs in: [`query_routes`] reads through a [`ViewSource`], and returns a route table.
//! It knows neither heads nor blocks nor peers. Pushed samples are received by the crate `intake`.
//!
//! Read in this order: [`sources`] (the ports), [`queries`] (which query runs when), `routes` (all endpoints),
//! `request` (from a request to a response), then the handlers in `reads`, `analysis`, `status` and `admin`. They write their
//! results with `encoding`.
//!
//! Source: Prometheus `web/api/v1/api.go`, and its error texts.

mod admin;
mod analysis;
mod encoding;
pub mod error;
pub mod queries;
mod query_api;
mod reads;
mod request;
mod routes;
pub mod sources;
mod status;

#[cfg(test)]
mod tests;

pub use error::ApiError;
pub use queries::costs::QueryCost;
pub use queries::{
    ActiveQuery, BlockList, Queries, QueryAdmission, QueryClass, QueryContext, QueryPorts, RemoteSource,
    parse_drop_entry,
};
pub use query_api::QueryApi;
pub use request::external::External;
pub use request::origin::{AskedQuery, QueryOrigin, RequestOrigin};
pub use routes::openapi::with_openapi;
pub use routes::query_routes;
pub use sources::{
    ActiveAlert, ActiveTarget, Admin, AlertHold, AlertList, Alertmanagers, AsCluster, BlindSpots,
    BlockStatus, BlocksPage, ClusterSource, ClusterStatus, Completeness, DeleteStatus, DisplayedConfig,
    DroppedTarget, FoundDrop, GroupCluster, GroupScope, HaPairStatus, HeldAlerts, IngesterHealth, JobStatus,
    LimitedValue, ListBlocks, MemberStatus, MissingResults, OmittedAlerts, OtherCluster, ProcessStatus,
    QueryLimits, QueryObserver, QueryReport, QueryRequest, RaftStatus, ReadCluster, ReadScope,
    ReceiverStatus, RelabelRule, RelabelStep, ReplicaStatus, RetentionStatus, Rule, RuleGroup, RuleGroups,
    RuleKind, RulesSource, SeriesLimits, ShardStatus, Steps, TargetFilter, TargetMetadata, Targets,
    TargetsMetadata, TargetsSource, UnappliedSetting, UsageSource, ViewSource, own_rules, own_targets,
};
pub use status::usage::recorded::list_recorded_losses;

/// The warning that says that a `limit` cut a result; ports that cut results use the same text.
pub const TRUNCATED: &str = "results truncated due to limit";
