//! Receives the results and errors of a discoverer.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::group::TargetGroup;
use crate::metrics::{DiscoveryMetrics, MechanismLabel};

/// How much of the cause of a failure is kept for the list of targets.
const FAILURE_BYTES_MAX: usize = 1024;

/// What a discoverer knows so far.
#[derive(Clone, Debug, Default)]
pub enum FoundTargets {
    /// The first search has not finished yet.
    #[default]
    Waiting,
    /// These targets; none if no search has ever succeeded.
    Groups(Arc<[Arc<TargetGroup>]>),
}

/// How the searches of a discoverer go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiscoveryHealth {
    /// Whether a search has ever succeeded in all its parts.
    pub has_succeeded: bool,
    /// Why the last search failed, wholly or in part.
    pub failure: Option<Arc<str>>,
    /// The time between two searches; zero for a discoverer that is told of changes.
    pub refresh_interval: Duration,
}

/// Publishes the results of a discoverer. Dropped with it.
pub(crate) struct DiscovererOutput {
    found: Arc<Mutex<FoundTargets>>,
    changes: Arc<watch::Sender<()>>,
    metrics: DiscoveryMetrics,
    mechanism: &'static str,
    /// The name of the configuration, for messages.
    description: String,
    health: Arc<Mutex<DiscoveryHealth>>,
}

impl DiscovererOutput {
    pub(crate) fn new(
        found: Arc<Mutex<FoundTargets>>,
        changes: Arc<watch::Sender<()>>,
        metrics: DiscoveryMetrics,
        mechanism: &'static str,
        description: String,
    ) -> Self {
        // Shown as zero from the start.
        drop(metrics.failing.get_or_create(&MechanismLabel { mechanism }));
        Self { found, changes, metrics, mechanism, description, health: Arc::default() }
    }

    /// Returns where the health of the discoverer is kept up to date.
    pub(crate) fn health(&self) -> Arc<Mutex<DiscoveryHealth>> {
        Arc::clone(&self.health)
    }

    /// Notes the time between two searches.
    pub(crate) fn set_refresh_interval(&mut self, interval: Duration) {
        self.health.lock().refresh_interval = interval;
    }

    /// Replaces everything that was found before. `error` explains why some groups are stale or missing.
    pub(crate) fn publish(&mut self, groups: Vec<Arc<TargetGroup>>, error: Option<&str>) {
        // Report the error first: a caller that waits only for targets may exit as soon as it has them.
        match error {
            Some(reason) => self.note_failure(reason),
            None => self.recovered(),
        }
        self.replace(groups);
        // Only now, so that nobody takes the earlier groups for complete.
        if error.is_none() && !std::mem::replace(&mut self.health.lock().has_succeeded, true) {
            self.changes.send_replace(());
        }
    }

    fn recovered(&mut self) {
        if self.health.lock().failure.take().is_some() {
            self.changes.send_replace(());
            self.metrics.failing.get_or_create(&MechanismLabel { mechanism: self.mechanism }).dec();
            info!(mechanism = self.mechanism, place = self.description, "service discovery recovered");
        }
    }

    /// Unchanged groups keep their allocation.
    fn replace(&mut self, mut groups: Vec<Arc<TargetGroup>>) {
        {
            let mut found = self.found.lock();
            if let FoundTargets::Groups(known) = &*found {
                for (group, known) in groups.iter_mut().zip(known.iter()) {
                    if !Arc::ptr_eq(group, known) && group == known {
                        *group = known.clone();
                    }
                }
                let same = |(one, other)| Arc::ptr_eq(one, other);
                if groups.len() == known.len() && groups.iter().zip(known.iter()).all(same) {
                    return;
                }
            }
            *found = FoundTargets::Groups(groups.into());
        }
        self.changes.send_replace(());
    }

    /// Reports why a search failed. The targets found before stay.
    pub(crate) fn failed(&mut self, reason: &str) {
        self.note_failure(reason);
        let mut found = self.found.lock();
        if matches!(*found, FoundTargets::Waiting) {
            *found = FoundTargets::Groups(Arc::from([]));
            drop(found);
            self.changes.send_replace(());
        }
    }

    fn note_failure(&mut self, reason: &str) {
        let mechanism = MechanismLabel { mechanism: self.mechanism };
        self.metrics.failures.get_or_create(&mechanism).inc();
        let shown = &reason[..reason.floor_char_boundary(FAILURE_BYTES_MAX)];
        let before = self.health.lock().failure.replace(shown.into());
        if before.as_deref() != Some(shown) {
            self.changes.send_replace(());
        }
        if before.is_none() {
            self.metrics.failing.get_or_create(&mechanism).inc();
            warn!(
                mechanism = self.mechanism,
                place = self.description,
                error = reason,
                "service discovery failed; keeping the previous targets"
            );
        }
    }
}

impl Drop for DiscovererOutput {
    fn drop(&mut self) {
        if self.health.lock().failure.is_some() {
            self.metrics.failing.get_or_create(&MechanismLabel { mechanism: self.mechanism }).dec();
        }
    }
}
