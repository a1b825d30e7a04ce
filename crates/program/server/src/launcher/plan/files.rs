//! The text of the configuration files that the launcher writes for its processes.

use std::fmt::Write as _;
use std::path::Path;

use cluster::MemberRole;
use model::time::format_duration_ms;

use super::{KEY, PlannedProcess, absolute, scheme};
use crate::cli::ClusterFlags;
use crate::fatal::FatalError;
use crate::launcher::auth::WebAccess;
use crate::memory;
use crate::settings::launcher_jobs::JOB;

/// The directory under [`super::DIRECTORY`] that is the object store: not the one of `norn standalone`, which is another cluster.
const OBJECTS: &str = "objects";
/// The name under which the local cluster is bootstrapped.
const CLUSTER_NAME: &str = "local";
/// One shard for each ingester, as a large cluster has, so that whichever of them is killed causes an election.
const SHARDS: u32 = 3;

/// Writes the section `norn` of one node's configuration.
pub(super) fn section(
    flags: &ClusterFlags,
    node: &PlannedProcess,
    nodes: &[PlannedProcess],
    objstore: &str,
) -> String {
    let mut text =
        format!("# Written by norn cluster at every start.\nnorn:\n  cluster:\n    name: {CLUSTER_NAME}\n");
    let key = flags.key_file.clone().unwrap_or_else(|| node.directory.with_file_name(KEY));
    let _ = writeln!(text, "    key_file: {}", quoted(&key.display().to_string()));
    let _ = writeln!(text, "    shards: {SHARDS}\n    ingesters:");
    for ingester in nodes.iter().filter(|node| node.role == Some(MemberRole::Ingester)) {
        let address = ingester.grpc_address.as_deref().unwrap_or_default();
        let _ = writeln!(text, "      - {{name: {}, address: {}}}", ingester.name, quoted(address));
    }
    let _ = writeln!(text, "  node:\n    name: {}\n    zone: {}", node.name, node.name);
    if let Some(address) = &node.grpc_address {
        let _ = writeln!(text, "    grpc_listen_address: {}", quoted(address));
    }
    if let Some(address) = &node.otlp_address {
        let _ = writeln!(text, "    otlp_listen_address: {}", quoted(address));
    }
    let _ = writeln!(text, "    http_listen_address: {}", quoted(&node.http_address));
    let _ = writeln!(
        text,
        "  storage:\n    path: {}",
        quoted(&node.directory.join("data").display().to_string())
    );
    if node.role == Some(MemberRole::Ingester) {
        let ingesters = nodes.iter().filter(|node| node.role == Some(MemberRole::Ingester)).count() as u64;
        let _ = writeln!(text, "    heads_memory: {}B", memory::for_heads_bytes() / ingesters);
    }
    if flags.storage.bucket.is_read_only {
        let _ = writeln!(text, "    read_only_bucket: true");
    }
    let retention = &flags.storage.retention;
    if let Some(bytes) = retention.size_bytes {
        let _ = writeln!(text, "    retention_size: {bytes}B");
    }
    for (key, value) in [
        ("block_duration", flags.storage.block_duration),
        ("log_shipping_interval", flags.storage.bucket.log_shipping_interval),
        ("retention_time", retention.time),
        ("retention_5m", retention.five_minutes),
        ("retention_1h", retention.hour),
        ("undo_window", retention.undo_window),
        ("scrub_interval", retention.scrub_interval),
        ("downsample_5m_after", flags.storage.downsampling.five_minutes_after),
        ("downsample_1h_after", flags.storage.downsampling.hour_after),
    ] {
        if let Some(value) = value {
            let _ = writeln!(text, "    {key}: {}", format_duration_ms(value.as_millis() as u64));
        }
    }
    text + objstore
}

pub(super) fn objstore(flags: &ClusterFlags, directory: &Path) -> Result<String, FatalError> {
    Ok(match &flags.storage.objstore_file {
        Some(file) => format!("  objstore_file: {}\n", quoted(&absolute(file)?.display().to_string())),
        None => {
            let directory = quoted(&directory.join(OBJECTS).display().to_string());
            format!("  objstore:\n    type: FILESYSTEM\n    config:\n      directory: {directory}\n")
        }
    })
}

/// Writes a configuration that scrapes every process of the cluster, whatever other jobs there are.
pub(super) fn scrape_itself(nodes: &[PlannedProcess], auth: Option<&WebAccess>) -> String {
    let mut text = format!(
        "# Written by norn cluster at every start.\nscrape_configs:\n  - job_name: {JOB}\n    scrape_interval: 15s\n    \
         scrape_timeout: 10s\n"
    );
    let _ = writeln!(text, "    scheme: {}", scheme(auth));
    for line in auth.map(WebAccess::client_config).unwrap_or_default().lines() {
        let _ = writeln!(text, "    {line}");
    }
    text.push_str("    static_configs:\n");
    for node in nodes {
        let address = quoted(&crate::listen::reachable(&node.http_address));
        let path = quoted(&format!("{}/metrics", node.route_prefix));
        let _ = writeln!(text, "      - {{targets: [{address}], labels: {{__metrics_path__: {path}}}}}");
    }
    text
}

/// Writes a YAML scalar in double quotes.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
