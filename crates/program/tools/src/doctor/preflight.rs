//! What the chart's preflight asks about the release that is about to be applied: whether it stops ingesters, and whether its pods find room.
//!
//! The chart describes that release in environment variables, because the image of another release ignores those that it does not know.
//! The doctor compares it with the installed one, because Argo CD renders the chart without asking the cluster.

use std::collections::BTreeMap;

use discovery::kubernetes::{InstalledPod, InventoryError, REVISION_LABEL};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use server::fatal::FatalError;

use super::rollout::Rollout;
use super::room::{self, PlannedPod};
use super::scaling::PlannedSet;
use super::{Finding, kubernetes, replicas};
use crate::cli::DoctorFlags;

/// The annotation in which the chart notes [`PlannedIngesters::template_hash`].
const TEMPLATE_ANNOTATION: &str = "norn/pod-template";
const COMPONENT_LABEL: &str = "app.kubernetes.io/component";

/// What the environment says about the coming release. Outside the chart it says nothing.
pub(super) struct PlannedRelease {
    ingesters: Option<PlannedIngesters>,
    pods: Vec<PlannedPod>,
    selector: Option<PodSelector>,
}

/// The StatefulSet of the ingesters.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PlannedIngesters {
    namespace: String,
    name: String,
    template_hash: String,
    replicas: u32,
}

/// What tells the pods of the release from others.
#[derive(Deserialize)]
struct PodSelector {
    namespace: String,
    labels: BTreeMap<String, String>,
}

impl PlannedRelease {
    pub(super) fn from_environment() -> Result<Self, FatalError> {
        Ok(Self {
            ingesters: read_variable("NORN_PLANNED_INGESTERS")?,
            pods: read_variable("NORN_PLANNED_PODS")?.unwrap_or_default(),
            selector: read_variable("NORN_POD_SELECTOR")?,
        })
    }

    /// Returns how many ingesters the release has, if it says so.
    pub(super) fn count_ingesters(&self) -> Option<usize> {
        self.ingesters.as_ref().map(|planned| planned.replicas as usize)
    }

    /// Runs the check `replicas`. It refuses a rollout that could stop a shard, although the chart's flags make failures warnings.
    pub(super) async fn check_replicas(
        &self,
        flags: &DoctorFlags,
        norn: &config::NornConfig,
    ) -> Vec<Finding> {
        let Some(planned) = &self.ingesters else {
            return Box::pin(replicas::check(flags, norn, None)).await;
        };
        let mut findings = Vec::new();
        let mut rollout = Rollout::new(PlannedSet { name: &planned.name, replicas: planned.replicas });
        match read_in_time(flags, Box::pin(planned.compare(flags, &mut rollout))).await {
            Ok(others) => findings
                .extend(self.selector.as_ref().and_then(|own| own.check_renaming(&others, &planned.name))),
            Err(error) => findings.push(Finding::warning(
                format!("cannot read the StatefulSet {} or its pods: {error}", planned.name),
                "assuming that this upgrade restarts ingesters",
            )),
        }
        if !rollout.stops_pods() {
            findings.push(Finding::Passed("this upgrade restarts no ingester".to_owned()));
        }
        findings.extend(Box::pin(replicas::check(flags, norn, Some(&rollout))).await);
        findings
    }

    /// Finds the pods that no node has room for. An installation may be sound without the right to look, so that only warns.
    pub(super) async fn check_sizes(&self, flags: &DoctorFlags) -> Vec<Finding> {
        if self.pods.is_empty() {
            return Vec::new();
        }
        read_in_time(flags, Box::pin(self.compare_sizes(flags))).await.unwrap_or_else(|error| {
            vec![Finding::Warning(format!("the room on the nodes is not checked: {error}"))]
        })
    }

    async fn compare_sizes(&self, flags: &DoctorFlags) -> Result<Vec<Finding>, InventoryError> {
        let inventory = kubernetes::connect(flags).await?;
        let nodes = inventory.nodes().await?;
        let mut findings = room::check_largest_node(&self.pods, &nodes);
        let Some(selector) = &self.selector else { return Ok(findings) };
        let mut own = inventory.pods(Some(&selector.namespace)).await?;
        own.retain(|pod| room::has_labels(&pod.labels, &selector.labels));
        // A list of all pods is large, and most upgrades do not need it.
        if room::has_growth(&self.pods, &own) {
            findings.extend(room::check_growth(&self.pods, &own, &nodes, &inventory.pods(None).await?));
        }
        Ok(findings)
    }
}

impl PlannedIngesters {
    /// Fills in what Kubernetes knows of the installed set. Returns the namespace's other pods.
    async fn compare(
        &self,
        flags: &DoctorFlags,
        rollout: &mut Rollout<'_>,
    ) -> Result<Vec<InstalledPod>, InventoryError> {
        let inventory = kubernetes::connect(flags).await?;
        // Pods outlive a set that was deleted to change its volumes, so they are read without one too.
        let installed = inventory.stateful_set(&self.namespace, &self.name).await?;
        if let Some(installed) = &installed {
            rollout.replaces_pods = !self.is_template_of(&installed.annotations);
            rollout.removes_pods = self.replicas < installed.replicas;
        }
        let mut pods = inventory.pods(Some(&self.namespace)).await?;
        let ready = pods.iter().filter(|pod| pod.is_ready);
        rollout.ready = ready.filter_map(|pod| rollout.set.find_ordinal(&pod.name)).collect();
        if let Some(set) = installed.filter(|set| set.current_revision != set.update_revision)
            && let Some(before) =
                inventory.revision_annotations(&self.namespace, &set.current_revision).await?
            && self.is_template_of(&before)
        {
            let changed =
                pods.iter().filter(|pod| pod.labels.get(REVISION_LABEL) == Some(&set.update_revision));
            rollout.reverted = changed.filter_map(|pod| rollout.set.find_ordinal(&pod.name)).collect();
        }
        pods.retain(|pod| rollout.set.find_ordinal(&pod.name).is_none());
        Ok(pods)
    }

    fn is_template_of(&self, annotations: &BTreeMap<String, String>) -> bool {
        annotations.get(TEMPLATE_ANNOTATION) == Some(&self.template_hash)
    }
}

impl PodSelector {
    /// Refuses a set under a new name beside the release's ingesters. Only Helm sees that a very long name is in use, and keeps it.
    fn check_renaming(&self, others: &[InstalledPod], set: &str) -> Option<Finding> {
        let is_ingester = |pod: &&InstalledPod| {
            room::has_labels(&pod.labels, &self.labels)
                && pod.labels.contains_key(REVISION_LABEL)
                && pod.labels.get(COMPONENT_LABEL).is_some_and(|component| component == "ingester")
        };
        let pod = others.iter().find(is_ingester)?;
        let cause = format!("this upgrade would create the empty set {set} beside the ingester {}", pod.name);
        Some(Finding::refusal(
            cause,
            "keep the release's names, and upgrade it with Helm, which keeps a long name",
        ))
    }
}

/// Leaves the rest of a check its share of the time.
async fn read_in_time<T>(
    flags: &DoctorFlags,
    reading: impl Future<Output = Result<T, InventoryError>>,
) -> Result<T, InventoryError> {
    let read = tokio::time::timeout(flags.timeout / 3, reading).await;
    read.unwrap_or_else(|_| Err(InventoryError::Unavailable("no answer in time".to_owned())))
}

fn read_variable<T: DeserializeOwned>(name: &str) -> Result<Option<T>, FatalError> {
    let parsed = std::env::var(name).ok().map(|text| serde_json::from_str(&text)).transpose();
    parsed.map_err(|error| FatalError::usage(format!("{name}: {error}")))
}
