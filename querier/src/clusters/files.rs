//! The list of remote clusters: those of the configuration, and of the files that it names. Both may change at any time.
//!
//! An invalid file changes nothing, and raises an alarm. So does an empty one, which a failed generator leaves, and an absent one that is
//! named without a wildcard. At the start there is no earlier list to keep, so such a file becomes an entry that never answers, until it has content.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use alerts::Alarm;
use config::norn::{GlobalConfig, RemoteCluster, parse_clusters};
use parking_lot::Mutex;
use proto::tls::{Dialer, ServerFiles};
use service::ServiceContext;
use service::files::{FollowedFiles, FollowedValue, expand, has_wildcard};
use session::ClusterSession;
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::ClusterSet;
use crate::{ClusterConfigError, QuerierError};

/// How often the files are checked for changes.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a file may be invalid before an alarm is raised: a generator may write it in place.
const ALARM_DELAY: Duration = Duration::from_secs(10);

/// Keeps the remote clusters of a querier in step with its configuration.
pub struct ClusterList {
    clusters: Arc<ClusterSet>,
    context: ServiceContext,
    /// Applies the configuration again when its files change. Locked while the clusters are replaced, so that a changed file cannot
    /// bring back an older configuration.
    files: Mutex<Option<FollowedList>>,
    /// Cancelled once the cluster takes part in queries over many clusters.
    became_global: CancellationToken,
}

/// The files of one configuration.
struct FollowedList {
    files: FollowedValue<()>,
    /// Why their last change was not applied.
    rejection: Arc<Mutex<Option<String>>>,
}

impl ClusterList {
    pub(crate) fn new(clusters: Arc<ClusterSet>, context: ServiceContext) -> Self {
        Self { clusters, context, files: Mutex::default(), became_global: CancellationToken::new() }
    }

    /// Reads the entries, their files and their certificates as a querier does, and calls nobody.
    ///
    /// # Errors
    /// A message that names the invalid entry or file.
    pub fn check(config: &GlobalConfig) -> Result<(), QuerierError> {
        let clusters = read_all(config, &[]).map_err(QuerierError::Clusters)?;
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

    /// Applies the configuration of the start, as [`Self::set`] does, but accepts empty files as unknown lists.
    pub(crate) fn start(&self, config: &GlobalConfig) -> Result<(), QuerierError> {
        let files = list_files(config).map_err(QuerierError::Clusters)?;
        self.follow(config, files.iter().map(|file| file.display().to_string()).collect())?;
        for file in self.clusters.unknown_lists() {
            error!(
                file,
                "a file of clusters is empty or absent, so answers have a warning: list them, or write [] for none"
            );
        }
        Ok(())
    }

    /// Applies `clusters` and `cluster_files`. Clusters that stay are not disturbed.
    ///
    /// # Errors
    /// A message that names the invalid entry or file. Then nothing changes.
    pub fn set(&self, config: &GlobalConfig) -> Result<(), QuerierError> {
        self.follow(config, Vec::new())
    }

    /// Applies a configuration now, and whenever its files change. The files in `unread` may be empty until they have had content.
    fn follow(&self, config: &GlobalConfig, unread: Vec<String>) -> Result<(), QuerierError> {
        let clusters = Arc::clone(&self.clusters);
        let context = self.context.clone();
        let applied = config.clone();
        let unread = Mutex::new(unread);
        let rejection = Arc::<Mutex<Option<String>>>::default();
        let noted = Arc::clone(&rejection);
        let apply = move |files: &mut FollowedFiles| {
            watch_files(&applied, files);
            let mut unread = unread.lock();
            let outcome = read_all(&applied, &unread).and_then(|all| clusters.set(&context, all));
            *unread = clusters.unknown_lists();
            *noted.lock() = outcome.as_ref().err().map(ToString::to_string);
            outcome
        };
        let mut list = self.files.lock();
        let files = FollowedValue::new("list of clusters", apply).map_err(QuerierError::Clusters)?;
        *list = Some(FollowedList { files, rejection });
        if config.listen_address.is_some() || !config.clusters.is_empty() || !config.cluster_files.is_empty()
        {
            self.became_global.cancel();
        }
        Ok(())
    }

    /// Replaces the own cluster's `norn.dropped_series`, of which queries warn.
    pub fn set_dropped_series(&self, list: Arc<drops::DropList>) {
        if let Some(own) = self.clusters.own.as_ref().filter(|own| **own.configured_drops.borrow() != *list) {
            *own.dropped_series.write() = Arc::clone(&list);
            own.configured_drops.send_replace(list);
        }
    }

    /// Sets whether the configuration has scrape jobs or selects monitors, so that the own cluster needs a scraper.
    pub fn set_has_scrape_jobs(&self, has_jobs: bool) {
        self.clusters.own.iter().for_each(|own| own.scrapes.has_jobs.store(has_jobs, Ordering::Relaxed));
    }

    /// Follows the own cluster for what it announces, until shutdown. Its labels are scanned only once another cluster may ask.
    pub(crate) async fn scan_own(self: Arc<Self>) -> Result<(), Infallible> {
        let Some(own) = self.clusters.own.clone() else { return Ok(()) };
        let shutdown = self.context.shutdown();
        let scan = async {
            let nodes = &own.views.get().await.data_nodes;
            let look = async {
                self.became_global.cancelled().await;
                Arc::clone(&own).look(shutdown.clone()).await
            };
            tokio::select! {
                biased;
                result = look => result,
                never = own.probe_shards(&self.became_global) => match never {},
                never = own.scrapes.follow(nodes) => match never {},
            }
        };
        shutdown.run_until_cancelled(Box::pin(scan)).await.unwrap_or(Ok(()))
    }

    /// Reloads changed files until shutdown, and raises an alarm in `session` while one is not in force.
    pub(crate) async fn follow_files(
        self: Arc<Self>,
        session: Arc<ClusterSession>,
    ) -> Result<(), Infallible> {
        let mut alarm = session.alarm_check(Alarm::ConfigurationRejected, ALARM_DELAY);
        let shutdown = self.context.shutdown();
        while shutdown.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            let rejection = self.files.lock().as_ref().and_then(|list| {
                list.files.look();
                list.rejection.lock().clone()
            });
            let empty = self.clusters.unknown_lists().into_iter().next();
            alarm.report(
                rejection.or(empty.map(|file| ClusterConfigError::EmptyFile(file.into()).to_string())),
            );
        }
        Ok(())
    }
}

/// Returns the clusters of the configuration and of its files. An empty file that is among `unread` gives an entry without addresses.
///
/// # Errors
/// The first error, with the name of its file.
pub(super) fn read_all(
    config: &GlobalConfig,
    unread: &[String],
) -> Result<Vec<RemoteCluster>, ClusterConfigError> {
    let mut clusters = config.clusters.clone();
    for file in list_files(config)? {
        let text = match config::read_text(&file) {
            Err(_) if file.try_exists().is_ok_and(|exists| !exists) => String::new(),
            read => read.map_err(|error| ClusterConfigError::UnreadableFile(file.clone(), error))?,
        };
        if text.trim().is_empty() {
            let name = file.display().to_string();
            if !unread.contains(&name) {
                return Err(ClusterConfigError::EmptyFile(file));
            }
            clusters.push(RemoteCluster {
                name,
                addresses: Vec::new(),
                tls: None,
                external_labels: BTreeMap::new(),
                since_ms: None,
                mirror_of: None,
            });
            continue;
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
        if has_wildcard(pattern) {
            files.extend(expand(pattern).map_err(ClusterConfigError::Pattern)?);
        } else {
            files.push(pattern.clone());
        }
    }
    Ok(files)
}

/// Records the files of `cluster_files`, and the folders in which further ones would appear.
fn watch_files(config: &GlobalConfig, files: &mut FollowedFiles) {
    for pattern in &config.cluster_files {
        let fixed = pattern.ancestors().find(|part| !has_wildcard(part)).unwrap_or(pattern);
        // It need not exist yet, and is empty for a relative pattern.
        files.watch(&Path::new(".").join(fixed));
        // Folders come before their files, so that a file which appears meanwhile counts as a change.
        let parts: Vec<&Path> = pattern.ancestors().take_while(|part| has_wildcard(part)).collect();
        for part in parts.into_iter().rev() {
            // Reading the files reports a pattern that cannot be expanded.
            for path in expand(part).unwrap_or_default() {
                files.watch(&path);
            }
        }
    }
}
