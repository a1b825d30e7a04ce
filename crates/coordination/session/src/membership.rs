//! Membership: joining, renewing, and the copy of the control state.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use alertmanager_state::CommandResult;
use alerts::{Alarm, AlertCommand};
use cluster::{ControlCommand, ControlResponse, ControlState, MemberRelease, MemberRole, OldCluster};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::{Epoch, ErrorKind, NodeId};
use parking_lot::Mutex;
use proto::connect::Connector;
use proto::control::{AlarmCause, HeartbeatRequest, HeartbeatResponse, JoinRequest, RoomReport};
use proto::timers::{HEARTBEATS_PER_LEASE, LEASE_USE};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::causes::{AlarmCheck, AlarmMetrics, OwnCauses};
use crate::control_client::ControlClient;
use crate::follow::follow;
use crate::freshness::StateFreshness;
use crate::notifications::{self, FollowedPart};
use crate::pins::VersionPins;
use crate::{KnownAlerts, KnownSession, PeerPaths, SessionError, SessionMetrics, SharedSettings};

/// The response to an earlier heartbeat than these would come too late to be of use.
const HEARTBEATS_IN_FLIGHT_MAX: usize = 4;
/// The age from which the copy of the control state counts as outdated, unless the lease is longer: more than an election on slow
/// disks takes.
const STATE_AGE_MAX: Duration = Duration::from_secs(15);
/// Maximum delay of a shutdown by leaving the cluster.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between attempts to join.
const JOIN_PAUSE: Duration = Duration::from_millis(300);

/// Identity of a process in its cluster.
#[derive(Clone, Debug)]
pub struct SessionConfig {
    /// Name of the cluster.
    pub cluster: String,
    /// `host:port` of the ingesters to contact first.
    pub seeds: Vec<String>,
    /// Function of this process.
    pub role: MemberRole,
    /// Unique within the role.
    pub name: String,
    /// Availability zone; may be empty.
    pub zone: String,
    /// `host:port` of its gRPC services, as others reach it; empty if it has none.
    pub grpc_address: String,
    /// `host:port` of its HTTP server.
    pub http_address: String,
    /// Random id of its data directory; `None` without a disk.
    pub disk_id: Option<[u8; 16]>,
    /// Node to which its disk belongs, if it was assigned.
    pub claimed: Option<NodeId>,
    /// Release of this binary.
    pub software: MemberRelease,
}

impl SessionConfig {
    /// Returns the request to join the cluster.
    pub fn join_request(&self) -> JoinRequest {
        JoinRequest {
            cluster: self.cluster.clone(),
            name: self.name.clone(),
            role: self.role.as_str().to_owned(),
            zone: self.zone.clone(),
            grpc_address: self.grpc_address.clone(),
            http_address: self.http_address.clone(),
            disk_id: self.disk_id.map(|id| id.to_vec()).unwrap_or_default().into(),
            claimed_node: self.claimed.map_or(0, |node| node.0),
            release: self.software.release.clone(),
            level: self.software.level.0,
        }
    }
}

/// A live membership: the right to act. [`ClusterSession::membership`] gives none before the control state is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiveMembership {
    /// Node id of this member.
    pub node: NodeId,
    /// Epoch of the membership, part of everything it writes.
    pub epoch: Epoch,
}

/// A membership that the control leader gave, and has not called ended.
#[derive(Clone, Copy)]
struct HeldMembership {
    membership: LiveMembership,
    /// When the request to join was sent.
    joined_at: Instant,
    /// When the last request that the leader answered was sent.
    renewed_at: Instant,
    lease: Duration,
}

/// A process's session in its cluster, shared by all its tasks. Only a [`KnownSession`] can read the control state.
pub struct ClusterSession {
    config: SessionConfig,
    connector: Connector,
    pub(crate) client: ControlClient,
    pub(crate) state: watch::Sender<Arc<ControlState>>,
    /// Whether `state` is known. It needs no lock, so a condition that is given the state may ask for the membership.
    pub(crate) is_known: AtomicBool,
    /// Why this release does not work in the cluster, as the control leader last reported it.
    pub(crate) old_cluster: watch::Sender<Option<OldCluster>>,
    pub(crate) freshness: StateFreshness,
    /// The address of the ingester from which the copy comes.
    pub(crate) source: watch::Sender<Option<String>>,
    held: Mutex<Option<HeldMembership>>,
    metrics: OnceLock<SessionMetrics>,
    joined: watch::Sender<bool>,
    /// Set once the cluster reports that the node of this disk was removed for good.
    dismissed: watch::Sender<bool>,
    pub(crate) pins: Arc<VersionPins>,
    /// Oldest version read by any member, from the control leader's last response; 0 if unknown.
    oldest_of_all: AtomicU64,
    room: Mutex<Option<RoomReport>>,
    shared_settings: Arc<SharedSettings>,
    own_causes: Arc<OwnCauses>,
    /// The causes of alarms at all members, from the control leader's last response; `None` while nobody here asks for them.
    all_causes: Mutex<Option<Vec<AlarmCause>>>,
}

impl ClusterSession {
    /// Creates a session without contacting the cluster; [`ClusterSession::run`] does that.
    pub fn new(config: SessionConfig, connector: Connector) -> Arc<Self> {
        let client = ControlClient::new(connector.clone(), config.seeds.clone());
        let state = watch::Sender::new(Arc::new(ControlState::default()));
        Arc::new(Self {
            config,
            connector,
            client,
            state,
            is_known: AtomicBool::new(false),
            old_cluster: watch::Sender::default(),
            freshness: StateFreshness::default(),
            source: watch::Sender::default(),
            held: Mutex::new(None),
            metrics: OnceLock::new(),
            joined: watch::Sender::new(false),
            dismissed: watch::Sender::new(false),
            pins: Arc::default(),
            oldest_of_all: AtomicU64::new(0),
            room: Mutex::default(),
            shared_settings: Arc::default(),
            own_causes: Arc::default(),
            all_causes: Mutex::default(),
        })
    }

    /// Joins, renews the membership and follows the control state until shutdown, then leaves.
    ///
    /// # Errors
    /// If the cluster refuses this member for good: the cluster has another name, the disk belongs to another node, the
    /// release is too old, or, with kind `NotFound`, the node was removed. [`SessionError::Unreadable`].
    pub async fn run(self: Arc<Self>, shutdown: CancellationToken) -> Result<(), SessionError> {
        let result = tokio::select! {
            result = self.keep_membership() => result,
            unreadable = follow(&self) => Err(unreadable),
            never = self.check_cluster() => match never {},
            never = self.paths().run(&self) => match never {},
            () = shutdown.cancelled() => Ok(()),
        };
        if result.is_ok() {
            self.leave().await;
        }
        result
    }

    /// Waits until the process is a member and has seen the control state. Cancel-safe.
    pub async fn wait_joined(self: &Arc<Self>) -> KnownSession {
        let mut joined = self.joined.subscribe();
        joined.wait_for(|joined| *joined).await.expect("the sender lives as long as the session");
        self.known().await
    }

    /// Waits until the cluster reports that the node of this disk was removed for good. Cancel-safe.
    pub async fn dismissed(&self) {
        let mut dismissed = self.dismissed.subscribe();
        dismissed.wait_for(|dismissed| *dismissed).await.expect("the sender lives as long as the session");
    }

    /// Returns a control state with all that was committed before the call. It costs one heartbeat, whose response has the leader's version.
    ///
    /// # Errors
    /// If this process is no member, no leader answers, or the copy does not catch up in time.
    pub async fn read_current_state(&self) -> Result<Arc<ControlState>, SessionError> {
        let membership = self.presumed_membership().ok_or(SessionError::NoMembership)?;
        let version = self.send_heartbeat(membership).await.1?.version;
        let mut states = self.watch_copy();
        let current = states.wait_for(|state| state.settings.is_some() && state.version >= version);
        match tokio::time::timeout(STATE_AGE_MAX, current).await {
            Ok(Ok(state)) => Ok(Arc::clone(&state)),
            _ => Err(SessionError::Behind),
        }
    }

    /// Returns the oldest version of the control state that any live member may still read, as of the last heartbeat;
    /// `None` if unknown.
    pub fn oldest_version_read(&self) -> Option<u64> {
        Some(self.oldest_of_all.load(Ordering::Relaxed)).filter(|version| *version > 0)
    }

    /// Returns a receiver that is notified each time this process has joined.
    pub fn watch_joins(&self) -> watch::Receiver<bool> {
        self.joined.subscribe()
    }

    /// Returns the age of the copy of the control state if it is outdated, as when the control group has no majority.
    pub fn outdated_for(&self) -> Option<Duration> {
        let age = self.freshness.current_at()?.elapsed();
        let lease = self.held.lock().map_or(Duration::ZERO, |held| held.lease);
        (age > lease.max(STATE_AGE_MAX)).then_some(age)
    }

    /// Returns the membership if it is certainly still valid, and the copy of the control state is known and recent enough to act on.
    pub fn membership(&self) -> Option<LiveMembership> {
        self.usable().filter(|(_, until)| Instant::now() < *until).map(|(membership, _)| membership)
    }

    /// Returns the membership unless it is known to have ended. It may have lapsed, so it gives no right to act.
    pub fn presumed_membership(&self) -> Option<LiveMembership> {
        self.held.lock().map(|held| held.membership)
    }

    /// Returns the membership, and until when this process may act under it.
    fn usable(&self) -> Option<(LiveMembership, Instant)> {
        let held = self.held.lock().filter(|_| self.is_known.load(Ordering::Acquire))?;
        let from = self.freshness.current_at().map_or(held.joined_at, |at| at.max(held.joined_at));
        Some((held.membership, from + held.lease.mul_f64(LEASE_USE)))
    }

    /// Returns whether the control leader has answered lately.
    pub(crate) fn reaches_leader(&self) -> bool {
        self.held.lock().is_some_and(|held| held.renewed_at.elapsed() < held.lease / 2)
    }

    /// Waits until a membership is no longer valid. Returns how long ago it expired, or `None` if it ended otherwise.
    /// Cancel-safe.
    pub async fn wait_lapsed(&self, membership: LiveMembership) -> Option<Duration> {
        loop {
            let (_, until) = self.usable().filter(|(held, _)| *held == membership)?;
            match until.checked_duration_since(Instant::now()) {
                Some(left) if !left.is_zero() => tokio::time::sleep(left).await,
                _ => return Some(until.elapsed()),
            }
        }
    }

    /// Waits until a membership that has lapsed is valid again, which an ended one never is. Cancel-safe.
    pub async fn wait_renewed(&self, membership: LiveMembership) {
        self.freshness.wait_until(|| self.membership() == Some(membership)).await;
    }

    /// Sets what an ingester's next heartbeats say about its room.
    pub fn report_room(&self, room: RoomReport) {
        *self.room.lock() = Some(room);
    }

    /// Returns where this member reports the settings that all of its role should share.
    pub fn shared_settings(&self) -> &Arc<SharedSettings> {
        &self.shared_settings
    }

    /// Returns a check that raises an alarm once it has failed for `delay`.
    pub fn alarm_check(&self, alarm: Alarm, delay: Duration) -> AlarmCheck {
        self.own_causes.check(alarm, delay)
    }

    /// Counts the causes of this session's checks in a gauge. Only the first call has an effect.
    pub fn count_alarms_in(&self, metrics: &AlarmMetrics) {
        self.own_causes.metrics.get_or_init(|| metrics.clone());
    }

    /// Sets the metrics of this session. Call it before [`ClusterSession::run`].
    pub fn set_metrics(&self, metrics: &SessionMetrics) {
        self.metrics.get_or_init(|| metrics.clone());
    }

    pub(crate) fn metrics(&self) -> &SessionMetrics {
        self.metrics.get_or_init(SessionMetrics::default)
    }

    /// Returns the causes of alarms at all members, as of the last heartbeat. Heartbeats ask for them from the first call on.
    /// A cause without a text is undecided: it raises no alarm, but keeps one from ending.
    pub fn alarm_causes(&self) -> Vec<AlarmCause> {
        self.all_causes.lock().get_or_insert_default().clone()
    }

    /// Returns the causes that the checks of this session have raised.
    pub fn own_alarm_causes(&self) -> Vec<AlarmCause> {
        self.own_causes.to_wire(self.config.role, &self.config.name)
    }

    /// Returns the configuration with which this process joined.
    pub fn config(&self) -> &SessionConfig {
        &self.config
    }

    /// Returns the gRPC connections to other nodes.
    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Returns the paths to other members, which avoid links that do not work.
    pub fn paths(&self) -> &PeerPaths {
        &self.client.paths
    }

    /// Proposes a command to the control group. See [`ControlClient::propose`].
    ///
    /// # Errors
    /// As [`ControlClient::propose`].
    pub async fn propose(&self, command: &ControlCommand) -> Result<ControlResponse, SessionError> {
        let state = self.copy();
        self.client.propose(&state, command).await
    }

    /// Proposes a command of the alert state.
    ///
    /// # Errors
    /// As [`ControlClient::propose`].
    pub async fn change_alerts(&self, command: &AlertCommand) -> Result<(), SessionError> {
        self.client.change_alerts(&self.copy(), command).await
    }

    /// Proposes a command of the notifiers. See [`ControlClient::change_notifications`].
    ///
    /// # Errors
    /// As [`ControlClient::change_notifications`].
    pub async fn change_notifications(
        &self,
        command: &alertmanager_state::AlertmanagerCommand,
    ) -> Result<(u64, Result<CommandResult, alertmanager_state::StateError>), SessionError> {
        self.client.change_notifications(&self.copy(), command).await
    }

    /// Maintains a copy of the alert state and of the notifiers' state, until the future is dropped.
    pub async fn follow_alerts(&self, known: &watch::Sender<KnownAlerts>) {
        notifications::follow(self, known, FollowedPart::Both).await;
    }

    /// As [`ClusterSession::follow_alerts`], but the notifiers' state stays empty.
    pub async fn follow_rule_alerts(&self, known: &watch::Sender<KnownAlerts>) {
        notifications::follow(self, known, FollowedPart::Rules).await;
    }

    /// Leaves the cluster. Best effort: otherwise the membership expires.
    async fn leave(&self) {
        let Some(HeldMembership { membership, .. }) = self.held.lock().take() else { return };
        let command = ControlCommand::Expire { node: membership.node, epoch: membership.epoch };
        match tokio::time::timeout(LEAVE_TIMEOUT, self.propose(&command)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => debug!(%error, "could not leave the cluster; the membership will expire"),
            Err(_) => debug!("timeout leaving the cluster; the membership will expire"),
        }
    }

    async fn keep_membership(&self) -> Result<(), SessionError> {
        loop {
            let lease = self.join().await?;
            self.renew(lease).await;
            warn!(role = %self.config.role, name = self.config.name, "membership lost; joining again");
        }
    }

    /// Joins and returns the duration of the lease.
    async fn join(&self) -> Result<Duration, SessionError> {
        let config = &self.config;
        let request = config.join_request();
        loop {
            let sent = Instant::now();
            match self.client.join(request.clone()).await {
                Ok(response) => {
                    let lease = Duration::from_millis(response.lease_ms);
                    let membership =
                        LiveMembership { node: NodeId(response.node), epoch: Epoch(response.epoch) };
                    *self.held.lock() =
                        Some(HeldMembership { membership, joined_at: sent, renewed_at: sent, lease });
                    self.joined.send_replace(true);
                    info!(role = %config.role, name = config.name, node = response.node, epoch = response.epoch, "joined the cluster");
                    return Ok(lease);
                }
                Err(error) if matches!(error.kind(), ErrorKind::Invalid | ErrorKind::NotFound) => {
                    self.dismissed.send_replace(error.kind() == ErrorKind::NotFound);
                    return Err(error);
                }
                Err(error) => {
                    self.measure_age();
                    info!(%error, seeds = ?config.seeds, "waiting for the cluster");
                    tokio::time::sleep(JOIN_PAUSE).await;
                }
            }
        }
    }

    /// Renews the membership until it ends. Heartbeats overlap: otherwise a slow response would delay the next heartbeat, and use
    /// up the lease twice.
    async fn renew(&self, lease: Duration) {
        let mut ticks = tokio::time::interval(lease / HEARTBEATS_PER_LEASE);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some((sent, outcome)) = in_flight.next() => match outcome {
                    Ok(response) => self.note_renewal(sent, response),
                    // The leader has ended this membership, so the other heartbeats cannot renew it.
                    Err(error) if SessionError::kind(&error) == ErrorKind::NotFound => {
                        *self.held.lock() = None;
                        return;
                    }
                    Err(error) => warn!(%error, "heartbeat failed"),
                },
                _ = ticks.tick(), if in_flight.len() < HEARTBEATS_IN_FLIGHT_MAX => {
                    let Some(HeldMembership { membership, .. }) = *self.held.lock() else { return };
                    in_flight.push(self.send_heartbeat(membership));
                }
            }
            self.measure_age();
        }
    }

    /// Returns when the heartbeat was sent, and its outcome.
    async fn send_heartbeat(
        &self,
        membership: LiveMembership,
    ) -> (Instant, Result<HeartbeatResponse, SessionError>) {
        let sent = Instant::now();
        let request = HeartbeatRequest {
            node: membership.node.0,
            epoch: membership.epoch.0,
            oldest_version: Some(self.pins.oldest(|| self.copy().version)),
            release: self.config.software.release.clone(),
            level: self.config.software.level.0,
            causes: self.own_alarm_causes(),
            undecided_alarms: self.own_causes.list_undecided(),
            settings: self.shared_settings.to_wire(),
            wants_causes: self.all_causes.lock().is_some(),
            room: self.room.lock().clone(),
        };
        (sent, self.client.heartbeat(&self.copy(), request).await)
    }

    fn note_renewal(&self, sent: Instant, response: HeartbeatResponse) {
        match self.held.lock().as_mut() {
            Some(held) if held.renewed_at <= sent => held.renewed_at = sent,
            // A later heartbeat has overtaken this one, or the process is leaving.
            _ => return,
        }
        self.shared_settings.note_agreed(response.agreed.unwrap_or_default());
        self.oldest_of_all.store(response.oldest_version, Ordering::Relaxed);
        if let Some(causes) = self.all_causes.lock().as_mut() {
            *causes = response.causes;
            causes.extend(
                response
                    .undecided_alarms
                    .into_iter()
                    .map(|alarm| AlarmCause { alarm, ..AlarmCause::default() }),
            );
        }
        self.freshness.note_leader(response.version, sent);
        self.freshness.note_copy(self.copy().version);
    }

    fn measure_age(&self) {
        let age = self.freshness.current_at().map_or(Duration::ZERO, |at| at.elapsed());
        self.metrics().state_age_seconds.set(age.as_secs() as i64);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use cluster::ClusterLevel;

    use super::*;

    pub(crate) fn create_session() -> Arc<ClusterSession> {
        let config = SessionConfig {
            cluster: String::new(),
            seeds: Vec::new(),
            role: MemberRole::Ruler,
            name: String::new(),
            zone: String::new(),
            grpc_address: String::new(),
            http_address: String::new(),
            disk_id: None,
            claimed: None,
            software: MemberRelease::own(),
        };
        ClusterSession::new(config, Connector::default())
    }

    pub(crate) fn bootstrap(session: &ClusterSession, level: ClusterLevel) {
        session.change_state(|state| {
            let state = Arc::make_mut(state);
            state.settings = Some(Arc::default());
            state.level = level;
        });
    }

    #[test]
    fn a_member_may_not_act_before_it_knows_the_state() {
        let session = create_session();
        let membership = LiveMembership { node: NodeId(1), epoch: Epoch(1) };
        let now = Instant::now();
        let lease = Duration::from_secs(3600);
        *session.held.lock() = Some(HeldMembership { membership, joined_at: now, renewed_at: now, lease });
        assert_eq!(session.membership(), None);
        bootstrap(&session, ClusterLevel::NEWEST);
        assert_eq!(session.membership(), Some(membership));
    }
}
