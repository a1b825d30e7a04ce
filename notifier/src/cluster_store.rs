//! The store of a cluster: its control group stores the state of all notifiers, and gives one of them the right to notify.
//!
//! 1. The session keeps a copy of the alert state and of the notifiers' state; [`ruled`] derives alerts from the alert state.
//! 2. [`right`] takes the lease whenever it is free.
//! 3. [`view`] joins the alerts of rules with Norn's alarms, and notices an outage of the control group.
//!
//! Invariant: the process that has the right has seen everything that was committed before. In a long outage every process may
//! notify, but only of the outage: none knows whether another is left.

mod right;
mod ruled;
mod unknown_alarms;
mod view;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alertmanager_state::{AlertmanagerCommand, CommandResult};
use alerts::Alarm;
use async_trait::async_trait;
use cluster::ClusterLevel;
use model::TimestampMs;
use parking_lot::Mutex;
use service::ServiceContext;
use session::{ClusterSession, HeldLease};
use tokio::sync::watch;

use crate::store::{CommitError, NotifierStore, StateView};

/// How long to wait for the local copy to show a commit: far longer than that takes, unless the copy is being rebuilt.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Notification state that the control group stores.
pub struct ClusterStore {
    session: Arc<ClusterSession>,
    view: watch::Sender<StateView>,
    /// The index in the control group's log that the view has reached.
    visible: watch::Sender<u64>,
    /// The lease, while this process believes that it has it.
    right: Mutex<Option<HeldLease>>,
    /// Since when this process has been without a membership.
    lost_at: Mutex<Option<TimestampMs>>,
    configured_labels: BTreeMap<String, String>,
    external_url: String,
}

impl ClusterStore {
    /// Makes the store of the cluster that a session belongs to. `configured_labels` stand in for the cluster's external labels
    /// until it is reached. Alarms link to runbooks below `external_url`.
    pub fn new(
        session: Arc<ClusterSession>,
        configured_labels: BTreeMap<String, String>,
        external_url: String,
    ) -> Arc<Self> {
        Arc::new(Self {
            session,
            view: watch::Sender::default(),
            visible: watch::Sender::default(),
            right: Mutex::default(),
            lost_at: Mutex::default(),
            configured_labels,
            external_url,
        })
    }

    /// Spawns the worker that follows the cluster and takes the right to notify when it is free. The process is not ready before it
    /// has seen the store.
    pub fn start(self: &Arc<Self>, context: &ServiceContext) {
        let store = Arc::clone(self);
        let gate = context.gate("alerts");
        let shutdown = context.shutdown();
        context.spawn("alertmanager's book", async move {
            let known = watch::Sender::default();
            let work = async {
                let visible = store.show(known.subscribe(), &gate);
                tokio::join!(store.session.follow_alerts(&known), visible, store.keep_right())
            };
            shutdown.run_until_cancelled(work).await;
            Ok::<(), Infallible>(())
        });
    }

    /// Commits a command. Also returns whether the view shows it already.
    async fn change(&self, command: &AlertmanagerCommand) -> Result<(CommandResult, bool), CommitError> {
        let changed = self.session.change_notifications(command).await;
        let (index, applied) = changed.map_err(|error| CommitError::Unavailable(service::chain(&error)))?;
        let applied = applied?;
        let mut visible = self.visible.subscribe();
        let is_displayed =
            tokio::time::timeout(VISIBLE_TIMEOUT, visible.wait_for(|visible| *visible >= index)).await;
        Ok((applied, is_displayed.is_ok_and(|visible| visible.is_ok())))
    }
}

#[async_trait]
impl NotifierStore for ClusterStore {
    async fn commit(&self, command: AlertmanagerCommand) -> Result<CommandResult, CommitError> {
        self.change(&command).await.map(|(applied, _)| applied)
    }

    fn follow(&self) -> watch::Receiver<StateView> {
        self.view.subscribe()
    }

    fn unavailable_since(&self) -> Option<TimestampMs> {
        let mut lost_at = self.lost_at.lock();
        *lost_at = self.session.membership().is_none().then(|| lost_at.unwrap_or_else(TimestampMs::now));
        *lost_at
    }

    fn external_labels(&self) -> BTreeMap<String, String> {
        match self.session.known_state() {
            Ok(state) => state.settings().external_labels.clone(),
            Err(_) => self.configured_labels.clone(),
        }
    }

    fn level(&self) -> ClusterLevel {
        self.session.known_state().map_or(ClusterLevel::MINIMUM, |state| state.level)
    }

    async fn may_notify(&self) -> bool {
        match self.unavailable_since() {
            Some(since) => TimestampMs::now() - since >= Alarm::OUTAGE_ALARM_DELAY_MS,
            None => self.right.lock().as_ref().is_some_and(|lease| self.session.has_lease(lease)),
        }
    }
}
