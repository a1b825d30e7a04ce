//! Finds and shows the differences between uploaded groups and those of files. Comments and layout do not count. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};

use config::rules::RuleGroup;
use config::rules::uploads::{write_group, write_rule};

use super::RuleNamespaces;

/// A group that the server and the files do not agree on. At least one of them has it.
pub(super) struct GroupChange {
    pub(super) namespace: String,
    pub(super) name: String,
    stored: Option<RuleGroup>,
    pub(super) wanted: Option<RuleGroup>,
}

/// Returns the changes that turn `stored` into `wanted`, with the deletes last.
pub(super) fn find_changes(stored: RuleNamespaces, wanted: RuleNamespaces) -> Vec<GroupChange> {
    let mut unwanted = index_groups(stored);
    let mut changes = Vec::new();
    for (key, group) in index_groups(wanted) {
        let stored = unwanted.remove(&key);
        if stored.as_ref().map(write_group) != Some(write_group(&group)) {
            changes.push(GroupChange { namespace: key.0, name: key.1, stored, wanted: Some(group) });
        }
    }
    for ((namespace, name), group) in unwanted {
        changes.push(GroupChange { namespace, name, stored: Some(group), wanted: None });
    }
    changes
}

/// Returns how many groups are created, updated and deleted.
pub(super) fn count_changes(changes: &[GroupChange]) -> [usize; 3] {
    let created = changes.iter().filter(|change| change.stored.is_none()).count();
    let deleted = changes.iter().filter(|change| change.wanted.is_none()).count();
    [created, changes.len() - created - deleted, deleted]
}

impl GroupChange {
    /// Prints the settings and rules that only one side has.
    pub(super) fn print_difference(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut removed = self.stored.clone().map(write_parts).unwrap_or_default();
        let mut added = Vec::new();
        for part in self.wanted.clone().map(write_parts).unwrap_or_default() {
            match removed.iter().position(|stored| *stored == part) {
                Some(index) => drop(removed.remove(index)),
                None => added.push(part),
            }
        }
        if removed.is_empty() && added.is_empty() {
            writeln!(out, "  The order of its rules differs.")?;
        }
        for (sign, parts) in [('-', removed), ('+', added)] {
            parts.concat().lines().try_for_each(|line| writeln!(out, "{sign}   {line}"))?;
        }
        Ok(())
    }
}

impl fmt::Display for GroupChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match (&self.stored, &self.wanted) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "update",
        };
        write!(f, "{verb} group {:?} of namespace {:?}", self.name, self.namespace)
    }
}

fn index_groups(namespaces: RuleNamespaces) -> BTreeMap<(String, String), RuleGroup> {
    let mut index = BTreeMap::new();
    for (namespace, groups) in namespaces {
        index.extend(groups.into_iter().map(|group| ((namespace.clone(), group.name.clone()), group)));
    }
    index
}

/// Returns the text of a group's settings, and that of each rule.
fn write_parts(mut group: RuleGroup) -> Vec<String> {
    let rules = std::mem::take(&mut group.rules);
    std::iter::once(write_group(&group)).chain(rules.iter().map(write_rule)).collect()
}
