//! The check that a cluster works and survives the loss of an ingester: the running one, or else the one that the file would bootstrap.

use std::time::Duration;

use api::{ClusterStatus, ReplicaStatus};
use cluster::redundancy::list_names;
use cluster::settings::REPLICAS;
use cluster::{ControlState, GroupName, MissingRedundancy};
use config::NornConfig;
use model::NodeId;
use server::access;
use tokio::time::Instant;

use super::Finding;
use crate::admin::tables::leader;
use crate::contact::ClusterContact;

/// How long the ingesters may take to answer. Before an installation none does.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a group may be without a leader before the check fails, and the pause between two looks meanwhile.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const ROUND: Duration = Duration::from_millis(500);
/// How the findings about a running cluster begin.
const RUNNING: &str = "by the state of the running cluster";

/// Finds nothing if the file names no ingesters, like that of `norn standalone`.
pub(super) async fn check(norn: &NornConfig) -> Vec<Finding> {
    if norn.cluster.ingesters.is_empty() {
        return Vec::new();
    }
    if let Some(findings) = check_running(norn).await {
        return findings;
    }
    // A cluster that is down cannot be told from one that is not installed yet, so neither is called ok.
    vec![match missing_in_file(norn) {
        Some(missing) => {
            Finding::Warning(format!("by the file alone, since no ingester answered, {missing}"))
        }
        None => Finding::warning(
            "the file asks for enough replicas, but no ingester answered",
            "if the cluster should be running already, check its ingesters",
        ),
    }]
}

/// Returns `None` if no ingester answers.
async fn check_running(norn: &NornConfig) -> Option<Vec<Finding>> {
    // The check of credentials reports a key that cannot be read.
    let credentials = access::command_credentials(None, norn).ok()?;
    let addresses = norn.cluster.ingesters.iter().map(|ingester| ingester.address.clone()).collect();
    let contact = ClusterContact::new(addresses, credentials);
    let deadline = Instant::now() + ELECTION_WAIT;
    loop {
        let state = contact.newest_state(RESPONSE_TIMEOUT).await?;
        let findings = judge(&state, &querier::cluster_status(&state, &contact.connector).await);
        if Instant::now() >= deadline
            || !findings.iter().any(|finding| matches!(finding, Finding::Failure(_)))
        {
            return Some(findings);
        }
        tokio::time::sleep(ROUND).await;
    }
}

fn judge(state: &ControlState, status: &ClusterStatus) -> Vec<Finding> {
    let mut leaderless = Vec::new();
    let mut degraded = Vec::new();
    for (group, placement) in state.groups() {
        let mut voters = list_replicas(status, group);
        voters.retain(|replica| placement.known_voters().contains(&NodeId(replica.node)));
        let rafts = voters.iter().filter_map(|replica| replica.raft.as_ref());
        let working = rafts.filter(|raft| matches!(raft.state.as_str(), "leader" | "follower")).count();
        if leader(&voters).is_none() || working * 2 <= placement.known_voters().len() {
            leaderless.push(group);
        } else if working < placement.known_voters().len() {
            degraded.push(group);
        }
    }
    let mut findings = Vec::new();
    if !leaderless.is_empty() {
        findings.push(Finding::failure(
            format!("there is no leader of {}", list_names(leaderless.iter())),
            "start the ingesters that are down with their disks, and see norn admin leaders",
        ));
    }
    findings.extend(status.warnings.iter().map(|warning| Finding::Warning(format!("{RUNNING}, {warning}"))));
    if !degraded.is_empty() {
        let cause = format!("not all replicas of {} work", list_names(degraded.iter()));
        findings.push(Finding::warning(cause, "see norn admin lag"));
    }
    if findings.is_empty() {
        findings
            .push(Finding::Passed(format!("{RUNNING}, each group has a leader, and all its replicas work")));
    }
    findings
}

fn list_replicas(status: &ClusterStatus, group: GroupName) -> Vec<ReplicaStatus> {
    let GroupName::Shard(id) = group else { return status.control.clone() };
    let shard = status.shards.iter().find(|shard| shard.shard == id.0);
    shard.map(|shard| shard.replicas.clone()).unwrap_or_default()
}

fn missing_in_file(norn: &NornConfig) -> Option<MissingRedundancy> {
    let ingesters = norn.cluster.ingesters.len();
    if ingesters < REPLICAS as usize {
        return Some(MissingRedundancy::FewIngesters(ingesters));
    }
    norn.cluster.replicas.filter(|replicas| *replicas < REPLICAS).map(MissingRedundancy::FewReplicas)
}
