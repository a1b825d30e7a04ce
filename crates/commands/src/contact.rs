//! The client by which commands that run no role read and change a cluster's control state.

use std::time::Duration;

use cluster::{ControlCommand, ControlResponse, ControlState};
use proto::connect::{CallCredentials, Connector, MESSAGE_BYTES_MAX};
use proto::control::WatchRequest;
use proto::control::control_client::ControlClient as GeneratedControlClient;
use proto::control::watch_event::Event;
use session::ControlClient;

use crate::cli::ClusterPlace;
use crate::fault::FatalError;
use crate::{access, settings};

/// How long an ingester may take to hand over the control state.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The default address of an ingester.
const ADDRESS: &str = "127.0.0.1:9095";

/// A cluster, known by the gRPC addresses of some of its ingesters.
pub(crate) struct ClusterContact {
    addresses: Vec<String>,
    pub(crate) connector: Connector,
    client: ControlClient,
}

impl ClusterContact {
    pub(crate) fn new(addresses: Vec<String>, credentials: CallCredentials) -> Self {
        let connector = Connector::new(credentials);
        let client = ControlClient::new(connector.clone(), addresses.clone());
        Self { addresses, connector, client }
    }

    /// Returns the cluster that the flags name.
    ///
    /// # Errors
    /// One line when a file that they name cannot be read.
    pub(crate) fn of(place: &ClusterPlace) -> Result<Self, FatalError> {
        let file = place.config_file.clone().or_else(access::config_of_environment);
        let norn = file.map(|file| settings::read(&file)).transpose()?.unwrap_or_default().norn;
        let credentials = access::of_command(place.key_file.as_deref(), &norn)?;
        let mut addresses = place.addresses.clone();
        if addresses.is_empty() {
            addresses = norn.cluster.ingesters.into_iter().map(|ingester| ingester.address).collect();
        }
        if addresses.is_empty() {
            addresses.push(ADDRESS.to_owned());
        }
        Ok(Self::new(addresses, credentials))
    }

    /// Returns the control state of the first ingester that answers.
    ///
    /// # Errors
    /// One line that says what each of them answered.
    pub(crate) async fn state(&self) -> Result<ControlState, FatalError> {
        let mut reasons = Vec::new();
        for address in &self.addresses {
            match tokio::time::timeout(ANSWER_TIMEOUT, self.ask(address)).await {
                Ok(Ok(state)) => return Ok(state),
                Ok(Err(reason)) => reasons.push(format!("{address}: {reason}")),
                Err(_) => reasons.push(format!("{address}: no answer within {ANSWER_TIMEOUT:?}")),
            }
        }
        let reasons = reasons.join("; ");
        Err(FatalError::failed(format!(
            "no ingester answered ({reasons}): correct --cluster.address or start the cluster"
        )))
    }

    async fn ask(&self, address: &str) -> Result<ControlState, String> {
        let client = GeneratedControlClient::new(self.connector.channel(address)?);
        let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
        let message = |status: tonic::Status| status.message().to_owned();
        let stream = client.watch(WatchRequest { from_version: 0 }).await.map_err(message)?;
        let first = stream.into_inner().message().await.map_err(message)?;
        let state = match first.and_then(|event| event.event) {
            Some(Event::Snapshot(bytes)) => ControlState::decode(&bytes)?,
            _ => ControlState::default(),
        };
        if state.settings.is_none() || state.shard_map.shards.is_empty() {
            return Err("the cluster is not founded, or its shards are not placed yet".to_owned());
        }
        Ok(state)
    }

    /// Holds the cluster's level, or has it raised as soon as all members read a higher one.
    ///
    /// # Errors
    /// One line that says why it failed.
    pub(crate) async fn hold_level(&self, state: &ControlState, hold: bool) -> Result<(), FatalError> {
        self.client.hold_level(state, hold).await.map_err(|error| FatalError::failed(service::chain(&error)))
    }

    /// Has the control group carry out a command.
    ///
    /// # Errors
    /// One line that says why it failed.
    pub(crate) async fn propose(
        &self,
        state: &ControlState,
        command: &ControlCommand,
    ) -> Result<ControlResponse, FatalError> {
        self.client.propose(state, command).await.map_err(|error| FatalError::failed(service::chain(&error)))
    }
}
