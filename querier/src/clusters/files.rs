//! Files that list additional clusters, reloaded when they change.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use config::norn::{GlobalConfig, RemoteCluster, parse_clusters};
use service::ServiceContext;
use service::files::{FileFingerprint, expand, fingerprint};
use tracing::{info, warn};

use super::ClusterSet;

/// How often the files are checked for changes.
const INTERVAL: Duration = Duration::from_secs(2);

/// Returns the clusters of the configuration and of its files.
///
/// # Errors
/// The first error, with the name of its file.
pub(crate) fn read_all(config: &GlobalConfig) -> Result<Vec<RemoteCluster>, String> {
    let mut clusters = config.clusters.clone();
    for file in files(config)? {
        let in_file = |fault: &dyn std::fmt::Display| format!("{}: {fault}", file.display());
        let text = config::read_text(&file).map_err(|error| in_file(&error))?;
        let base_dir = file.parent().unwrap_or(Path::new("."));
        for cluster in parse_clusters(&text, base_dir).map_err(|error| in_file(&error))? {
            if clusters.iter().any(|known| known.name == cluster.name) {
                return Err(in_file(&format!("a cluster named {:?} already exists", cluster.name)));
            }
            clusters.push(cluster);
        }
    }
    check_mirrors(&clusters)?;
    Ok(clusters)
}

fn check_mirrors(clusters: &[RemoteCluster]) -> Result<(), String> {
    for cluster in clusters {
        let Some(mirrored) = &cluster.mirror_of else { continue };
        let fault = match clusters.iter().find(|other| other.name == *mirrored) {
            Some(other) if other.name != cluster.name && other.mirror_of.is_none() => continue,
            Some(_) => "is a mirror itself",
            None => "is not among the clusters",
        };
        let name = &cluster.name;
        return Err(format!(
            "norn.global.clusters: {name}: mirror_of: {mirrored:?} {fault}: name the cluster that both hold"
        ));
    }
    Ok(())
}

fn files(config: &GlobalConfig) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    for pattern in &config.cluster_files {
        files.extend(expand(pattern).map_err(|error| format!("norn.global.cluster_files: {error}"))?);
    }
    Ok(files)
}

/// Returns a fingerprint of each file.
fn looks(config: &GlobalConfig) -> Vec<(PathBuf, Option<FileFingerprint>)> {
    let look = |file: &Path| fingerprint(file);
    files(config).unwrap_or_default().into_iter().map(|file| (file.clone(), look(&file))).collect()
}

/// Reloads changed files until shutdown. An invalid file changes nothing.
pub(crate) async fn follow(
    clusters: Arc<ClusterSet>,
    config: GlobalConfig,
    context: ServiceContext,
) -> Result<(), Infallible> {
    let mut known = looks(&config);
    let shutdown = context.shutdown();
    while shutdown.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        let now = looks(&config);
        if now == known {
            continue;
        }
        known = now;
        match read_all(&config).and_then(|configs| clusters.set(&context, configs)) {
            Ok(()) => info!("clusters reloaded"),
            Err(fault) => warn!(fault, "invalid cluster file; keeping the previous clusters"),
        }
    }
    Ok(())
}
