//! The Prometheus HTTP API over the ports: queries, label queries, targets, status, and remote write.
//!
//! Agnostic of the process it runs in: [`query_routes`] reads through a [`ViewSource`] and [`push_routes`] writes through
//! a [`storage::Appender`]; both return route tables. It knows neither heads nor blocks nor peers.
//!
//! Read in this order: [`sources`] (the ports), [`queries`] (which query runs when), `params` (request parameters),
//! `endpoint` (from a request to an answer), then the handlers `query`, `changes`, `hints`, `syntax`, `labels`,
//! `targets`, `rules`, `status`, `cluster`, `admin`. Then [`Intake`], which all push
//! protocols share, and `write` (remote write), `otlp` (OpenTelemetry) and `pushed` (Pushgateway).
//!
//! Source: Prometheus `web/api/v1/api.go`, and its error texts.

mod active;
mod admin;
mod blocked_queries;
mod body;
mod changes;
mod cluster;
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
mod intake;
mod joins;
mod json_writer;
mod labels;
mod mimir;
mod notifications;
mod openapi;
mod origin;
mod otlp;
mod own_metrics;
mod params;
mod pushed;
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
mod streamed;
mod syntax;
mod targets;
mod tenant;
mod tsdb;
mod usage_report;
mod write;

use std::sync::Arc;

use route_table::RouteTable;

pub use self::otlp::{OTLP_ENDPOINTS, OtlpReceiver};
pub use body::{
    BodyError, Compression, UnsupportedCompression, read_body, read_prefixed_body, request_memory,
};
pub use costs::QueryCost;
pub use error::ApiError;
pub use external::External;
pub use intake::{
    HaPair, HaPairs, HaSender, HaVerdict, Intake, Protocol, PushObserver, PushRefusal, PushVerdict, Pushed,
    RefusalReason,
};
pub use openapi::with_openapi;
pub use origin::RequestOrigin;
pub use pushed::{PUSH_GROUP_ENDPOINT, PUSHED_GROUPS_ENDPOINT, PushedGroups};
pub use queries::{ActiveQuery, BlockList, Queries, QueryAdmission, QueryContext, QueryPorts};
pub use query_api::QueryApi;
pub use routes::query_routes;
pub use sources::{
    ActiveAlert, ActiveTarget, Admin, AlertList, Alertmanagers, Asked, BlockStatus, BlocksPage,
    ClusterSource, ClusterStatus, Completeness, DeleteStatus, DroppedTarget, HaPairStatus, IngesterHealth,
    JobStatus, LimitedValue, MemberStatus, OtherCluster, ProcessStatus, QueryLimits, QueryObserver,
    QueryReport, RaftStatus, Reach, ReadCluster, RelabelRule, RelabelStep, ReplicaStatus, RetentionStatus,
    Rule, RuleGroup, RuleGroups, RuleKind, RulesSource, SeriesLimits, ShardStatus, ShownConfig, Steps,
    TargetMetadata, Targets, TargetsMetadata, TargetsSource, UnappliedSetting, UsageSource, ViewSource,
    own_rules, own_targets,
};
pub use streamed::streamed;
pub use tenant::warn_of_tenant;
pub use write::REMOTE_WRITE_ENDPOINTS;
#[cfg(feature = "fuzzing")]
pub use write::decoded_for_fuzzing;

/// Returns the routes by which samples are pushed: remote write, OpenTelemetry's, Pushgateway's.
pub fn push_routes(intake: &Arc<Intake>, otlp: &OtlpReceiver, groups: Arc<dyn PushedGroups>) -> RouteTable {
    write::routes(Arc::clone(intake)).merge(otlp.routes()).merge(pushed::routes(groups, Arc::clone(intake)))
}

/// The warning that says that a `limit` cut a result; ports that cut results use the same text.
pub const TRUNCATED: &str = "results truncated due to limit";
