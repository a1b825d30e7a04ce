//! Joins the change marks of all sources, so that results over several clusters can be reused.
//!
//! A result holds while the same clusters are read, in the same time ranges, and none of them reports a change. A cluster that has
//! just confirmed that it has no series for the query is not part of the mark, so its writes and its release do not matter.

use futures::future::try_join_all;
use model::TimestampMs;
use storage::{DataChanges, DataMark, SelectRequest};
use xxhash_rust::xxh3::xxh3_64;

use super::FanOut;
use super::pruning::{FanOutMember, Verdict};
use crate::sources::same_labels::alike_warnings;
use crate::sources::{KnownCluster, Selection, SourceChanges};

/// A source cannot say what has changed, or the response needs a warning, which only an evaluation gives.
struct NotReusable;

impl FanOut {
    /// Returns what has changed in each cluster that may have series for a query; `None` if the query must be evaluated in full.
    pub(crate) async fn cluster_changes(
        &self,
        since: &DataMark,
        selects: &[SelectRequest],
    ) -> Option<SourceChanges> {
        if self.options.lacks_cluster() {
            return None;
        }
        let wanted = Selection::from_selects(selects);
        let calls = self.members.iter().map(|member| self.changes_of(member, since, selects, &wanted));
        let responses = try_join_all(calls.collect::<Vec<_>>()).await.ok()?;
        let mut all = SourceChanges { now: Vec::new(), unchanged_until_ms: TimestampMs::MAX };
        let mut read = Vec::new();
        for (member, changes) in self.members.iter().zip(responses) {
            let Some(changes) = changes else { continue };
            read.extend(member.clusters());
            all.now.extend(changes.now);
            all.unchanged_until_ms = all.unchanged_until_ms.min(changes.unchanged_until_ms);
        }
        // Which replica a sample is taken from depends on where the range begins.
        alike_warnings(read.into_iter()).is_empty().then_some(all)
    }

    /// Returns `None` for a source that is not read.
    async fn changes_of(
        &self,
        member: &FanOutMember,
        since: &DataMark,
        selects: &[SelectRequest],
        wanted: &[Selection],
    ) -> Result<Option<SourceChanges>, NotReusable> {
        match member.verdict(wanted, &self.options).await {
            Ok(Verdict::Read) => member.source.changes(since, selects).await.map(Some).ok_or(NotReusable),
            Ok(Verdict::Skip { warnings }) if warnings.is_empty() => Ok(None),
            Ok(Verdict::Skip { .. }) | Err(_) => Err(NotReusable),
        }
    }
}

pub(super) async fn since(
    fan_out: &FanOut,
    mark: &DataMark,
    selects: &[SelectRequest],
) -> Option<DataChanges> {
    let SourceChanges { now, unchanged_until_ms } = fan_out.cluster_changes(mark, selects).await?;
    let mut now = DataMark {
        clusters: now.into_iter().map(|one| (one.uuid, one.mark)).collect(),
        ..DataMark::default()
    };
    let known = fan_out.members.iter().flat_map(|member| member.source.clusters());
    let is_read = |known: &&KnownCluster| now.clusters.contains_key(&known.uuid);
    let read: Vec<_> = known.filter(is_read).map(|known| (&known.uuid, known.times())).collect();
    now.era = xxh3_64(format!("{read:?}").as_bytes());
    let unchanged_until_ms = if now.era == mark.era { unchanged_until_ms } else { TimestampMs::MIN };
    Some(DataChanges { now, unchanged_until_ms })
}
