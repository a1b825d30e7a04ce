//! Remembers the targets that were removed lately, whichever scraper owned them.
//!
//! An owner that stops or is killed around a target's removal leaves its series open, and nobody scrapes the target again. So the scraper that
//! would have taken it over ends them.

use std::collections::HashMap;
use std::sync::Arc;

use model::TimestampMs;

use crate::ownership::TargetOwnership;
use crate::ownership::owners::TargetChanges;
use crate::target::ScrapeTarget;

/// How long a target is remembered. After the default lookback its series have ended for queries anyway.
const REMEMBERED_MS: i64 = 300_000;
/// How many targets are remembered; further ones are not.
const TARGETS_MAX: usize = 100_000;

/// A target with the time of its removal.
struct RemovedTarget {
    target: Arc<ScrapeTarget>,
    removed_ms: TimestampMs,
}

/// The removed targets by their identity.
#[derive(Default)]
pub(crate) struct RemovedTargets(HashMap<u64, RemovedTarget>);

impl RemovedTargets {
    /// Follows a change of the list of all targets.
    pub(crate) fn update(&mut self, changes: &TargetChanges, now_ms: TimestampMs) {
        self.0.retain(|_, removed| now_ms.ms_since(removed.removed_ms) < REMEMBERED_MS);
        for assigned in &changes.assigned {
            self.0.remove(&assigned.target.identity);
        }
        for target in changes.removed.iter().take(TARGETS_MAX - self.0.len()) {
            self.0.insert(target.identity, RemovedTarget { target: target.clone(), removed_ms: now_ms });
        }
    }

    /// Returns the targets that a change of ownership gives to this scraper.
    pub(crate) fn taken_over(
        &self,
        before: &TargetOwnership,
        now: &TargetOwnership,
    ) -> impl Iterator<Item = &Arc<ScrapeTarget>> {
        let targets = self.0.values().map(|removed| &removed.target);
        targets.filter(|target| now.owns(target) && !before.owns(target))
    }
}
