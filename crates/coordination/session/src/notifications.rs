//! Maintains a copy of the alert states for notifiers, from the ingester that is the source of the control state.
//! Both come from one log, so the session leaves a source that is behind for both.

use std::time::Duration;

use proto::connect::{AddressError, Connector, MESSAGE_BYTES_MAX};
use proto::notifications::FollowRequest;
use proto::notifications::notifications_client::NotificationsClient;
use proto::timers::CONTROL_SILENCE_MAX;
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::{AlertCommandError, AlertStates, ClusterSession};

/// Lease of the process that sends notifications.
pub const NOTIFIER_LEASE: &str = "alertmanager";
/// Pause before the stream is asked for again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Why the stream of alert states broke off.
#[derive(Debug, thiserror::Error)]
enum AlertStreamError {
    #[error("{}", service::chain(.0))]
    Address(#[from] AddressError),
    #[error("{}", .0.message())]
    Status(tonic::Status),
    #[error("no message in time")]
    Timeout,
    #[error("ingester lags behind")]
    Behind,
    #[error(transparent)]
    Command(#[from] AlertCommandError),
}

/// Both alert states at one index of the control group's log.
#[derive(Clone, Debug, Default)]
pub struct KnownAlerts {
    /// Log index; 0 before the first contact with this log.
    pub index: u64,
    /// All changes up to that index.
    pub states: AlertStates,
}

/// Which of the two states a copy keeps.
#[derive(Clone, Copy)]
pub(crate) enum FollowedPart {
    Both,
    Rules,
}

/// Follows until it is dropped. The copy never goes back in time, except when the cluster is restored from its bucket.
pub(crate) async fn follow(session: &ClusterSession, known: &watch::Sender<KnownAlerts>, part: FollowedPart) {
    let mut states = session.watch_copy();
    loop {
        let recoveries = states.borrow().recoveries();
        tokio::select! {
            () = follow_log(session, known, part) => {}
            _ = states.wait_for(|state| state.recoveries() > recoveries) => {}
        }
        // The new log begins at index 1, and would seem to lag behind the lost one.
        known.send_if_modified(|known| std::mem::take(&mut known.index) != 0);
    }
}

/// Follows one log. Runs until it is dropped.
async fn follow_log(session: &ClusterSession, known: &watch::Sender<KnownAlerts>, part: FollowedPart) {
    let mut sources = session.source.subscribe();
    let mut last_error = String::new();
    loop {
        let Some(address) = sources.borrow_and_update().clone() else {
            sources.changed().await.expect("the sender lives as long as the session");
            continue;
        };
        let ended = tokio::select! {
            biased;
            _ = sources.changed() => continue,
            ended = follow_one(session.connector(), &address, known, part) => ended,
        };
        match ended.map_err(|error| error.to_string()) {
            Ok(()) => debug!(address, "alert stream ended"),
            Err(error) if error == last_error => {}
            Err(error) => {
                warn!(address, error, "cannot follow alerts; retrying");
                last_error = error;
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn follow_one(
    connector: &Connector,
    address: &str,
    known: &watch::Sender<KnownAlerts>,
    part: FollowedPart,
) -> Result<(), AlertStreamError> {
    let channel = connector.channel(address)?;
    let mut client = NotificationsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut stream = client.follow(FollowRequest {}).await.map_err(AlertStreamError::Status)?.into_inner();
    let mut states = AlertStates::default();
    loop {
        let next = tokio::time::timeout(CONTROL_SILENCE_MAX, stream.message()).await;
        let next = next.map_err(|_| AlertStreamError::Timeout)?.map_err(AlertStreamError::Status)?;
        let Some(event) = next else { return Ok(()) };
        for command in &event.commands {
            match part {
                FollowedPart::Both => states.apply(command)?,
                FollowedPart::Rules if command.first() == Some(&alertmanager_state::VERSION) => {}
                // A new stream begins with all alerts, while the former copy is still in use.
                FollowedPart::Rules => states.apply_sharing(command, &known.borrow().states.rules)?,
            }
        }
        let index = known.borrow().index;
        if matches!(part, FollowedPart::Rules) && index == 0 && !event.commands.is_empty() {
            // The first copy of a storm takes long. A ruler that waits for it learns that it is still arriving.
            known.send_modify(|_| {});
        }
        if event.index == 0 || (event.index == index && event.commands.is_empty()) {
            continue;
        }
        if event.index < index {
            return Err(AlertStreamError::Behind);
        }
        known.send_replace(KnownAlerts { index: event.index, states: states.clone() });
    }
}
