//! Runs the discovery of a job once, and reports the result of relabelling.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use discovery::kubernetes::KubernetesClusters;
use discovery::{DiscoverySet, FoundTargets, ScrapeConfig, TargetGroup};
use model::LabelSetBuilder;
use scrape::{RelabelResult, relabel};

use crate::target::{ScrapeJob, ScrapeTarget, TargetOrigin, label_map};
use crate::target_list::populate::{PopulatedTarget, before_relabeling, populate_group};

/// A discovered target and the result of relabelling.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckedTarget {
    /// Labels before relabelling.
    pub discovered: BTreeMap<String, String>,
    /// Labels after relabelling, without `__` labels; empty if the target is dropped.
    pub labels: BTreeMap<String, String>,
    /// Why the target is invalid.
    pub error: Option<String>,
}

/// Returns all discovered targets of a job, without duplicates, and how many discoveries failed or did not respond within
/// `timeout`.
pub async fn check_discovery(config: ScrapeConfig, timeout: Duration) -> (Vec<CheckedTarget>, usize) {
    let mut discoveries = DiscoverySet::new(KubernetesClusters::default());
    discoveries.follow(&config.discoveries);
    let all_answered = async {
        while config.discoveries.iter().any(|one| matches!(discoveries.found(one), FoundTargets::Waiting)) {
            discoveries.changed().await;
        }
    };
    let _ = tokio::time::timeout(timeout, all_answered).await;
    let mut groups: Vec<Arc<TargetGroup>> =
        config.static_configs.iter().map(|group| Arc::new(TargetGroup::from(group))).collect();
    let mut failed = 0;
    for discovery in &config.discoveries {
        match discoveries.found(discovery) {
            FoundTargets::Groups(found) => {
                groups.extend(found.iter().cloned());
                failed += usize::from(discoveries.health(discovery).failure.is_some());
            }
            FoundTargets::Waiting => failed += 1,
        }
    }
    let job = ScrapeJob::new(&Arc::new(config));
    let mut checked: Vec<CheckedTarget> = Vec::new();
    for group in groups {
        for (index, made) in populate_group(&job, &group).into_iter().enumerate() {
            let mut all = before_relabeling(&job.config, &TargetOrigin { group: group.clone(), index });
            let discovered = all.build();
            let (labels, error) = match made {
                PopulatedTarget::Target(target) => (relabeled(&target, &mut all), None),
                PopulatedTarget::Dropped(_) => (BTreeMap::new(), None),
                PopulatedTarget::Faulty(reason) => (BTreeMap::new(), Some(reason)),
            };
            let one = CheckedTarget { discovered: label_map(&discovered), labels, error };
            if !checked.contains(&one) {
                checked.push(one);
            }
        }
    }
    (checked, failed)
}

/// Returns a target's labels after relabeling, as `promtool` shows them.
fn relabeled(target: &ScrapeTarget, all: &mut LabelSetBuilder) -> BTreeMap<String, String> {
    if relabel(all, &target.job.relabel) == RelabelResult::Drop {
        return BTreeMap::new();
    }
    all.set("instance", target.labels.get("instance"));
    label_map(&all.build().filtered(|name| !name.starts_with("__meta_")))
}
