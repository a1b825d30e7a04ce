//! Follows the stream of control commands and maintains a copy of the control state.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterLevel, ControlCommand, ControlState};
use proto::connect::Connector;
use proto::control::control_client::ControlClient as Generated;
use proto::control::watch_event::Event;
use proto::control::{WatchEvent, WatchRequest};
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::{ControlClient, SessionError};

/// Pause before the next ingester is asked for the stream.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Maximum time without an event; the server sends one at least this often.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// Why a stream ended.
enum StreamEnd {
    /// The stream broke; try another ingester.
    Broken(String),
    /// This binary cannot read the cluster's format; no other stream will help.
    Unreadable(String),
}

/// Follows one ingester after the other, until an event needs a higher level than `level`; the copy then keeps its last
/// state. Cancel-safe: events are applied completely or not at all.
pub(crate) async fn follow(
    client: &ControlClient,
    connector: &Connector,
    level: ClusterLevel,
    state: &watch::Sender<Arc<ControlState>>,
) -> SessionError {
    let mut round = 0usize;
    loop {
        let present = state.borrow().clone();
        let candidates = client.candidates(&present);
        if let Some(address) = candidates.get(round % candidates.len().max(1)) {
            match follow_one(connector, address, level, state).await {
                Ok(()) => debug!(address, "control stream ended"),
                Err(StreamEnd::Broken(reason)) => debug!(address, reason, "control stream broke"),
                Err(StreamEnd::Unreadable(reason)) => return SessionError::Unreadable(reason),
            }
        }
        round += 1;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn follow_one(
    connector: &Connector,
    address: &str,
    level: ClusterLevel,
    state: &watch::Sender<Arc<ControlState>>,
) -> Result<(), StreamEnd> {
    let channel = connector.channel(address).map_err(|error| StreamEnd::Broken(error.into()))?;
    let from_version = state.borrow().version;
    let request = WatchRequest { from_version };
    let mut client = Generated::new(channel).max_decoding_message_size(proto::connect::MESSAGE_BYTES_MAX);
    let answer = client.watch(request).await;
    let broken = |status: tonic::Status| StreamEnd::Broken(status.message().to_owned());
    let mut stream = answer.map_err(broken)?.into_inner();
    loop {
        let next = tokio::time::timeout(SILENCE_MAX, stream.message()).await;
        let event = next.map_err(|_| StreamEnd::Broken("no event in time".to_owned()))?.map_err(broken)?;
        let Some(event) = event else { return Ok(()) };
        absorb(event, level, state)?;
    }
}

fn absorb(
    event: WatchEvent,
    level: ClusterLevel,
    state: &watch::Sender<Arc<ControlState>>,
) -> Result<(), StreamEnd> {
    let version = state.borrow().version;
    let next = match event.event {
        // An event without content is only a heartbeat.
        None => return Ok(()),
        Some(Event::Snapshot(bytes)) => {
            let snapshot = ControlState::decode(&bytes).map_err(StreamEnd::Unreadable)?;
            level.check_reads(snapshot.level, "", "the cluster").map_err(StreamEnd::Unreadable)?;
            if snapshot.version < version {
                let reason = format!("the ingester is behind: version {} after {version}", snapshot.version);
                return Err(StreamEnd::Broken(reason));
            }
            snapshot
        }
        Some(Event::Command(_)) if event.version <= version => return Ok(()),
        Some(Event::Command(bytes)) => {
            let command = ControlCommand::decode_at(&bytes, level).map_err(StreamEnd::Unreadable)?;
            let mut next = (**state.borrow()).clone();
            next.apply(command);
            if next.version != event.version {
                warn!(
                    expected = next.version,
                    got = event.version,
                    "control stream has a gap; starting from a snapshot"
                );
                state.send_replace(Arc::new(ControlState::default()));
                return Err(StreamEnd::Broken("gap in the stream".to_owned()));
            }
            next
        }
    };
    state.send_replace(Arc::new(next));
    Ok(())
}
