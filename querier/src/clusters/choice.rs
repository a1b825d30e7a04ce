//! Chooses the sources of one query.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::{Completeness, FoundDrop, QueryAdmission, QueryContext, ReadScope, ViewSource};
use drops::Overlap;
use model::labels::quote;
use model::{LabelSet, Matcher, TenantScope, TimeRange, TimestampMs};
use storage::Queryable;

use super::{ClusterSet, own};
use crate::fan_out::{FanOut, FanOutOptions, UnservedClusters};
use crate::local::view::ClusterView;
use crate::sources::timeouts::ClusterTimeout;
use crate::sources::{
    HeldCluster, KnownCluster, OriginRole, OwnSource, RemoteQuerier, RemoteReadSource, SeriesOrigin, Source,
    SourceOptions,
};

/// The clusters of Norn that a query reads.
pub(crate) struct ChosenClusters {
    pub(crate) own: Option<OwnSource>,
    /// Each has at least one cluster.
    pub(crate) remotes: Vec<RemoteQuerier>,
    /// A requested name that no cluster has.
    pub(crate) unknown: Option<String>,
    pub(crate) unserved: UnservedClusters,
    /// The warnings that hold whatever is read.
    warnings: Vec<String>,
    /// All known clusters, chosen or not.
    held: Arc<[HeldCluster]>,
    options: Arc<SourceOptions>,
}

impl ChosenClusters {
    /// Returns a view of these clusters, for another querier.
    pub(crate) fn fan_out(self) -> FanOut {
        let (sources, options) = self.into_sources();
        FanOut::new(sources, options)
    }

    fn into_sources(self) -> (Vec<Arc<dyn Source>>, FanOutOptions) {
        let own = self.own.map(|own| Arc::new(own) as Arc<dyn Source>);
        let remotes = self.remotes.into_iter().map(|remote| Arc::new(remote) as Arc<dyn Source>);
        let options = FanOutOptions {
            clusters: self.held,
            series_max: self.options.series_max,
            completeness: self.options.completeness,
            unknown: self.unknown,
            unserved: self.unserved,
            warnings: self.warnings,
            shows_own_values: false,
            further_values: None,
        };
        (own.into_iter().chain(remotes).collect(), options)
    }

    /// Leaves the time before `since` to the stores of Thanos, for all series of a cluster whatever their labels.
    fn begin_at_since(&mut self) {
        let moved = self.held.iter().filter(|held| !held.external.is_empty());
        let moved: BTreeMap<_, _> = moved.filter_map(|held| Some((&held.external, held.since_ms?))).collect();
        let own = self.own.iter_mut().filter_map(|own| own.known.as_mut());
        for known in own.chain(self.remotes.iter_mut().flat_map(|remote| &mut remote.clusters)) {
            known.since_ms = known.since_ms.max(moved.get(&known.external).copied());
        }
    }

    /// Lets the own cluster go on to the present if the one that has taken over from it is not read. Its rules would otherwise see
    /// nothing, and resolve their alerts.
    fn extend_own_times(&mut self) {
        let Some(own) = self.own.as_mut().and_then(|own| own.known.as_mut()) else { return };
        let mut others = self.remotes.iter().flat_map(|remote| &remote.clusters);
        if !others.any(|other| other.external == own.external && other.until_ms.is_none()) {
            own.until_ms = None;
        }
    }

    /// Divides each entry so that the origin and the time range of its series are known: a cluster that shares its external labels
    /// is asked alone. So is one that is absent, or lacks shards or scrapes, which must neither fail nor delay a request about its neighbours.
    fn split_entries(&mut self) {
        let own = self.own.iter().filter_map(|own| own.known.as_ref());
        let mut counts: BTreeMap<&BTreeMap<String, String>, usize> = BTreeMap::new();
        for known in own.chain(self.remotes.iter().flat_map(|remote| &remote.clusters)) {
            *counts.entry(&known.external).or_default() += usize::from(known.ready);
        }
        let mut split = Vec::with_capacity(self.remotes.len());
        for remote in &self.remotes {
            let mut groups: BTreeMap<_, Vec<KnownCluster>> = BTreeMap::new();
            for known in &remote.clusters {
                let alone =
                    (counts[&known.external] > 1 || known.rule_problem().is_some()).then_some(&known.uuid);
                groups.entry((alone, known.since_ms, known.until_ms)).or_default().push(known.clone());
            }
            split.extend(groups.into_values().map(|clusters| remote.with(clusters)));
        }
        self.remotes = split;
    }
}

/// Returns the clusters by their external labels. Each comes with its configured `since`, and whether the query reads it.
fn held<'a>(
    clusters: impl Iterator<Item = (&'a KnownCluster, Option<TimestampMs>, bool)>,
) -> Arc<[HeldCluster]> {
    let mut found: BTreeMap<_, (Option<TimestampMs>, TimestampMs, bool)> = BTreeMap::new();
    for (known, since_ms, is_chosen) in clusters {
        let (earliest, start_ms, is_read) =
            found.entry(&known.external).or_insert((since_ms, TimestampMs::MAX, false));
        *earliest = (*earliest).min(since_ms);
        *start_ms = (*start_ms).min(known.start_ms.unwrap_or(TimestampMs::MAX));
        *is_read |= is_chosen;
    }
    let held = found.into_iter().map(|(external, (since_ms, start_ms, is_read))| HeldCluster {
        external: external.clone(),
        since_ms: since_ms.filter(|_| is_read),
        hidden_before_ms: (is_read && since_ms.is_none()).then_some(start_ms),
    });
    held.collect()
}

impl ClusterSet {
    /// Returns the options of a query that begins at this querier.
    pub(crate) fn options(&self, completeness: Completeness, admission: QueryAdmission) -> SourceOptions {
        let timeout = ClusterTimeout::new(self.limits.timeout, &admission);
        SourceOptions {
            admission,
            completeness,
            series_max: self.limits.series_max,
            versions: HashMap::new(),
            path: vec![self.identity().0],
            timeout,
        }
    }

    /// Returns the clusters for which a condition holds, given the name of their entry.
    fn choose(
        &self,
        options: SourceOptions,
        mut is_chosen: impl FnMut(&str, &KnownCluster) -> bool,
    ) -> ChosenClusters {
        let options = Arc::new(options);
        let (known, mut remotes) = self.parties_for(&options);
        let is_own_chosen = known.as_ref().is_none_or(|known| is_chosen(&known.name, known));
        let mut all: Vec<_> =
            known.iter().map(|known| (known, self.thanos.own_since_ms, is_own_chosen)).collect();
        let mut uuids = BTreeSet::new();
        for remote in &remotes {
            for known in &remote.clusters {
                let is_read = is_chosen(remote.name(), known);
                uuids.extend(is_read.then(|| known.uuid.clone()));
                all.push((known, remote.since_ms(), is_read));
            }
        }
        let held = held(all.into_iter());
        for remote in &mut remotes {
            remote.clusters.retain(|known| uuids.contains(&known.uuid));
        }
        let views = self.own.as_ref().filter(|_| is_own_chosen).map(|own| own.views.try_get());
        let own = views.and_then(Result::ok).map(|views| OwnSource {
            view: ClusterView {
                series_max: options.series_max,
                ..views.pin_view(options.completeness, options.admission.clone())
            },
            engine: self
                .engine
                .clone()
                .with_external_names(known.iter().flat_map(|known| known.external.keys().cloned()).collect()),
            known,
        });
        let unserved = UnservedClusters {
            names: Vec::new(),
            own: views.and_then(Result::err),
            completeness: options.completeness,
        };
        let mut chosen =
            ChosenClusters { own, remotes, unknown: None, unserved, warnings: Vec::new(), held, options };
        chosen.extend_own_times();
        chosen.split_entries();
        chosen
    }

    /// Returns the named clusters, or all if `names` is empty. A name is that of a configuration entry, or one of
    /// [`KnownCluster::names`].
    pub(crate) fn named(&self, options: SourceOptions, names: &[String]) -> ChosenClusters {
        let mut unknown: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let wanted = unknown.clone();
        let entries = self.entries();
        let mut nearest = Vec::new();
        for entry in entries.iter().filter(|entry| wanted.contains(entry.config.name.as_str())) {
            let clusters = entry.status().borrow().list_nearest();
            nearest.extend(clusters.into_iter().map(|known| (entry.config.name.as_str(), known)));
        }
        let mut chosen = self.choose(options, |entry, known| {
            let mut is_named = wanted.is_empty();
            let other_routes =
                nearest.iter().filter(|(_, near)| near.describes(known)).map(|(name, _)| *name);
            for name in known.names().chain([entry]).chain(other_routes) {
                unknown.remove(name);
                is_named |= wanted.contains(name);
            }
            is_named
        });
        // A cluster that is not bootstrapped has no name.
        chosen.own.take_if(|own| own.known.is_none() && !names.is_empty());
        chosen.unknown = unknown.into_iter().find(|name| !self.thanos.has(name)).map(str::to_owned);
        chosen
    }

    /// Adds the entries that may continue one of the chosen remote clusters, so that the response says that they are missing. They
    /// may as well continue another, so they fail only a caller that cannot pass on a warning.
    fn add_unknown_successors(&self, chosen: &mut ChosenClusters) {
        if chosen.remotes.is_empty() {
            return;
        }
        let mut options = SourceOptions::clone(&chosen.options);
        if options.completeness == Completeness::Strict {
            options.completeness = Completeness::Partial;
        }
        let (_, remotes) = self.parties_for(&Arc::new(options));
        for remote in &remotes {
            for known in remote.clusters.iter().filter(|known| known.is_unknown_successor()) {
                let is_chosen =
                    chosen.remotes.iter().flat_map(|one| &one.clusters).any(|one| one.uuid == known.uuid);
                if !is_chosen {
                    chosen.remotes.push(remote.with(vec![known.clone()]));
                }
            }
        }
    }

    /// Returns the clusters with these ids. `names` says by id what to call those that this querier does not serve.
    pub(crate) fn with_uuids(
        &self,
        uuids: &[String],
        names: &HashMap<String, String>,
        options: SourceOptions,
    ) -> ChosenClusters {
        let mut missing: BTreeSet<&str> = uuids.iter().map(String::as_str).collect();
        let mut chosen = self.choose(options, |_, known| missing.remove(known.uuid.as_str()));
        chosen.unserved.names =
            missing.into_iter().map(|uuid| names.get(uuid).map_or(uuid, String::as_str).to_owned()).collect();
        chosen.warnings =
            self.warn_of_unread_stores(|entry| chosen.remotes.iter().any(|remote| remote.name() == entry));
        chosen
    }

    /// Returns a warning for each source of Thanos that a chosen entry reads for itself, and this querier does not.
    fn warn_of_unread_stores(&self, is_chosen: impl Fn(&str) -> bool) -> Vec<String> {
        let mut warnings = Vec::new();
        for entry in self.entries().iter().filter(|entry| is_chosen(&entry.config.name)) {
            let sources = Arc::clone(&entry.status().borrow().thanos_sources);
            warnings.extend(sources.iter().filter(|source| !self.thanos.has(source)).map(|source| {
                format!(
                    "cluster {}: it does not pass on its Thanos source {}: give the querier that reads it a source of that name in norn.global.thanos",
                    quote(&entry.config.name),
                    quote(source)
                )
            }));
        }
        warnings
    }

    /// Returns the values that clusters have announced for their own series, and those of the labels of Thanos stores.
    fn list_further_values(&self) -> BTreeSet<String> {
        let (_, own) = self.identity();
        let announced: Vec<Arc<Vec<KnownCluster>>> =
            self.entries().iter().filter_map(|entry| entry.status().borrow().clusters.clone()).collect();
        let mut values = BTreeSet::new();
        for known in own.iter().chain(announced.iter().flat_map(|clusters| clusters.iter())) {
            values.extend(known.own_values.values().flatten().flatten().cloned());
        }
        for labels in self.thanos.labels().into_iter().filter_map(|(_, labels)| labels) {
            values.extend(labels.iter().map(|(_, value)| value.to_owned()));
        }
        values
    }

    /// Returns a view of clusters of Norn together with the stores of Thanos and the servers of `remote_read`.
    pub(super) fn with_other_systems(
        &self,
        mut chosen: ChosenClusters,
        scope: &ReadScope,
        admission: QueryAdmission,
    ) -> Arc<dyn Queryable> {
        let mut others: Vec<Arc<dyn Source>> = Vec::new();
        if !self.thanos.is_empty() {
            chosen.begin_at_since();
            others.push(Arc::new(self.thanos.queried(Arc::clone(&chosen.held), scope, admission.clone())));
        }
        if let Some(OwnSource { view, .. }) = chosen.own.as_ref().filter(|_| !self.remote_reads.is_empty()) {
            let external = session::external_labels(&view.state);
            let origin = SeriesOrigin::new(external.labels(), TimeRange::ALL, OriginRole::Supplement);
            let servers = self.remote_reads.servers(Arc::new(external), own::start_ms(&view.state));
            others.push(Arc::new(RemoteReadSource { servers, origin, admission }));
        }
        let (mut sources, mut options) = chosen.into_sources();
        sources.extend(others);
        options.warnings = self.warn_of_unread_stores(|entry| {
            scope.clusters.is_empty() || scope.clusters.iter().any(|name| name == entry)
        });
        options.shows_own_values = matches!(scope.caller.readable(), TenantScope::All);
        options.further_values = Some(self.list_further_values());
        Arc::new(FanOut::new(sources, options))
    }
}

impl ViewSource for ClusterSet {
    fn view(&self, context: &QueryContext) -> Arc<dyn Queryable> {
        let mut scope = context.read_scope().clone();
        if let Some(wanted) = &scope.as_cluster {
            scope.clusters = self.standpoint(wanted).clusters;
        }
        let is_alone = !self.reads_others() && self.remote_reads.is_empty() && scope.clusters.is_empty();
        if let Some(own) = &self.own
            && (scope.is_own || is_alone)
            && let Ok(views) = own.views.try_get()
        {
            return Arc::new(views.pin_view(scope.completeness, context.admission()));
        }
        let mut chosen = self.named(self.options(scope.completeness, context.admission()), &scope.clusters);
        if scope.is_own {
            return Arc::new(chosen.fan_out());
        }
        if !scope.clusters.is_empty() {
            self.add_unknown_successors(&mut chosen);
        }
        self.with_other_systems(chosen, &scope, context.admission())
    }

    fn implied_labels(&self, scope: &ReadScope) -> LabelSet {
        match &scope.as_cluster {
            Some(wanted) => self.standpoint(wanted).implied_labels,
            None => self.find_only_labels(scope).unwrap_or_default(),
        }
    }

    fn find_drops(&self, scope: &ReadScope, selector: &[Matcher], least: Overlap) -> Vec<FoundDrop> {
        let mut found = self.find_drops_in(selector, least, || scope.clusters.clone());
        found.retain(|drop| !scope.is_own || drop.cluster.is_none() || self.own.is_none());
        found
    }

    fn absence_warnings(&self) -> Vec<String> {
        let options = self.options(Completeness::Partial, QueryAdmission::EXEMPT);
        self.named(options, &[]).fan_out().absence_warnings()
    }

    fn external_names(&self) -> Vec<String> {
        let mut names = BTreeSet::new();
        if let Some(own) = &self.own
            && let Ok(state) = own.state()
        {
            names.extend(state.settings().external_labels.keys().cloned());
        }
        for entry in self.entries().iter() {
            let clusters = entry.status().borrow().clusters.clone().unwrap_or_default();
            names.extend(clusters.iter().flat_map(|known| known.external.keys().cloned()));
        }
        names.into_iter().collect()
    }

    fn reads_other_systems(&self) -> bool {
        !self.thanos.is_empty() || !self.remote_reads.is_empty()
    }
}
