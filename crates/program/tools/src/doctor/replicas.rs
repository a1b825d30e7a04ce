//! The check that a cluster survives the loss of an ingester: the running one, or else the one that the file would bootstrap.

use std::time::Duration;

use cluster::settings::REPLICAS;
use cluster::{ControlState, MissingRedundancy};
use config::NornConfig;
use server::access;

use super::Finding;
use crate::contact::ClusterContact;

/// How long the ingesters may take to answer. Before an installation none does.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Finds nothing if the file names no ingesters, like that of `norn standalone`.
pub(super) async fn check(norn: &NornConfig) -> Option<Finding> {
    if norn.cluster.ingesters.is_empty() {
        return None;
    }
    let (missing, basis) = match running_state(norn).await {
        Some(state) => (state.missing_redundancy(), "by the state of the running cluster"),
        None => (missing_in_file(norn), "by the file alone, since no ingester answered"),
    };
    Some(match missing {
        Some(missing) => Finding::Warning(format!("{basis}, {missing}")),
        None => Finding::Passed(format!("{basis}, each shard has at least {REPLICAS} replicas")),
    })
}

async fn running_state(norn: &NornConfig) -> Option<ControlState> {
    // The check of credentials reports a key that cannot be read.
    let credentials = access::command_credentials(None, norn).ok()?;
    let addresses = norn.cluster.ingesters.iter().map(|ingester| ingester.address.clone()).collect();
    let contact = ClusterContact::new(addresses, credentials);
    tokio::time::timeout(RESPONSE_TIMEOUT, contact.state_if_running()).await.ok()?
}

fn missing_in_file(norn: &NornConfig) -> Option<MissingRedundancy> {
    let ingesters = norn.cluster.ingesters.len();
    if ingesters < REPLICAS as usize {
        return Some(MissingRedundancy::FewIngesters(ingesters));
    }
    norn.cluster.replicas.filter(|replicas| *replicas < REPLICAS).map(MissingRedundancy::FewReplicas)
}
