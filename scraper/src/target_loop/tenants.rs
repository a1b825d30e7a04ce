//! Keeps the metadata and exemplars of a tenant's targets apart from those of others.

use access::Tenants;
use batch::owners::{mark_exemplar, mark_metadata};
use writer::AppendData;

use crate::target::ScrapeTarget;

/// Marks a scrape with its owner, if all series of the target belong to one tenant.
pub(crate) fn mark_owner(scraped: &mut AppendData, target: &ScrapeTarget, tenants: &Tenants) {
    // Such a target, like kube-state-metrics, reports on many tenants.
    if target.job.honor_labels && target.job.tenant.is_none() {
        return;
    }
    let value = target.labels.get(tenants.label());
    let Some(tenant) = tenants.alert_owner(value) else { return };
    scraped.metadata.iter_mut().for_each(|entry| mark_metadata(entry, value));
    scraped.exemplars.iter_mut().for_each(|one| mark_exemplar(&mut one.exemplar, tenant));
}
