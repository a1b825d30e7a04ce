//! The gRPC service that members talk to.

mod alerts;
mod notifications;
mod rights;
mod usage;
mod watch;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::room::RoomReports;
use cluster::{
    ClusterLevel, ControlCommand, ControlResponse, ControlState, MemberRelease, MemberRole, StateError,
    planner,
};
use consensus::{ConsensusError, GroupState, RaftGroup};
use model::{Epoch, ErrorKind, NodeId};
use proto::alerts::alert_book_server::AlertBookServer;
use proto::connect::MESSAGE_BYTES_MAX;
use proto::control::control_server::{Control, ControlServer};
use proto::control::usage_server::UsageServer;
use proto::control::{
    GroupStatus, HeartbeatRequest, HeartbeatResponse, HoldLevelRequest, HoldLevelResponse, JoinRequest,
    JoinResponse, MemberSoftware, NodeHealth, ProposeRequest, ProposeResponse, StatusRequest, StatusResponse,
    WatchRequest,
};
use proto::error::{not_leader, status};
use proto::guard::GrpcCaller;
use proto::notifications::notifications_server::NotificationsServer;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use self::alerts::{AlertProposer, AlertStateService};
use self::notifications::NotificationsService;
use self::rights::{check_command, check_role};
use self::usage::UsageService;
use self::watch::{WatchStream, Watchers};
use crate::ControlPlane;
use crate::leases::OldestRead;

/// How long an early join waits for the cluster to be bootstrapped, before the member must retry.
const BOOTSTRAP_WAIT: Duration = Duration::from_secs(1);

/// What the service tells about the node that hosts it.
pub struct LocalNode {
    /// Whether the disk remembers the cluster, also before the log says so.
    pub has_seen_cluster: bool,
    /// Random id of the data directory.
    pub disk_id: [u8; 16],
    /// Which bootstrap of the cluster this is.
    pub bootstrap_id: u64,
    /// Returns the status of the node's replicas of shards.
    pub shards: Box<dyn Fn() -> Vec<GroupStatus> + Send + Sync>,
    /// Returns the state of the node's disk and links.
    pub health: Box<dyn Fn() -> NodeHealth + Send + Sync>,
}

/// Answers members. The leader alone changes anything.
struct ControlService {
    plane: ControlPlane,
    local: LocalNode,
    watchers: Arc<Watchers>,
}

impl ControlPlane {
    /// Returns the gRPC services for members, rulers, notifiers and queriers. Their streams end at `shutdown`.
    pub fn routes(&self, local: LocalNode, shutdown: CancellationToken) -> Routes {
        let watchers = Watchers::new(self.feed.clone(), self.group.clone(), shutdown.clone());
        let control = ControlService { plane: self.clone(), local, watchers };
        let proposer = AlertProposer::new(self.group.clone(), self.feed.clone(), self.addresses.clone());
        let alerts = AlertStateService { proposer: proposer.clone(), alerts: self.alerts.clone() };
        let usage = UsageService { proposer: proposer.clone(), plane: self.clone() };
        let notifications = NotificationsService { proposer, alerts: self.alerts.clone(), shutdown };
        Routes::new(ControlServer::new(control).max_encoding_message_size(MESSAGE_BYTES_MAX))
            .add_service(AlertBookServer::new(alerts))
            .add_service(UsageServer::new(usage))
            .add_service(NotificationsServer::new(notifications).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }
}

impl ControlService {
    fn refuse(&self, error: &ConsensusError) -> Status {
        consensus_status(error, |node| self.plane.addresses.get(node))
    }

    /// Sends the caller to the leader, unless this replica leads.
    fn check_leader(&self) -> Result<(), Status> {
        let group = &self.plane.group;
        if group.is_leader() {
            return Ok(());
        }
        Err(self.refuse(&ConsensusError::NotLeader { group: group.id(), leader: group.leader() }))
    }

    /// Waits for a moment until the cluster is bootstrapped, unless another node leads and knows better.
    async fn is_bootstrapped(&self) -> bool {
        if self.plane.group.leader().is_some_and(|leader| leader != self.plane.config.node) {
            return true;
        }
        let mut states = self.plane.feed.subscribe();
        let bootstrapped = states.wait_for(|state| state.settings.is_some());
        tokio::time::timeout(BOOTSTRAP_WAIT, bootstrapped).await.is_ok_and(|state| state.is_ok())
    }

    /// Refuses a release that does not read the cluster's level.
    fn check_level(&self, software: &MemberRelease) -> Result<(), Status> {
        let level = self.plane.feed.state().level;
        if software.level >= level {
            return Ok(());
        }
        let release = level.first_release().unwrap_or_default();
        let message = format!(
            "cluster {:?} has level {level}, which norn {} does not read: start norn {release} or newer",
            self.plane.config.cluster, software.release
        );
        Err(status(ErrorKind::Invalid, message))
    }

    /// Refuses a release before the last one, unless the cluster still runs one. There it is this release that waits, and the
    /// others must be able to restart.
    fn check_release(&self, software: &MemberRelease) -> Result<(), Status> {
        let state = self.plane.feed.state();
        if software.level >= ClusterLevel::LAST_RELEASE || self.plane.leases.has_old_member(&state) {
            return Ok(());
        }
        self.check_leader()?;
        if !self.plane.leases.knows_all_releases(&state) {
            return Err(status(ErrorKind::Unavailable, "the leader has not heard from all members yet"));
        }
        let message = format!(
            "cluster {:?} runs norn {}, beside which norn {} does not work: start norn {} or newer",
            self.plane.config.cluster,
            cluster::RELEASE,
            software.release,
            ClusterLevel::LAST_RELEASE.first_release().unwrap_or_default()
        );
        Err(status(ErrorKind::Invalid, message))
    }

    /// Returns the releases that members have reported to this leader.
    fn software(&self, state: &ControlState) -> Vec<MemberSoftware> {
        let report = |member: &cluster::ClusterMember| {
            let MemberRelease { release, level } = self.plane.leases.software(member)?;
            Some(MemberSoftware { node: member.node.0, release, level: level.0 })
        };
        state.members.values().filter_map(report).collect()
    }

    /// Chooses the replicas of a split in place of its proposer, since only the leader knows where there is room.
    fn place_split(&self, command: &mut ControlCommand) -> Result<(), Status> {
        let ControlCommand::SplitShard { parent, shard, replicas } = command else { return Ok(()) };
        self.check_leader()?;
        let state = self.plane.feed.state();
        // The state answers a split that is repeated or invalid.
        if state.shard_map.shards.contains_key(shard) || !state.shard_map.shards.contains_key(parent) {
            return Ok(());
        }
        let placed = planner::place_child(&state, &self.plane.leases.rooms(&state), *parent);
        self.plane.waits.note_split(*parent, placed.as_ref().err());
        *replicas = placed.map_err(|obstacle| status(ErrorKind::Conflict, obstacle.to_string()))?;
        Ok(())
    }

    /// Refuses series limits without a majority: their proposer knows of the others only what its last heartbeat brought.
    fn check_limits(&self, command: &ControlCommand) -> Result<(), Status> {
        let ControlCommand::SetSeriesLimits { limits } = command else { return Ok(()) };
        self.check_leader()?;
        if self.plane.leases.has_majority(&self.plane.feed.state(), limits) {
            return Ok(());
        }
        Err(status(ErrorKind::Conflict, "no more than half of the ingesters have loaded these limits"))
    }

    async fn propose_command(&self, command: &ControlCommand) -> Result<(u64, ControlResponse), Status> {
        let applied = self.plane.group.propose(command.encode().into()).await.map_err(|e| self.refuse(&e))?;
        let response = ControlResponse::decode(&applied.response)
            .map_err(|e| status(ErrorKind::Internal, e.to_string()))?;
        Ok((applied.index, response))
    }
}

/// Turns a consensus error into a status that names the leader when it is known.
pub fn consensus_status(error: &ConsensusError, address: impl Fn(NodeId) -> Option<String>) -> Status {
    match error {
        ConsensusError::NotLeader { leader, .. } => not_leader(leader.and_then(address).as_deref()),
        other => status(other.kind(), other.to_string()),
    }
}

#[tonic::async_trait]
impl Control for ControlService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let caller = GrpcCaller::from_request(&request);
        let request = request.into_inner();
        if request.cluster != self.plane.config.cluster {
            let message =
                format!("this is cluster {:?}, not {:?}", self.plane.config.cluster, request.cluster);
            return Err(status(ErrorKind::Invalid, message));
        }
        let role: MemberRole = request.role.parse().map_err(invalid)?;
        check_role(caller, role)?;
        if !self.is_bootstrapped().await {
            // A join that comes too early need not go into the log.
            return Err(status(ErrorKind::Unavailable, StateError::NotBootstrapped.to_string()));
        }
        let software = MemberRelease::from_wire(&request.release, request.level);
        let _joining = self.plane.level.begin_join().await;
        self.check_level(&software)?;
        self.check_release(&software)?;
        let command = ControlCommand::Join {
            name: request.name,
            role,
            zone: request.zone,
            grpc_address: request.grpc_address,
            http_address: request.http_address,
            disk_id: request.disk_id.iter().map(|byte| format!("{byte:02x}")).collect(),
            claimed: (request.claimed_node != 0).then_some(NodeId(request.claimed_node)),
        };
        let (needed, _) = command.needs();
        let level = self.plane.feed.state().level;
        if needed > level {
            let message = format!(
                "the role {role} needs cluster level {needed}, and the cluster has {level}: see norn admin level"
            );
            return Err(status(ErrorKind::Unavailable, message));
        }
        match self.propose_command(&command).await?.1 {
            ControlResponse::Joined { node, epoch } => {
                // A raise that an earlier leader proposed, or that timed out, may have been applied just before.
                if let Err(refusal) = self.check_level(&software) {
                    self.propose_command(&ControlCommand::Expire { node, epoch }).await?;
                    return Err(refusal);
                }
                self.plane.leases.renew(node, epoch, software, OldestRead::Unknown, Instant::now());
                let lease_ms = self.plane.config.lease.as_millis() as u64;
                Ok(Response::new(JoinResponse {
                    node: node.0,
                    epoch: epoch.0,
                    lease_ms,
                    founding: self.local.bootstrap_id,
                }))
            }
            ControlResponse::Refused(error @ (StateError::NotBootstrapped | StateError::NotYet(_))) => {
                Err(status(ErrorKind::Unavailable, error.to_string()))
            }
            ControlResponse::Refused(error @ StateError::Forgotten(_)) => {
                Err(status(ErrorKind::NotFound, error.to_string()))
            }
            // Once the cluster is bootstrapped, a retry would be refused again.
            ControlResponse::Refused(error) => Err(status(ErrorKind::Invalid, error.to_string())),
            other => Err(status(ErrorKind::Internal, format!("unexpected response to a join: {other:?}"))),
        }
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let caller = GrpcCaller::from_request(&request);
        let HeartbeatRequest {
            node,
            epoch,
            oldest_version,
            release,
            level,
            causes,
            wants_causes,
            room,
            undecided_alarms,
            settings,
        } = request.into_inner();
        let node = NodeId(node);
        let epoch = Epoch(epoch);
        self.plane.leases.note_alive(node, epoch, Instant::now());
        // A leader that was deposed must not keep a membership alive that its successor ends.
        self.plane.group.read_barrier().await.map_err(|e| self.refuse(&e))?;
        // Followers pass the barrier as well. A heartbeat that only they know of does not keep a membership alive.
        self.check_leader()?;
        let state = self.plane.feed.state();
        let reads = oldest_version.map_or(OldestRead::Unknown, OldestRead::From);
        let software = MemberRelease::from_wire(&release, level);
        let is_member = state.is_current(node, epoch) && software.level >= state.level;
        if !is_member || !self.plane.leases.renew(node, epoch, software, reads, Instant::now()) {
            let ended = format!("membership of node {node} with epoch {epoch} has ended");
            return Err(status(ErrorKind::NotFound, ended));
        }
        if caller.has_key {
            self.plane.leases.note_key(node, epoch);
        }
        let oldest_version = self.plane.leases.oldest_version(&state).unwrap_or_default();
        if let Some(room) = &room {
            self.plane.leases.note_room(node, room);
        }
        self.plane.leases.note_causes(node, causes, &undecided_alarms);
        self.plane.leases.note_settings(node, settings);
        let agreed = state
            .members
            .get(&node)
            .map(|member| self.plane.leases.find_agreed(&state, member.role, Instant::now()));
        let mut response = HeartbeatResponse {
            oldest_version,
            version: state.version,
            agreed,
            ..HeartbeatResponse::default()
        };
        if wants_causes {
            response.causes = self.plane.leases.causes(&state);
            response.undecided_alarms = self.plane.leases.undecided_alarms(&state);
        }
        Ok(Response::new(response))
    }

    type WatchStream = WatchStream;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        Ok(Response::new(self.watchers.add(request.into_inner())))
    }

    async fn propose(&self, request: Request<ProposeRequest>) -> Result<Response<ProposeResponse>, Status> {
        let caller = GrpcCaller::from_request(&request);
        let mut command = ControlCommand::decode(&request.into_inner().command).map_err(invalid)?;
        check_command(caller, &command, &self.plane.feed.state())?;
        let is_leaders = matches!(
            command,
            ControlCommand::Establish { .. }
                | ControlCommand::Restore { .. }
                | ControlCommand::PlaceShards { .. }
                | ControlCommand::Place { .. }
                | ControlCommand::Join { .. }
                | ControlCommand::RaiseLevel { .. }
                | ControlCommand::RequireKey { .. }
        );
        if is_leaders {
            return Err(status(ErrorKind::Invalid, "only the control leader proposes this command"));
        }
        let (needed, _) = command.needs();
        let level = self.plane.feed.state().level;
        if needed > level {
            let message = format!(
                "this needs cluster level {needed}, and the cluster has {level}: see norn admin level"
            );
            return Err(status(ErrorKind::Conflict, message));
        }
        self.check_limits(&command)?;
        self.place_split(&mut command)?;
        let (version, response) = self.propose_command(&command).await?;
        Ok(Response::new(ProposeResponse { version, response: response.encode().into() }))
    }

    async fn status(&self, _request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let state = self.plane.feed.state();
        let leads = self.plane.group.is_leader();
        let leader = self.plane.group.leader();
        let mut groups = vec![group_status(&self.plane.group)];
        groups.extend((self.local.shards)());
        let rooms = if leads { self.plane.leases.rooms(&state) } else { RoomReports::new() };
        Ok(Response::new(StatusResponse {
            established: self.local.has_seen_cluster || state.settings.is_some(),
            node: self.plane.config.node.0,
            leader: leader.map_or(0, |node| node.0),
            leader_address: leader.and_then(|node| self.plane.addresses.get(node)).unwrap_or_default(),
            groups,
            disk_id: self.local.disk_id.to_vec().into(),
            level: state.level.0,
            next_level: if leads {
                self.plane.level.status(&state, &self.plane.leases, Instant::now())
            } else {
                String::new()
            },
            software: if leads { self.software(&state) } else { Vec::new() },
            health: Some((self.local.health)()),
            warnings: [self.plane.placement_waits(), self.plane.describe_disagreements(&state)].concat(),
            rooms: rooms.iter().map(|(node, room)| (node.0, session::encode_room(room))).collect(),
        }))
    }

    async fn hold_level(
        &self,
        request: Request<HoldLevelRequest>,
    ) -> Result<Response<HoldLevelResponse>, Status> {
        self.plane.group.read_barrier().await.map_err(|e| self.refuse(&e))?;
        self.check_leader()?;
        let held = self.plane.level.hold(request.into_inner().hold).await;
        held.map_err(|error| {
            status(
                ErrorKind::Unavailable,
                format!("cannot update the cluster level hold in the object store: {error}"),
            )
        })?;
        Ok(Response::new(HoldLevelResponse {}))
    }
}

fn invalid(error: impl std::error::Error) -> Status {
    status(ErrorKind::Invalid, error.to_string())
}

/// Returns the status of a replica, with no series or samples.
pub fn group_status(raft: &RaftGroup) -> GroupStatus {
    let status = raft.status();
    GroupStatus {
        group: raft.id().0,
        term: status.term,
        leader: status.leader.map_or(0, |node| node.0),
        last_log_index: status.last_log_index.unwrap_or_default(),
        applied_index: status.applied_index.unwrap_or_default(),
        reason: match &status.state {
            GroupState::Stopped(reason) | GroupState::Unreadable(reason) => reason.clone(),
            _ => String::new(),
        },
        state: state_name(&status.state).to_owned(),
        series: 0,
        samples: 0,
        receivers: Vec::new(),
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
