//! The Prometheus HTTP API over the ports: queries, label queries, targets and status.
//!
//! Agnostic of the process it runs in: [`query_routes`] reads through a [`ViewSource`], and returns a route table.
//! It knows neither heads nor blocks nor peers. Pushed samples are received by the crate `intake`.
//!
//! Read in this order: [`sources`] (the ports), [`queries`] (which query runs when), `params` (request parameters),
//! `endpoint` (from a request to a response), then the handlers `query`, `changes`, `hints`, `syntax`, `labels`,
//! `targets`, `rules`, `status`, `cluster`, `admin`.
//!
//! Source: Prometheus `web/api/v1/api.go`, and its error texts.

mod active;
mod admin;
mod as_json;
mod blocked_queries;
mod changes;
mod cluster;
mod connections;
mod costs;
mod deletes;
mod endpoint;
pub mod error;
mod escape;
mod exemplars;
mod explain;
mod external;
mod features;
mod federate;
mod form;
mod ha_pairs;
mod hints;
mod joins;
mod json_writer;
mod labels;
mod mimir;
mod notifications;
mod openapi;
mod origin;
mod own_metrics;
mod params;
pub mod queries;
mod query;
mod query_api;
mod read;
mod routes;
mod rules;
mod search;
pub mod sources;
mod status;
mod stores;
mod syntax;
mod targets;
mod tenant;
mod tsdb;
mod usage_report;

#[cfg(test)]
mod tests;

pub use costs::QueryCost;
pub use error::ApiError;
pub use external::External;
pub use openapi::with_openapi;
pub use origin::{AskedQuery, QueryOrigin, RequestOrigin};
pub use queries::{
    ActiveQuery, BlockList, Queries, QueryAdmission, QueryClass, QueryContext, QueryPorts, RemoteSource,
};
pub use query_api::QueryApi;
pub use routes::query_routes;
pub use sources::{
    ActiveAlert, ActiveTarget, Admin, AlertHold, AlertList, Alertmanagers, AsCluster, BlindSpots,
    BlockStatus, BlocksPage, ClusterSource, ClusterStatus, Completeness, DeleteStatus, DisplayedConfig,
    DroppedTarget, GroupCluster, GroupScope, HaPairStatus, HeldAlerts, IngesterHealth, JobStatus,
    LimitedValue, ListBlocks, MemberStatus, MissingResults, OmittedAlerts, OtherCluster, ProcessStatus,
    QueryLimits, QueryObserver, QueryReport, QueryRequest, RaftStatus, ReadCluster, ReadScope,
    ReceiverStatus, RelabelRule, RelabelStep, ReplicaStatus, RetentionStatus, Rule, RuleGroup, RuleGroups,
    RuleKind, RulesSource, SeriesLimits, ShardStatus, Steps, TargetFilter, TargetMetadata, Targets,
    TargetsMetadata, TargetsSource, UnappliedSetting, UsageSource, ViewSource, own_rules, own_targets,
};

/// The warning that says that a `limit` cut a result; ports that cut results use the same text.
pub const TRUNCATED: &str = "results truncated due to limit";
