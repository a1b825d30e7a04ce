//! What the chart's preflight asks about the release that is about to be applied: whether it stops ingesters, and whether its pods fit a node.
//!
//! The chart describes that release in environment variables, because the image of another release ignores those that it does not know.
//! The doctor compares it with the installed one, because Argo CD renders the chart without asking the cluster.

use discovery::kubernetes::{InstalledSet, InventoryError};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use server::fatal::FatalError;

use super::scaling::PlannedSet;
use super::{Finding, kubernetes, replicas};
use crate::cli::DoctorFlags;

/// The annotation in which the chart notes [`PlannedIngesters::template_hash`].
const TEMPLATE_ANNOTATION: &str = "norn/pod-template";
const GIB: f64 = (1u64 << 30) as f64;

/// What the environment says about the coming release. Outside the chart it says nothing.
pub(super) struct PlannedRelease {
    ingesters: Option<PlannedIngesters>,
    pods: Vec<PlannedPod>,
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

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PlannedPod {
    component: String,
    memory_bytes: u64,
}

impl PlannedRelease {
    pub(super) fn from_environment() -> Result<Self, FatalError> {
        Ok(Self {
            ingesters: read_variable("NORN_PLANNED_INGESTERS")?,
            pods: read_variable("NORN_PLANNED_PODS")?.unwrap_or_default(),
        })
    }

    /// Returns how many ingesters the release has, if it says so.
    pub(super) fn count_ingesters(&self) -> Option<usize> {
        self.ingesters.as_ref().map(|planned| planned.replicas as usize)
    }

    /// Runs the check `replicas`. If the release may stop an ingester, its failures stand although the chart's flags make them warnings.
    pub(super) async fn check_replicas(
        &self,
        flags: &DoctorFlags,
        norn: &config::NornConfig,
    ) -> Vec<Finding> {
        let Some(planned) = &self.ingesters else {
            return Box::pin(replicas::check(flags, norn, None)).await;
        };
        let set = Some(PlannedSet { name: &planned.name, replicas: planned.replicas });
        let mut findings = Vec::new();
        // The check of replicas needs its share of the time.
        let installed =
            tokio::time::timeout(flags.timeout / 3, Box::pin(planned.read_installed(flags))).await;
        match installed.unwrap_or_else(|_| Err(InventoryError::Unavailable("no answer in time".to_owned()))) {
            Ok(Some(installed)) if planned.keeps_pods_of(&installed) => {
                findings.push(Finding::Passed("this upgrade restarts no ingester".to_owned()));
                findings.extend(Box::pin(replicas::check(flags, norn, set)).await);
                return findings;
            }
            Ok(_) => {}
            Err(error) => findings.push(Finding::warning(
                format!("cannot read the StatefulSet {}: {error}", planned.name),
                "assuming that this upgrade restarts ingesters",
            )),
        }
        let strict = DoctorFlags { is_before_restart: true, ..flags.clone() };
        findings.extend(Box::pin(replicas::check(&strict, norn, set)).await.into_iter().map(|finding| {
            match finding {
                Finding::Failure(text) => Finding::Refusal(text),
                other => other,
            }
        }));
        findings
    }

    /// Warns of pods that no node has room for.
    pub(super) async fn check_sizes(&self, flags: &DoctorFlags) -> Result<Vec<Finding>, InventoryError> {
        if self.pods.is_empty() {
            return Ok(Vec::new());
        }
        let Some(node_bytes) = kubernetes::connect(flags).await?.largest_node_bytes().await? else {
            return Ok(Vec::new());
        };
        let warn = |pod: &PlannedPod| {
            let cause = format!(
                "each {} pod requests {:.1} GiB, and the largest node offers {:.1} GiB, so it would stay Pending",
                pod.component,
                pod.memory_bytes as f64 / GIB,
                node_bytes as f64 / GIB
            );
            Finding::warning(
                cause,
                "add larger nodes, or choose smaller values; values-small.yaml fits nodes of 8 GiB",
            )
        };
        Ok(self.pods.iter().filter(|pod| pod.memory_bytes > node_bytes).map(warn).collect())
    }
}

impl PlannedIngesters {
    async fn read_installed(&self, flags: &DoctorFlags) -> Result<Option<InstalledSet>, InventoryError> {
        kubernetes::connect(flags).await?.stateful_set(&self.namespace, &self.name).await
    }

    fn keeps_pods_of(&self, installed: &InstalledSet) -> bool {
        installed.annotations.get(TEMPLATE_ANNOTATION) == Some(&self.template_hash)
            && self.replicas >= installed.replicas
    }
}

fn read_variable<T: DeserializeOwned>(name: &str) -> Result<Option<T>, FatalError> {
    let parsed = std::env::var(name).ok().map(|text| serde_json::from_str(&text)).transpose();
    parsed.map_err(|error| FatalError::usage(format!("{name}: {error}")))
}
