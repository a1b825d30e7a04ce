//! Rules, alerts and targets of all clusters: the local ones, and those that remote clusters report.
//!
//! A rule file of another cluster is shown as `eu:FILE`, since clients identify groups by file and name.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{
    ActiveTarget, AlertList, Alertmanagers, Completeness, GroupCluster, QueryAdmission, RelabelStep,
    RuleGroups, RulesSource, TargetFilter, Targets, TargetsMetadata, TargetsSource,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::try_join_all;
use model::{ErrorKind, LabelSet, Matcher};
use proto::clusters::{RulesRequest, Scope, TargetsRequest};
use proto::pack::PackableMessage;
use proto::rules::{Group, GroupsResponse};
use proto::scrape::{Target, TargetsResponse};
use selection::ExternalLabels;
use storage::StorageError;

use super::alarms::{FiringAlarms, lists_alarms};
use super::rules::{RulersPort, group_from_wire};
use super::targets::{ScrapersPort, active};
use crate::clusters::{ChosenClusters, ClusterSet};
use crate::fan_out::{ReadKind, check_names};
use crate::sources::remote::{PendingList, RemoteClient};
use crate::sources::{KnownCluster, RemoteQuerier, partial_warning};

/// Lists the Alertmanagers to which a querier without a cluster sends its alarms.
pub(crate) type ListAlertmanagers = dyn Fn() -> Alertmanagers + Send + Sync;

/// The rules of all clusters.
pub(crate) struct AllRules {
    pub(crate) clusters: Arc<ClusterSet>,
    pub(crate) own: RulersPort,
    pub(crate) alarms: Arc<FiringAlarms>,
    pub(crate) alertmanagers: Option<Arc<ListAlertmanagers>>,
}

/// The targets of all clusters.
pub(crate) struct AllTargets {
    pub(crate) clusters: Arc<ClusterSet>,
    pub(crate) own: ScrapersPort,
}

impl ChosenClusters {
    /// Requests a list from each entry, in order. That of a missing entry is empty, and has a warning.
    async fn remote_lists<W: Clone + Send + Sync, M: PackableMessage>(
        &self,
        request: impl Fn(Scope) -> W,
        call: fn(RemoteClient, W) -> PendingList,
    ) -> Result<Vec<(M, Vec<String>)>, StorageError> {
        check_names(self.unknown.as_deref())?;
        let mut calls = Vec::with_capacity(self.remotes.len());
        for remote in &self.remotes {
            calls.push(list_or_warning(remote, request(remote.scope()), call));
        }
        try_join_all(calls).await
    }

    /// Returns the rule groups of remote clusters in wire format, and warnings for missing ones.
    pub(crate) async fn rules(&self, alerts: AlertList) -> Result<(Vec<Group>, Vec<String>), StorageError> {
        let without_alerts = alerts == AlertList::LeftOut;
        let wire = |scope| RulesRequest { scope: Some(scope), without_alerts, alert_limit: alerts.limit() };
        let call = |mut client: RemoteClient, wire| async move { client.rules(wire).await }.boxed();
        let parts = self.remote_lists::<_, GroupsResponse>(wire, call).await?;
        let mut groups: Vec<Group> = Vec::new();
        let mut warnings = self.unserved.excuse(ReadKind::List)?;
        for (remote, (found, missing)) in self.remotes.iter().zip(parts) {
            warnings.extend(missing);
            for mut group in found.groups {
                group.file = format!("{}:{}", remote.name(), group.file);
                // A hub adds its alarms to each response, and may be asked for several of its clusters apart.
                let is_same = |other: &Group| {
                    lists_alarms(other) && other.file == group.file && other.cluster == group.cluster
                };
                let is_repeated = lists_alarms(&group) && groups.iter().any(is_same);
                groups.extend((!is_repeated).then_some(group));
            }
        }
        Ok((groups, warnings))
    }

    /// Returns the cluster that evaluates a group.
    fn cluster_of(&self, group: &Group) -> Option<GroupCluster> {
        let own = self.own.as_ref().and_then(|own| own.known.as_ref());
        if let Some(own) = own.filter(|own| own.uuid == group.cluster) {
            return Some(GroupCluster { is_own: true, ..group_cluster(own, &own.name, group) });
        }
        self.remotes.iter().find_map(|remote| {
            let known = remote.clusters.iter().find(|known| known.uuid == group.cluster)?;
            let name = if remote.clusters.len() == 1 { remote.name() } else { &known.name };
            Some(group_cluster(known, name, group))
        })
    }

    /// Returns the active targets of remote clusters in wire format. Adds their dropped ones, as counts, and warnings for
    /// missing clusters to `targets`.
    pub(crate) async fn targets(&self, targets: &mut Targets) -> Result<Vec<Target>, StorageError> {
        let wire = |scope| TargetsRequest { scope: Some(scope) };
        let call = |mut client: RemoteClient, wire| async move { client.targets(wire).await }.boxed();
        let mut active = Vec::new();
        targets.warnings.extend(self.unserved.excuse(ReadKind::List)?);
        for (found, warnings) in self.remote_lists::<_, TargetsResponse>(wire, call).await? {
            targets.warnings.extend(warnings);
            active.extend(found.active);
            targets.add_unlisted(found.unlisted_dropped);
        }
        Ok(active)
    }
}

/// Names a cluster by the label `cluster`, which its alerts have, or else by `name`.
fn group_cluster(known: &KnownCluster, name: &str, group: &Group) -> GroupCluster {
    GroupCluster {
        name: known.external.get("cluster").map_or(name, String::as_str).to_owned(),
        labels: known.external.clone(),
        is_own: false,
        url: group.external_url.clone(),
    }
}

/// Adds what only a querier knows to the groups of its own cluster: that cluster, and the scope of those that set none.
pub(crate) fn mark_own_groups(groups: &mut [Group], clusters: &ClusterSet) {
    let uuid = clusters.identity().0;
    let reads_all = clusters.inherits_global_rules();
    for group in groups {
        group.cluster.clone_from(&uuid);
        group.has_scope |= reads_all;
    }
}

async fn list_or_warning<W: Clone + Send + Sync, M: PackableMessage>(
    remote: &RemoteQuerier,
    request: W,
    call: fn(RemoteClient, W) -> PendingList,
) -> Result<(M, Vec<String>), StorageError> {
    match remote.list(request, call).await {
        Err(error) if ReadKind::List.excuses(remote.options.completeness, &error) => {
            Ok((M::default(), vec![partial_warning(&error)]))
        }
        response => response,
    }
}

#[async_trait]
impl RulesSource for AllRules {
    async fn groups(&self, alerts: AlertList, clusters: &[String]) -> Result<RuleGroups, StorageError> {
        let view = self
            .clusters
            .named(self.clusters.options(Completeness::Strict, QueryAdmission::EXEMPT), clusters);
        let (mut groups, mut warnings) = match &view.own {
            Some(own) => self.own.reported(&own.view.state, alerts).await,
            None => (Vec::new(), Vec::new()),
        };
        if groups.iter().any(|group| !group.has_scope) && self.clusters.inherits_global_rules() {
            warnings.push(ClusterSet::INHERITED_SCOPE.to_owned());
        }
        // A hub's alarms belong to no cluster, so no choice of clusters hides them.
        if view.own.is_some() || self.clusters.own.is_none() {
            self.alarms.add_to(&mut groups);
        }
        mark_own_groups(&mut groups, &self.clusters);
        let (others, missing) = view.rules(alerts).await?;
        warnings.extend(missing);
        let mut listed = RuleGroups { warnings, ..RuleGroups::default() };
        for group in groups.into_iter().chain(others) {
            let cluster = view.cluster_of(&group);
            if lists_alarms(&group) {
                // They are few, and say nothing without their alerts.
                listed.alarms.push(group_from_wire(group, cluster, AlertList::Listed));
            } else {
                listed.groups.push(group_from_wire(group, cluster, alerts));
            }
        }
        Ok(listed)
    }

    async fn alertmanagers(&self) -> Result<Alertmanagers, StorageError> {
        match &self.alertmanagers {
            Some(list) => Ok(list()),
            None if self.clusters.own.is_none() => Ok(Alertmanagers::default()),
            None => self.own.alertmanagers().await,
        }
    }
}

#[async_trait]
impl TargetsSource for AllTargets {
    async fn targets(&self, filter: &TargetFilter, clusters: &[String]) -> Result<Targets, StorageError> {
        let view = self
            .clusters
            .named(self.clusters.options(Completeness::Strict, QueryAdmission::EXEMPT), clusters);
        let mut targets =
            if view.own.is_some() { self.own.targets(filter, clusters).await? } else { Targets::default() };
        let others = view.targets(&mut targets).await?;
        for target in others {
            targets.active.push(ActiveTarget { is_remote: true, ..active(target)? });
        }
        Ok(targets)
    }

    async fn metadata(
        &self,
        family: &str,
        matchers: &[Matcher],
        limit: Option<usize>,
    ) -> Result<TargetsMetadata, StorageError> {
        if self.clusters.own.is_none() {
            return Ok(TargetsMetadata::default());
        }
        self.own.metadata(family, matchers, limit).await
    }

    async fn relabel_steps(
        &self,
        scrape_pool: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<Vec<RelabelStep>, StorageError> {
        if self.clusters.own.is_none() {
            return Err(StorageError::new(ErrorKind::Unavailable, "no scraper is available"));
        }
        self.own.relabel_steps(scrape_pool, labels).await
    }
}

/// Puts the external labels of a cluster on the alerts of its groups.
pub(crate) fn label_alerts(groups: &mut [Group], external: &ExternalLabels) {
    let alerts = groups.iter_mut().flat_map(|group| &mut group.rules).flat_map(|rule| &mut rule.alerts);
    for alert in alerts {
        // Malformed labels are skipped when alerts are shown.
        if let Ok(labels) = LabelSet::from_bytes(&alert.labels) {
            alert.labels = Bytes::copy_from_slice(external.attach(&labels).as_bytes());
        }
    }
}

/// Puts the external labels of a cluster on its targets.
pub(crate) fn label_targets(targets: &mut [Target], external: &ExternalLabels) {
    for target in targets {
        for (name, value) in external.labels() {
            target.labels.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
}
