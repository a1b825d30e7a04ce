//! Sends the alarms of a hub, a querier without a cluster, to Alertmanagers as a ruler does for a cluster.
//!
//! It keeps no state. Each replica of a hub sends its own alarms, and Alertmanagers merge them by their labels.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::{Alarm, AlertNotice};
use discovery::Config;
use parking_lot::Mutex;
use service::ServiceContext;
use session::{AlarmCheck, ClusterSession};
use tokio::sync::watch;
use tracing::warn;

use crate::senders::{AlertSenders, SendRight, SendersMetrics};
use crate::{AlertmanagerAccess, KnownAlertmanagers};

/// The maximum number of queued alarms per Alertmanager: far more than there are kinds of them.
const QUEUE_CAPACITY: usize = 1000;

/// The sender of a hub's alarms.
pub struct HubAlarms {
    senders: Arc<AlertSenders>,
    external_labels: Mutex<BTreeMap<String, String>>,
    configuration_check: Mutex<AlarmCheck>,
}

impl HubAlarms {
    /// Spawns the workers that send each new value of `notices`, with a link to `url`. A failing Alertmanager raises an alarm in `session`.
    pub fn start(
        context: &ServiceContext,
        session: Arc<ClusterSession>,
        access: AlertmanagerAccess,
        notices: watch::Receiver<Vec<AlertNotice>>,
        url: &str,
    ) -> Arc<Self> {
        let metrics = SendersMetrics::default();
        context.metrics().register(|registry| metrics.register(registry));
        let configuration_check =
            Mutex::new(session.alarm_check(Alarm::ConfigurationRejected, Duration::ZERO));
        let senders = AlertSenders::new(context.clone(), session, metrics, QUEUE_CAPACITY, access.dialer);
        context.spawn("alertmanagers", Arc::clone(&senders).run(access.clusters));
        let alarms = Arc::new(Self { senders, external_labels: Mutex::default(), configuration_check });
        let sending = Arc::clone(&alarms).send(notices, url.into());
        let shutdown = context.shutdown();
        context.spawn("hub's alarms", async move {
            shutdown.run_until_cancelled(sending).await;
            Ok::<(), Infallible>(())
        });
        alarms
    }

    /// Applies `alerting` and the external labels.
    pub fn configure(&self, config: &Config) {
        if config.alerting.alertmanagers.is_empty() {
            warn!(
                "this querier can tell nobody when a cluster is lost: name an Alertmanager in alerting.alertmanagers"
            );
        }
        self.external_labels.lock().clone_from(&config.global.external_labels);
        self.senders.configure(&config.alerting);
    }

    /// Raises the alarm for configurations with this cause, or withdraws it. Nobody may scrape a hub, so a metric is not enough.
    pub fn report_rejection(&self, cause: Option<String>) {
        self.configuration_check.lock().report(cause);
    }

    /// Returns the Alertmanagers that discovery has found.
    pub fn alertmanagers(&self) -> KnownAlertmanagers {
        self.senders.known()
    }

    async fn send(self: Arc<Self>, mut notices: watch::Receiver<Vec<AlertNotice>>, url: Arc<str>) {
        while notices.changed().await.is_ok() {
            let latest = notices.borrow_and_update().clone();
            let labels = self.external_labels.lock().clone();
            self.senders.send(latest, labels, Arc::clone(&url), SendRight::Anyone).await;
        }
    }
}
