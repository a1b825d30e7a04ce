//! The querier: PromQL over all shards' heads and all blocks of a cluster, and Prometheus's HTTP API over it.
//!
//! Stateless. A query pins the control state it began with (`view`). From that state, `plan` decides which peers to read: a
//! replica of each shard for samples after the newest published block, and a gateway for each block. `fleet` sends the
//! requests, falling back to other replicas (`replicas`) and gateways (`owners`); the answers are merged into the series that
//! the engine reads. Whatever replicas and gateways can evaluate themselves is pushed down to them (`push`), shard by shard.
//! Since head and blocks of a shard meet at an agreed time, no sample is seen twice. Late samples are the exception:
//! they are read from both, and merged (`late`).
//!
//! Invariants:
//! 1. All reads of one query belong to one catalogue version. When a shard has moved on, the query starts again.
//! 2. A result is complete, or it is an error that names what is missing; with `partial_response=true` a warning.
//! 3. External labels are attached on read, never stored; a peer that evaluates for a querier receives them with the request.
//! 4. No read of a shard sees less than an earlier read in the same query, whichever replica answers. When a shard has no
//!    leader, the result warns that the latest samples may be missing (`reads`).
//! 5. All blocks of a shard belong to one gateway, so that it can evaluate over them alone.
//!
//! Finished steps of range queries are reused while no sample behind them has changed (`changes`).
//!
//! Other clusters (`clusters`), Thanos stores (`thanos_stores`) and servers of `remote_read` are read together with the own cluster,
//! which a querier need not have. Each is a source (`sources`), and one `fan_out` joins them. Thanos also reads Norn (`thanos`).
//!
//! The querier also forwards requests (`forward`): pushes to ingesters, Alertmanager's API to notifiers.
//!
//! Not here: parsing and evaluating PromQL (`promql`), HTTP and JSON (`api`).

mod callers;
mod changes;
mod clusters;
mod config;
mod decoded;
mod deletes;
mod error;
mod families;
mod fan_out;
mod fleet;
mod forward;
mod gateway_wait;
mod heads;
mod hedge;
mod instant;
mod kept;
mod late;
mod limits;
mod merge;
mod metrics;
mod nodes;
mod overview;
mod owners;
mod plan;
mod push;
mod query_blocks;
mod query_log;
mod reads;
mod replicas;
mod retention;
mod role;
mod rules;
mod select;
mod silence;
mod slots;
mod sources;
mod targets;
mod thanos;
mod thanos_stores;
mod usage_sender;
mod view;

pub use clusters::{ClusterList, ClusterStanding, GlobalQueries, probe_clusters};
pub use config::{AdminApi, QuerierConfig, WriteCredentials};
pub use error::QuerierError;
pub use overview::{cluster_status, ha_pairs};
pub use query_log::QueryLog;
pub use retention::retention_status;
pub use role::QuerierRole;
