//! Receives the results and errors of a discoverer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::group::TargetGroup;
use crate::metrics::{DiscoveryMetrics, MechanismLabel};

/// What a discoverer knows so far.
#[derive(Clone, Debug, Default)]
pub enum FoundTargets {
    /// The first search has not finished yet.
    #[default]
    Waiting,
    /// These targets; none if no search has ever succeeded.
    Groups(Arc<[Arc<TargetGroup>]>),
}

/// Publishes the results of a discoverer. Dropped with it.
pub(crate) struct DiscovererOutput {
    found: Arc<Mutex<FoundTargets>>,
    changes: Arc<watch::Sender<()>>,
    metrics: DiscoveryMetrics,
    mechanism: &'static str,
    /// The name of the configuration, for messages.
    description: String,
    is_failing: Arc<AtomicBool>,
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
        Self { found, changes, metrics, mechanism, description, is_failing: Arc::default() }
    }

    /// Returns a flag that is set while the last search has failed.
    pub(crate) fn failing_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_failing)
    }

    /// Replaces everything that was found before. `error` explains why some groups are stale or missing.
    pub(crate) fn tell(&mut self, groups: Vec<Arc<TargetGroup>>, error: Option<&str>) {
        // Report the error first: a caller that waits only for targets may exit as soon as it has them.
        match error {
            Some(reason) => self.note_failure(reason),
            None => self.recovered(),
        }
        self.replace(groups);
    }

    fn recovered(&mut self) {
        if self.is_failing.swap(false, Ordering::SeqCst) {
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
        if !self.is_failing.swap(true, Ordering::SeqCst) {
            self.metrics.failing.get_or_create(&mechanism).inc();
            warn!(
                mechanism = self.mechanism,
                place = self.description,
                reason,
                "service discovery failed; keeping the previous targets"
            );
        }
    }
}

impl Drop for DiscovererOutput {
    fn drop(&mut self) {
        if self.is_failing.load(Ordering::SeqCst) {
            self.metrics.failing.get_or_create(&MechanismLabel { mechanism: self.mechanism }).dec();
        }
    }
}
