//! Joins the change marks of all sources, so that results over several clusters can be reused.
//!
//! A result holds while the same clusters are read, in the same time ranges, and none of them reports a change. A cluster that has
//! just confirmed that it has no series for the query is not part of the mark, so its writes and its release do not matter.
//!
//! A query that accepts a partial result does not ask a cluster that is known to be away. The warning for it is a part of the mark, so
//! that result is reused only by queries that get the same warning, and ends when the cluster is back.

use api::Completeness;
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

/// What one source adds to a mark.
enum MemberChanges {
    /// It has no series for the query.
    Empty,
    /// It may have series, and is known to be away. The verdict decides which warning says so.
    Absent(Verdict),
    Read(SourceChanges),
}

/// What has changed in the clusters that a query reads, and which it leaves out with a warning.
struct JoinedChanges {
    read: SourceChanges,
    absences: Vec<Verdict>,
    absence_warnings: Vec<String>,
}

impl FanOut {
    /// Returns what has changed in each cluster that may have series for another querier's query; `None` if that must be evaluated in
    /// full. That querier leaves out the absent clusters that it knows of, and its mark cannot hold any others.
    pub(crate) async fn cluster_changes(
        &self,
        since: &DataMark,
        selects: &[SelectRequest],
    ) -> Option<SourceChanges> {
        let JoinedChanges { read, absences, .. } = self.join_changes(since, selects).await?;
        absences.is_empty().then_some(read)
    }

    /// Returns all warnings that a query may get for the clusters that are known to be away.
    pub(crate) fn absence_warnings(&self) -> Vec<String> {
        self.members.iter().flat_map(|member| member.absence_warnings()).collect()
    }

    /// Asks all sources that may have series what has changed; `None` if the query must be evaluated in full.
    async fn join_changes(&self, since: &DataMark, selects: &[SelectRequest]) -> Option<JoinedChanges> {
        if self.options.lacks_cluster() {
            return None;
        }
        let wanted = Selection::from_selects(selects);
        let calls = self.members.iter().map(|member| self.changes_of(member, since, selects, &wanted));
        let responses = try_join_all(calls.collect::<Vec<_>>()).await.ok()?;
        let read = SourceChanges { now: Vec::new(), unchanged_until_ms: TimestampMs::MAX };
        let mut all = JoinedChanges { read, absences: Vec::new(), absence_warnings: Vec::new() };
        let mut needed = Vec::new();
        for (member, response) in self.members.iter().zip(responses) {
            match response {
                MemberChanges::Empty => continue,
                MemberChanges::Absent(verdict) => {
                    all.absences.push(verdict);
                    all.absence_warnings.extend(member.absence_warnings());
                }
                MemberChanges::Read(changes) => {
                    all.read.now.extend(changes.now);
                    all.read.unchanged_until_ms = all.read.unchanged_until_ms.min(changes.unchanged_until_ms);
                }
            }
            needed.extend(member.clusters());
        }
        // Which replica a sample is taken from depends on where the range begins.
        alike_warnings(needed.into_iter()).is_empty().then_some(all)
    }

    async fn changes_of(
        &self,
        member: &FanOutMember,
        since: &DataMark,
        selects: &[SelectRequest],
        wanted: &[Selection],
    ) -> Result<MemberChanges, NotReusable> {
        let verdict = member.verdict(wanted, &self.options).await.map_err(|_| NotReusable)?;
        let source = &member.source;
        if verdict == Verdict::EMPTY {
            Ok(MemberChanges::Empty)
        } else if source.completeness() == Completeness::Partial && source.known_absence().is_some() {
            Ok(MemberChanges::Absent(verdict))
        } else if verdict == Verdict::Read {
            source.changes(since, selects).await.map(MemberChanges::Read).ok_or(NotReusable)
        } else {
            Err(NotReusable)
        }
    }
}

pub(super) async fn since(
    fan_out: &FanOut,
    mark: &DataMark,
    selects: &[SelectRequest],
) -> Option<DataChanges> {
    let JoinedChanges { read, absences, absence_warnings } = fan_out.join_changes(mark, selects).await?;
    let SourceChanges { now, unchanged_until_ms } = read;
    let mut now = DataMark {
        clusters: now.into_iter().map(|one| (one.uuid, one.mark)).collect(),
        ..DataMark::default()
    };
    let known = fan_out.members.iter().flat_map(|member| member.source.clusters());
    let is_read = |known: &&KnownCluster| now.clusters.contains_key(&known.uuid);
    let read: Vec<_> = known.filter(is_read).map(|known| (&known.uuid, known.times())).collect();
    now.era = xxh3_64(format!("{read:?} {absences:?} {absence_warnings:?}").as_bytes());
    let unchanged_until_ms = if now.era == mark.era { unchanged_until_ms } else { TimestampMs::MIN };
    Some(DataChanges { now, unchanged_until_ms, absence_warnings })
}
