//! The cluster's labels as writers and readers of series need them, from the control state.
//!
//! What the canonical form of a series is, says [`ExternalLabels::canonical`].

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use cluster::{ClusterLevel, ControlState, DeleteOrder, InvalidDelete};
use model::LabelSet;
use selection::{ExternalLabels, SeriesDelete};

/// Returns the external labels of a cluster, with the former ones; none before it was founded.
pub fn external_labels(state: &ControlState) -> ExternalLabels {
    let Some(settings) = &state.settings else { return ExternalLabels::default() };
    ExternalLabels::new(&settings.external_labels).with_former(settings.former_labels().iter().cloned())
}

/// Returns the labels that the selectors of a delete refer to; `None` for those that the cluster was founded with.
pub fn labels_of_delete(order: &DeleteOrder) -> Option<ExternalLabels> {
    let labels = order.labels.as_ref()?;
    Some(ExternalLabels::new(&labels.external).with_former(labels.former.iter().cloned()))
}

/// Compiles a delete for readers of blocks.
///
/// # Errors
/// If this release cannot read a selector.
pub fn compile_delete(state: &ControlState, order: &DeleteOrder) -> Result<SeriesDelete, InvalidDelete> {
    let founding = || Some(ExternalLabels::new(state.settings.as_ref()?.founding_labels()));
    let external = Arc::new(labels_of_delete(order).or_else(founding).unwrap_or_default());
    Ok(SeriesDelete { selectors: order.compile()?, external, range: order.range() })
}

/// The labels that writers leave out of every series at one time.
#[derive(Clone, Default)]
pub(crate) struct StoredForm {
    /// Differs between forms, in this process; 0 if nothing is left out.
    pub(crate) id: u64,
    omitted: Option<Arc<ExternalLabels>>,
}

impl StoredForm {
    /// Returns the form for a cluster. While it may have members that count two forms of a series twice, that is the form
    /// as sent.
    pub(crate) fn of(state: &ControlState) -> Self {
        if state.level < ClusterLevel::CANONICAL_SERIES {
            return Self::default();
        }
        Self::without(external_labels(state))
    }

    pub(crate) fn without(external: ExternalLabels) -> Self {
        if external.is_empty() {
            return Self::default();
        }
        let mut hasher = DefaultHasher::new();
        external.own_pairs().for_each(|pair| pair.hash(&mut hasher));
        Self { id: hasher.finish().max(1), omitted: Some(Arc::new(external)) }
    }

    /// Returns labels in this form.
    pub(crate) fn apply(&self, labels: LabelSet) -> LabelSet {
        match &self.omitted {
            Some(omitted) => omitted.canonical(&labels),
            None => labels,
        }
    }
}
