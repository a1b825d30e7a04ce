//! Checks that the label of tenants is no external label of the cluster, present or former.
//!
//! Writers leave such a label out of a series, which would then belong to no tenant, or be shared with all. The labels in force are
//! those of the control state, whatever the file of this process says, and both they and the access file change while it runs.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ::access::{FollowedTenants, Tenants};
use anyhow::bail;
use cluster::{ClusterSettings, MemberRole};
use discovery::Config;
use model::labels::quote;
use prometheus_client::metrics::gauge::Gauge;
use service::{ReadyGate, ServiceContext};
use session::ClusterSession;
use tokio::sync::watch;
use tracing::error;

use crate::settings::ProcessMode;

/// How often a conflict is logged while it lasts.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

service::metrics! {
    struct TenantLabelMetrics in "norn_access" {
        /// 1 while tenants are refused because their label is or was an external label
        has_conflict: Gauge = "label_conflict",
    }
}

/// Compares the access file with the control state.
#[derive(Clone)]
pub(crate) struct TenantLabelCheck {
    pub(crate) tenants: watch::Receiver<Arc<Tenants>>,
    pub(crate) session: Arc<ClusterSession>,
}

impl TenantLabelCheck {
    /// Returns why the requests of tenants must be refused now.
    pub(crate) fn refusal(&self) -> Option<String> {
        match self.session.known_state() {
            Ok(state) => conflict(self.tenants.borrow().label(), state.settings()),
            Err(_) => Some("this process has not joined its cluster yet".to_owned()),
        }
    }

    /// Reports conflicts until shutdown. A querier that starts with one is not ready, so that a rollout stops. Ingesters stay
    /// ready, because the remedy needs all of them.
    pub(crate) fn start(self, mode: ProcessMode, context: &ServiceContext) {
        let metrics = TenantLabelMetrics::default();
        context.metrics().register(|registry| metrics.register(registry));
        let is_querier = matches!(mode, ProcessMode::Standalone | ProcessMode::Role(MemberRole::Querier));
        let gate = is_querier.then(|| context.gate("tenants"));
        let shutdown = context.shutdown();
        context.spawn("label of tenants", async move {
            shutdown.run_until_cancelled(self.report(gate, &metrics.has_conflict)).await;
            Ok::<(), Infallible>(())
        });
    }

    async fn report(mut self, mut gate: Option<ReadyGate>, has_conflict: &Gauge) {
        let mut states = self.session.known().await.watch();
        loop {
            let settings = states.borrow_and_update().settings.clone();
            if let Some(settings) = &settings {
                let problem = conflict(self.tenants.borrow_and_update().label(), settings);
                has_conflict.set(i64::from(problem.is_some()));
                if let Some(reason) = problem {
                    error!(error = reason, "refusing the requests of tenants");
                    gate.iter().for_each(|gate| gate.close(reason.clone()));
                } else if let Some(gate) = gate.take() {
                    gate.open();
                }
            }
            tokio::select! {
                true = async { states.wait_for(|state| state.settings != settings).await.is_ok() } => {}
                Ok(()) = self.tenants.changed() => {}
                () = tokio::time::sleep(LOG_INTERVAL) => {}
            }
        }
    }
}

/// Refuses a reloaded configuration that makes the label of tenants an external one, as a start would.
pub(crate) fn check_config(tenants: &FollowedTenants, config: &Config) -> anyhow::Result<()> {
    let Some(tenants) = tenants else { return Ok(()) };
    let tenants = tenants.borrow();
    if config.global.external_labels.contains_key(tenants.label()) {
        let label = quote(tenants.label());
        bail!("global.external_labels: {label} is the label of tenants in norn.access_file: choose another");
    }
    Ok(())
}

fn conflict(label: &str, settings: &ClusterSettings) -> Option<String> {
    let remedy = if settings.external_labels.get(label).is_some_and(|value| !value.is_empty()) {
        "is an external label of the cluster, which is not stored: choose another, or take it out of the ingesters' \
         external_labels"
    } else if settings.former_labels().iter().any(|(name, _)| name == label) {
        "is a former external label of the cluster, which is not stored: choose another, or set \
         norn.cluster.forget_former_labels for the ingesters"
    } else {
        return None;
    };
    Some(format!("the label {} of norn.access_file {remedy}", quote(label)))
}
