//! The list of remote clusters: those of the configuration, and of the files that it names. Both may change at any time.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use config::norn::{GlobalConfig, RemoteCluster, parse_clusters};
use parking_lot::Mutex;
use proto::tls::{Dialer, ServerFiles};
use service::ServiceContext;
use service::files::{FollowedFiles, FollowedValue, expand};
use tokio::sync::Notify;

use super::ClusterSet;
use crate::{ClusterConfigError, QuerierError};

/// How often the files are checked for changes.
const INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the remote clusters of a querier in step with its configuration.
pub struct ClusterList {
    clusters: Arc<ClusterSet>,
    context: ServiceContext,
    /// Applies the configuration again when its files change. Locked while the clusters are replaced, so that a changed file cannot
    /// bring back an older configuration.
    files: Mutex<Option<FollowedValue<()>>>,
    became_global: Notify,
}

impl ClusterList {
    pub(crate) fn new(clusters: Arc<ClusterSet>, context: ServiceContext) -> Self {
        Self { clusters, context, files: Mutex::default(), became_global: Notify::new() }
    }

    /// Reads the entries, their files and their certificates as a querier does, and calls nobody.
    ///
    /// # Errors
    /// A message that names the invalid entry or file.
    pub fn check(config: &GlobalConfig) -> Result<(), QuerierError> {
        let clusters = read_all(config).map_err(QuerierError::Clusters)?;
        let clusters = clusters.iter().map(|cluster| ("clusters", &cluster.name, &cluster.tls));
        let stores = config.thanos.iter().map(|source| ("thanos", &source.name, &source.tls));
        for (key, name, tls) in clusters.chain(stores) {
            let Some(tls) = tls else { continue };
            let files = ServerFiles {
                authorities: tls.authorities_file.clone(),
                identity: tls.identity_files.clone(),
                name: tls.server_name.clone(),
            };
            if let Err(error) = Dialer::open(files) {
                let location = format!("norn.global.{key}: {name}");
                return Err(QuerierError::Clusters(ClusterConfigError::Tls(location, error)));
            }
        }
        Ok(())
    }

    /// Applies `clusters` and `cluster_files`. Clusters that stay are not disturbed.
    ///
    /// # Errors
    /// A message that names the invalid entry or file. Then nothing changes.
    pub fn set(&self, config: &GlobalConfig) -> Result<(), QuerierError> {
        let clusters = Arc::clone(&self.clusters);
        let context = self.context.clone();
        let applied = config.clone();
        let apply = move |files: &mut FollowedFiles| {
            watch_files(&applied, files);
            clusters.set(&context, read_all(&applied)?)
        };
        let mut files = self.files.lock();
        *files = Some(FollowedValue::new("list of clusters", apply).map_err(QuerierError::Clusters)?);
        if config.listen_address.is_some() || !config.clusters.is_empty() || !config.cluster_files.is_empty()
        {
            self.became_global.notify_one();
        }
        Ok(())
    }

    /// Scans the own cluster for what it announces, from when it takes part in queries over many clusters until shutdown.
    pub(crate) async fn scan_own(self: Arc<Self>) -> Result<(), Infallible> {
        let Some(own) = self.clusters.own.clone() else { return Ok(()) };
        let shutdown = self.context.shutdown();
        let scan = async {
            self.became_global.notified().await;
            tokio::select! {
                biased;
                result = Arc::clone(&own).look(shutdown.clone()) => result,
                never = own.probe_shards() => match never {},
            }
        };
        shutdown.run_until_cancelled(Box::pin(scan)).await.unwrap_or(Ok(()))
    }

    /// Reloads changed files until shutdown. An invalid file changes nothing, and counts in `norn_files_rejected`.
    pub(crate) async fn follow_files(self: Arc<Self>) -> Result<(), Infallible> {
        let shutdown = self.context.shutdown();
        while shutdown.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            if let Some(files) = &*self.files.lock() {
                files.look();
            }
        }
        Ok(())
    }
}

/// Returns the clusters of the configuration and of its files.
///
/// # Errors
/// The first error, with the name of its file.
pub(super) fn read_all(config: &GlobalConfig) -> Result<Vec<RemoteCluster>, ClusterConfigError> {
    let mut clusters = config.clusters.clone();
    for file in list_files(config)? {
        let text = config::read_text(&file)
            .map_err(|error| ClusterConfigError::UnreadableFile(file.clone(), error))?;
        if text.trim().is_empty() {
            return Err(ClusterConfigError::EmptyFile(file));
        }
        let base_dir = file.parent().unwrap_or(Path::new("."));
        let entries = parse_clusters(&text, base_dir)
            .map_err(|error| ClusterConfigError::InvalidFile(file.clone(), error))?;
        for cluster in entries {
            if clusters.iter().any(|known| known.name == cluster.name) {
                return Err(ClusterConfigError::DuplicateName(file, cluster.name));
            }
            clusters.push(cluster);
        }
    }
    check_mirrors(&clusters)?;
    Ok(clusters)
}

fn check_mirrors(clusters: &[RemoteCluster]) -> Result<(), ClusterConfigError> {
    for cluster in clusters {
        let Some(mirrored) = &cluster.mirror_of else { continue };
        match clusters.iter().find(|other| other.name == *mirrored) {
            Some(other) if other.name != cluster.name && other.mirror_of.is_none() => {}
            Some(_) => {
                return Err(ClusterConfigError::MirrorOfMirror(cluster.name.clone(), mirrored.clone()));
            }
            None => return Err(ClusterConfigError::MirrorOfUnknown(cluster.name.clone(), mirrored.clone())),
        }
    }
    Ok(())
}

fn list_files(config: &GlobalConfig) -> Result<Vec<PathBuf>, ClusterConfigError> {
    let mut files = Vec::new();
    for pattern in &config.cluster_files {
        files.extend(expand(pattern).map_err(ClusterConfigError::Pattern)?);
    }
    Ok(files)
}

/// Records the files of `cluster_files`, and the folders in which further ones would appear.
fn watch_files(config: &GlobalConfig, files: &mut FollowedFiles) {
    let has_wildcard = |part: &&Path| part.to_string_lossy().contains(['*', '?', '[', '\\']);
    for pattern in &config.cluster_files {
        let fixed = pattern.ancestors().find(|part| !has_wildcard(part)).unwrap_or(pattern);
        // It need not exist yet, and is empty for a relative pattern.
        files.watch(&Path::new(".").join(fixed));
        // Folders come before their files, so that a file which appears meanwhile counts as a change.
        let parts: Vec<&Path> = pattern.ancestors().take_while(has_wildcard).collect();
        for part in parts.into_iter().rev() {
            // Reading the files reports a pattern that cannot be expanded.
            for path in expand(part).unwrap_or_default() {
                files.watch(&path);
            }
        }
    }
}
