//! Explains label sets that only one side has. If both sides have some of the same job and metric, their labels differ.

use std::collections::{BTreeMap, BTreeSet};

use model::LabelSet;

use super::servers::Sides;

/// The unmatched label sets of one job and metric. Either name may be empty.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Mismatch {
    pub(super) job: String,
    pub(super) metric: String,
    pub(super) kind: MismatchKind,
    pub(super) detail: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MismatchKind {
    Missing,
    Added,
    Relabeled,
}

/// Groups the label sets that the other side lacks.
pub(super) fn explain(unmatched: Sides<Vec<&LabelSet>>) -> Vec<Mismatch> {
    let mut groups: BTreeMap<(&str, &str), Sides<Vec<&LabelSet>>> = BTreeMap::new();
    for labels in unmatched.old {
        groups.entry((labels.get("job"), labels.metric_name())).or_default().old.push(labels);
    }
    for labels in unmatched.new {
        groups.entry((labels.get("job"), labels.metric_name())).or_default().new.push(labels);
    }
    let mut mismatches = Vec::new();
    for ((job, metric), sets) in groups {
        let (kind, detail) = match (&sets.old[..], &sets.new[..]) {
            (old, []) => (MismatchKind::Missing, format!("only OLD has {}", list(old))),
            ([], new) => (MismatchKind::Added, format!("only NEW has {}", list(new))),
            (old, new) => (MismatchKind::Relabeled, describe_labels(old, new)),
        };
        mismatches.push(Mismatch { job: job.to_owned(), metric: metric.to_owned(), kind, detail });
    }
    mismatches
}

fn list(sets: &[&LabelSet]) -> String {
    match sets.len() {
        1 => sets[0].to_string(),
        count => format!("{} and {} more", sets[0], count - 1),
    }
}

fn describe_labels(old: &[&LabelSet], new: &[&LabelSet]) -> String {
    let values = Sides { old, new }.map(values_by_name);
    let names: BTreeSet<&str> = values.old.keys().chain(values.new.keys()).copied().collect();
    let mut changes = Vec::new();
    for name in names {
        match (values.old.get(name), values.new.get(name)) {
            (Some(_), None) => changes.push(format!("NEW lacks the label {name}")),
            (None, Some(_)) => changes.push(format!("NEW adds the label {name}")),
            (old, new) if old != new => changes.push(format!("{name} has other values")),
            _ => {}
        }
    }
    changes.push(format!("OLD has {}, NEW has {}", list(old), list(new)));
    changes.join("; ")
}

fn values_by_name<'a>(sets: &[&'a LabelSet]) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let mut values: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, value) in sets.iter().flat_map(|labels| labels.iter()) {
        values.entry(name).or_default().insert(value);
    }
    values
}
