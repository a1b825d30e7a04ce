//! Queries that take the view of one cluster: they can read only that one, and match series as its rules do.

use api::{AsCluster, QueryAdmission, ReadScope};
use model::LabelSet;

use super::ClusterSet;

/// What such a query reads.
#[derive(Default)]
pub(super) struct ClusterStandpoint {
    /// The names of the clusters; none for all.
    pub(super) clusters: Vec<String>,
    /// The cluster's external labels; none if the query reads others too.
    pub(super) implied_labels: LabelSet,
}

impl ClusterSet {
    /// Returns the external labels that all clusters have which a query may read. A cluster that is away counts like the others, so no outage
    /// changes how a query matches.
    pub(super) fn find_only_labels(&self, scope: &ReadScope) -> Option<LabelSet> {
        if scope.is_own || !self.reads_others() {
            let state = self.own.as_ref()?.state().ok()?;
            return Some(LabelSet::from_pairs(&state.settings().external_labels));
        }
        // The labels of stores are known only from those that answer.
        let names = &scope.clusters;
        if names.is_empty() && !self.thanos.is_empty() || names.iter().any(|name| self.thanos.has(name)) {
            return None;
        }
        let chosen = self.named(self.options(scope.completeness, QueryAdmission::EXEMPT), names);
        let own = chosen.own.iter().filter_map(|own| own.known.as_ref());
        let mut clusters = own.chain(chosen.remotes.iter().flat_map(|remote| &remote.clusters));
        let labels = &clusters.next()?.external;
        clusters.all(|other| other.external == *labels).then(|| LabelSet::from_pairs(labels))
    }

    pub(super) fn standpoint(&self, wanted: &AsCluster) -> ClusterStandpoint {
        let (own, remotes) = self.parties();
        let mut named = Vec::new();
        for remote in &remotes {
            let is_entry = remote.name() == wanted.name;
            named.extend(remote.clusters.iter().filter(|known| is_entry || known.has_name(&wanted.name)));
        }
        let own = own.filter(|own| own.has_name(&wanted.name));
        if own.is_some() && wanted.rule_query.is_some() && self.inherits_global_rules() {
            return ClusterStandpoint::default();
        }
        // Clusters with the same labels hold different times of one, and the last has no end.
        let newest = named.iter().copied().max_by_key(|known| known.until_ms.is_none());
        let other = newest.filter(|newest| named.iter().all(|known| known.external == newest.external));
        let Some(base) = own.as_ref().or(other) else {
            // The name is a source of Thanos, stands for several clusters, or is unknown: as with `clusters`.
            return ClusterStandpoint { clusters: vec![wanted.name.clone()], ..ClusterStandpoint::default() };
        };
        let alone = self.read_by_rule(base, &remotes, None);
        let clusters = self.read_by_rule(base, &remotes, wanted.rule_query.as_deref());
        let implied_labels =
            if clusters == alone { LabelSet::from_pairs(&base.external) } else { LabelSet::default() };
        ClusterStandpoint { clusters, implied_labels }
    }
}
