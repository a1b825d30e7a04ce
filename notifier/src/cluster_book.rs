//! The book of a cluster: its control group stores the state of all notifiers, and gives one of them the right to notify.
//!
//! 1. The session keeps a copy of the alert book and of the notifiers' state; [`ruled`] derives alerts from the alert book.
//! 2. [`right`] takes the lease whenever it is free.
//!
//! Invariant: the process that has the right has seen everything that was committed before.

mod right;
mod ruled;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alertmanager::{AlertmanagerCommand, CommandResult};
use async_trait::async_trait;
use model::TimestampMs;
use parking_lot::Mutex;
use service::{ReadyGate, ServiceContext};
use session::{ClusterSession, KnownAlerts};
use tokio::sync::watch;

use self::right::NotifyRight;
use self::ruled::RuledAlerts;
use crate::book::{BookError, BookView, NotifierBook};

/// How long to wait for the local copy to show a commit: far longer than that takes, unless the copy is being rebuilt.
const SHOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Notification state that the control group stores.
pub struct ClusterBook {
    session: Arc<ClusterSession>,
    view: watch::Sender<BookView>,
    /// The index in the control group's log that the view has reached.
    shown: watch::Sender<u64>,
    right: Mutex<NotifyRight>,
}

impl ClusterBook {
    /// Makes the book of the cluster that a session belongs to.
    pub fn new(session: Arc<ClusterSession>) -> Arc<Self> {
        let view = watch::Sender::default();
        let shown = watch::Sender::default();
        let right = Mutex::default();
        Arc::new(Self { session, view, shown, right })
    }

    /// Spawns the worker that follows the cluster and takes the right to notify when it is free. The process is not ready before it
    /// has seen the book.
    pub fn start(self: &Arc<Self>, context: &ServiceContext) {
        let book = Arc::clone(self);
        let gate = context.gate("alerts");
        let shutdown = context.shutdown();
        context.spawn("alertmanager's book", async move {
            let known = watch::Sender::default();
            let work = async {
                let shown = book.show(known.subscribe(), &gate);
                tokio::join!(book.session.follow_alerts(&known), shown, book.keep_right())
            };
            shutdown.run_until_cancelled(work).await;
            Ok::<(), Infallible>(())
        });
    }

    /// Publishes the known state to the followers of this book.
    async fn show(&self, mut known: watch::Receiver<KnownAlerts>, gate: &ReadyGate) {
        // The cluster's external labels are part of its alerts' identity.
        self.session.wait_joined().await;
        let mut alerts = RuledAlerts::new(TimestampMs::now());
        while known.changed().await.is_ok() {
            let KnownAlerts { index, states } = known.borrow_and_update().clone();
            let settings = self.session.state().settings.clone();
            let labels = settings.map(|settings| settings.external_labels.clone()).unwrap_or_default();
            let work = service::blocking(move || {
                let ruled = alerts.take_up(&states.book, labels);
                (alerts, BookView { state: states.alertmanager, ruled, is_known: true })
            });
            let Ok((taken_up, view)) = work.await else { return };
            alerts = taken_up;
            self.view.send_replace(view);
            self.shown.send_replace(index);
            gate.open();
        }
    }

    /// Commits a command. Also returns whether the view shows it already.
    async fn change(&self, command: &AlertmanagerCommand) -> Result<(CommandResult, bool), BookError> {
        let changed = self.session.change_notifications(command).await;
        let (index, applied) = changed.map_err(|error| BookError::Unavailable(service::chain(&error)))?;
        let applied = applied?;
        let mut shown = self.shown.subscribe();
        let is_shown = tokio::time::timeout(SHOWN_TIMEOUT, shown.wait_for(|shown| *shown >= index)).await;
        Ok((applied, is_shown.is_ok_and(|shown| shown.is_ok())))
    }
}

#[async_trait]
impl NotifierBook for ClusterBook {
    async fn commit(&self, command: AlertmanagerCommand) -> Result<CommandResult, BookError> {
        self.change(&command).await.map(|(applied, _)| applied)
    }

    fn follow(&self) -> watch::Receiver<BookView> {
        self.view.subscribe()
    }

    fn unavailable_since(&self) -> Option<TimestampMs> {
        self.right.lock().lost_at()
    }

    async fn may_notify(&self) -> bool {
        self.right.lock().stands(&self.session)
    }
}
