//! Decides whether a replica here may answer for its shard, and reports how the head was read.
//!
//! 1. The leader answers at once under its lease. Without a lease, it first has a majority confirm that it still leads.
//! 2. A follower asks the leader for the commit index, and answers once it has applied up to it. Like the leader, it then has
//!    every sample that was acknowledged before the read began.
//! 3. A replica that cannot confirm this in time, because it lags or reaches no leader, refuses the read, and the querier tries
//!    another. Only if the query accepts a state of its age does it answer, and it reports that read as stale.
//!
//! No replica answers for a time at which some of its series belong to a shard that the reader does not know.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use control::consensus_status;
use head::Head;
use model::{ErrorKind, NodeId, ShardId, TimeRange, TimestampMs};
use proto::error::{not_leader, status};
use proto::store::served::How;
use proto::store::{ChangesRequest, Consistency, LateRange, Served, ShardChanges, ShardScope};
use tokio::time::timeout;
use tonic::Status;

use crate::shard::HostedShards;
use crate::shard::late::{LateHeads, range_of};
use crate::shard::replica::ShardReplica;
use peers::PeerAddresses;

/// How long a replica may take to confirm that it may answer, besides the time of the network. A querier then tries another one.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(500);

/// Admits reads to the heads on this node.
pub(crate) struct ReadAdmission {
    pub(crate) node: NodeId,
    pub(crate) shards: Arc<HostedShards>,
    pub(crate) addresses: Arc<PeerAddresses>,
}

/// A head that may be read for one request.
pub(crate) struct HeadRead {
    pub(crate) head: Arc<Head>,
    /// First ms that the head answers for.
    pub(crate) from_ms: TimestampMs,
    late: LateHeads,
    /// The version of the catalogue whose blocks the caller reads.
    catalogue_version: u64,
    /// A shard that was split off this one and that the caller's shard map lacks, with its border.
    unknown_split: Option<(ShardId, TimestampMs)>,
    replica: Arc<ShardReplica>,
    node: NodeId,
    how: How,
    /// How old the state may be; zero for one that holds everything.
    age: Duration,
}

impl HeadRead {
    /// Returns the shard of this head.
    pub(crate) fn shard(&self) -> ShardId {
        self.replica.shard
    }

    /// Returns what has changed since the mark that a caller has of the shard, and where it has late samples.
    pub(crate) fn changes(&self, request: &ChangesRequest) -> ShardChanges {
        let changes = self.replica.changes().since(self.replica.shard, request);
        // Read after the changes, so that the ranges cover all that those count.
        let late = self.replica.late();
        let ranges =
            late.heads().filter_map(|head| range_of(head)).chain(late.dropped_since(self.catalogue_version));
        let to_wire = |range: TimeRange| LateRange { start_ms: range.start.0, end_ms: range.end.0 };
        // This replica does not see what changes in the new shard.
        let border_ms = self.unknown_split.map_or(TimestampMs::MAX, |(_, border_ms)| border_ms);
        let unchanged_until_ms = changes.unchanged_until_ms.min(border_ms.0);
        ShardChanges {
            late: ranges.map(to_wire).collect(),
            unchanged_until_ms,
            is_current: self.how != How::Stale,
            ..changes
        }
    }

    /// Checks that the caller knows all shards that have this shard's series up to a time.
    ///
    /// # Errors
    /// Kind `Conflict`: the caller needs a newer shard map.
    pub(crate) fn check_shard_map(&self, end_ms: TimestampMs) -> Result<(), Status> {
        let Some((new, _)) = self.unknown_split.filter(|(_, border_ms)| *border_ms <= end_ms) else {
            return Ok(());
        };
        let text = format!(
            "series of shard {} have moved to shard {new}, which the querier does not know yet",
            self.shard()
        );
        Err(status(ErrorKind::Conflict, text))
    }

    /// Returns the late heads that may have samples of a range, the older one first.
    ///
    /// # Errors
    /// Kind `Conflict` when such samples have moved to blocks that the caller's catalogue lacks, or as [`Self::check_shard_map`].
    pub(crate) fn late_heads(&self, range: TimeRange) -> Result<Vec<Arc<Head>>, Status> {
        self.check_shard_map(range.end)?;
        let overlaps = |late: TimeRange| !late.intersect(&range).is_empty();
        if self.late.dropped_since(self.catalogue_version).is_some_and(overlaps) {
            let text =
                format!("late samples of shard {} have moved to blocks since the query began", self.shard());
            return Err(status(ErrorKind::Conflict, text));
        }
        Ok(self.late.heads().filter(|head| range_of(head).is_some_and(overlaps)).cloned().collect())
    }

    /// Returns the heads that answer a select, each with the first ms that it answers for. Fails like [`Self::late_heads`].
    pub(crate) fn heads(&self, range: TimeRange) -> Result<Vec<(Arc<Head>, TimestampMs)>, Status> {
        let main = (self.from_ms <= range.end).then(|| (Arc::clone(&self.head), self.from_ms));
        let late = self.late_heads(range)?.into_iter().map(|head| (head, TimestampMs::MIN));
        Ok(main.into_iter().chain(late).collect())
    }

    /// Reports how the head was read. Call it after reading: entries are applied meanwhile.
    pub(crate) fn served(&self) -> Served {
        Served {
            shard: self.replica.shard.0,
            node: self.node.0,
            how: self.how.into(),
            age_ms: self.age.as_millis() as u64,
            seen_index: self.replica.seen_index(),
            held_from_ms: Some(self.head.dropped_until_ms().0),
        }
    }
}

impl ReadAdmission {
    /// Returns the head of a shard once the replica is confirmed to be allowed to answer.
    ///
    /// # Errors
    /// Kind `NotLeader`, with the leader's address where that is known, or `Unavailable`: another replica is to be asked.
    pub(crate) async fn admit(&self, scope: ShardScope, catalogue_version: u64) -> Result<HeadRead, Status> {
        if let Some(reason) = self.shards.refusal() {
            return Err(status(ErrorKind::Unavailable, reason));
        }
        let replica = self.shards.get(ShardId(scope.shard)).ok_or_else(|| not_leader(None))?;
        let is_leader = replica.group.is_leader();
        if !is_leader && scope.consistency() == Consistency::Leader {
            // The leader can answer without a round trip, so the querier prefers a redirect on its first attempt.
            let leader_address = replica.group.leader().and_then(|node| self.addresses.get(node));
            return Err(not_leader(leader_address.as_deref()));
        }
        let (how, age) = match self.confirm_current(&replica).await {
            Ok(()) if is_leader => (How::Leader, Duration::ZERO),
            Ok(()) => (How::Follower, Duration::ZERO),
            // This includes a leader that is cut off: another may have been elected, and have accepted samples since.
            Err(refusal) => (How::Stale, acceptable_staleness(&replica, &scope).ok_or(refusal)?),
        };
        // A reader that names no shard does not ask about splits.
        let newest = Some(ShardId(scope.newest_shard)).filter(|newest| newest.0 != 0);
        Ok(HeadRead {
            unknown_split: newest.and_then(|newest| replica.unknown_split(newest)),
            head: replica.head(),
            from_ms: TimestampMs(scope.from_ms),
            late: replica.late(),
            catalogue_version,
            replica,
            node: self.node,
            how,
            age,
        })
    }

    /// Returns once a replica holds everything that was acknowledged before the call.
    async fn confirm_current(&self, replica: &ShardReplica) -> Result<(), Status> {
        let mut barrier = pin!(replica.group.read_barrier());
        let mut confirmation = timeout(BARRIER_TIMEOUT, &mut barrier).await;
        // On slow links the round trips alone may take that long, so the same barrier gets their time as well.
        if confirmation.is_err() {
            confirmation = timeout(replica.group.barrier_network_time(), barrier).await;
        }
        let Ok(confirmation) = confirmation else {
            let text = format!("shard {} cannot confirm that this replica is up to date", replica.shard);
            return Err(status(ErrorKind::Unavailable, text));
        };
        confirmation.map_err(|error| consensus_status(&error, |node| self.addresses.get(node)))
    }
}

/// Returns the maximum age of a replica's state, if the reader accepts that age and has not seen a newer state.
fn acceptable_staleness(replica: &ShardReplica, scope: &ShardScope) -> Option<Duration> {
    let age = replica.group.staleness()?;
    let accepts_age =
        scope.consistency() == Consistency::Replica && age <= Duration::from_millis(scope.age_ms_max);
    // Otherwise samples would vanish between two reads of one query, or deleted ones come back.
    let has_seen_entries = replica.group.applied_index().unwrap_or(0) >= scope.seen_index;
    (accepts_age && has_seen_entries).then_some(age)
}
