//! The commands that run a server, and which role uses which flag.

mod flags;
mod given;
mod web;

use clap::Subcommand;
use cluster::MemberRole;

pub(crate) use flags::{
    AlertFlags, BucketUseFlags, DownsamplingFlags, LogFlags, LogLevel, ProcessFlags, QueryFlags,
    RetentionFlags, StorageFlags,
};
pub use flags::{ClusterFlags, RoleFlags, StandaloneFlags, duration, duration_or_zero, time_ms};
pub(crate) use web::AccessFlags;
pub use web::HttpFlags;

/// A command that runs until it is stopped.
#[derive(Debug, Subcommand)]
pub enum ServerCommand {
    /// Run all roles in one process, with one replica and local storage
    Standalone(StandaloneFlags),
    /// Start a local cluster: three ingesters, two scrapers, querier, gateway, compactor and ruler
    Cluster(ClusterFlags),
    /// Discover targets and scrape the assigned ones
    Scraper(RoleFlags),
    /// Store shard replicas, accept remote write and cut blocks
    Ingester(RoleFlags),
    /// Serve blocks from object storage
    Gateway(RoleFlags),
    /// Serve PromQL, the Prometheus HTTP API and the web UI
    Querier(RoleFlags),
    /// Compact and downsample blocks, enforce retention and collect garbage
    Compactor(RoleFlags),
    /// Evaluate recording and alerting rules, and send alerts to Alertmanagers
    Ruler(RoleFlags),
    /// Run the built-in Alertmanager
    Alertmanager(RoleFlags),
}

/// Names of flags that were given and have no effect.
#[derive(Debug, Default)]
pub struct IgnoredFlags {
    /// Flags that only Prometheus uses.
    pub of_prometheus: Vec<String>,
    /// Flags that only other roles use.
    pub of_other_roles: Vec<String>,
}

/// Returns whether `command` runs a single role that does not use `flag`, a name without dashes.
pub fn is_foreign_flag(command: &str, flag: &str) -> bool {
    MemberRole::ALL.iter().any(|role| role.as_str() == command && !roles_using(flag).contains(role))
}

fn roles_using(flag: &str) -> &'static [MemberRole] {
    use MemberRole::{Alertmanager, Compactor, Gateway, Ingester, Querier, Ruler, Scraper};
    match flag.split_once('.').unwrap_or((flag, "")) {
        ("query", "lookback-delta") => &[Querier, Ruler],
        // Ingesters and gateways evaluate parts of queries.
        ("query", "timeout") => &[Querier, Ingester, Gateway, Ruler],
        ("query", "max-samples" | "max-memory-bytes" | "max-total-memory-bytes") => {
            &[Querier, Ingester, Gateway]
        }
        ("query" | "http", _) | ("web", "enable-admin-api" | "enable-ruler-api") => &[Querier],
        ("alertmanager", "config-file") => &[Alertmanager],
        ("alertmanager" | "rules", _) => &[Ruler],
        ("storage", "block-duration" | "log-shipping-interval") | ("otlp" | "kubernetes", _) => &[Ingester],
        ("storage", "read-only-bucket") | ("objstore" | "data", _) => &[Ingester, Gateway, Compactor],
        ("storage", "tsdb.retention.time" | "tsdb.retention.size" | "scrub-interval")
        | ("retention" | "downsampling", _) => &[Compactor],
        ("grpc", _) => &[Ingester, Gateway, Querier, Ruler, Scraper],
        _ => &MemberRole::ALL,
    }
}

/// Parses the flags of a command line that begins with `norn <command>`.
#[cfg(test)]
pub(crate) fn parse<F: clap::Args>(line: &str) -> F {
    let matches =
        F::augment_args(clap::Command::new("norn")).try_get_matches_from(line.split_whitespace().skip(1));
    F::from_arg_matches(&matches.expect(line)).expect(line)
}
