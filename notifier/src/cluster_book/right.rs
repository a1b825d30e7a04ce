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

/// The pause before the lease is tried again, and before a lost membership is checked again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long to wait without a change before checking again whether the lease is free.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a newly founded cluster may take to reach its level.
const FOUNDING_PATIENCE: Duration = Duration::from_secs(30);

/// Whether this process may notify.
#[derive(Debug, Default)]
pub(super) enum NotifyRight {
    /// Another process has the right, or none does.
    #[default]
    None,
    /// This process has the right, while its lease and its membership are valid.
    Held(HeldLease),
    /// This process had the right last, and has not heard from the cluster since this time.
    Lost(TimestampMs),
}

impl NotifyRight {
    pub(super) fn stands(&self, session: &ClusterSession) -> bool {
        match self {
            Self::None => false,
            Self::Held(lease) => session.has_lease(lease),
            // Needed for the outage alert: no other process may be left to send it.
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
            warn!(%needed, "notifications paused until the cluster level is high enough: see norn admin level");
        }
        loop {
            if let Some(lease) = self.take_right(&mut states).await {
                info!("this process notifies");
                *self.right.lock() = NotifyRight::Held(lease.clone());
                // Wakes the followers of the view at once.
                self.view.send_modify(|_| {});
                self.until_lost(&lease).await;
                info!("this process no longer notifies");
            }
            sleep(RETRY_PAUSE).await;
            drop(timeout(LOOK_INTERVAL, states.changed()).await);
        }
    }

    /// Takes the lease if it is free, and waits until the view shows all commits of its last holder.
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
        // This command follows everything that other processes committed while they had the right.
        let (_, is_shown) = self.change(&AlertmanagerCommand::Prune { at: TimestampMs::now() }).await.ok()?;
        is_shown.then_some(lease)
    }

    /// Waits until another process may have the right. If the cluster does not answer, that is unknown, and this process
    /// remembers that it was the last.
    async fn until_lost(&self, lease: &HeldLease) {
        if self.session.lease_lost(lease).await.is_some() {
            warn!("control group unreachable; notifications paused");
            *self.right.lock() = NotifyRight::Lost(TimestampMs::now());
            while self.session.membership().is_none() {
                sleep(RETRY_PAUSE).await;
            }
        }
        *self.right.lock() = NotifyRight::None;
    }
}
