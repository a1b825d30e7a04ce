//! Follows the stream of control commands and maintains a copy of the control state.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterLevel, ControlCommand, ControlState, MemberRole};
use proto::connect::Connector;
use tokio::sync::watch;
use tonic::Status;
use tracing::{debug, error, warn};

use crate::{ControlClient, SessionConfig, SessionError, StateStream, StateStreamError, StateUpdate};

/// Pause before the next ingester is asked for the stream.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Maximum time without an event; the server sends one at least this often.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// Follows one ingester after the other, until an event needs a higher level than this binary reads; the copy then keeps its last
/// state. Cancel-safe: events are applied completely or not at all.
pub(crate) async fn follow(
    client: &ControlClient,
    connector: &Connector,
    config: &SessionConfig,
    state: &watch::Sender<Arc<ControlState>>,
) -> SessionError {
    let mut round = 0usize;
    loop {
        let present = state.borrow().clone();
        let candidates = client.candidates(&present);
        if let Some(address) = candidates.get(round % candidates.len().max(1)) {
            let Err(end) = follow_one(connector, address, config, state).await;
            let reason = end.to_string();
            match end {
                StateStreamError::Unreadable(_) => return SessionError::Unreadable(reason),
                StateStreamError::Incomplete(_) => {
                    error!(address, reason, "cannot get the control state; trying the next ingester")
                }
                StateStreamError::Broken(_) => debug!(address, reason, "control stream failed"),
            }
        }
        round += 1;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn follow_one(
    connector: &Connector,
    address: &str,
    config: &SessionConfig,
    state: &watch::Sender<Arc<ControlState>>,
) -> Result<Infallible, StateStreamError> {
    let channel = connector.channel(address).map_err(broken)?;
    let from_version = state.borrow().version;
    // Scrapers are many, and read no blocks.
    let mut stream = match config.role {
        MemberRole::Scraper => StateStream::of_summaries(channel, SILENCE_MAX).await?,
        _ => StateStream::open(channel, from_version, SILENCE_MAX).await?,
    };
    loop {
        absorb(stream.receive().await?, config.software.level, state)?;
    }
}

fn broken(reason: impl ToString) -> StateStreamError {
    StateStreamError::Broken(Status::unavailable(reason.to_string()))
}

fn absorb(
    update: StateUpdate,
    level: ClusterLevel,
    state: &watch::Sender<Arc<ControlState>>,
) -> Result<(), StateStreamError> {
    let version = state.borrow().version;
    let next = match update {
        StateUpdate::Keepalive => return Ok(()),
        StateUpdate::Snapshot(snapshot) => {
            level.check_reads(snapshot.level, "", "the cluster")?;
            if snapshot.version < version {
                let reason = format!("the ingester is behind: version {} after {version}", snapshot.version);
                return Err(broken(reason));
            }
            *snapshot
        }
        StateUpdate::Version(after) => {
            let mut next = (**state.borrow()).clone();
            next.version = after;
            next
        }
        StateUpdate::Command(after, _) if after <= version => return Ok(()),
        StateUpdate::Command(after, bytes) => {
            let command = ControlCommand::decode_at(&bytes, level)?;
            let mut next = (**state.borrow()).clone();
            next.apply(command);
            if next.version != after {
                warn!(
                    expected = next.version,
                    got = after,
                    "control stream has a gap; starting from a snapshot"
                );
                state.send_replace(Arc::new(ControlState::default()));
                return Err(broken("gap in the stream"));
            }
            next
        }
    };
    state.send_replace(Arc::new(next));
    Ok(())
}
