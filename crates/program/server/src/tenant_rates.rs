//! Shares the tenants' rates for the cluster between processes, through the control state.
//!
//! A process reports only when what a tenant offers has changed noticeably, and nothing for tenants without such a rate.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ::access::Tenants;
use cluster::{ControlCommand, ControlState};
use service::ServiceContext;
use session::{ClusterSession, LiveMembership};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

/// How often the demand is measured, and the reports of others are read.
const INTERVAL: Duration = Duration::from_secs(5);
/// A change is reported if it exceeds this part of the last report.
const CHANGE_OF_REPORT: u64 = 5;
/// It must also exceed this part of the tenant's rate.
const CHANGE_OF_RATE: u64 = 100;

/// Spawns the worker.
pub(crate) fn start(
    tenants: watch::Receiver<Arc<Tenants>>,
    session: Arc<ClusterSession>,
    context: &ServiceContext,
) {
    let shutdown = context.shutdown();
    context.spawn("rates of tenants", async move {
        shutdown.run_until_cancelled(share(&tenants, &session)).await;
        Ok::<(), Infallible>(())
    });
}

async fn share(tenants: &watch::Receiver<Arc<Tenants>>, session: &Arc<ClusterSession>) {
    let mut measured = Instant::now();
    let mut has_failed = false;
    let session = session.known().await;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(LiveMembership { node, epoch }) = session.membership() else { continue };
        let state = session.state();
        let tenants = Arc::clone(&tenants.borrow());
        let of_others = |tenant: &str| {
            let others = state.tenant_rates.iter().filter(|(other, _)| **other != node);
            others.filter_map(|(_, rates)| rates.get(tenant).copied()).collect()
        };
        let rates = largest(tenants.share_rates(measured.elapsed(), of_others));
        measured = Instant::now();
        let reported = state.tenant_rates.get(&node).cloned().unwrap_or_default();
        if !differ_much(&reported, &rates, &tenants) {
            continue;
        }
        let outcome = session.propose(&ControlCommand::ReportRates { node, epoch, rates }).await;
        if let Some(error) = outcome.as_ref().err().filter(|_| !has_failed) {
            warn!(%error, "cannot report the rates of tenants, so they may exceed cluster_samples_per_second; retrying");
        }
        has_failed = outcome.is_err();
    }
}

/// Keeps as many as a report may have.
fn largest(rates: BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    let mut rates = Vec::from_iter(rates);
    rates.sort_by_key(|(_, rate)| std::cmp::Reverse(*rate));
    rates.into_iter().take(ControlState::REPORTED_TENANTS_MAX).collect()
}

fn differ_much(reported: &BTreeMap<String, u64>, now: &BTreeMap<String, u64>, tenants: &Tenants) -> bool {
    let has_ended = reported.keys().any(|tenant| !now.contains_key(tenant));
    has_ended
        || now.iter().any(|(tenant, rate)| {
            let before = reported.get(tenant).copied().unwrap_or(0);
            let limit = tenants.limits(tenant).cluster_samples_per_second.unwrap_or(0);
            rate.abs_diff(before) > (before / CHANGE_OF_REPORT).max(limit / CHANGE_OF_RATE)
        })
}
