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
use model::{LabelSet, Matcher};
use proto::rules::Group;
use proto::scrape::Target;
use selection::ExternalLabels;
use storage::StorageError;

use super::ClusterSet;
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

#[async_trait]
impl RulesSource for AllRules {
    async fn groups(&self, alerts: AlertList, clusters: &[String]) -> Result<RuleGroups, StorageError> {
        let view = self.clusters.chosen(Completeness::Strict, clusters);
        let (mut groups, mut warnings) =
            if view.own.is_some() { self.own.reported(alerts).await } else { (Vec::new(), Vec::new()) };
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
        let (others, missing) = view.targets().await?;
        targets.active.extend(others.into_iter().map(active));
        targets.warnings.extend(missing);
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
