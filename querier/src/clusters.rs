//! Queries over many clusters: the local cluster, if there is one, and the configured remote clusters.
//!
//! 1. `files` follows the configuration, and the files that list additional entries. An entry is a cluster, or a querier over
//!    several clusters.
//! 2. Their announcements say which clusters exist, the route to each, and which data each is likely to hold. `own` is what this
//!    querier announces of the local cluster, and `scrapes` whether its samples are complete.
//! 3. `choice` makes the sources of a query from them, `rule_scope` those of a rule, and `as_cluster` those of a query that
//!    takes the view of one cluster. `absent` decides how a rule does without some. `crate::fan_out` reads them.
//! 4. `health` says what is wrong with each entry, for the status, the gauges and the alarms. `dropped` says which series each cluster drops.
//!
//! Invariants: an entry is never silently skipped: it answers, or is reported as missing. No cluster is read over two routes,
//! so nothing is counted twice.

mod absent;
mod as_cluster;
mod choice;
mod dropped;
mod files;
mod health;
mod own;
mod rule_scope;
mod scrapes;

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use api::{Completeness, OtherCluster, QueryAdmission};
use config::norn::{GlobalConfig, RemoteCluster};
use parking_lot::RwLock;
use promql::Engine;
use remote_read::RemoteReads;
use service::ServiceContext;

pub(crate) use self::absent::RuleClusters;
pub(crate) use self::choice::ChosenClusters;
pub use self::files::ClusterList;
pub(crate) use self::own::OwnCluster;
pub(crate) use self::rule_scope::{RulePart, RuleViews};
pub(crate) use self::scrapes::find_scraping;
use crate::local::late;
use crate::metrics::EntryMetrics;
use crate::sources::routes::{choose_routes, drop_answered_assumptions, replace_cut_off};
use crate::sources::same_labels::{apply_since, leave_one};
use crate::sources::thanos_stores::ThanosStores;
use crate::sources::watch::{FollowedEntry, WatchedStatus};
use crate::sources::{KnownCluster, RemoteQuerier, SourceOptions};
use crate::{ClusterConfigError, QuerierError};

/// How queries over many clusters are answered.
#[derive(Clone, Debug, Default)]
pub struct GlobalQueries {
    /// Whether this querier has a cluster of its own.
    pub querier_mode: QuerierMode,
    /// How long a query that allows partial results waits for a cluster. With `None`, it waits while the cluster sends heartbeats.
    pub timeout: Option<Duration>,
}

/// Whether a querier has a cluster of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QuerierMode {
    /// The querier is a member of a cluster.
    #[default]
    Member,
    /// The querier only reads other clusters.
    Tier,
}

/// The limits of a query over many clusters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FanOutLimits {
    /// As [`GlobalQueries::timeout`].
    pub(crate) timeout: Option<Duration>,
    /// The maximum number of series of a selector, in all sources together.
    pub(crate) series_max: usize,
}

/// The clusters that queries read from.
pub(crate) struct ClusterSet {
    /// `None` for a querier without a cluster of its own.
    pub(crate) own: Option<Arc<OwnCluster>>,
    pub(crate) remote_reads: Arc<RemoteReads>,
    thanos: ThanosStores,
    entries: RwLock<Arc<Vec<Arc<FollowedEntry>>>>,
    limits: FanOutLimits,
    engine: Engine,
    pub(crate) metrics: EntryMetrics,
    /// The name that a querier without a cluster has in paths.
    name: String,
}

impl ClusterSet {
    pub(crate) fn new(
        own: Option<Arc<OwnCluster>>,
        remote_reads: Arc<RemoteReads>,
        thanos: ThanosStores,
        limits: FanOutLimits,
        engine: Engine,
        metrics: EntryMetrics,
    ) -> Self {
        Self {
            own,
            remote_reads,
            thanos,
            entries: RwLock::default(),
            limits,
            engine,
            metrics,
            name: format!("{:016x}", RandomState::new().hash_one(std::process::id())),
        }
    }

    /// Replaces the set of remote clusters. Clusters that remain in the set are not disturbed.
    ///
    /// # Errors
    /// A message that names the cluster and the certificate that is invalid. Then nothing changes.
    pub(crate) fn set(
        &self,
        context: &ServiceContext,
        configs: Vec<RemoteCluster>,
    ) -> Result<(), ClusterConfigError> {
        let mut entries = self.entries.write();
        let entry = |config: RemoteCluster| match entries.iter().find(|entry| entry.config == config) {
            Some(known) => Ok(Arc::clone(known)),
            None => FollowedEntry::follow(context, config, &self.metrics),
        };
        let all = configs.into_iter().map(entry).collect::<Result<_, _>>()?;
        *entries = Arc::new(all);
        Ok(())
    }

    fn entries(&self) -> Arc<Vec<Arc<FollowedEntry>>> {
        Arc::clone(&self.entries.read())
    }

    /// Returns the files of clusters that have been empty since the start.
    fn unknown_lists(&self) -> Vec<String> {
        let entries = self.entries();
        entries
            .iter()
            .filter(|entry| entry.is_unknown_list())
            .map(|entry| entry.config.name.clone())
            .collect()
    }

    /// Returns once every entry has answered or failed.
    pub(crate) async fn looked_at(&self) {
        for entry in self.entries().iter() {
            let mut statuses = entry.status();
            // An entry that was taken out of the configuration is not waited for.
            let _ = statuses.wait_for(WatchedStatus::is_looked_at).await;
        }
        self.thanos.looked_at().await;
    }

    /// Returns this querier's name in paths, and its own cluster.
    pub(crate) fn identity(&self) -> (String, Option<KnownCluster>) {
        let own = self.own.as_ref().and_then(|own| own.known());
        (own.as_ref().map_or_else(|| self.name.clone(), |own| own.uuid.clone()), own)
    }

    fn reads_others(&self) -> bool {
        !self.entries.read().is_empty() || !self.thanos.is_empty()
    }

    /// Returns the local cluster's description, and the entries, each with the clusters that are read through it.
    pub(crate) fn parties(&self) -> (Option<KnownCluster>, Vec<RemoteQuerier>) {
        self.parties_for(&Arc::new(self.options(Completeness::Strict, QueryAdmission::EXEMPT)))
    }

    /// Returns the same for one request, by routes that avoid the queriers which it has passed.
    fn parties_for(&self, options: &Arc<SourceOptions>) -> (Option<KnownCluster>, Vec<RemoteQuerier>) {
        let (name, mut own) = self.identity();
        let entries = self.entries();
        let status = |entry: &Arc<FollowedEntry>| entry.status().borrow().clone();
        let statuses: Vec<_> =
            entries.iter().map(|entry| (entry.config.name.as_str(), status(entry))).collect();
        let mut ways = choose_routes(&name, own.as_ref(), &options.path, &statuses);
        let mirror_of: Vec<_> = entries.iter().map(|entry| entry.config.mirror_of.as_deref()).collect();
        leave_one(&mut ways, &statuses, &mirror_of);
        let since: Vec<_> = entries.iter().map(|entry| entry.config.since_ms).collect();
        apply_since(own.as_mut().map(|own| (own, self.thanos.own_since_ms)), &mut ways, &statuses, &since);
        replace_cut_off(&mut ways, &statuses);
        drop_answered_assumptions(own.as_ref(), &mut ways);
        let remote = |((entry, (_, status)), clusters): ((&Arc<FollowedEntry>, _), _)| {
            RemoteQuerier::new(Arc::clone(entry), status, clusters, Arc::clone(options))
        };
        let remotes = entries.iter().zip(statuses).zip(ways).map(remote).collect();
        (own, remotes)
    }

    /// Returns the clusters that a Thanos Querier reads here: only the local cluster, so that two systems may read each other,
    /// or all clusters if there is no local one.
    ///
    /// Thanos trusts the announced start time, so that time allows for late samples. Remote clusters get no start time,
    /// since their out-of-order window is not known.
    pub(crate) fn served(&self) -> Vec<KnownCluster> {
        let Some(own) = &self.own else {
            let others = self.parties().1.into_iter().flat_map(|remote| remote.clusters);
            return others.map(|known| KnownCluster { start_ms: None, ..known }).collect();
        };
        let Ok(state) = own.state() else { return Vec::new() };
        let window_ms = late::window_ms(&state);
        let with_late = |known: KnownCluster| KnownCluster {
            start_ms: known.start_ms.map(|start_ms| start_ms.saturating_sub(window_ms)),
            ..known
        };
        own.known().map(with_late).into_iter().collect()
    }

    /// Returns the names of the Thanos sources that this querier reads as a hub. Callers get nothing of them. A member's sources
    /// are left out, since they usually hold only its past.
    pub(crate) fn unserved_thanos_sources(&self) -> Vec<String> {
        self.thanos.names().filter(|_| self.own.is_none()).cloned().collect()
    }
}

/// Connects to all remote clusters and Thanos stores as a querier does, and returns them once each has answered or failed.
///
/// # Errors
/// A message that names an invalid entry or file.
pub async fn probe_clusters(config: &GlobalConfig) -> Result<Vec<OtherCluster>, QuerierError> {
    let context = ServiceContext::new("probe");
    let _ends_workers = context.shutdown().drop_guard();
    let no_queries = FanOutLimits { timeout: None, series_max: 0 };
    let metrics = EntryMetrics::default();
    let thanos =
        ThanosStores::new(&context, config, Duration::ZERO, &metrics).map_err(QuerierError::Clusters)?;
    let clusters = ClusterSet::new(
        None,
        Arc::default(),
        thanos,
        no_queries,
        Engine::new(promql::EngineConfig::default()),
        metrics,
    );
    files::read_all(config, &[])
        .and_then(|all| clusters.set(&context, all))
        .map_err(QuerierError::Clusters)?;
    clusters.looked_at().await;
    Ok(clusters.others())
}
