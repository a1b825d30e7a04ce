//! Which flags of `norn cluster` each of its processes gets: all that it can use, unless they are listed here.

use cluster::MemberRole;

use crate::cli::{ClusterFlags, is_foreign_flag};

/// The launcher uses these itself, and gives its processes values of its own.
const LAUNCHER_FLAGS: [&str; 9] = [
    "config.file",
    "clusters",
    "cluster.base-port",
    "data.dir",
    "objstore.config-file",
    "alertmanager.config-file",
    "web.listen-address",
    "web.config.file",
    "web.token-file",
];

/// These describe the server that users call, which is the querier.
const QUERIER_FLAGS: [&str; 3] = ["web.external-url", "web.route-prefix", "web.cors.origin"];

/// These are in the file of each role, so that a process that is started with that file alone has them too.
const IN_FILES: [&str; 11] = [
    "storage.block-duration",
    "storage.log-shipping-interval",
    "storage.read-only-bucket",
    "storage.scrub-interval",
    "storage.tsdb.retention.time",
    "storage.tsdb.retention.size",
    "retention.resolution-5m",
    "retention.resolution-1h",
    "retention.undo-window",
    "downsampling.5m-after",
    "downsampling.1h-after",
];

/// Returns the flags for a process that runs one role.
pub(super) fn for_role(flags: &ClusterFlags, role: MemberRole) -> Vec<String> {
    // Alerts link to the querier, but these roles serve their own routes at the root.
    let has_links = matches!(role, MemberRole::Ruler | MemberRole::Alertmanager);
    let mut arguments = flags.given.select(|name| match name {
        "web.external-url" if has_links => true,
        // Gateways and compactors apply nothing at a reload.
        "config.auto-reload-interval" | "web.enable-lifecycle" => {
            !matches!(role, MemberRole::Gateway | MemberRole::Compactor)
        }
        _ if QUERIER_FLAGS.contains(&name) => role == MemberRole::Querier,
        _ => {
            !LAUNCHER_FLAGS.contains(&name)
                && !IN_FILES.contains(&name)
                && !is_foreign_flag(role.as_str(), name)
        }
    });
    if has_links && flags.process.web.external_url.is_some() {
        arguments.push("--web.route-prefix=/".to_owned());
    }
    arguments
}

/// Returns the flags for a process that is a whole cluster behind the global querier.
pub(super) fn for_standalone(flags: &ClusterFlags) -> Vec<String> {
    flags.given.select(|name| !LAUNCHER_FLAGS.contains(&name) && !QUERIER_FLAGS.contains(&name))
}
