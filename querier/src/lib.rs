//! The querier: PromQL over all shards' heads and all blocks of a cluster, and Prometheus's HTTP API over it.
//!
//! Who owns what:
//!
//! ```text
//! QuerierRole
//! ├─ Queries                admits, lists and cancels queries (from the crate api)
//! ├─ ClusterList            follows the configuration and its files, and updates the ClusterSet
//! ├─ ClusterSet             all sources that a query may read
//! │  ├─ OwnCluster          the local cluster, if there is one
//! │  ├─ FollowedEntry       one for each configured remote cluster: its connections and its last announcement
//! │  └─ ThanosStores, RemoteReads
//! └─ ClusterViews           gives each query a ClusterView, which pins one version of the catalogue
//!    ├─ Engine              evaluates PromQL, and holds the caches of results and summaries
//!    └─ DataNodes           knows which ingester or gateway to ask
//! ```
//!
//! The querier keeps no state. A query passes these modules in order, and each imports only those after it:
//! 1. `serve` receives it over gRPC, or the crate `api` over HTTP. `api` admits it.
//! 2. `clusters` chooses its sources. With the local cluster alone, it goes straight to step 5.
//! 3. `fan_out` asks all sources and merges their responses.
//! 4. `sources` reads each of them: the local cluster, other clusters, Thanos stores and servers of `remote_read`.
//! 5. `local` pins a version of the catalogue, and decides what to read and what to push down. Head and blocks of a shard meet
//!    at an agreed time, so no sample is seen twice. Late samples are the exception: they are read from both, and merged.
//! 6. `data_nodes` sends the requests to ingesters and gateways, and falls back to others when one does not answer.
//!
//! Invariants:
//! 1. All reads of one query belong to one catalogue version. When a shard has moved on, the query starts again.
//! 2. A result is complete, or it is an error that names what is missing; with `partial_response=true` a warning.
//! 3. External labels are attached on read, never stored; a peer that evaluates for a querier receives them with the request.
//! 4. No read of a shard sees less than an earlier read in the same query, whichever replica answers. When a shard has no
//!    leader, the result warns that the latest samples may be missing.
//! 5. All blocks of a shard belong to one gateway, so that it can evaluate over them alone.
//!
//! `status` and `admin` implement the rest of the API, and `role` puts all parts together.
//!
//! The querier also forwards requests (`forward`): pushes to ingesters, Alertmanager's API to notifiers.
//!
//! Not here: parsing and evaluating PromQL (`promql`), HTTP and JSON (`api`).

mod admin;
mod clusters;
mod config;
mod data_nodes;
mod error;
mod fan_out;
mod forward;
mod local;
mod metrics;
mod query_log;
mod role;
mod serve;
mod sources;
mod status;

#[cfg(test)]
mod tests;

pub use clusters::{ClusterList, GlobalQueries, QuerierMode, probe_clusters};
pub use config::{AdminApi, QuerierConfig, WriteCredentials};
pub use error::{ClusterConfigError, QuerierError};
pub use query_log::QueryLog;
pub use role::QuerierRole;
pub use status::overview::{cluster_status, ha_pairs};
pub use status::retention::retention_status;
