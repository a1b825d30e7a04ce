//! A ruler's copy of the alerts of all groups. In a storm it is large, so all who need it share one.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use alerts::AlertingState;
use session::{ClusterSession, KnownAlerts};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a reader waits for the first copy.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The alert state. Only a ruler that sends to external Alertmanagers follows it all the time.
#[derive(Default)]
pub(crate) struct AlertStateCopy {
    known: watch::Sender<KnownAlerts>,
    is_followed: AtomicBool,
}

impl AlertStateCopy {
    /// Keeps the copy current until the ruler stops.
    pub(crate) async fn follow(&self, session: &ClusterSession) -> Infallible {
        self.is_followed.store(true, Ordering::Relaxed);
        loop {
            session.follow_rule_alerts(&self.known).await;
        }
    }

    /// Returns what was last received, which may be nothing.
    pub(crate) fn latest(&self) -> AlertingState {
        self.known.borrow().states.rules.clone()
    }

    /// Returns the copy if it is followed, and has arrived in time.
    pub(crate) async fn read_if_followed(&self) -> Option<AlertingState> {
        if self.is_followed.load(Ordering::Relaxed) { wait_for_first(&self.known).await } else { None }
    }

    /// Returns the copy, or fetches one if it is not followed; `None` if none arrives in time.
    pub(crate) async fn read(&self, session: &ClusterSession) -> Option<AlertingState> {
        if self.is_followed.load(Ordering::Relaxed) {
            return wait_for_first(&self.known).await;
        }
        let known = watch::Sender::default();
        tokio::select! {
            () = session.follow_rule_alerts(&known) => None,
            state = wait_for_first(&known) => state,
        }
    }
}

async fn wait_for_first(known: &watch::Sender<KnownAlerts>) -> Option<AlertingState> {
    let mut copies = known.subscribe();
    let copy = timeout(READ_TIMEOUT, copies.wait_for(|copy| copy.index > 0)).await.ok()?.ok()?;
    Some(copy.states.rules.clone())
}
