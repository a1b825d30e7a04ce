//! All inputs of a plan or an API response, at one moment.

use std::sync::Arc;

use access::{FollowedTenants, Tenants};
use alertmanager::{AlertOwners, LastSteps, PlannerInput, SilenceIndex};
use alertmanager_state::PostedAlert;
use model::{LabelSet, TimestampMs};

use crate::setup::NotifierSetup;
use crate::store::StateView;

/// The store and the setup as they are at a moment.
pub(crate) struct NotifierSnapshot {
    pub(crate) view: StateView,
    pub(crate) setup: Arc<NotifierSetup>,
    pub(crate) now: TimestampMs,
    /// Among alerts with the same labels, the one that ends last wins; among firing ones, one from the cluster's own rules.
    pub(crate) alerts: Vec<Arc<PostedAlert>>,
    /// `None` without an access file.
    owners: Option<TenantOwners>,
}

#[derive(Debug)]
struct TenantOwners(Arc<Tenants>);

impl AlertOwners for TenantOwners {
    fn owner<'a>(&'a self, labels: &'a LabelSet) -> Option<&'a str> {
        self.0.alert_owner(labels.get(self.0.label()))
    }
}

impl NotifierSnapshot {
    pub(crate) fn new(
        view: StateView,
        setup: Arc<NotifierSetup>,
        tenants: &FollowedTenants,
        now: TimestampMs,
    ) -> Self {
        let (over, firing): (Vec<_>, Vec<_>) = view.ruled.iter().partition(|alert| alert.is_resolved(now));
        let mut all: Vec<&Arc<PostedAlert>> =
            over.into_iter().chain(view.state.alerts()).chain(firing).collect();
        // The sort is stable, and fast on mostly sorted input. A moved rule leaves an end behind that is older than its alert's own.
        let end = |alert: &PostedAlert| if alert.is_resolved(now) { alert.ends_at } else { TimestampMs::MAX };
        all.sort_by(|left, right| left.labels.cmp(&right.labels).then_with(|| end(left).cmp(&end(right))));
        let same = all.chunk_by(|left, right| left.labels == right.labels);
        let alerts = same.filter_map(|same| same.last().copied().cloned()).collect();
        let owners = tenants.as_ref().map(|tenants| TenantOwners(Arc::clone(&tenants.borrow())));
        Self { view, setup, now, alerts, owners }
    }

    /// Returns the name of a route's receiver.
    pub(crate) fn receiver_of(&self, route: usize) -> &str {
        &self.setup.config.receivers[self.setup.routes.route(route).receiver].name
    }

    /// Calls a function with the inputs of a plan.
    pub(crate) fn look<T>(
        &self,
        silences: &SilenceIndex,
        steps: &LastSteps,
        use_look: impl FnOnce(&PlannerInput<'_>) -> T,
    ) -> T {
        let alerts: Vec<&PostedAlert> = self.alerts.iter().map(|alert| &**alert).collect();
        use_look(&PlannerInput {
            config: &self.setup.config,
            routes: &self.setup.routes,
            state: &self.view.state,
            silences,
            alerts: &alerts,
            owners: self.owners.as_ref().map(|owners| owners as _),
            steps,
            now: self.now,
        })
    }
}
