//! The cluster's labels as writers and readers of series need them, from the control state.

use std::sync::Arc;

use cluster::{ControlState, DeleteOrder, InvalidDelete, LabelBorder};
use model::TimestampMs;
use selection::{ExternalLabels, SeriesDelete};

/// Returns the external labels of a cluster, with the former ones; none before it was bootstrapped.
pub fn external_labels(state: &ControlState) -> ExternalLabels {
    let Some(settings) = &state.settings else { return ExternalLabels::default() };
    ExternalLabels::new(&settings.external_labels).with_former(settings.former_labels().iter().cloned())
}

/// Returns the labels that writers leave out of the samples of a time.
pub fn omitted_labels(state: &ControlState, time_ms: TimestampMs) -> ExternalLabels {
    let Some(settings) = &state.settings else { return ExternalLabels::default() };
    let mut labels = settings.external_labels.clone();
    let mut former = settings.former_labels().to_vec();
    for LabelBorder { label, .. } in settings.label_borders().iter().filter(|border| time_ms < border.from_ms)
    {
        labels.retain(|name, value| (name, &*value) != (&label.0, &label.1));
        former.retain(|other| other != label);
    }
    ExternalLabels::new(&labels).with_former(former)
}

/// Returns the labels that the selectors of a delete refer to; `None` for those that the cluster was bootstrapped with.
pub fn labels_of_delete(order: &DeleteOrder) -> Option<ExternalLabels> {
    let labels = order.labels.as_ref()?;
    Some(ExternalLabels::new(&labels.external).with_former(labels.former.iter().cloned()))
}

/// Compiles a delete for readers of blocks.
///
/// # Errors
/// If this release cannot read a selector.
pub fn compile_delete(state: &ControlState, order: &DeleteOrder) -> Result<SeriesDelete, InvalidDelete> {
    let original = || Some(ExternalLabels::new(state.settings.as_ref()?.bootstrap_labels()));
    let external = Arc::new(labels_of_delete(order).or_else(original).unwrap_or_default());
    Ok(SeriesDelete { selectors: order.compile()?, external, range: order.range() })
}
