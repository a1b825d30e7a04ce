//! The gRPC service that members talk to.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{
    ControlCommand, ControlResponse as Answer, ControlState, MemberRelease, MemberRole, StateError,
};
use consensus::{ConsensusError, GroupState, RaftGroup};
use futures::Stream;
use model::{Epoch, ErrorKind, NodeId};
use proto::control::control_server::Control;
use proto::control::{
    GroupStatus, HeartbeatRequest, HeartbeatResponse, HoldLevelRequest, HoldLevelResponse, JoinRequest,
    JoinResponse, MemberSoftware, ProposeRequest, ProposeResponse, StatusRequest, StatusResponse, WatchEvent,
    WatchRequest,
};
use proto::error::{not_leader, status};
use proto::guard::GrpcCaller;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::feed::ControlFeed;
use super::leases::{LeaseTable, OldestRead};
use super::level::LevelKeeper;
use super::rights::{check_command, check_role};
use crate::data_dir::hex;
use crate::shard::HostedShards;
use peers::PeerAddresses;

/// How many events may wait for a slow watcher before its stream waits.
const WATCH_QUEUE_MAX: usize = 64;
/// How often an idle watch stream sends a keepalive.
const WATCH_KEEPALIVE: Duration = Duration::from_secs(5);
/// How long an early join waits for the cluster to be founded, before the member must retry.
const FOUNDING_WAIT: Duration = Duration::from_secs(1);

/// Answers members. The leader alone changes anything.
pub(crate) struct ControlService {
    pub(crate) cluster: String,
    pub(crate) node: NodeId,
    pub(crate) lease: Duration,
    pub(crate) group: RaftGroup,
    pub(crate) feed: Arc<ControlFeed>,
    pub(crate) leases: Arc<LeaseTable>,
    pub(crate) level: Arc<LevelKeeper>,
    pub(crate) addresses: Arc<PeerAddresses>,
    pub(crate) shards: Arc<HostedShards>,
    /// Whether the disk remembers the cluster, also before the log says so.
    pub(crate) has_seen_cluster: bool,
    pub(crate) disk_id: [u8; 16],
    /// Which founding of the cluster this is.
    pub(crate) founding: u64,
    pub(crate) shutdown: CancellationToken,
}

impl ControlService {
    fn refuse(&self, error: &ConsensusError) -> Status {
        consensus_status(error, |node| self.addresses.get(node))
    }

    /// Waits for a moment until the cluster is founded, unless another node leads and knows better.
    async fn is_founded(&self) -> bool {
        if self.group.leader().is_some_and(|leader| leader != self.node) {
            return true;
        }
        let mut states = self.feed.subscribe();
        let founded = states.wait_for(|state| state.settings.is_some());
        tokio::time::timeout(FOUNDING_WAIT, founded).await.is_ok_and(|state| state.is_ok())
    }

    /// Refuses a release that does not read the cluster's level.
    fn check_level(&self, software: &MemberRelease) -> Result<(), Status> {
        let level = self.feed.state().level;
        if software.level >= level {
            return Ok(());
        }
        let release = level.first_release().unwrap_or_default();
        let message = format!(
            "cluster {:?} has level {level}, which norn {} does not read: start norn {release} or newer",
            self.cluster, software.release
        );
        Err(status(ErrorKind::Invalid, message))
    }

    /// Returns the releases that members have reported to this leader.
    fn software(&self, state: &ControlState) -> Vec<MemberSoftware> {
        let told = |member: &cluster::ClusterMember| {
            let MemberRelease { release, level } = self.leases.software(member)?;
            Some(MemberSoftware { node: member.node.0, release, level: level.0 })
        };
        state.members.values().filter_map(told).collect()
    }

    async fn propose_command(&self, command: &ControlCommand) -> Result<(u64, Answer), Status> {
        let applied = self.group.propose(command.encode().into()).await.map_err(|e| self.refuse(&e))?;
        let answer = Answer::decode(&applied.response).map_err(|e| status(ErrorKind::Internal, e))?;
        Ok((applied.index, answer))
    }
}

/// Turns a consensus error into a status that names the leader when it is known.
pub(crate) fn consensus_status(error: &ConsensusError, address: impl Fn(NodeId) -> Option<String>) -> Status {
    match error {
        ConsensusError::NotLeader { leader, .. } => not_leader(leader.and_then(address).as_deref()),
        other => status(other.kind(), other.to_string()),
    }
}

#[tonic::async_trait]
impl Control for ControlService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let caller = GrpcCaller::of(&request);
        let request = request.into_inner();
        if request.cluster != self.cluster {
            let message = format!("this is cluster {:?}, not {:?}", self.cluster, request.cluster);
            return Err(status(ErrorKind::Invalid, message));
        }
        let role: MemberRole = request.role.parse().map_err(|e: String| status(ErrorKind::Invalid, e))?;
        check_role(caller, role)?;
        if !self.is_founded().await {
            // A join that comes too early need not go into the log.
            return Err(status(ErrorKind::Unavailable, StateError::NotFounded.to_string()));
        }
        let software = MemberRelease::from_wire(&request.release, request.level);
        let _joining = self.level.begin_join().await;
        self.check_level(&software)?;
        let command = ControlCommand::Join {
            name: request.name,
            role,
            zone: request.zone,
            grpc_address: request.grpc_address,
            http_address: request.http_address,
            disk_id: hex(&request.disk_id),
            claimed: (request.claimed_node != 0).then_some(NodeId(request.claimed_node)),
        };
        let (needed, _) = command.needs();
        let level = self.feed.state().level;
        if needed > level {
            let message = format!(
                "the role {role} needs cluster level {needed}, and the cluster has {level}: see norn admin level"
            );
            return Err(status(ErrorKind::Unavailable, message));
        }
        match self.propose_command(&command).await?.1 {
            Answer::Joined { node, epoch } => {
                // A raise that an earlier leader proposed, or that timed out, may have been applied just before.
                if let Err(refusal) = self.check_level(&software) {
                    self.propose_command(&ControlCommand::Expire { node, epoch }).await?;
                    return Err(refusal);
                }
                self.leases.renew(node, epoch, software, OldestRead::Unknown, Instant::now());
                let lease_ms = self.lease.as_millis() as u64;
                Ok(Response::new(JoinResponse {
                    node: node.0,
                    epoch: epoch.0,
                    lease_ms,
                    founding: self.founding,
                }))
            }
            Answer::Refused(fault @ (StateError::NotFounded | StateError::NotYet(_))) => {
                Err(status(ErrorKind::Unavailable, fault.to_string()))
            }
            Answer::Refused(fault @ StateError::Forgotten(_)) => {
                Err(status(ErrorKind::NotFound, fault.to_string()))
            }
            // Once the cluster is founded, a retry would be refused again.
            Answer::Refused(fault) => Err(status(ErrorKind::Invalid, fault.to_string())),
            other => Err(status(ErrorKind::Internal, format!("a join was answered with {other:?}"))),
        }
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let caller = GrpcCaller::of(&request);
        let HeartbeatRequest { node, epoch, oldest_version, release, level, causes, wants_causes } =
            request.into_inner();
        let node = NodeId(node);
        let epoch = Epoch(epoch);
        // A leader that was deposed must not keep a membership alive that its successor ends.
        self.group.read_barrier().await.map_err(|e| self.refuse(&e))?;
        // Followers pass the barrier as well. A heartbeat that only they know of does not keep a membership alive.
        if !self.group.is_leader() {
            let group = self.group.id();
            let leader = self.group.leader();
            return Err(self.refuse(&ConsensusError::NotLeader { group, leader }));
        }
        let state = self.feed.state();
        let reads = oldest_version.map_or(OldestRead::Unsaid, OldestRead::From);
        let software = MemberRelease::from_wire(&release, level);
        let is_member = state.is_current(node, epoch) && software.level >= state.level;
        if !is_member || !self.leases.renew(node, epoch, software, reads, Instant::now()) {
            let ended = format!("membership of node {node} with epoch {epoch} has ended");
            return Err(status(ErrorKind::NotFound, ended));
        }
        if caller.has_key {
            self.leases.note_key(node, epoch);
        }
        let oldest_version = self.leases.oldest_version(&state).unwrap_or_default();
        self.leases.note_causes(node, causes);
        let causes = if wants_causes { self.leases.causes(&state) } else { Vec::new() };
        Ok(Response::new(HeartbeatResponse { oldest_version, causes }))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchEvent, Status>> + Send>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let (events, stream) = mpsc::channel(WATCH_QUEUE_MAX);
        let follow =
            follow(self.feed.clone(), request.into_inner().from_version, events, self.shutdown.clone());
        // The task ends with its stream, or with the process.
        tokio::spawn(follow);
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        let caller = GrpcCaller::of(&request);
        let command = ControlCommand::decode(&request.into_inner().command)
            .map_err(|e| status(ErrorKind::Invalid, e))?;
        check_command(caller, &command, &self.feed.state())?;
        let is_leaders = matches!(
            command,
            ControlCommand::Establish { .. }
                | ControlCommand::PlaceShards { .. }
                | ControlCommand::Place { .. }
                | ControlCommand::Join { .. }
                | ControlCommand::RaiseLevel { .. }
                | ControlCommand::SetSeriesLimits { .. }
                | ControlCommand::RequireKey { .. }
        );
        if is_leaders {
            return Err(status(ErrorKind::Invalid, "only the control leader proposes this command"));
        }
        let (needed, _) = command.needs();
        let level = self.feed.state().level;
        if needed > level {
            let message = format!(
                "this needs cluster level {needed}, and the cluster has {level}: see norn admin level"
            );
            return Err(status(ErrorKind::Conflict, message));
        }
        let (version, answer) = self.propose_command(&command).await?;
        Ok(Response::new(ProposeResponse { version, response: answer.encode().into() }))
    }

    async fn status(&self, _request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let state = self.feed.state();
        let leads = self.group.is_leader();
        let leader = self.group.leader();
        let mut groups = vec![group_status(0, &self.group, 0, 0)];
        groups.extend(self.shards.list().iter().map(|replica| {
            let head = replica.head().stats();
            group_status(replica.shard.0, &replica.group, head.series, head.samples)
        }));
        Ok(Response::new(StatusResponse {
            established: self.has_seen_cluster || state.settings.is_some(),
            node: self.node.0,
            leader: leader.map_or(0, |node| node.0),
            leader_address: leader.and_then(|node| self.addresses.get(node)).unwrap_or_default(),
            groups,
            disk_id: self.disk_id.to_vec().into(),
            level: state.level.0,
            next_level: if leads {
                self.level.status(&state, &self.leases, Instant::now())
            } else {
                String::new()
            },
            software: if leads { self.software(&state) } else { Vec::new() },
        }))
    }

    async fn hold_level(
        &self,
        request: Request<HoldLevelRequest>,
    ) -> Result<Response<HoldLevelResponse>, Status> {
        self.group.read_barrier().await.map_err(|e| self.refuse(&e))?;
        if !self.group.is_leader() {
            let group = self.group.id();
            let leader = self.group.leader();
            return Err(self.refuse(&ConsensusError::NotLeader { group, leader }));
        }
        let held = self.level.hold(request.into_inner().hold).await;
        held.map_err(|error| {
            status(ErrorKind::Unavailable, format!("the object store does not take the note: {error}"))
        })?;
        Ok(Response::new(HoldLevelResponse {}))
    }
}

fn group_status(group: u32, raft: &RaftGroup, series: u64, samples: u64) -> GroupStatus {
    let status = raft.status();
    GroupStatus {
        group,
        term: status.term,
        leader: status.leader.map_or(0, |node| node.0),
        last_log_index: status.last_log_index.unwrap_or_default(),
        applied_index: status.applied_index.unwrap_or_default(),
        reason: match &status.state {
            GroupState::Stopped(reason) | GroupState::Unreadable(reason) => reason.clone(),
            _ => String::new(),
        },
        state: state_name(&status.state).to_owned(),
        series,
        samples,
    }
}

fn state_name(state: &GroupState) -> &'static str {
    match state {
        GroupState::Leader => "leader",
        GroupState::Follower => "follower",
        GroupState::Candidate => "candidate",
        GroupState::Learner => "learner",
        GroupState::Stopped(_) => "failed",
        GroupState::Unreadable(_) => "unreadable",
    }
}

/// Sends a watcher everything after `version`, for as long as it listens.
async fn follow(
    feed: Arc<ControlFeed>,
    mut version: u64,
    events: mpsc::Sender<Result<WatchEvent, Status>>,
    shutdown: CancellationToken,
) {
    let mut states = feed.subscribe();
    loop {
        states.borrow_and_update();
        for event in feed.events_after(version) {
            version = event.version;
            if events.send(Ok(event)).await.is_err() {
                return;
            }
        }
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(WATCH_KEEPALIVE) => {
                if events.send(Ok(WatchEvent { version, event: None })).await.is_err() {
                    return;
                }
            }
            () = events.closed() => return,
            () = shutdown.cancelled() => return,
        }
    }
}
