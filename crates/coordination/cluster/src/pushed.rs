//! Groups of metrics pushed by batch jobs; they stay until they are deleted.
//!
//! Every member holds a copy and receives each push, so groups are few and small: they are for the final metrics of
//! batch jobs, not for services.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TimestampMs;
use model::pushed::{
    GROUP_BYTES_MAX, GROUPS_BYTES_MAX, GROUPS_MAX, GroupLabels, OtherFamilies, PushedFamily, PushedGroup,
};
use serde::{Deserialize, Serialize};

use crate::state::StateError;

/// A change of the pushed groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PushedChange {
    /// Stores the metrics of a push.
    Push(Box<GroupPush>),
    /// Records that a push was refused.
    NoteFailure {
        /// Labels of the group.
        labels: GroupLabels,
        /// Wall clock of the proposer, ms.
        at_ms: TimestampMs,
    },
    /// Deletes a group.
    Delete {
        /// Labels of the group.
        labels: GroupLabels,
    },
}

/// A validated push.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupPush {
    /// Labels of the group.
    pub labels: GroupLabels,
    /// Metric families by name.
    pub families: BTreeMap<String, PushedFamily>,
    /// What happens to the other families of the group.
    pub others: OtherFamilies,
    /// Wall clock of the proposer, ms.
    pub at_ms: TimestampMs,
}

/// All groups, ordered by their labels.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PushedGroups(Vec<Arc<PushedGroup>>);

impl PushedGroups {
    /// Returns the groups in order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<PushedGroup>> {
        self.0.iter()
    }

    fn find(&self, labels: &GroupLabels) -> Result<usize, usize> {
        self.0.binary_search_by(|group| group.labels.cmp(labels))
    }

    /// Applies a change.
    pub(crate) fn apply(&mut self, change: PushedChange) -> Result<(), StateError> {
        match change {
            PushedChange::Push(push) => self.push(*push),
            PushedChange::NoteFailure { labels, at_ms } => self.note_failure(&labels, at_ms),
            PushedChange::Delete { labels } => {
                self.0.retain(|group| group.labels != labels);
                Ok(())
            }
        }
    }

    fn push(&mut self, push: GroupPush) -> Result<(), StateError> {
        let mut group = self.group(&push.labels);
        if push.others == OtherFamilies::Dropped {
            group.families.clear();
        }
        group.families.extend(push.families);
        group.pushed_ms = push.at_ms;
        self.put(group)
    }

    fn note_failure(&mut self, labels: &GroupLabels, at_ms: TimestampMs) -> Result<(), StateError> {
        let group = PushedGroup { failed_ms: at_ms, ..self.group(labels) };
        self.put(group)
    }

    /// Returns a copy of a group; an empty one if it does not exist.
    fn group(&self, labels: &GroupLabels) -> PushedGroup {
        match self.find(labels) {
            Ok(index) => (*self.0[index]).clone(),
            Err(_) => PushedGroup { labels: labels.clone(), ..PushedGroup::default() },
        }
    }

    fn put(&mut self, group: PushedGroup) -> Result<(), StateError> {
        let bytes = group.bytes();
        let index = self.find(&group.labels);
        let others = self.0.iter().filter(|other| other.labels != group.labels).map(|other| other.bytes());
        if bytes > GROUP_BYTES_MAX {
            return Err(StateError::Limit(format!(
                "a group of {bytes} bytes, at most {GROUP_BYTES_MAX} are kept"
            )));
        }
        if bytes + others.sum::<usize>() > GROUPS_BYTES_MAX {
            return Err(StateError::Limit(format!(
                "all groups together take more than {GROUPS_BYTES_MAX} bytes"
            )));
        }
        match index {
            Ok(index) => self.0[index] = Arc::new(group),
            Err(_) if self.0.len() >= GROUPS_MAX => {
                return Err(StateError::Limit(format!("the limit of {GROUPS_MAX} groups is reached")));
            }
            Err(index) => self.0.insert(index, Arc::new(group)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(job: &str) -> GroupLabels {
        [("job".to_owned(), job.to_owned())].into()
    }

    fn push(job: &str, families: &[&str], others: OtherFamilies, at_ms: i64) -> GroupPush {
        let family = |name: &&str| {
            let samples = format!("{name}{{job=\"{job}\"}} {at_ms}\n");
            (
                (*name).to_owned(),
                PushedFamily { samples, pushed_ms: TimestampMs(at_ms), ..PushedFamily::default() },
            )
        };
        GroupPush {
            labels: labels(job),
            families: families.iter().map(family).collect(),
            others,
            at_ms: TimestampMs(at_ms),
        }
    }

    fn families(groups: &PushedGroups, job: &str) -> Vec<(String, i64)> {
        let group = groups.iter().find(|group| group.labels == labels(job)).expect("it is there");
        group.families.iter().map(|(name, family)| (name.clone(), family.pushed_ms.0)).collect()
    }

    #[test]
    fn families_are_replaced_one_by_one_or_all_at_once() {
        let mut groups = PushedGroups::default();
        groups.push(push("b", &["x", "y"], OtherFamilies::Dropped, 1)).unwrap();
        groups.push(push("a", &["x"], OtherFamilies::Dropped, 2)).unwrap();
        groups.push(push("b", &["y", "z"], OtherFamilies::Kept, 3)).unwrap();
        assert_eq!(families(&groups, "b"), [("x".into(), 1), ("y".into(), 3), ("z".into(), 3)]);
        groups.note_failure(&labels("b"), TimestampMs(4)).unwrap();
        groups.push(push("b", &["x"], OtherFamilies::Dropped, 5)).unwrap();
        assert_eq!(families(&groups, "b"), [("x".into(), 5)]);
        let times: Vec<_> = groups.iter().map(|group| (group.pushed_ms, group.failed_ms)).collect();
        assert_eq!(times, [(TimestampMs(2), TimestampMs(0)), (TimestampMs(5), TimestampMs(4))]);
        groups.apply(PushedChange::Delete { labels: labels("b") }).unwrap();
        assert_eq!(groups.iter().count(), 1);
    }

    #[test]
    fn groups_are_bounded() {
        let mut groups = PushedGroups::default();
        let mut large = push("a", &["x"], OtherFamilies::Kept, 1);
        large.families.get_mut("x").unwrap().samples = "x".repeat(GROUP_BYTES_MAX - 100);
        for job in 0..GROUPS_BYTES_MAX / GROUP_BYTES_MAX {
            groups.push(GroupPush { labels: labels(&job.to_string()), ..large.clone() }).unwrap();
        }
        assert!(matches!(groups.push(large.clone()), Err(StateError::Limit(_))), "all together");
        groups = PushedGroups::default();
        large.families.get_mut("x").unwrap().samples.push_str(&"x".repeat(200));
        assert!(matches!(groups.push(large), Err(StateError::Limit(_))), "one alone");
        for job in 0..GROUPS_MAX {
            groups.push(push(&job.to_string(), &[], OtherFamilies::Kept, 1)).unwrap();
        }
        assert!(matches!(
            groups.note_failure(&labels("one more"), TimestampMs(1)),
            Err(StateError::Limit(_))
        ));
        groups.push(push("7", &["x"], OtherFamilies::Kept, 1)).unwrap();
    }
}
