//! Queries over many clusters: the local cluster, if there is one, and the configured remote clusters.
//!
//! 1. `watch` follows each entry of the configuration, which is a cluster or a querier over several clusters. Their
//!    announcements (`known`) say which clusters exist, the route to each, and which data each cannot hold. `same_labels`
//!    chooses among clusters that hold the same data.
//! 2. A query's view (`view`) asks the entries that may have matching data and merges their answers. Each entry is asked once
//!    (`remote`), or twice when it is slow to respond (`hedge`).
//! 3. `serve` answers the queriers of other clusters in the same way; `own` is what it announces of the local cluster.
//! 4. `pages` serves the rules and targets of all clusters.
//! 5. `files` watches the files that list additional entries.
//! 6. `rule_scope` chooses the clusters that a rule reads.
//!
//! Invariants: an entry is never silently skipped: it answers, or is reported as missing. No cluster is read over two routes,
//! so nothing is counted twice.

mod files;
mod hedge;
mod known;
mod own;
mod pages;
mod remote;
mod rule_scope;
mod same_labels;
mod serve;
mod usage;
mod view;
mod watch;

use std::collections::BTreeMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::time::Duration;

use api::{Completeness, OtherCluster, Reach, ViewSource};
use config::norn::{GlobalConfig, RemoteCluster};
use model::TimestampMs;
use parking_lot::RwLock;
use promql::Engine;
use remote_read::RemoteReads;
use service::ServiceContext;
use storage::Queryable;

pub(crate) use self::files::{follow, read_all};
pub(crate) use self::known::KnownCluster;
use self::known::ways;
pub(crate) use self::own::OwnCluster;
pub(crate) use self::pages::{AllRules, AllTargets};
use self::remote::RemoteQuerier;
pub(crate) use self::rule_scope::RuleReach;
use self::same_labels::{leave_one, set_times};
pub(crate) use self::serve::ClustersService;
pub(crate) use self::usage::ClusterUsage;
use self::view::GlobalView;
pub(crate) use self::watch::look_up;
use self::watch::{EntryHealth, FollowedEntry};
use crate::thanos_stores::{HeldCluster, ThanosStores};

/// How queries over many clusters are answered.
#[derive(Clone, Debug, Default)]
pub struct GlobalQueries {
    /// The remote clusters, and the address on which other clusters query this one.
    pub config: GlobalConfig,
    /// Whether this querier has a cluster of its own.
    pub standing: ClusterStanding,
    /// How long a query that allows partial results waits for a cluster.
    pub patience: Duration,
}

/// Whether a querier has a cluster of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterStanding {
    /// The querier is a member of a cluster.
    #[default]
    Member,
    /// The querier only reads other clusters.
    Tier,
}

/// The clusters that queries read from.
pub(crate) struct ClusterSet {
    /// `None` for a querier without a cluster of its own.
    pub(crate) own: Option<Arc<OwnCluster>>,
    pub(crate) remote_reads: Arc<RemoteReads>,
    thanos: ThanosStores,
    entries: RwLock<Arc<Vec<Arc<FollowedEntry>>>>,
    patience: Duration,
    engine: Engine,
    /// The name that a querier without a cluster has in paths.
    name: String,
}

impl ClusterSet {
    pub(crate) fn new(
        own: Option<Arc<OwnCluster>>,
        remote_reads: Arc<RemoteReads>,
        thanos: ThanosStores,
        patience: Duration,
        engine: Engine,
    ) -> Self {
        Self {
            own,
            remote_reads,
            thanos,
            entries: RwLock::default(),
            patience,
            engine,
            name: format!("{:016x}", RandomState::new().hash_one(std::process::id())),
        }
    }

    /// Replaces the set of remote clusters. Clusters that remain in the set are not disturbed.
    ///
    /// # Errors
    /// A message that names the cluster and the certificate that is invalid. Then nothing changes.
    pub(crate) fn set(&self, context: &ServiceContext, configs: Vec<RemoteCluster>) -> Result<(), String> {
        let mut entries = self.entries.write();
        let entry = |config: RemoteCluster| match entries.iter().find(|entry| entry.config == config) {
            Some(known) => Ok(Arc::clone(known)),
            None => FollowedEntry::follow(context, config),
        };
        let all = configs.into_iter().map(entry).collect::<Result<_, _>>()?;
        *entries = Arc::new(all);
        Ok(())
    }

    fn entries(&self) -> Arc<Vec<Arc<FollowedEntry>>> {
        Arc::clone(&self.entries.read())
    }

    /// Returns once every entry has answered or failed.
    pub(crate) async fn looked_at(&self) {
        for entry in self.entries().iter() {
            let mut statuses = entry.status();
            // An entry that was taken out of the configuration is not waited for.
            let _ = statuses.wait_for(|status| !matches!(status.health, EntryHealth::Unknown)).await;
        }
        self.thanos.looked_at().await;
    }

    /// Returns this querier's name in paths, and its own cluster.
    fn identity(&self) -> (String, Option<KnownCluster>) {
        let own = self.own.as_ref().and_then(|own| own.known());
        (own.as_ref().map_or_else(|| self.name.clone(), |own| own.uuid.clone()), own)
    }

    /// Returns the entries, each with the clusters that are read through it.
    fn remotes(&self, completeness: Completeness) -> Vec<RemoteQuerier> {
        self.parties(completeness).1
    }

    /// Returns the local cluster's description, and the entries, each with the clusters that are read through it.
    fn parties(&self, completeness: Completeness) -> (Option<KnownCluster>, Vec<RemoteQuerier>) {
        let (name, mut own) = self.identity();
        let entries = self.entries();
        let status = |entry: &Arc<FollowedEntry>| entry.status().borrow().clone();
        let statuses: Vec<_> =
            entries.iter().map(|entry| (entry.config.name.as_str(), status(entry))).collect();
        let mut ways = ways(&name, own.as_ref().map(|own| own.uuid.as_str()), &statuses);
        let mirror_of: Vec<_> = entries.iter().map(|entry| entry.config.mirror_of.as_deref()).collect();
        leave_one(&mut ways, &statuses, &mirror_of);
        let far = ways.iter_mut().zip(entries.iter()).flat_map(|(clusters, entry)| {
            clusters.iter_mut().map(move |known| (known, entry.config.since_ms))
        });
        set_times(own.iter_mut().map(|known| (known, self.thanos.own_since_ms)).chain(far));
        let remote = |((entry, (_, status)), clusters): ((&Arc<FollowedEntry>, _), _)| {
            RemoteQuerier::new(Arc::clone(entry), status, clusters, completeness, self.patience)
        };
        let remotes = entries.iter().zip(statuses).zip(ways).map(remote).collect();
        (own, remotes)
    }

    /// Returns the clusters that a Thanos Querier reads here: only the local cluster, so that two systems may read each other,
    /// or all clusters if there is no local one.
    pub(crate) fn served(&self) -> Vec<KnownCluster> {
        match &self.own {
            Some(own) => own.known().into_iter().collect(),
            None => {
                self.remotes(Completeness::Partial).into_iter().flat_map(|remote| remote.clusters).collect()
            }
        }
    }

    /// Returns the clusters that Norn holds, whether or not Thanos stores also have their data. The past of those that a query
    /// does not name is not read; no names stand for all.
    fn held(&self, names: &[String]) -> Vec<HeldCluster> {
        let (own, remotes) = self.parties(Completeness::Partial);
        let own = own.iter().map(|known| (known, known.name.as_str(), self.thanos.own_since_ms));
        let far = remotes.iter().flat_map(|remote| {
            remote.clusters.iter().map(move |known| (known, remote.name(), remote.since_ms()))
        });
        let mut held: BTreeMap<_, (Option<TimestampMs>, bool)> = BTreeMap::new();
        for (known, entry, since_ms) in own.chain(far) {
            let (earliest, is_named) = held.entry(&known.external).or_insert((since_ms, names.is_empty()));
            *earliest = (*earliest).min(since_ms);
            *is_named |= names.iter().any(|name| name == entry || known.names().any(|known| known == name));
        }
        let held = held.into_iter().map(|(external, (since_ms, is_named))| HeldCluster {
            external: external.clone(),
            since_ms: since_ms.filter(|_| is_named),
        });
        held.collect()
    }

    /// Returns a view of all clusters, or of the local cluster if there is no other.
    fn all(&self, reach: &Reach) -> Arc<dyn Queryable> {
        let Reach { completeness, clusters, .. } = reach;
        match &self.own {
            Some(own) if self.entries.read().is_empty() && clusters.is_empty() => {
                own.views.view(*completeness)
            }
            _ => Arc::new(self.chosen(*completeness, clusters)),
        }
    }

    /// Adds the data of Thanos stores and of `remote_read` to a view of Norn's clusters.
    fn with_other_systems(&self, mut view: Arc<dyn Queryable>, reach: &Reach) -> Arc<dyn Queryable> {
        if !self.thanos.is_empty() {
            view = self.thanos.beside(view, self.held(&reach.clusters), reach);
        }
        match &self.own {
            Some(own) if !self.remote_reads.is_empty() => {
                let state = own.views.fleet.session.state();
                self.remote_reads.beside(
                    view,
                    Arc::new(session::external_labels(&state)),
                    own::start_ms(&state),
                )
            }
            _ => view,
        }
    }

    /// Returns a view of the named clusters, or of all if `names` is empty. A name is that of a configuration entry, or one
    /// of [`KnownCluster::names`].
    fn chosen(&self, completeness: Completeness, names: &[String]) -> GlobalView {
        let mut view = self.global_of(completeness, |_| true);
        if names.is_empty() {
            return view;
        }
        let mut unknown: Vec<String> = names.to_vec();
        let mut is_named = |name: &str| {
            unknown.retain(|wanted| wanted != name);
            names.iter().any(|wanted| wanted == name)
        };
        // Every name is looked at, so that each one that matches is known.
        view.own = view.own.filter(|(_, known)| {
            known.iter().flat_map(KnownCluster::names).filter(|name| is_named(name)).count() > 0
        });
        view.retain(|entry, known| known.names().chain([entry]).filter(|name| is_named(name)).count() > 0);
        view.unknown = unknown.into_iter().find(|name| !self.thanos.has(name));
        view
    }

    /// Returns the remote clusters and the sources of Thanos, for display.
    pub(crate) fn others(&self) -> Vec<OtherCluster> {
        self.remotes(Completeness::Strict)
            .iter()
            .map(RemoteQuerier::shown)
            .chain(self.thanos.shown())
            .collect()
    }

    /// Returns a view of the clusters with these ids, or an error that names one that this querier does not serve.
    fn of(&self, uuids: &[String], completeness: Completeness) -> Result<GlobalView, String> {
        let is_asked = |known: &KnownCluster| uuids.contains(&known.uuid);
        let view = self.global_of(completeness, is_asked);
        let own = view.own.iter().filter_map(|(_, known)| known.as_ref());
        let found: Vec<&KnownCluster> =
            own.chain(view.remotes.iter().flat_map(|remote| &remote.clusters)).collect();
        match uuids.iter().find(|uuid| !found.iter().any(|known| known.uuid == **uuid)) {
            Some(missing) => Err(format!("cluster {missing} is not behind this querier any more")),
            None => Ok(view),
        }
    }

    fn global_of(&self, completeness: Completeness, is_asked: impl Fn(&KnownCluster) -> bool) -> GlobalView {
        let (known, mut remotes) = self.parties(completeness);
        let own = self.own.as_ref().map(|own| (own, known));
        let own = own.filter(|(_, known)| known.as_ref().is_none_or(&is_asked));
        remotes.iter_mut().for_each(|remote| remote.clusters.retain(&is_asked));
        GlobalView {
            unknown: None,
            own: own.map(|(own, known)| (own.views.pinned(completeness), known)),
            remotes: remotes.into_iter().map(Arc::new).collect(),
            engine: self.engine.clone(),
        }
    }
}

impl ViewSource for ClusterSet {
    fn view(&self, completeness: Completeness) -> Arc<dyn Queryable> {
        self.view_of(&completeness.into())
    }

    fn view_of(&self, reach: &Reach) -> Arc<dyn Queryable> {
        if reach.is_own {
            return match &self.own {
                Some(own) => own.views.view(reach.completeness),
                None => self.all(reach),
            };
        }
        self.with_other_systems(self.all(reach), reach)
    }
}
