//! `norn.ha_pairs`: the labels by which pushed series name their HA pair and their replica.

use model::labels::{METRIC_NAME, quote};

use super::text;
use crate::check::{ConfigErrors, KeyPath, SpannedText};
use crate::schema::Section;
use crate::section;

section! {
    /// Keys of `norn.ha_pairs`.
    HaPairsKeys { pair_labels: Vec<SpannedText>, replica_label: SpannedText, }
}

/// How many labels may name a pair.
pub const PAIR_LABELS_MAX: usize = 4;

/// The names of the labels. A series comes from an HA pair when it has the replica label and the first pair label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HaPairLabels {
    /// The labels in which the replicas of a pair agree: 1 to [`PAIR_LABELS_MAX`], all different.
    pub pair: Vec<String>,
    /// The label in which they differ. It is not stored.
    pub replica: String,
}

impl Default for HaPairLabels {
    /// Mimir's labels, and the one that the Prometheus operator sets for each resource.
    fn default() -> Self {
        Self { pair: vec!["cluster".to_owned(), "prometheus".to_owned()], replica: "__replica__".to_owned() }
    }
}

pub(super) fn build(raw: HaPairsKeys, path: &KeyPath, errors: &mut ConfigErrors) -> HaPairLabels {
    raw.report(path, errors);
    let default = HaPairLabels::default();
    let replica = text(raw.replica_label).unwrap_or(default.replica);
    if replica == METRIC_NAME {
        errors.add(
            &path.key("replica_label"),
            "the metric name cannot name a replica: choose an external label",
        );
    }
    let pair =
        raw.pair_labels.map_or(default.pair, |names| names.into_iter().map(|name| name.value).collect());
    let path = path.key("pair_labels");
    if !(1..=PAIR_LABELS_MAX).contains(&pair.len()) {
        errors.add(&path, format!("{} labels, expected 1 to {PAIR_LABELS_MAX}", pair.len()));
    }
    for (index, name) in pair.iter().enumerate() {
        if name.is_empty() || name == METRIC_NAME {
            errors.add(&path, format!("{} cannot name a pair: choose an external label", quote(name)));
        } else if *name == replica || pair[..index].contains(name) {
            errors.add(&path, format!("{} is given twice, here or as replica_label", quote(name)));
        }
    }
    HaPairLabels { pair, replica }
}
