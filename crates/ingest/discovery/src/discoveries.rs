//! Runs one discoverer for each distinct discovery configuration.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::DiscoveryConfig;
use crate::kubernetes::KubernetesClusters;
use crate::metrics::DiscoveryMetrics;
use crate::sink::DiscovererOutput;
pub use crate::sink::{DiscoveryHealth, FoundTargets};

/// Pause before a discoverer that panicked is restarted.
const RESTART_PAUSE: Duration = Duration::from_secs(30);

/// All discoverers of a process.
pub struct DiscoverySet {
    running: HashMap<DiscoveryConfig, RunningDiscoverer>,
    changes: Arc<watch::Sender<()>>,
    seen: watch::Receiver<()>,
    metrics: DiscoveryMetrics,
    clusters: KubernetesClusters,
}

struct RunningDiscoverer {
    found: Arc<Mutex<FoundTargets>>,
    health: Arc<Mutex<DiscoveryHealth>>,
    /// Ends the discoverer with this entry.
    _task: AbortOnDropHandle<()>,
}

impl DiscoverySet {
    /// Makes a set without discoverers.
    pub fn new(clusters: KubernetesClusters) -> Self {
        let (changes, seen) = watch::channel(());
        let metrics = clusters.metrics().clone();
        Self { running: HashMap::new(), changes: Arc::new(changes), seen, metrics, clusters }
    }

    /// Starts the discoverers of configurations that are new, and ends those that are no longer named. Must be called within a
    /// tokio runtime.
    pub fn follow<'a>(&mut self, wanted: impl IntoIterator<Item = &'a DiscoveryConfig>) {
        let mut before = std::mem::take(&mut self.running);
        for discovery in wanted {
            if self.running.contains_key(discovery) {
                continue;
            }
            let (discovery, running) =
                before.remove_entry(discovery).unwrap_or_else(|| (discovery.clone(), self.start(discovery)));
            self.running.insert(discovery, running);
        }
    }

    /// Returns the targets found for a followed configuration.
    pub fn found(&self, discovery: &DiscoveryConfig) -> FoundTargets {
        self.running.get(discovery).map_or_else(FoundTargets::default, |running| running.found.lock().clone())
    }

    /// Returns how the searches of a followed configuration go. Targets that are read afterwards are at least as new.
    pub fn health(&self, discovery: &DiscoveryConfig) -> DiscoveryHealth {
        self.running
            .get(discovery)
            .map_or_else(DiscoveryHealth::default, |running| running.health.lock().clone())
    }

    /// Waits until the found targets or the health of a discoverer have changed since the last call. Cancel-safe.
    pub async fn changed(&mut self) {
        self.seen.changed().await.expect("the sender is kept beside the receiver");
    }

    fn start(&self, discovery: &DiscoveryConfig) -> RunningDiscoverer {
        let found = Arc::new(Mutex::new(FoundTargets::Waiting));
        let description = discovery.description();
        let mechanism = discovery.mechanism();
        let mut sink = DiscovererOutput::new(
            found.clone(),
            self.changes.clone(),
            self.metrics.clone(),
            mechanism,
            description,
        );
        let health = sink.health();
        let discovery = discovery.clone();
        let clusters = self.clusters.clone();
        let task = tokio::spawn(async move {
            // A discoverer never ends by itself.
            while AssertUnwindSafe(discovery.run(&clusters, &mut sink)).catch_unwind().await.is_err() {
                sink.failed("the discovery provider panicked, see the log");
                tokio::time::sleep(RESTART_PAUSE).await;
            }
        });
        RunningDiscoverer { found, health, _task: AbortOnDropHandle::new(task) }
    }
}
