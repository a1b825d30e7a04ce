//! Chooses labels by a list of names, as `by`, `without`, `on` and `ignoring` do.
//!
//! Queries do this for every series. Names and labels are both sorted, so one walk compares each once, reads no value, and
//! ends at the last listed name.

use std::cmp::Ordering;

use super::LabelSet;
use super::stored::{insert_defaults, stored_labels};

/// The labels with some names, or all others.
#[derive(Clone, Debug)]
pub struct NameFilter<'a> {
    /// Sorted, each once.
    names: Vec<&'a str>,
    keeps_listed: bool,
}

impl<'a> NameFilter<'a> {
    /// Keeps the labels with these names.
    pub fn only(names: impl IntoIterator<Item = &'a str>) -> Self {
        Self { keeps_listed: true, ..Self::without(names) }
    }

    /// Keeps all labels but those with these names.
    pub fn without(names: impl IntoIterator<Item = &'a str>) -> Self {
        let mut names: Vec<&str> = names.into_iter().collect();
        names.sort_unstable();
        names.dedup();
        Self { names, keeps_listed: false }
    }

    /// Returns a filter that drops these names as well.
    pub fn and_without(mut self, names: impl IntoIterator<Item = &'a str>) -> Self {
        if !self.keeps_listed {
            return Self::without(self.names.into_iter().chain(names));
        }
        let others = Self::without(names);
        self.names.retain(|name| others.keeps(name));
        self
    }

    /// Returns whether labels of a name are kept.
    pub fn keeps(&self, name: &str) -> bool {
        self.names.binary_search(&name).is_ok() == self.keeps_listed
    }

    /// Returns the labels of a set that are kept; a clone if those are all.
    pub fn apply(&self, labels: &LabelSet) -> LabelSet {
        let mut bytes = Vec::with_capacity(labels.0.len());
        self.write(labels, &mut bytes);
        if bytes.len() == labels.0.len() { labels.clone() } else { LabelSet(bytes.into()) }
    }

    /// Returns the labels of a set that are kept, plus those of `defaults` whose names they lack.
    pub fn apply_with_defaults(&self, labels: &LabelSet, defaults: &LabelSet) -> LabelSet {
        let mut bytes = Vec::with_capacity(labels.0.len() + defaults.0.len());
        self.write(labels, &mut bytes);
        insert_defaults(&mut bytes, &defaults.0);
        if *bytes == *labels.0 { labels.clone() } else { LabelSet(bytes.into()) }
    }

    /// Returns a filter that keeps the labels that this one drops.
    pub fn inverted(&self) -> Self {
        Self { names: self.names.clone(), keeps_listed: !self.keeps_listed }
    }

    /// Appends the stored form of the labels that are kept, without creating a set.
    pub fn write(&self, labels: &LabelSet, out: &mut Vec<u8>) {
        self.walk(labels, |stored, is_listed| {
            if is_listed == self.keeps_listed {
                out.extend_from_slice(stored);
            }
        });
    }

    /// Visits the stored form in order: each listed label, and the runs of other labels between them.
    fn walk(&self, labels: &LabelSet, mut visit: impl FnMut(&[u8], bool)) {
        let bytes = labels.as_bytes();
        let mut run = 0..0;
        for listed in &self.names {
            for (name, label) in stored_labels(&bytes[run.end..]) {
                match name.iter().cmp(listed.as_bytes()) {
                    Ordering::Less => run.end += label.len(),
                    Ordering::Equal => {
                        visit(&bytes[run.clone()], false);
                        visit(label, true);
                        run = run.end + label.len()..run.end + label.len();
                        break;
                    }
                    Ordering::Greater => break,
                }
            }
        }
        visit(&bytes[run.start..], false);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keeps_what_a_predicate_keeps(
            pairs in prop::collection::vec(("[a-c]{1,2}", "x{1,200}"), 0..8),
            listed in prop::collection::vec("[a-c]{0,2}", 0..5),
            dropped in prop::collection::vec("[a-c]{0,2}", 0..3),
            keeps_listed: bool,
        ) {
            let labels = LabelSet::from_pairs(pairs);
            let names = listed.iter().map(String::as_str);
            let filter = if keeps_listed { NameFilter::only(names) } else { NameFilter::without(names) };
            let filter = filter.and_without(dropped.iter().map(String::as_str));
            let has = |names: &[String], name: &str| names.iter().any(|one| one == name);
            let expected = labels.filtered(|name| has(&listed, name) == keeps_listed && !has(&dropped, name));
            prop_assert_eq!(&filter.apply(&labels), &expected);
            prop_assert_eq!(&filter.apply_with_defaults(&labels, &filter.inverted().apply(&labels)), &labels);
            prop_assert_eq!(labels.filtered(|name| filter.keeps(name)), expected);
        }
    }
}
