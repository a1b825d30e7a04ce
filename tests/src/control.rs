//! The real control group with one replica, within the process, for tests of roles.
//!
//! The leader's duties do not run: a test places shards and ends memberships with [`MemControl::apply`], so that
//! nothing in it depends on time.

use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use alertmanager_state::AlertmanagerState;
use cluster::{
    ClusterLevel, ClusterSettings, ControlCommand, ControlResponse, ControlState, MemberRelease, MemberRole,
};
use consensus::{ExecutionMode, HostConfig, RaftHost, WalConfig};
use control::{ControlConfig, ControlPlane, LocalNode};
use model::{Epoch, NodeId};
use object_store::memory::InMemory;
use peers::{GrpcTransport, PeerAddresses};
use proto::connect::Connector;
use proto::control::GroupStatus;
use session::{ClusterSession, KnownSession, SessionConfig};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// Where the control group answers within the process.
pub const CONTROL_ADDRESS: &str = "control.test:1";
/// The cluster's name.
pub const CLUSTER: &str = "test";
/// Heartbeats come five times a lease, so with this one a lost membership is noticed soon.
pub const SHORT_LEASE: Duration = Duration::from_millis(500);
/// No test outlives this lease.
pub const LONG_LEASE: Duration = Duration::from_secs(3600);

/// A control group that stops with its last clone.
#[derive(Clone)]
pub struct MemControl {
    /// The replica.
    pub plane: ControlPlane,
    connector: Connector,
    replica: Arc<ReplicaThread>,
}

/// Raft has a thread of its own, so that tests can wait for a commit outside of async code.
struct ReplicaThread {
    runtime: Handle,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl MemControl {
    /// Starts a group without a cluster, which answers at [`CONTROL_ADDRESS`] through `connector`.
    pub fn new(connector: &Connector, lease: Duration) -> Self {
        let own = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let runtime = own.handle().clone();
        let stop = CancellationToken::new();
        let (started, plane) = mpsc::channel();
        let started = move |plane| drop(started.send(plane));
        let run = Box::pin(run_replica(lease, WalConfig::default(), started, stop.clone()));
        let thread = Some(std::thread::spawn(move || own.block_on(run)));
        Self::serve(
            plane.recv().expect("the replica starts"),
            connector,
            ReplicaThread { runtime, stop, thread },
        )
    }

    /// As [`Self::new`], but on the current runtime, whose time may be virtual. Commands must then go through [`Self::commit`].
    pub async fn in_place(connector: &Connector, lease: Duration) -> Self {
        let stop = CancellationToken::new();
        let (started, plane) = oneshot::channel();
        let wal = WalConfig {
            segment_bytes: 4 << 20,
            execution: ExecutionMode::InPlace { seed: 0 },
            ..WalConfig::default()
        };
        tokio::spawn(Box::pin(run_replica(lease, wal, move |plane| drop(started.send(plane)), stop.clone())));
        let replica = ReplicaThread { runtime: Handle::current(), stop, thread: None };
        Self::serve(plane.await.expect("the replica starts"), connector, replica)
    }

    fn serve(plane: ControlPlane, connector: &Connector, replica: ReplicaThread) -> Self {
        let control = Self { plane, connector: connector.clone(), replica: Arc::new(replica) };
        connector.serve_in_process(CONTROL_ADDRESS, control.routes(Vec::new()));
        control
    }

    /// Starts a bootstrapped group with [`SHORT_LEASE`].
    pub fn start(connector: &Connector) -> Self {
        Self::new(connector, SHORT_LEASE).bootstrapped()
    }

    /// Bootstraps a cluster of the newest level, without members.
    pub fn bootstrapped(self) -> Self {
        let settings = ClusterSettings {
            name: CLUSTER.to_owned(),
            uuid: "00000000000000000000000000000001".to_owned(),
            block_duration_ms: 7_200_000,
            shards: 1,
            replicas: 1,
            bootstrap_level: ClusterLevel::NEWEST,
            ..ClusterSettings::default()
        };
        self.apply(ControlCommand::Establish { settings, ingesters: Vec::new() });
        self.raise_level();
        self
    }

    /// Returns the services, as of a node that also hosts these shards.
    pub fn routes(&self, shards: Vec<GroupStatus>) -> Routes {
        let shards = Box::new(move || shards.clone());
        let health = Box::new(Default::default);
        let local = LocalNode { has_seen_cluster: false, disk_id: [0; 16], bootstrap_id: 0, shards, health };
        self.plane.routes(local, self.replica.stop.clone())
    }

    /// Commits a command that must not be refused.
    pub async fn commit(&self, command: ControlCommand) -> ControlResponse {
        self.plane.propose(&command).await.expect("the command is accepted")
    }

    /// As [`Self::commit`], outside of async code.
    pub fn apply(&self, command: ControlCommand) -> ControlResponse {
        assert!(self.replica.thread.is_some(), "a replica cannot commit while its own thread waits");
        let plane = self.plane.clone();
        let (sender, response) = mpsc::channel();
        self.replica.runtime.spawn(async move { drop(sender.send(plane.propose(&command).await)) });
        response.recv().expect("the replica runs").expect("the command is accepted")
    }

    /// Returns the session of a new member that runs no role.
    pub async fn session(&self, role: MemberRole, name: &str) -> KnownSession {
        let config = SessionConfig {
            cluster: CLUSTER.to_owned(),
            seeds: vec![CONTROL_ADDRESS.to_owned()],
            role,
            name: name.to_owned(),
            zone: String::new(),
            grpc_address: CONTROL_ADDRESS.to_owned(),
            http_address: String::new(),
            disk_id: None,
            claimed: None,
            software: MemberRelease::own(),
        };
        let session = ClusterSession::new(config, self.connector.clone());
        tokio::spawn(session.clone().run(self.replica.stop.clone()));
        session.wait_joined().await
    }

    /// Raises the cluster's level to the newest, as if all members read it.
    pub fn raise_level(&self) {
        let newest_member = Epoch(u64::MAX);
        self.apply(ControlCommand::RaiseLevel {
            level: ClusterLevel::NEWEST,
            release: String::new(),
            newest_member,
        });
    }

    /// Returns how many alerts the state has.
    pub fn alerts(&self) -> usize {
        self.plane.alerts.known().states.rules.alerts()
    }

    /// Returns what those who notify remember.
    pub fn notified(&self) -> Arc<AlertmanagerState> {
        self.plane.alerts.known().states.alertmanager
    }

    /// Returns the present state.
    pub fn state(&self) -> Arc<ControlState> {
        self.plane.feed.state()
    }

    /// Returns a receiver that wakes at each new state.
    pub fn watch(&self) -> watch::Receiver<Arc<ControlState>> {
        self.plane.feed.subscribe()
    }

    /// Waits until the state is as wished, and returns it.
    pub async fn wait(&self, is_so: impl Fn(&ControlState) -> bool) -> Arc<ControlState> {
        let mut states = self.plane.feed.subscribe();
        let state = states
            .wait_for(|state| is_so(state))
            .await
            .expect("the sender lives as long as this control group");
        state.clone()
    }

    /// Adds a member and returns its id; for roles that do not run in the test.
    pub fn add_member(&self, role: MemberRole, name: &str, grpc_address: &str) -> NodeId {
        let command = ControlCommand::Join {
            name: name.to_owned(),
            role,
            zone: String::new(),
            grpc_address: grpc_address.to_owned(),
            http_address: String::new(),
            disk_id: String::new(),
            claimed: None,
        };
        match self.apply(command) {
            ControlResponse::Joined { node, .. } => node,
            other => panic!("unexpected response to a join: {other:?}"),
        }
    }

    /// Ends a member's membership and with it its leases, as if its heartbeats had stopped.
    pub fn expire(&self, node: NodeId) {
        let epoch = self.state().members.get(&node).map(|member| member.epoch).unwrap_or_default();
        self.apply(ControlCommand::Expire { node, epoch });
    }
}

/// Runs a replica until `stop`, and hands it out once it leads.
async fn run_replica(
    lease: Duration,
    wal: WalConfig,
    started: impl FnOnce(ControlPlane),
    stop: CancellationToken,
) {
    let dir = tempfile::tempdir().expect("a folder for the log");
    let node = NodeId(1);
    let addresses = Arc::new(PeerAddresses::new([]));
    let transport = Arc::new(GrpcTransport::new(0, Connector::default(), addresses.clone()));
    let host = RaftHost::open(HostConfig { wal, ..HostConfig::new(node, dir.path()) }, transport)
        .await
        .expect("an empty log opens");
    let config = ControlConfig {
        cluster: CLUSTER.to_owned(),
        node,
        first_voters: [node].into(),
        level: ClusterLevel::NEWEST,
        lease,
        raise_level_after: Duration::MAX,
        objects: Arc::new(InMemory::new()),
        shared_settings: Arc::default(),
    };
    let plane = ControlPlane::start(config, &host, addresses).await.expect("an empty group starts");
    plane.group.leadership().wait_for(|seen| seen.leader == Some(node)).await.expect("it elects itself");
    started(plane);
    stop.cancelled().await;
    host.stop().await;
}

impl Drop for ReplicaThread {
    fn drop(&mut self) {
        self.stop.cancel();
        // Its folder is removed before the process ends.
        drop(self.thread.take().map(JoinHandle::join));
    }
}
