//! Marks metadata and exemplars with their owner, so that a head keeps those of tenants apart.
//!
//! A mark is part of a text that batches and snapshots have anyway. Writers set it, and it never leaves the
//! cluster. The bytes are specified in `docs/formats/batch.md`.

use model::{Exemplar, MetricMetadata};

/// Stands between the name of a family and its owner.
pub const OWNER_SEPARATOR: char = '\0';
/// The label that names the owner of an exemplar.
const OWNER_LABEL: &str = "__norn_owner__";

/// Marks metadata as that of the series with this value of the tenants' label.
pub fn mark_metadata(entry: &mut MetricMetadata, value: &str) {
    entry.family.push(OWNER_SEPARATOR);
    entry.family.extend(value.chars().filter(|letter| *letter != OWNER_SEPARATOR));
}

/// Splits a stored name into the name of the family and its owner; `None` for the platform.
pub fn split_family(stored: &str) -> (&str, Option<&str>) {
    match stored.rsplit_once(OWNER_SEPARATOR) {
        Some((family, owner)) => (family, Some(owner)),
        None => (stored, None),
    }
}

/// Removes all marks. If there were any, the entries are sorted and each remains once.
pub fn unmark_metadata(entries: &mut Vec<MetricMetadata>) {
    let mut has_changed = false;
    for entry in entries.iter_mut() {
        let length = split_family(&entry.family).0.len();
        has_changed |= length < entry.family.len();
        entry.family.truncate(length);
    }
    if has_changed {
        entries.sort_unstable();
        entries.dedup();
    }
}

/// Marks an exemplar as that of a tenant, whatever mark its sender gave it.
pub fn mark_exemplar(exemplar: &mut Exemplar, tenant: &str) {
    let mut labels = exemplar.labels.to_builder();
    labels.set(OWNER_LABEL, tenant);
    exemplar.labels = labels.build();
}

/// Returns the tenant of an exemplar; `""` for the platform.
pub fn exemplar_owner(exemplar: &Exemplar) -> &str {
    exemplar.labels.get(OWNER_LABEL)
}

/// Returns an exemplar as it was sent.
pub fn unmarked_exemplar(exemplar: &Exemplar) -> Exemplar {
    let mut sent = exemplar.clone();
    if !exemplar_owner(exemplar).is_empty() {
        sent.labels = exemplar.labels.filtered(|name| name != OWNER_LABEL);
    }
    sent
}
