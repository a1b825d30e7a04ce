//! Client of the control group.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use alertmanager_state::{CommandResult, response};
use alerts::{AlertCommand, AlertingState, GroupAlertState};
use cluster::{ControlCommand, ControlResponse, ControlState, MemberRole};
use model::{ErrorCause, ErrorKind, ErrorReason};
use proto::alerts::alert_book_client::AlertBookClient;
use proto::alerts::{ChangeRequest, ReadRequest};
use proto::connect::{Channel, Connector};
use proto::control::control_client::ControlClient as Generated;
use proto::control::{
    HeartbeatRequest, HeartbeatResponse, HoldLevelRequest, JoinRequest, JoinResponse, ProposeRequest,
    StatusRequest, StatusResponse,
};
use proto::error::{is_unreachable, kind_of_status, leader_address, not_leader};
use proto::notifications::notifications_client::NotificationsClient;
use proto::timers::{FAILOVER_MAX, fits};
use tokio::time::Instant;
use tokio::time::error::Elapsed;
use tonic::Status;

use crate::leaders::{GroupLeaders, LeaderAttempt, LeaderError};
use crate::{PeerPaths, SessionError};

/// Timeout of one attempt, after which the next ingester is asked.
pub(crate) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of all attempts of one call: one and a half elections.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
const _: () =
    assert!(fits(&[ATTEMPT_TIMEOUT, ATTEMPT_TIMEOUT], CALL_TIMEOUT), "a call outlasts one silent ingester");
const _: () = assert!(fits(&[CALL_TIMEOUT], FAILOVER_MAX));

/// Client for calls that only the leader of the control group answers.
pub struct ControlClient {
    /// Always direct, unless a session checks them.
    pub(crate) paths: PeerPaths,
    seeds: Vec<String>,
    leader: GroupLeaders<()>,
}

impl ControlClient {
    /// Creates a client that starts with the given addresses (`host:port`).
    pub fn new(connector: Connector, seeds: Vec<String>) -> Self {
        Self { paths: PeerPaths::new(connector), seeds, leader: GroupLeaders::default() }
    }

    /// Asks the leader to add the caller as a member.
    ///
    /// # Errors
    /// [`SessionError::Answered`] if the cluster refuses, [`SessionError::NoLeader`] after the timeout of the call.
    pub async fn join(&self, request: JoinRequest) -> Result<JoinResponse, SessionError> {
        let call = |mut client: Generated<Channel>| {
            let request = request.clone();
            async move { client.join(request).await.map(tonic::Response::into_inner) }
        };
        self.on_leader(&ControlState::default(), call).await
    }

    /// Renews a membership.
    ///
    /// # Errors
    /// As [`ControlClient::join`]; kind `NotFound` if the membership has ended.
    pub async fn heartbeat(
        &self,
        state: &ControlState,
        request: HeartbeatRequest,
    ) -> Result<HeartbeatResponse, SessionError> {
        let call = |mut client: Generated<Channel>| {
            let request = request.clone();
            async move { client.heartbeat(request).await.map(tonic::Response::into_inner) }
        };
        self.on_leader(state, call).await
    }

    /// Proposes a command and returns the response of the state.
    ///
    /// If the response is lost, the command may have been applied: all commands are safe to repeat.
    ///
    /// # Errors
    /// [`SessionError::Refused`] if the state refused it; otherwise as [`ControlClient::join`].
    pub async fn propose(
        &self,
        state: &ControlState,
        command: &ControlCommand,
    ) -> Result<ControlResponse, SessionError> {
        let request = ProposeRequest { command: command.encode().into() };
        let call = |mut client: Generated<Channel>| {
            let request = request.clone();
            async move { client.propose(request).await.map(tonic::Response::into_inner) }
        };
        let reply = self.on_leader(state, call).await?;
        match ControlResponse::decode(&reply.response).map_err(malformed)? {
            ControlResponse::Refused(error) => Err(SessionError::Refused(error)),
            response => Ok(response),
        }
    }

    /// Holds the cluster level, or raises it as soon as all members read a higher one.
    ///
    /// # Errors
    /// As [`ControlClient::join`].
    pub async fn hold_level(&self, state: &ControlState, hold: bool) -> Result<(), SessionError> {
        let call = |mut client: Generated<Channel>| async move {
            client.hold_level(HoldLevelRequest { hold }).await.map(drop)
        };
        self.on_leader(state, call).await
    }

    /// Returns the status of the leader, which alone knows the members' releases and room.
    ///
    /// # Errors
    /// As [`ControlClient::join`].
    pub async fn ask_leader(&self, state: &ControlState) -> Result<StatusResponse, SessionError> {
        let call = |mut client: Generated<Channel>| async move {
            let response = client.status(StatusRequest {}).await?.into_inner();
            if response.leader != 0 && response.leader == response.node {
                return Ok(response);
            }
            Err(not_leader(Some(response.leader_address.as_str()).filter(|address| !address.is_empty())))
        };
        self.on_leader(state, call).await
    }

    /// Proposes a command of the alert state.
    ///
    /// # Errors
    /// As [`ControlClient::propose`].
    pub async fn change_alerts(
        &self,
        state: &ControlState,
        command: &AlertCommand,
    ) -> Result<(), SessionError> {
        let request = ChangeRequest { command: command.encode().into() };
        let call = |channel: Channel| {
            let request = request.clone();
            async move { AlertBookClient::new(channel).change(request).await.map(tonic::Response::into_inner) }
        };
        let response = self.on_leaders_channel(state, call).await?;
        match ControlResponse::decode(&response.response).map_err(malformed)? {
            ControlResponse::Refused(error) => Err(SessionError::Refused(error)),
            _ => Ok(()),
        }
    }

    /// Proposes a command of the notifiers. Returns its index in the control group's log, and the response of their
    /// state.
    ///
    /// # Errors
    /// As [`ControlClient::join`].
    pub async fn change_notifications(
        &self,
        state: &ControlState,
        command: &alertmanager_state::AlertmanagerCommand,
    ) -> Result<(u64, Result<CommandResult, alertmanager_state::StateError>), SessionError> {
        let request = proto::notifications::ChangeRequest { command: command.encode().into() };
        let call = |channel: Channel| {
            let request = request.clone();
            async move { NotificationsClient::new(channel).change(request).await.map(tonic::Response::into_inner) }
        };
        let changed = self.on_leaders_channel(state, call).await?;
        let response = response::decode(&changed.response);
        Ok((changed.index, response.map_err(malformed)?))
    }

    /// Reads the alert state of a rule group. Each command of it passes through `admit`, which ends the read by returning `None`.
    ///
    /// # Errors
    /// As [`ControlClient::join`], and when the stream breaks.
    pub async fn read_alerts(
        &self,
        state: &ControlState,
        group: &str,
        admit: impl Fn(AlertCommand) -> Option<AlertCommand>,
    ) -> Result<GroupAlertState, SessionError> {
        let request = ReadRequest { group: group.to_owned() };
        let call = |channel: Channel| {
            let request = request.clone();
            async move { AlertBookClient::new(channel).read(request).await.map(tonic::Response::into_inner) }
        };
        let mut commands = self.on_leaders_channel(state, call).await?;
        let broken = |message: String| SessionError::Answered { kind: ErrorKind::Unavailable, message };
        let mut alert_state = AlertingState::default();
        loop {
            let next = tokio::time::timeout(ATTEMPT_TIMEOUT, commands.message()).await;
            let next = next.map_err(|_| broken("timed out reading the alert state".to_owned()))?;
            let Some(next) = next.map_err(|status| broken(status.message().to_owned()))? else { break };
            let command = AlertCommand::decode(&next.command).map_err(malformed)?;
            let Some(command) = admit(command) else { break };
            alert_state.apply(command).map_err(malformed)?;
        }
        Ok(alert_state.group(group).map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    /// Returns the addresses of ingesters to try: the last known leader first, then live members, then the seeds.
    pub(crate) fn candidates(&self, state: &ControlState) -> Vec<String> {
        let mut addresses: Vec<String> = self.leader.get(()).into_iter().collect();
        let members = state.live(MemberRole::Ingester).map(|member| member.grpc_address.clone());
        for address in members.chain(self.seeds.iter().cloned()) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    async fn on_leader<T, F, Fut>(&self, state: &ControlState, call: F) -> Result<T, SessionError>
    where
        F: Fn(Generated<Channel>) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        self.on_leaders_channel(state, |channel| call(Generated::new(channel))).await
    }

    pub(crate) async fn on_leaders_channel<T, F, Fut>(
        &self,
        state: &ControlState,
        call: F,
    ) -> Result<T, SessionError>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<T, Status>>,
    {
        let began = Instant::now();
        let attempt = |address: String| {
            let path = self.paths.to(&address);
            let response = self.paths.channel(&path).map(&call);
            async move {
                let response = match response {
                    Ok(response) => tokio::time::timeout(ATTEMPT_TIMEOUT, response),
                    Err(invalid) => {
                        let reason = ErrorReason::new(service::chain(&invalid), invalid);
                        return LeaderAttempt::Final(SessionError::Malformed(reason));
                    }
                };
                let response = tokio::select! {
                    biased;
                    response = response => response,
                    () = self.paths.replaced(&path) => return LeaderAttempt::Retry("link failed".to_owned()),
                };
                match &response {
                    Ok(Err(status)) if is_unreachable(status) => self.paths.suspect(&address),
                    Ok(Err(status)) => self.paths.note_refusal(&address, status),
                    _ => {}
                }
                judge(response)
            }
        };
        let called = self.leader.call((), || self.candidates(state), began + CALL_TIMEOUT, attempt).await;
        called.map_err(|error| match error {
            LeaderError::Final(error) => error,
            LeaderError::NoLeader(last) => {
                SessionError::NoLeader { waited_ms: began.elapsed().as_millis(), last }
            }
        })
    }
}

pub(crate) fn malformed(error: impl Into<ErrorCause>) -> SessionError {
    SessionError::Malformed(ErrorReason::from_cause(error))
}

/// Decides what follows from the result of one attempt.
fn judge<T>(response: Result<Result<T, Status>, Elapsed>) -> LeaderAttempt<T, SessionError> {
    let status = match response {
        Ok(Ok(response)) => return LeaderAttempt::Done(response),
        Ok(Err(status)) => status,
        Err(_) => return LeaderAttempt::Retry("timeout".to_owned()),
    };
    match (kind_of_status(&status), leader_address(&status)) {
        (ErrorKind::NotLeader, Some(leader)) => LeaderAttempt::Redirect(leader),
        (ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Cancelled, _) => {
            LeaderAttempt::Retry(status.message().to_owned())
        }
        (kind, _) => {
            LeaderAttempt::Final(SessionError::Answered { kind, message: status.message().to_owned() })
        }
    }
}
