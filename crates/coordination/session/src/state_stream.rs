//! The stream of the control state from one ingester, with the parts of snapshots joined.

use std::time::Duration;

use bytes::Bytes;
use cluster::{ControlState, FormatError};
use proto::connect::{Channel, MESSAGE_BYTES_MAX};
use proto::control::control_client::ControlClient;
use proto::control::watch_event::Event;
use proto::control::{WatchEvent, WatchRequest};
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

/// An open stream.
pub struct StateStream {
    events: Streaming<WatchEvent>,
    /// An event that has arrived, or the end of the stream, before [`StateStream::receive`] takes it.
    arrived: Option<Result<WatchEvent, Status>>,
    silence_max: Duration,
    is_snapshot_stale: bool,
}

/// What an ingester sends.
#[derive(Debug)]
pub enum StateUpdate {
    /// The whole state, or its summary.
    Snapshot(Box<ControlState>),
    /// An encoded command, and the version of the state after it.
    Command(u64, Bytes),
    /// In a stream of summaries: the last one holds for this version too.
    Version(u64),
    /// Nothing has changed.
    Keepalive,
    /// Nothing has changed at this ingester, but it has not been up to date for a while.
    Stale,
}

/// Why a stream ended.
#[derive(Debug, thiserror::Error)]
pub enum StateStreamError {
    /// The ingester stopped, refused or fell silent: try another one.
    #[error("{}", .0.message())]
    Broken(Status),
    /// The state is too large for one side, or only some parts of it arrived.
    #[error("{}", .0.message())]
    Incomplete(Status),
    /// This binary cannot read the cluster's format; no other stream will help.
    #[error(transparent)]
    Unreadable(#[from] FormatError),
}

impl StateStream {
    /// Asks for all that came after a version; with 0, for a snapshot first. Ingesters send something every five seconds.
    ///
    /// # Errors
    /// If the ingester refuses, or is silent for `silence_max`.
    pub async fn open(
        channel: Channel,
        from_version: u64,
        silence_max: Duration,
    ) -> Result<Self, StateStreamError> {
        Self::ask(
            channel,
            WatchRequest { from_version, accepts_parts: true, wants_summaries: false },
            silence_max,
        )
        .await
    }

    /// Asks for [`ControlState::summary`] after each change.
    pub(crate) async fn from_summaries(
        channel: Channel,
        silence_max: Duration,
    ) -> Result<Self, StateStreamError> {
        // Always from the start, since commands cannot be applied to a summary.
        Self::ask(
            channel,
            WatchRequest { from_version: 0, accepts_parts: true, wants_summaries: true },
            silence_max,
        )
        .await
    }

    async fn ask(
        channel: Channel,
        request: WatchRequest,
        silence_max: Duration,
    ) -> Result<Self, StateStreamError> {
        let mut client = ControlClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let response = in_time(silence_max, client.watch(request)).await;
        Ok(Self {
            events: response.map_err(StateStreamError::Broken)?.into_inner(),
            arrived: None,
            silence_max,
            is_snapshot_stale: false,
        })
    }

    /// Returns whether the ingester had not been up to date for a while when it sent the last snapshot.
    pub fn is_snapshot_stale(&self) -> bool {
        self.is_snapshot_stale
    }

    /// Waits until the next update begins to arrive, or the stream ends. Cancel-safe.
    pub(crate) async fn wait_begun(&mut self) {
        self.arrived = Some(self.next_event().await);
    }

    async fn next_event(&mut self) -> Result<WatchEvent, Status> {
        if let Some(arrived) = self.arrived.take() {
            return arrived;
        }
        let next = in_time(self.silence_max, self.events.message()).await?;
        next.ok_or_else(|| Status::unavailable("the stream ended"))
    }

    /// Returns the next update. Not cancel-safe.
    ///
    /// # Errors
    /// When the stream has ended, for whatever reason.
    pub async fn receive(&mut self) -> Result<StateUpdate, StateStreamError> {
        let mut snapshot = Vec::new();
        while snapshot.len() as u64 <= ControlState::BYTES_MAX {
            let next = match self.next_event().await {
                Ok(next) => next,
                Err(status) if snapshot.is_empty() && status.code() != Code::OutOfRange => {
                    return Err(StateStreamError::Broken(status));
                }
                Err(status) => return Err(StateStreamError::Incomplete(status)),
            };
            match next.event {
                None if next.is_stale => return Ok(StateUpdate::Stale),
                None => return Ok(StateUpdate::Keepalive),
                Some(Event::Command(command)) => return Ok(StateUpdate::Command(next.version, command)),
                Some(Event::SnapshotPart(part)) => snapshot.extend_from_slice(&part),
                Some(Event::Summary(summary)) if summary.is_empty() => {
                    return Ok(StateUpdate::Version(next.version));
                }
                Some(Event::Summary(summary)) => {
                    return Ok(StateUpdate::Snapshot(Box::new(ControlState::decode(&summary)?)));
                }
                Some(Event::Snapshot(last)) => {
                    self.is_snapshot_stale = next.is_stale;
                    snapshot.extend_from_slice(&last);
                    // It may take seconds, and a session's heartbeats run in the same task.
                    let state =
                        service::blocking(move || ControlState::decode(&snapshot).map(Box::new)).await;
                    let state = state
                        .map_err(|error| StateStreamError::Incomplete(Status::internal(error.to_string())))?;
                    return Ok(StateUpdate::Snapshot(state?));
                }
            }
        }
        let reason = format!(
            "the control state has more than {} bytes: shorten the retention",
            ControlState::BYTES_MAX
        );
        Err(StateStreamError::Incomplete(Status::out_of_range(reason)))
    }
}

async fn in_time<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(limit, call)
        .await
        .map_err(|_| Status::deadline_exceeded(format!("no answer within {limit:?}")))?
}
