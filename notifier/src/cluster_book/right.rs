//! The right to notify: a lease that one process of the cluster holds.

use std::sync::Arc;
use std::time::Duration;

use alertmanager::AlertmanagerCommand;
use cluster::{ClusterLevel, ControlState};
use model::TimestampMs;
use session::{ClusterSession, HeldLease, NOTIFIER_LEASE};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::ClusterBook;
use crate::outage::PATIENCE_MS;

/// The pause before the lease is tried again, and before a lost membership is looked at again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long nothing may change before it is looked again whether the lease is free.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a cluster that is founded takes to reach its level.
const FOUNDING_PATIENCE: Duration = Duration::from_secs(30);

/// Whether this process may notify.
#[derive(Debug, Default)]
pub(super) enum NotifyRight {
    /// Another one may, or nobody.
    #[default]
    None,
    /// This one, while both stand.
    Held(HeldLease),
    /// This one was the last, and has not heard of the cluster since then.
    Lost(TimestampMs),
}

impl NotifyRight {
    pub(super) fn stands(&self, session: &ClusterSession) -> bool {
        match self {
            Self::None => false,
            Self::Held(lease) => session.has_lease(lease),
            // For the alert that says so: nobody else may be left to tell it.
            Self::Lost(since) => TimestampMs::now() - *since >= PATIENCE_MS,
        }
    }

    pub(super) fn lost_at(&self) -> Option<TimestampMs> {
        match self {
            Self::Lost(since) => Some(*since),
            Self::None | Self::Held(_) => None,
        }
    }
}

impl ClusterBook {
    /// Takes the right whenever it is free, and notes when it is lost. Runs until it is dropped.
    pub(super) async fn keep_right(&self) {
        self.session.wait_joined().await;
        let mut states = self.session.watch();
        let is_ready = |state: &Arc<ControlState>| state.level >= ClusterLevel::ALERT_BOOK;
        if timeout(FOUNDING_PATIENCE, states.wait_for(is_ready)).await.is_err() {
            let needed = ClusterLevel::ALERT_BOOK;
            warn!(%needed, "nobody is notified before the cluster level is high enough: see norn admin level");
        }
        loop {
            if let Some(lease) = self.take_right(&mut states).await {
                info!("this process notifies");
                *self.right.lock() = NotifyRight::Held(lease.clone());
                // Whoever follows the view looks at once.
                self.view.send_modify(|_| {});
                self.until_lost(&lease).await;
                info!("this process no longer notifies");
            }
            sleep(RETRY_PAUSE).await;
            drop(timeout(LOOK_INTERVAL, states.changed()).await);
        }
    }

    /// Takes the lease if it is free, and waits until everything is seen that its last holder has committed.
    async fn take_right(&self, states: &mut watch::Receiver<Arc<ControlState>>) -> Option<HeldLease> {
        let membership = self.session.membership()?;
        let is_open = {
            let state = states.borrow_and_update();
            let is_others =
                state.leases.get(NOTIFIER_LEASE).is_some_and(|lease| lease.holder != membership.node);
            state.level >= ClusterLevel::ALERT_BOOK && !is_others
        };
        if !is_open {
            return None;
        }
        let lease = match self.session.take_lease(NOTIFIER_LEASE).await {
            Ok(lease) => lease,
            Err(error) => {
                debug!(%error, "the right to notify was not taken");
                return None;
            }
        };
        // This comes behind all that others have committed while they had the right.
        let (_, is_shown) = self.change(&AlertmanagerCommand::Prune { at: TimestampMs::now() }).await.ok()?;
        is_shown.then_some(lease)
    }

    /// Waits until another process may have the right. Without an answer of the cluster that is not known, and this one remembers that it
    /// was the last.
    async fn until_lost(&self, lease: &HeldLease) {
        if self.session.lease_lost(lease).await.is_some() {
            warn!("the control group does not answer: nobody is notified until it does");
            *self.right.lock() = NotifyRight::Lost(TimestampMs::now());
            while self.session.membership().is_none() {
                sleep(RETRY_PAUSE).await;
            }
        }
        *self.right.lock() = NotifyRight::None;
    }
}
