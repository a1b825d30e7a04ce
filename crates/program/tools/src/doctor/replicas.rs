//! The check that a cluster works and survives the loss of an ingester: the running one, or else the one that the file would bootstrap.
//! A running one must also be new enough for this release.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{ClusterStatus, ReplicaStatus};
use cluster::redundancy::list_names;
use cluster::settings::REPLICAS;
use cluster::{ClusterLevel, ControlState, GroupName, MissingRedundancy};
use config::NornConfig;
use model::NodeId;
use server::access;
use session::{check_releases, knows_all_releases};
use tokio::time::Instant;

use super::Finding;
use super::rollout::{REPAIR_FIRST, Rollout};
use super::scaling;
use crate::admin::tables::{is_working, leader};
use crate::cli::DoctorFlags;
use crate::contact::{ClusterContact, UnreadState};

/// How long the ingesters may take to answer. Before an installation none does.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a group may be without a leader before the check fails, and the pause between two looks meanwhile.
const ELECTION_WAIT: Duration = Duration::from_secs(5);
const ROUND: Duration = Duration::from_millis(500);
/// How the findings about a running cluster begin.
const RUNNING: &str = "by the state of the running cluster";

/// Finds nothing if the file names no ingesters, like that of `norn standalone`. Only the chart's preflight has a `rollout`.
pub(super) async fn check(
    flags: &DoctorFlags,
    norn: &NornConfig,
    rollout: Option<&Rollout<'_>>,
) -> Vec<Finding> {
    if norn.cluster.ingesters.is_empty() {
        return Vec::new();
    }
    // Before an installation the key does not exist. A running cluster then says whether it needs one.
    let mut norn = norn.clone();
    let missing_key = norn.cluster.key_file.take_if(|file| rollout.is_some() && !file.exists());
    let norn = &norn;
    let unread = match check_running(flags, norn, rollout).await {
        Err(UnreadState::Refused(_))
            if missing_key.is_some() && rollout.is_some_and(|rollout| !rollout.ready.is_empty()) =>
        {
            let cause =
                "the running cluster needs its key, but the Secret with norn.cluster.key_file is missing";
            return vec![Finding::refusal(
                cause,
                "correct clusterKey.existingSecret, or restore that Secret: a new key would stop the cluster",
            )];
        }
        Ok(findings) => return findings,
        Err(unread) => unread,
    };
    let cause = format!("cannot read the state of the running cluster ({unread})");
    let refusal = rollout.and_then(|rollout| rollout.check_unread(&unread));
    vec![match (unread, refusal) {
        (UnreadState::Undecodable(_), _) => Finding::refusal(cause, "keep the release that the cluster runs"),
        (_, Some(remedy)) => Finding::refusal(cause, &remedy),
        (UnreadState::Refused(_), None) => Finding::failure(cause, "use the cluster's key"),
        (UnreadState::Silent(_), None) => check_file(norn),
    }]
}

/// A cluster that is down cannot be told from one that is not installed yet, so neither is called ok.
fn check_file(norn: &NornConfig) -> Finding {
    match missing_in_file(norn) {
        Some(missing) => {
            Finding::Warning(format!("by the file alone, since no ingester answered, {missing}"))
        }
        None => Finding::warning(
            "the file asks for enough replicas, but no ingester answered",
            "if the cluster should be running already, check its ingesters",
        ),
    }
}

async fn check_running(
    flags: &DoctorFlags,
    norn: &NornConfig,
    rollout: Option<&Rollout<'_>>,
) -> Result<Vec<Finding>, UnreadState> {
    // Certificates may be issued only after the preflight, so their absence says no more than silence does.
    let credentials =
        access::command_credentials(None, norn).map_err(|error| UnreadState::Silent(error.to_string()))?;
    let addresses = norn.cluster.ingesters.iter().map(|ingester| ingester.address.clone()).collect();
    let contact = ClusterContact::new(addresses, credentials);
    let deadline = Instant::now() + ELECTION_WAIT;
    // The chart's flags turn failures into warnings, which must not admit an unsafe rollout.
    let insist = |finding| match finding {
        Finding::Failure(text) if rollout.is_some_and(Rollout::stops_pods) => Finding::Refusal(text),
        other => other,
    };
    loop {
        let state = contact.newest_state(RESPONSE_TIMEOUT).await?;
        let (leader, status) = tokio::join!(
            contact.ask_leader(&state, RESPONSE_TIMEOUT),
            querier::cluster_status(&state, &contact.connector)
        );
        let releases =
            leader.as_ref().map_or_else(|| state.check_level(), |leader| check_releases(&state, leader));
        if let Err(old) = releases {
            return Ok(vec![Finding::Refusal(old.to_string())]);
        }
        let mut findings = judge(flags, &state, &status, rollout);
        // From that level on, no older release can be a member.
        if state.level < ClusterLevel::LAST_RELEASE
            && leader.as_ref().is_some_and(|leader| !knows_all_releases(&state, leader))
        {
            findings.push(insist(Finding::failure(
                "the control leader does not know the release of every member yet",
                "try again in a moment",
            )));
        }
        let leaving = rollout.map(|rollout| rollout.set.list_leaving(&state)).unwrap_or_default();
        if !leaving.is_empty() {
            let reports = leader.iter().flat_map(|leader| &leader.rooms);
            let rooms = reports.map(|(node, report)| (NodeId(*node), session::decode_room(report))).collect();
            findings.push(insist(scaling::check_removal(&state, &rooms, &leaving)));
        }
        // The preflight judges the coming number of ingesters instead, in the check `zones`.
        if rollout.is_none() {
            findings.extend(scaling::check_spread(&state));
        }
        if Instant::now() >= deadline
            || !findings.iter().any(|finding| matches!(finding, Finding::Failure(_) | Finding::Refusal(_)))
        {
            return Ok(findings);
        }
        tokio::time::sleep(ROUND).await;
    }
}

fn judge(
    flags: &DoctorFlags,
    state: &ControlState,
    status: &ClusterStatus,
    rollout: Option<&Rollout<'_>>,
) -> Vec<Finding> {
    let mut leaderless = Vec::new();
    let mut degraded = Vec::new();
    let mut needed = BTreeSet::new();
    for (group, placement) in state.groups() {
        let mut voters = list_replicas(status, group);
        voters.retain(|replica| placement.known_voters().contains(&NodeId(replica.node)));
        let mut absent = placement.known_voters().to_vec();
        absent.retain(|node| !voters.iter().any(|replica| replica.node == node.0 && is_working(replica)));
        let working = placement.known_voters().len() - absent.len();
        let has_leader = leader(&voters).is_some() && working * 2 > placement.known_voters().len();
        if working <= placement.known_voters().len() / 2 + 1 {
            // One that merely waits for a leader is not what has to be repaired.
            absent.retain(|node| {
                has_leader || !voters.iter().any(|replica| replica.node == node.0 && is_candidate(replica))
            });
            let name = |node: &NodeId| state.members.get(node).map_or("", |member| member.name.as_str());
            let is_needed = match rollout {
                // A group without a leader has stopped already, and the rollout may be its only cure.
                Some(rollout) => {
                    let up = placement.known_voters().iter().filter(|node| !absent.contains(node));
                    let up: Vec<&str> = up.map(name).collect();
                    let down: Vec<&str> = absent.iter().map(name).collect();
                    has_leader && rollout.takes_majority(&up, &down)
                }
                None => flags.is_before_restart,
            };
            if is_needed {
                needed.extend(absent);
            }
        }
        if !has_leader {
            leaderless.push(group);
        } else if working < placement.known_voters().len() {
            degraded.push(group);
        }
    }
    let mut findings = Vec::new();
    if !needed.is_empty() {
        let cause = describe_needed(state, &needed);
        findings.push(match rollout {
            Some(_) => Finding::refusal(cause, REPAIR_FIRST),
            None => Finding::failure(cause, "start or replace what is down first"),
        });
    }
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
        // What the ingesters say of themselves may be the cause, or show for whom a pod waits before it stops.
        for member in &status.members {
            let problems = member.health.iter().flat_map(|health| &health.problems);
            findings.extend(problems.map(|problem| Finding::Warning(format!("{}: {problem}", member.name))));
        }
    }
    if findings.is_empty() {
        findings
            .push(Finding::Passed(format!("{RUNNING}, each group has a leader, and all its replicas work")));
    }
    findings
}

fn is_candidate(replica: &ReplicaStatus) -> bool {
    replica.raft.as_ref().is_some_and(|raft| raft.state == "candidate")
}

/// Names the ingesters without which some group has no replica to spare.
fn describe_needed(state: &ControlState, needed: &BTreeSet<NodeId>) -> String {
    let names = needed.iter().map(|node| match state.members.get(node) {
        Some(member) => member.name.clone(),
        None => format!("node {node} (its disk was replaced)"),
    });
    format!(
        "replicas on {} are down or stuck, so no other ingester can restart without an outage",
        list_names(names)
    )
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
