//! Chooses labels by a list of names, as `by`, `without`, `on` and `ignoring` do.
//!
//! Queries do this for every series. Names and labels are both sorted, so one walk compares each once, reads no value, and
//! ends at the last listed name.

use std::cmp::Ordering;
use std::ops::Range;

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

    /// Returns the labels of a set that are kept. If they are most of it and lie together, as without a metric name, they are not copied.
    pub fn apply(&self, labels: &LabelSet) -> LabelSet {
        let mut scratch = Vec::new();
        match self.find_run(labels, &mut scratch) {
            Some(run) if 2 * run.len() >= labels.as_bytes().len() => labels.slice(run),
            Some(run) => LabelSet::copy_of(&labels.as_bytes()[run]),
            None => LabelSet::copy_of(&scratch),
        }
    }

    /// Returns the labels of a set that are kept, plus those that another filter keeps of another set, if they lack their names.
    pub fn join(
        &self,
        labels: &LabelSet,
        (filter, others): (&Self, &LabelSet),
        scratch: &mut [Vec<u8>; 2],
    ) -> LabelSet {
        let [bytes, of_others] = scratch;
        if let Some(run) = self.find_run(labels, bytes) {
            bytes.extend_from_slice(&labels.as_bytes()[run]);
        }
        insert_defaults(bytes, 0, filter.read(others, of_others));
        if bytes == labels.as_bytes() { labels.clone() } else { LabelSet::copy_of(bytes) }
    }

    /// Returns a filter that keeps the labels that this one drops.
    pub fn inverted(&self) -> Self {
        Self { names: self.names.clone(), keeps_listed: !self.keeps_listed }
    }

    /// Returns the stored form of the labels that are kept, without creating a set.
    pub fn read<'b>(&self, labels: &'b LabelSet, scratch: &'b mut Vec<u8>) -> &'b [u8] {
        match self.find_run(labels, scratch) {
            Some(run) => &labels.as_bytes()[run],
            None => scratch,
        }
    }

    /// Returns where the kept labels lie, if no other is between them. Otherwise they are copied into `scratch`.
    fn find_run(&self, labels: &LabelSet, scratch: &mut Vec<u8>) -> Option<Range<usize>> {
        let bytes = labels.as_bytes();
        let mut run = 0..0;
        scratch.clear();
        self.walk(bytes, |next, is_listed| {
            if is_listed != self.keeps_listed || next.is_empty() {
                return;
            }
            if run.end < next.start {
                if !run.is_empty() {
                    scratch.reserve(bytes.len() - run.start);
                    scratch.extend_from_slice(&bytes[run.clone()]);
                }
                run.start = next.start;
            }
            run.end = next.end;
        });
        if scratch.is_empty() {
            return Some(run);
        }
        scratch.extend_from_slice(&bytes[run]);
        None
    }

    /// Visits the stored form in order: each listed label, and the runs of other labels between them.
    fn walk(&self, bytes: &[u8], mut visit: impl FnMut(Range<usize>, bool)) {
        let mut run = 0..0;
        for listed in &self.names {
            for (name, label) in stored_labels(&bytes[run.end..]) {
                match name.iter().cmp(listed.as_bytes()) {
                    Ordering::Less => run.end += label.len(),
                    Ordering::Equal => {
                        visit(run.clone(), false);
                        visit(run.end..run.end + label.len(), true);
                        run = run.end + label.len()..run.end + label.len();
                        break;
                    }
                    Ordering::Greater => break,
                }
            }
        }
        visit(run.start..bytes.len(), false);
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
            prop_assert_eq!(filter.read(&labels, &mut vec![1]).to_vec(), expected.as_bytes());
            prop_assert_eq!(&filter.join(&labels, (&filter.inverted(), &labels), &mut Default::default()), &labels);
            prop_assert_eq!(labels.filtered(|name| filter.keeps(name)), expected);
        }
    }
}
