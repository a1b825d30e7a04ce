//! The series that a rule has written, and that have no staleness marker yet.
//!
//! A series is remembered from before it is stored until its marker is, so it is ended even after an interruption.

use hashbrown::HashMap;
use model::LabelSet;
use selection::ExternalLabels;

/// For each open series of a rule, whether its latest result has it.
#[derive(Clone, Default)]
pub(super) struct OpenSeries(HashMap<LabelSet, bool>);

impl OpenSeries {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn contains(&self, labels: &LabelSet) -> bool {
        self.0.contains_key(labels)
    }

    /// Adds series that another ruler has left open.
    pub(super) fn extend(&mut self, series: impl IntoIterator<Item = LabelSet>) {
        self.0.extend(series.into_iter().map(|labels| (labels, false)));
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = LabelSet> + use<> {
        std::mem::take(&mut self.0).into_keys()
    }

    /// Adds the series of a new result.
    pub(super) fn add_result<'a>(&mut self, series: impl Iterator<Item = &'a LabelSet>) {
        self.0.values_mut().for_each(|is_returned| *is_returned = false);
        for labels in series {
            self.0.insert(labels.clone(), true);
        }
    }

    /// Lists the series that need a marker, since the latest result lacks them.
    pub(super) fn list_vanished(&self, external: &ExternalLabels) -> impl Iterator<Item = &LabelSet> {
        let lacking = self.0.iter().filter(|(_, is_returned)| !**is_returned).map(|(labels, _)| labels);
        // A series goes on under its canonical labels when one of its labels has become the cluster's.
        lacking.filter(|labels| self.0.get(&external.canonical(labels)) != Some(&true))
    }

    /// Forgets all but the latest result, once the markers are stored.
    pub(super) fn forget_vanished(&mut self) {
        self.0.retain(|_, is_returned| *is_returned);
        self.0.shrink_to(2 * self.0.len());
    }
}
