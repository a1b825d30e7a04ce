//! Tracks which groups have nothing left to do until their next flush.

use std::collections::HashMap;

use model::{LabelSet, TimestampMs};

use super::{AlertGroup, NotificationPlan};

/// For each group that is done with its last step: the time of that step. Valid only for the routes of one configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastSteps(HashMap<(usize, LabelSet), TimestampMs>);

impl LastSteps {
    /// Records the steps of a plan's groups, and forgets those that are gone.
    pub fn note(&mut self, plan: &NotificationPlan) {
        let done = plan.groups.iter().filter(|group| group.is_done);
        self.0 =
            done.filter_map(|group| Some(((group.route, group.labels.clone()), group.flushed_at?))).collect();
    }

    /// Returns whether a group is done with its last step.
    pub(super) fn has(&self, group: &AlertGroup) -> bool {
        group.flushed_at.is_some()
            && self.0.get(&(group.route, group.labels.clone())).copied() == group.flushed_at
    }
}
