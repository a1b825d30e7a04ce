//! The cluster overview for operators: the control state that this process follows, and the replica status that each ingester
//! reports on request. Nothing is cached between requests.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::{
    BlockStatus, BlocksPage, ClusterSource, ClusterStatus, Completeness, HaPairStatus, IngesterHealth,
    JobStatus, ListBlocks, MemberStatus, OtherCluster, QueryAdmission, RaftStatus, ReceiverStatus,
    ReplicaStatus, SeriesLimits, ShardStatus,
};
use async_trait::async_trait;
use cluster::{BlockState, ClusterMember, ControlState, GroupName, GroupPlacement, MemberRole, ReplicaFault};
use futures::future::join_all;
use model::{NodeId, ShardId, TimestampMs};
use proto::connect::Connector;
use proto::control::control_client::ControlClient;
use proto::control::{
    GroupStatus, MemberSoftware, NodeHealth, ReceiverProgress, StatusRequest, StatusResponse,
};
use session::{ClusterSession, ReplicaSurvey};
use storage::StorageError;

use super::limits;
use super::reports::{ReportError, describe_outdated_state};
use super::retention::retention_status;
use crate::clusters::ClusterSet;

/// How long an ingester may take to report its replicas; a page that is refreshed every two seconds must not wait longer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The group number of the control group; others are shards.
const CONTROL_GROUP: u32 = 0;

/// Reports the status of the cluster that the session follows.
pub(crate) struct ClusterOverview {
    pub(crate) session: Arc<ClusterSession>,
    pub(crate) clusters: Arc<ClusterSet>,
}

/// Returns the status of a cluster, from its control state and a fresh report of each ingester.
pub async fn cluster_status(state: &ControlState, connector: &Connector) -> ClusterStatus {
    let IngesterReports { mut replicas, mut health, software, next_level, mut warnings, silent, survey } =
        ask_all(state, connector).await;
    // Without a majority no membership expires, so the state still has dead ingesters as live.
    let voters = state.control.known_voters();
    let answering = voters.iter().filter(|node| state.is_live(**node) && !silent.contains(node)).count();
    let lacks_majority = answering > 0 && 2 * answering <= voters.len();
    let corrected = lacks_majority.then(|| state.with_members_down(&silent));
    let known = corrected.as_ref().unwrap_or(state);
    // Each transfer of leadership has a candidate for a moment, which is no reason for a warning.
    let find_fault = |group, node| {
        survey.find_own_fault(known, group, node).filter(|fault| *fault != ReplicaFault::NotFollowing)
    };
    let missing_redundancy = known.missing_redundancy_with(&find_fault);
    mark_faults(state, &survey, &mut replicas);
    warnings.extend(missing_redundancy.as_ref().map(ToString::to_string));
    let ingesters = state.members.values().filter(|member| member.role == MemberRole::Ingester);
    let control = ingesters.map(|member| replica(state, CONTROL_GROUP, member.node, &mut replicas)).collect();
    let settings = state.settings.as_ref();
    ClusterStatus {
        name: settings.map(|settings| settings.name.clone()).unwrap_or_default(),
        external_labels: settings.map(|settings| settings.external_labels.clone()).unwrap_or_default(),
        version: state.version,
        level: state.level.0,
        next_level,
        lacks_redundancy: missing_redundancy.is_some(),
        members: state
            .members
            .values()
            .map(|reported| member(reported, software.get(&reported.node), health.remove(&reported.node)))
            .collect(),
        control,
        shards: shards(state, &mut replicas),
        jobs: jobs(state),
        warnings,
    }
}

/// Returns the HA pairs of a cluster, ordered by name.
pub fn ha_pairs(state: &ControlState) -> Vec<HaPairStatus> {
    let pairs = state.ha_pairs.iter().map(|(name, pair)| HaPairStatus {
        name: name.clone(),
        elected: pair.replica.clone(),
        elected_ms: pair.elected_ms.unwrap_or(pair.heard_ms),
        last_seen_ms: pair.heard_ms,
    });
    pairs.collect()
}

/// Replicas by group and node.
type ReplicaStatuses = HashMap<(u32, NodeId), RaftStatus>;

/// The reports of all ingesters.
#[derive(Default)]
struct IngesterReports {
    replicas: ReplicaStatuses,
    health: HashMap<NodeId, IngesterHealth>,
    /// The release of each member, and the highest level that it reads.
    software: HashMap<NodeId, (String, u32)>,
    next_level: String,
    /// One warning per ingester that did not answer, and those of the control leader.
    warnings: Vec<String>,
    silent: Vec<NodeId>,
    survey: ReplicaSurvey,
}

/// Says of each voter that does not work why.
fn mark_faults(state: &ControlState, survey: &ReplicaSurvey, replicas: &mut ReplicaStatuses) {
    for ((number, node), replica) in replicas {
        let group = GroupName::from_number(*number);
        let is_voter =
            state.placement(group).is_some_and(|placement| placement.known_voters().contains(node));
        if is_voter && let Some(fault) = survey.find_fault(group, *node) {
            fault.describe(1).clone_into(&mut replica.fault);
        }
    }
}

async fn ask(connector: &Connector, ingester: &ClusterMember) -> Result<StatusResponse, ReportError> {
    let mut client = ControlClient::new(connector.channel(&ingester.grpc_address)?);
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, client.status(StatusRequest {})).await;
    let response = response.map_err(|_| ReportError::OverviewTimeout(RESPONSE_TIMEOUT))?;
    Ok(response?.into_inner())
}

/// Asks all live ingesters.
async fn ask_all(state: &ControlState, connector: &Connector) -> IngesterReports {
    let ingesters: Vec<&ClusterMember> = state.live(MemberRole::Ingester).collect();
    let responses = join_all(ingesters.iter().map(|ingester| ask(connector, ingester))).await;
    let mut reported = IngesterReports::default();
    for (ingester, response) in ingesters.into_iter().zip(responses) {
        match response {
            Ok(status) => {
                reported.survey.add(ingester.node, &status);
                let of_node = |group: GroupStatus| ((group.group, ingester.node), raft(group));
                reported.replicas.extend(status.groups.into_iter().map(of_node));
                reported.health.extend(status.health.map(|health| (ingester.node, to_health(state, health))));
                reported.warnings.extend(status.warnings);
                // Only the leader of the control group knows the members' releases.
                if !status.software.is_empty() {
                    let of_member = |one: MemberSoftware| (NodeId(one.node), (one.release, one.level));
                    reported.software = status.software.into_iter().map(of_member).collect();
                    reported.next_level = status.next_level;
                }
            }
            Err(error) => {
                reported.silent.push(ingester.node);
                let location = format!("ingester {} at {}", ingester.name, ingester.grpc_address);
                reported.warnings.push(format!("{location} does not report its replicas: {error}"));
            }
        }
    }
    reported
}

impl ClusterOverview {
    /// Returns the state that the pages show. A querier without a cluster has no members, shards or blocks, so its state is empty.
    fn read_state(&self) -> Result<Arc<ControlState>, StorageError> {
        if self.clusters.own.is_none() { Ok(Arc::default()) } else { Ok(self.session.try_known()?.state()) }
    }
}

#[async_trait]
impl ClusterSource for ClusterOverview {
    async fn cluster(&self) -> Result<ClusterStatus, StorageError> {
        let state = self.read_state()?;
        Ok(cluster_status(&state, self.session.connector()).await)
    }

    fn retention(&self) -> Option<api::RetentionStatus> {
        self.read_state().ok()?.retention.map(|set| retention_status(set.rules, set.undo_ms))
    }

    async fn limits(&self, values_max: usize) -> Result<SeriesLimits, StorageError> {
        let Some(own) = &self.clusters.own else { return Ok(SeriesLimits::default()) };
        let view = own.views.try_get()?.pin_view(Completeness::Partial, QueryAdmission::EXEMPT);
        limits::ask(&view, values_max).await
    }

    fn ha_pairs(&self) -> Result<Vec<HaPairStatus>, StorageError> {
        self.read_state().map(|state| ha_pairs(&state))
    }

    fn describe_outdated_state(&self) -> Option<String> {
        self.clusters.own.as_ref().and_then(|_| describe_outdated_state(&self.session))
    }

    fn others(&self) -> Vec<OtherCluster> {
        self.clusters.others()
    }

    fn blocks(&self, offset: usize, limit: usize) -> Result<ListBlocks, StorageError> {
        let state = self.read_state()?;
        Ok(Box::new(move || list_blocks(&state, offset, limit)))
    }
}

fn list_blocks(state: &ControlState, offset: usize, limit: usize) -> BlocksPage {
    let mut entries: Vec<_> = state.catalogue.iter().collect();
    entries.sort_by_key(|entry| std::cmp::Reverse((entry.meta.range.end, entry.meta.id)));
    let total = entries.len();
    let blocks = entries.into_iter().skip(offset).take(limit).map(|entry| BlockStatus {
        meta: entry.meta.clone(),
        tombstoned: match &entry.state {
            BlockState::Active => None,
            BlockState::Tombstoned { reason, .. } => Some(reason.clone()),
        },
        quarantined: entry.quarantined.clone(),
        deletes: entry.deletes.len(),
    });
    BlocksPage { total, blocks: blocks.collect() }
}

fn raft(group: GroupStatus) -> RaftStatus {
    RaftStatus {
        state: group.state,
        term: group.term,
        leader: group.leader,
        last_log_index: group.last_log_index,
        applied_index: group.applied_index,
        series: group.series,
        samples: group.samples,
        reason: group.reason,
        fault: String::new(),
        receivers: group.receivers.into_iter().map(to_receiver).collect(),
    }
}

fn to_receiver(progress: ReceiverProgress) -> ReceiverStatus {
    let behind_ms =
        progress.waiting_since_ms.map_or(0, |since_ms| TimestampMs::now().0.saturating_sub(since_ms));
    let skipped = progress.skipped_from_ms.map(TimestampMs).zip(progress.skipped_until_ms.map(TimestampMs));
    let skipped_spans =
        progress.skipped.iter().map(|span| (TimestampMs(span.from_ms), TimestampMs(span.until_ms))).collect();
    ReceiverStatus {
        name: progress.name,
        behind_seconds: behind_ms.max(0) as u64 / 1000,
        skipped,
        skipped_spans,
        resending: progress.resend_from_ms.map(TimestampMs).zip(progress.resend_until_ms.map(TimestampMs)),
    }
}

fn to_health(state: &ControlState, health: NodeHealth) -> IngesterHealth {
    let duration = |seconds| Duration::try_from_secs_f64(seconds).unwrap_or_default();
    let mut round_trips = BTreeMap::new();
    for peer in health.round_trips {
        if let Some(member) = state.members.get(&NodeId(peer.node)) {
            round_trips.insert(member.name.clone(), peer.seconds.map(duration));
        }
    }
    IngesterHealth { fsync: duration(health.fsync_seconds), round_trips, problems: health.problems }
}

fn member(
    member: &ClusterMember,
    software: Option<&(String, u32)>,
    health: Option<IngesterHealth>,
) -> MemberStatus {
    MemberStatus {
        node: member.node.0,
        name: member.name.clone(),
        role: member.role.to_string(),
        zone: member.zone.clone(),
        live: member.live,
        draining: member.draining,
        grpc_address: member.grpc_address.clone(),
        http_address: member.http_address.clone(),
        software: software.cloned(),
        health,
    }
}

fn replica(state: &ControlState, group: u32, node: NodeId, reported: &mut ReplicaStatuses) -> ReplicaStatus {
    let member = state.members.get(&node);
    ReplicaStatus {
        node: node.0,
        name: member.map(|member| member.name.clone()).unwrap_or_default(),
        live: member.is_some_and(|member| member.live),
        leaving: false,
        raft: reported.remove(&(group, node)),
    }
}

fn hosted(placement: &GroupPlacement, replica: ReplicaStatus) -> ReplicaStatus {
    ReplicaStatus { leaving: placement.leaving.contains(&NodeId(replica.node)), ..replica }
}

fn shards(state: &ControlState, reported: &mut ReplicaStatuses) -> Vec<ShardStatus> {
    let map = &state.shard_map;
    let mut slots = BTreeMap::<ShardId, u32>::new();
    let ends = map.runs.iter().skip(1).map(|(first, _)| *first).chain([model::ids::SLOT_COUNT]);
    for ((first, shard), end) in map.runs.iter().zip(ends) {
        *slots.entry(*shard).or_default() += u32::from(end - first);
    }
    let mut blocks = BTreeMap::<ShardId, (u64, u64)>::new();
    for meta in state.catalogue.active() {
        let (count, bytes) = blocks.entry(meta.shard).or_default();
        *count += 1;
        *bytes += meta.series_object.size_bytes + meta.chunks_object.size_bytes;
    }
    let status = |(id, shard): (&ShardId, &GroupPlacement)| {
        let (blocks, block_bytes) = blocks.get(id).copied().unwrap_or_default();
        ShardStatus {
            shard: id.0,
            slots: slots.get(id).copied().unwrap_or_default(),
            published_until_ms: Some(state.catalogue.published_until_ms(*id))
                .filter(|ms| *ms != TimestampMs::MIN),
            blocks,
            block_bytes,
            settled: shard.settled,
            replicas: shard.hosts().map(|node| hosted(shard, replica(state, id.0, node, reported))).collect(),
        }
    };
    map.shards.iter().map(status).collect()
}

fn jobs(state: &ControlState) -> Vec<JobStatus> {
    let name = |node: &NodeId| state.members.get(node).map_or_else(|| node.to_string(), |m| m.name.clone());
    let status = |(id, job): (cluster::JobId, &cluster::CompactionJob)| JobStatus {
        id: id.to_string(),
        holder: name(&job.lease.holder),
        inputs: job.order.inputs.len() as u64,
        level: job.order.level,
        downsamples: job.order.downsample.is_some(),
    };
    state.catalogue.jobs().map(status).collect()
}
