//! Rules, alerts and targets of all clusters: the local ones, and those that remote clusters report.
//!
//! A rule file of another cluster is shown as `eu:FILE`, since clients identify groups by file and name.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{
    AlertList, Alertmanagers, Completeness, RelabelStep, RuleGroups, RulesSource, Targets, TargetsMetadata,
    TargetsSource,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt as _;
use model::{LabelSet, Matcher};
use proto::clusters::{RulesRequest, TargetsRequest};
use proto::rules::{Group, GroupsResponse};
use proto::scrape::{Target, TargetsResponse};
use selection::ExternalLabels;
use storage::StorageError;

use super::ClusterSet;
use super::remote::RemoteClient;
use super::view::GlobalView;
use crate::rules::{RulersPort, groups_from_wire};
use crate::targets::{ScrapersPort, active};

/// The rules of all clusters.
pub(crate) struct AllRules {
    pub(crate) clusters: Arc<ClusterSet>,
    pub(crate) own: RulersPort,
}

/// The targets of all clusters.
pub(crate) struct AllTargets {
    pub(crate) clusters: Arc<ClusterSet>,
    pub(crate) own: ScrapersPort,
}

impl GlobalView {
    /// Returns the rule groups of remote clusters in wire format, and warnings for missing ones.
    pub(super) async fn rules(&self, alerts: AlertList) -> Result<(Vec<Group>, Vec<String>), StorageError> {
        let without_alerts = alerts == AlertList::LeftOut;
        let wire = |scope| RulesRequest { scope: Some(scope), without_alerts };
        let call = |mut client: RemoteClient, wire| async move { client.rules(wire).await }.boxed();
        let parts = self.lists(|_| true, wire, call, |found: GroupsResponse| Ok(found.groups)).await?;
        let mut groups = Vec::new();
        let mut warnings = Vec::new();
        for ((remote, _), part) in self.asked(|_| true).zip(parts) {
            warnings.extend(part.warnings);
            groups.extend(part.values.into_iter().map(|group| {
                let file = format!("{}:{}", remote.name(), group.file);
                Group { file, ..group }
            }));
        }
        Ok((groups, warnings))
    }

    /// Returns the active targets of remote clusters in wire format. Adds their dropped ones, as counts, and warnings for
    /// missing clusters to `targets`.
    pub(super) async fn targets(&self, targets: &mut Targets) -> Result<Vec<Target>, StorageError> {
        let wire = |scope| TargetsRequest { scope: Some(scope) };
        let call = |mut client: RemoteClient, wire| async move { client.targets(wire).await }.boxed();
        let mut active = Vec::new();
        for part in self.lists(|_| true, wire, call, |found: TargetsResponse| Ok(vec![found])).await? {
            targets.warnings.extend(part.warnings);
            for found in part.values {
                active.extend(found.active);
                targets.add_unlisted(found.unlisted_dropped);
            }
        }
        Ok(active)
    }
}

#[async_trait]
impl RulesSource for AllRules {
    async fn groups(&self, alerts: AlertList, clusters: &[String]) -> Result<RuleGroups, StorageError> {
        let view = self.clusters.chosen(Completeness::Strict, clusters);
        let (mut groups, mut warnings) =
            if view.own.is_some() { self.own.reported(alerts).await } else { (Vec::new(), Vec::new()) };
        if groups.iter().any(|group| !group.has_scope) && self.clusters.inherits_global_rules() {
            warnings.push(ClusterSet::INHERITED_SCOPE.to_owned());
        }
        let (others, missing) = view.rules(alerts).await?;
        groups.extend(others);
        warnings.extend(missing);
        Ok(RuleGroups { groups: groups_from_wire(groups, alerts), warnings })
    }

    async fn alertmanagers(&self) -> Result<Alertmanagers, StorageError> {
        self.own.alertmanagers().await
    }
}

#[async_trait]
impl TargetsSource for AllTargets {
    async fn targets(&self, clusters: &[String]) -> Result<Targets, StorageError> {
        let view = self.clusters.chosen(Completeness::Strict, clusters);
        let mut targets =
            if view.own.is_some() { self.own.targets(clusters).await? } else { Targets::default() };
        let others = view.targets(&mut targets).await?;
        targets.active.extend(others.into_iter().map(active));
        Ok(targets)
    }

    async fn metadata(
        &self,
        family: &str,
        matchers: &[Matcher],
        limit: Option<usize>,
    ) -> Result<TargetsMetadata, StorageError> {
        self.own.metadata(family, matchers, limit).await
    }

    async fn relabel_steps(
        &self,
        scrape_pool: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<Vec<RelabelStep>, StorageError> {
        self.own.relabel_steps(scrape_pool, labels).await
    }
}

/// Puts the external labels of a cluster on the alerts of its groups.
pub(super) fn label_alerts(groups: &mut [Group], external: &ExternalLabels) {
    let alerts = groups.iter_mut().flat_map(|group| &mut group.rules).flat_map(|rule| &mut rule.alerts);
    for alert in alerts {
        // Malformed labels are skipped when alerts are shown.
        if let Ok(labels) = LabelSet::from_bytes(&alert.labels) {
            alert.labels = Bytes::copy_from_slice(external.attach(&labels).as_bytes());
        }
    }
}

/// Puts the external labels of a cluster on its targets.
pub(super) fn label_targets(targets: &mut [Target], external: &ExternalLabels) {
    for target in targets {
        for (name, value) in external.labels() {
            target.labels.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
}
