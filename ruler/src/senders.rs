//! Sends alerts to Alertmanagers.
//!
//! 1. `endpoints` lists the Alertmanagers; the list changes with the configuration and with discovery.
//! 2. Each has a `sender` with a `queue` of its own, which holds the newest state of each alert.
//! 3. [`AlertSenders::send`] relabels alerts and puts them into all queues.
//!
//! Source: Prometheus `notifier/`. Unlike there, no alert is dropped because an Alertmanager is unreachable for a while, and
//! alerts wait until discovery has answered.

mod endpoints;
mod message;
mod metrics;
mod queue;
mod sender;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use alerts::AlertNotice;
use config::{HttpUrl, RelabelRule};
use discovery::kubernetes::KubernetesClusters;
use discovery::{AlertingConfig, AlertmanagersConfig, DiscoveryConfig, DiscoverySet};
use http_client::{HttpClientSettings, StreamDialer};
use model::{LabelSet, TimestampMs};
use parking_lot::Mutex;
use scrape::{RelabelResult, relabel};
use service::ServiceContext;
use session::ClusterSession;
use tokio::sync::watch;
use tracing::warn;

use self::endpoints::{AlertmanagerEndpoint, AlertmanagerEndpoints};
use self::message::AlertMessage;
pub(crate) use self::message::SendRight;
pub(crate) use self::metrics::SendersMetrics;
use self::queue::AlertQueue;
use self::sender::AlertSender;

/// How long the next changes are gathered after some were applied.
const GATHER_PAUSE: Duration = Duration::from_secs(1);

/// Sends alerts to all Alertmanagers.
pub(crate) struct AlertSenders {
    context: ServiceContext,
    session: Arc<ClusterSession>,
    metrics: SendersMetrics,
    /// The maximum number of queued alerts per Alertmanager.
    capacity: usize,
    dialer: StreamDialer,
    alerting: watch::Sender<AlertingConfig>,
    current: Mutex<CurrentSenders>,
}

/// The current Alertmanagers.
#[derive(Default)]
struct CurrentSenders {
    alerting: AlertingConfig,
    senders: Vec<(AlertmanagerEndpoint, Arc<AlertSender>)>,
    /// Alerts queued before any Alertmanager was known.
    waiting: AlertQueue,
    endpoints: AlertmanagerEndpoints,
}

/// The URLs of the known Alertmanagers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownAlertmanagers {
    /// The Alertmanagers that receive alerts.
    pub active: Vec<String>,
    /// The Alertmanagers that relabeling drops.
    pub dropped: Vec<String>,
}

impl AlertSenders {
    pub(crate) fn new(
        context: ServiceContext,
        session: Arc<ClusterSession>,
        metrics: SendersMetrics,
        capacity: usize,
        dialer: StreamDialer,
    ) -> Arc<Self> {
        let alerting = watch::Sender::default();
        let current = Mutex::default();
        Arc::new(Self { context, session, metrics, capacity, dialer, alerting, current })
    }

    /// Replaces the alerting configuration.
    pub(crate) fn configure(&self, alerting: &AlertingConfig) {
        self.alerting.send_if_modified(|known| {
            let is_new = known != alerting;
            if is_new {
                known.clone_from(alerting);
            }
            is_new
        });
    }

    /// Returns the known Alertmanagers.
    pub(crate) fn known(&self) -> KnownAlertmanagers {
        let current = self.current.lock();
        let active = current.senders.iter().map(|(endpoint, _)| endpoint.url.to_string()).collect();
        KnownAlertmanagers { active, dropped: current.endpoints.dropped.clone() }
    }

    /// Keeps the senders in line with the configuration and discovery, until shutdown.
    pub(crate) async fn run(self: Arc<Self>, clusters: KubernetesClusters) -> Result<(), Infallible> {
        let mut discoveries = DiscoverySet::new(clusters);
        let mut alerting = self.alerting.subscribe();
        let follow = async {
            loop {
                let config = alerting.borrow_and_update().clone();
                let wanted: Vec<&DiscoveryConfig> =
                    config.alertmanagers.iter().flat_map(|entry| &entry.discoveries).collect();
                discoveries.follow(wanted);
                let endpoints = AlertmanagerEndpoints::new(&config, |discovery| discoveries.found(discovery));
                self.replace(config, endpoints);
                tokio::select! {
                    () = discoveries.changed() => tokio::time::sleep(GATHER_PAUSE).await,
                    // The channel cannot close, since `self` has its other end.
                    changed = alerting.changed() => drop(changed),
                }
            }
        };
        self.context.shutdown().run_until_cancelled(follow).await;
        Ok(())
    }

    /// Updates the senders to match the endpoints. A sender whose Alertmanager remains keeps running, unless its settings
    /// changed.
    fn replace(&self, alerting: AlertingConfig, endpoints: AlertmanagerEndpoints) {
        let mut current = self.current.lock();
        for error in endpoints.errors.iter().filter(|error| !current.endpoints.errors.contains(error)) {
            warn!(error, "ignoring an invalid Alertmanager");
        }
        let mut old_senders = std::mem::take(&mut current.senders);
        for endpoint in &endpoints.active {
            let config = &alerting.alertmanagers[endpoint.entry];
            let position = old_senders.iter().position(|(old, _)| old.url == endpoint.url);
            let sender = match position.map(|position| old_senders.remove(position)) {
                Some((old, sender)) if connects_alike(&current.alerting.alertmanagers[old.entry], config) => {
                    sender
                }
                Some((_, sender)) => self.start_sender(&endpoint.url, config, Some(&sender)),
                None => self.start_sender(&endpoint.url, config, None),
            };
            current.senders.push((endpoint.clone(), sender));
        }
        for (endpoint, sender) in old_senders {
            sender.stop.cancel();
            self.metrics.forget(&endpoint.url);
        }
        self.metrics.alertmanagers.set(current.senders.len() as i64);
        current.alerting = alerting;
        current.endpoints = endpoints;
        // Early alerts go to the first Alertmanagers that are found, or nowhere once it is certain that there are none.
        if !current.senders.is_empty() || !current.endpoints.is_waiting {
            let waiting: Vec<AlertMessage> = std::mem::take(&mut current.waiting).into_messages().collect();
            current.put(&waiting);
        }
    }

    /// Starts a sender. If it replaces one with other settings, that one is stopped and hands over its queue.
    fn start_sender(
        &self,
        url: &HttpUrl,
        config: &AlertmanagersConfig,
        replaced: Option<&AlertSender>,
    ) -> Arc<AlertSender> {
        let stop = self.context.shutdown().child_token();
        let sender = Arc::new(AlertSender::new(url.clone(), self.capacity, self.metrics.sender(url), stop));
        if let Some(replaced) = replaced {
            replaced.stop.cancel();
            sender.put(replaced.take_queue().into_messages());
        }
        let timeout = Duration::from_millis(config.timeout_ms);
        let client = HttpClientSettings::dialing(&config.http, self.dialer.clone());
        let run = Arc::clone(&sender).run(Arc::clone(&self.session), client, timeout);
        self.context.spawn(format!("sender to {url}"), run);
        sender
    }

    /// Waits until the configuration has a section that names Alertmanagers.
    pub(crate) async fn wait_configured(&self) {
        // The channel cannot close, since `self` has its other end.
        drop(self.alerting.subscribe().wait_for(|alerting| !alerting.alertmanagers.is_empty()).await);
    }

    /// Waits until the Alertmanagers that work have taken nearly all of their queues.
    pub(crate) async fn wait_until_drained(&self) {
        let senders: Vec<_> =
            self.current.lock().senders.iter().map(|(_, sender)| Arc::clone(sender)).collect();
        for sender in senders {
            sender.wait_until_drained().await;
        }
    }

    /// Queues alerts for all Alertmanagers.
    pub(crate) async fn send(
        self: &Arc<Self>,
        notices: Vec<AlertNotice>,
        external_labels: BTreeMap<String, String>,
        generator_url: Arc<str>,
        right: SendRight,
    ) {
        let senders = Arc::clone(self);
        // Relabeling an alert storm takes long. The work continues even if this future is dropped.
        let work = service::blocking(move || {
            senders.queue(notices, &external_labels, &generator_url, &Arc::new(right))
        });
        if work.await.is_err() {
            warn!("queueing alerts for Alertmanagers ended unexpectedly");
        }
    }

    fn queue(
        &self,
        notices: Vec<AlertNotice>,
        external_labels: &BTreeMap<String, String>,
        generator_url: &Arc<str>,
        right: &Arc<SendRight>,
    ) {
        let now_ms = TimestampMs::now();
        let mut current = self.current.lock();
        let mut messages = Vec::new();
        for notice in notices {
            let mut message = AlertMessage::new(notice, generator_url, right, now_ms);
            message.labels = add_missing_labels(&message.labels, external_labels);
            messages.extend(relabel_alert(&message, &current.alerting.alert_relabel));
        }
        // Right after a start or a reload, having no Alertmanager only means that none is known yet.
        if current.senders.is_empty() && (current.endpoints.is_waiting || !self.is_settled(&current)) {
            for message in messages {
                let dropped = current.waiting.put(message, self.capacity, TimestampMs::now());
                self.metrics.count_dropped_early(dropped as u64);
            }
            return;
        }
        current.put(&messages);
    }

    /// Returns whether the senders match the current configuration.
    fn is_settled(&self, current: &CurrentSenders) -> bool {
        *self.alerting.borrow() == current.alerting
    }
}

impl CurrentSenders {
    /// Puts alerts into every queue.
    fn put(&self, messages: &[AlertMessage]) {
        if messages.is_empty() {
            return;
        }
        for (endpoint, sender) in &self.senders {
            let rules = &self.alerting.alertmanagers[endpoint.entry].alert_relabel;
            sender.put(messages.iter().filter_map(|message| relabel_alert(message, rules)));
        }
    }
}

/// Returns whether a sender that was started with one configuration can go on under the other.
fn connects_alike(old: &AlertmanagersConfig, new: &AlertmanagersConfig) -> bool {
    old.http == new.http && old.timeout_ms == new.timeout_ms
}

fn add_missing_labels(labels: &LabelSet, external_labels: &BTreeMap<String, String>) -> LabelSet {
    let mut labels = labels.to_builder();
    for (name, value) in external_labels {
        if labels.get(name).is_empty() {
            labels.set(name, value);
        }
    }
    labels.build()
}

/// Applies relabeling to an alert; `None` when it is dropped.
fn relabel_alert(message: &AlertMessage, rules: &[RelabelRule]) -> Option<AlertMessage> {
    if rules.is_empty() {
        return Some(message.clone());
    }
    let mut labels = message.labels.to_builder();
    let verdict = relabel(&mut labels, rules);
    (verdict == RelabelResult::Keep).then(|| AlertMessage { labels: labels.build(), ..message.clone() })
}
