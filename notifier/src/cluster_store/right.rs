//! The right to notify: a lease that one process of the cluster holds.

use std::sync::Arc;
use std::time::Duration;

use alertmanager_state::AlertmanagerCommand;
use cluster::ControlState;
use model::TimestampMs;
use session::{HeldLease, NOTIFIER_LEASE};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::ClusterStore;

/// The pause before the lease is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long to wait without a change before checking again whether the lease is free.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

impl ClusterStore {
    /// Takes the right whenever it is free, and notes when it is lost. Runs until it is dropped.
    pub(super) async fn keep_right(&self) {
        let mut states = self.session.wait_joined().await.watch();
        loop {
            if let Some(lease) = self.take_right(&mut states).await {
                info!("notification lease acquired; this process notifies");
                *self.right.lock() = Some(lease.clone());
                // Wakes the followers of the view at once.
                self.view.send_modify(|_| {});
                if self.session.lease_lost(&lease).await.is_some() {
                    warn!("control group unreachable; notifications paused");
                }
                *self.right.lock() = None;
                info!("notification lease lost; on standby");
            }
            sleep(RETRY_PAUSE).await;
            drop(timeout(LOOK_INTERVAL, states.changed()).await);
        }
    }

    /// Takes the lease if it is free, and waits until the view shows all commits of its last holder.
    async fn take_right(&self, states: &mut watch::Receiver<Arc<ControlState>>) -> Option<HeldLease> {
        let membership = self.session.membership()?;
        let holder = states.borrow_and_update().leases.get(NOTIFIER_LEASE).map(|lease| lease.holder);
        if holder.is_some_and(|holder| holder != membership.node) {
            return None;
        }
        let lease = match self.session.take_lease(NOTIFIER_LEASE).await {
            Ok(lease) => lease,
            Err(error) => {
                debug!(%error, "cannot acquire the notification lease");
                return None;
            }
        };
        // This command follows everything that other processes committed while they had the right. It removes nothing: only a
        // plan knows what is still needed.
        let (_, is_displayed) =
            self.change(&AlertmanagerCommand::Prune { at: TimestampMs::ZERO }).await.ok()?;
        is_displayed.then_some(lease)
    }
}
