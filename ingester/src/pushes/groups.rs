//! Groups of pushed metrics, kept in the control state: a push is answered once a majority has it on disk.
//!
//! The sampler stores a group's series only after the response, too late to tell the sender of a limit on series. So where
//! limits apply, a push first reserves its new series in their shards, and is refused as a whole if one has no room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ControlCommand, ControlState, GroupPush, PushedChange, SeriesLimits};
use consensus::RaftGroup;
use control::ControlFeed;
use model::pushed::{GroupLabels, OtherFamilies, PushedFamily, PushedGroup};
use model::{ErrorKind, LabelSet, TimestampMs};
use session::ClusterSession;
use storage::StorageError;
use tracing::warn;
use writer::ShardWriter;

use super::sampler::sample;
use super::{despite_election, now_ms};

/// How long a push waits for shards to reserve its new series. It covers an election; a job that ends soon must not
/// lose its metrics to a longer outage of a shard, so the push is then accepted unchecked.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Implements the interface behind Pushgateway's API.
pub(super) struct PushedGroupsPort {
    pub(super) control: RaftGroup,
    pub(super) feed: Arc<ControlFeed>,
    pub(super) session: Arc<ClusterSession>,
    pub(super) writer: Arc<ShardWriter>,
    /// How large the labels of a new series may be, by this ingester's file.
    pub(super) labels_bytes_max: usize,
}

impl PushedGroupsPort {
    async fn change(&self, change: PushedChange) -> Result<(), StorageError> {
        self.session.propose(&ControlCommand::ChangePushed { change }).await?;
        Ok(())
    }

    /// Adds the new series of a push to their shards; returns the message for the sender if a limit refuses some.
    async fn reserve(&self, push: &GroupPush) -> Option<String> {
        let state = self.feed.state();
        let has_limits = has_limits(&state);
        let labels_bytes_max =
            crate::control_group::settings::find_labels_limit(&self.session, self.labels_bytes_max);
        if !has_limits && bound_labels_bytes(push) <= labels_bytes_max {
            return None;
        }
        let known: Vec<Arc<PushedGroup>> = state
            .pushed
            .iter()
            .filter(|known| has_limits && may_share_series(&known.labels, &push.labels))
            .cloned()
            .collect();
        let group = PushedGroup {
            labels: push.labels.clone(),
            families: push.families.clone(),
            ..PushedGroup::default()
        };
        let at_ms = push.at_ms;
        // A panic has been logged.
        let mut series = service::blocking(move || new_series(group, &known, at_ms)).await.ok()?;
        // Without limits on the number of series, a push need not wait for a shard unless it is likely to be refused.
        series.retain(|labels| has_limits || labels.as_bytes().len() > labels_bytes_max);
        if series.is_empty() {
            return None;
        }
        let reserved = tokio::time::timeout(RESERVE_TIMEOUT, self.writer.reserve(series, at_ms)).await;
        let Ok(Ok(outcome)) = reserved else {
            warn!(group = ?push.labels, "a shard is unavailable; push accepted without a check of series limits");
            return None;
        };
        let reason = outcome.limit_reason()?;
        Some(format!("push refused: {} of its series cannot be stored: {reason}", outcome.over_limit))
    }
}

#[async_trait::async_trait]
impl intake::PushedGroups for PushedGroupsPort {
    async fn groups(&self) -> Result<Vec<Arc<PushedGroup>>, StorageError> {
        // Another ingester may have accepted the push that its sender now looks for.
        despite_election(|| self.control.read_barrier()).await?;
        Ok(self.feed.state().pushed.iter().cloned().collect())
    }

    async fn push(
        &self,
        labels: GroupLabels,
        mut families: BTreeMap<String, PushedFamily>,
        others: OtherFamilies,
    ) -> Result<(), StorageError> {
        let at_ms = now_ms(&self.control).await?;
        families.values_mut().for_each(|family| family.pushed_ms = at_ms);
        let push = GroupPush { labels, families, others, at_ms };
        if let Some(refusal) = self.reserve(&push).await {
            self.change(PushedChange::NoteFailure { labels: push.labels, at_ms }).await?;
            return Err(StorageError::new(ErrorKind::LimitExceeded, refusal));
        }
        self.change(PushedChange::Push(Box::new(push))).await
    }

    async fn note_failure(&self, labels: GroupLabels) -> Result<(), StorageError> {
        let at_ms = now_ms(&self.control).await?;
        self.change(PushedChange::NoteFailure { labels, at_ms }).await
    }

    async fn delete(&self, labels: GroupLabels) -> Result<(), StorageError> {
        self.change(PushedChange::Delete { labels }).await
    }
}

/// Returns whether limits are configured, or the heads of an ingester are full.
fn has_limits(state: &ControlState) -> bool {
    *state.series_limits != SeriesLimits::default() || state.members.values().any(|member| member.heads_full)
}

/// Returns a size that the labels of no series of a push exceed, without parsing its samples.
///
/// A stored label has two lengths where a line has four signs. Only a label of more than 127 bytes has longer lengths, so they add
/// less than a sixteenth. The margin is for the label `__name__`, and for the names of the series with the times of pushes.
fn bound_labels_bytes(push: &GroupPush) -> usize {
    const MARGIN_BYTES: usize = 64;
    const LENGTHS_BYTES: usize = 6;
    let lines = push.families.values().flat_map(|family| family.samples.lines());
    let of_group = push.labels.iter().map(|(name, value)| name.len() + value.len() + LENGTHS_BYTES).sum();
    let longest = lines.map(str::len).max().unwrap_or_default().max(of_group);
    longest + longest / 16 + MARGIN_BYTES
}

/// Returns whether two groups can have a series in common: each gives its labels to all its series.
fn may_share_series(one: &GroupLabels, other: &GroupLabels) -> bool {
    one.iter().all(|(name, value)| other.get(name).is_none_or(|other| other == value))
}

/// Returns the series of a group that no known group has.
fn new_series(group: PushedGroup, known: &[Arc<PushedGroup>], at_ms: TimestampMs) -> Vec<LabelSet> {
    let (_, pushed, _) = sample(&[Arc::new(group)], at_ms);
    let (_, stored, _) = sample(known, at_ms);
    pushed.difference(&stored).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> GroupLabels {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn only_new_series_are_reserved() {
        let group = |samples: &str| {
            let family = PushedFamily { samples: samples.to_owned(), ..PushedFamily::default() };
            let families = [("x".to_owned(), family)].into();
            PushedGroup { labels: labels(&[("job", "a")]), families, ..PushedGroup::default() }
        };
        let known = [Arc::new(group("x{job=\"a\"} 1\n"))];
        let series = new_series(group("x{job=\"a\"} 2\nx{job=\"a\",y=\"z\"} 3\n"), &known, TimestampMs(7));
        assert_eq!(series, [LabelSet::from_pairs([("__name__", "x"), ("job", "a"), ("y", "z")])]);
    }

    #[test]
    fn no_series_has_larger_labels_than_the_bound() {
        let long = "x".repeat(200);
        let many = (0..300).map(|at| format!(",{long}{at}=\"{long}\"")).collect::<Vec<_>>().concat();
        let of_many = format!("x{{job=\"a\"{many}}} 1\n");
        for (job, samples) in [("a", ""), (long.as_str(), ""), ("a", "x{job=\"a\"} 1\n"), ("a", &of_many)] {
            let family = PushedFamily { samples: samples.to_owned(), ..PushedFamily::default() };
            let push = GroupPush {
                labels: labels(&[("job", job)]),
                families: [("x".to_owned(), family)].into(),
                others: OtherFamilies::Kept,
                at_ms: TimestampMs(7),
            };
            let bound = bound_labels_bytes(&push);
            let group =
                PushedGroup { labels: push.labels, families: push.families, ..PushedGroup::default() };
            let series = new_series(group, &[], push.at_ms);
            assert_eq!(series.len(), 2 + samples.lines().count());
            assert!(series.iter().all(|labels| labels.as_bytes().len() <= bound), "{job} {samples}");
        }
    }

    #[test]
    fn groups_that_differ_in_a_value_share_no_series() {
        let group = labels(&[("job", "a"), ("instance", "1")]);
        assert!(may_share_series(&group, &labels(&[("job", "a")])));
        assert!(!may_share_series(&group, &labels(&[("job", "a"), ("instance", "2")])));
    }
}
