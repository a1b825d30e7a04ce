//! Asks the leaders of shards what has changed since a mark, and at which times they have late samples.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use model::{ShardId, TimeRange, TimestampMs};
use proto::connect::Channel;
use proto::store::scope::Of;
use proto::store::store_client::StoreClient;
use proto::store::{ChangeMark, ChangesRequest, Scope, ShardChanges};
use storage::DataMark;
use tokio::time::{Instant, timeout_at};

use super::heads::NodeHeads;
use super::hedge::HedgePolicy;
use super::plan::HeadScope;
use super::reads::HeadReads;
use super::select::in_time;
use super::{DataNodes, ViewOptions};

/// The times of late samples that the blocks of a view lack, for each shard that has answered.
#[derive(Clone, PartialEq)]
pub(crate) struct LateRanges(BTreeMap<ShardId, Vec<TimeRange>>);

impl LateRanges {
    pub(crate) fn from_responses(responses: &[ShardChanges]) -> Self {
        let mut by_shard = BTreeMap::new();
        for response in responses {
            if let Some(mark) = &response.now {
                let ranges = response.late.iter().map(|late| TimeRange::from_ms(late.start_ms, late.end_ms));
                by_shard.insert(ShardId(mark.shard), ranges.collect());
            }
        }
        Self(by_shard)
    }

    /// Returns the time of the oldest late sample.
    pub(crate) fn earliest_ms(&self) -> Option<TimestampMs> {
        self.0.values().flatten().map(|late| late.start).min()
    }

    /// Returns whether a shard may have late samples in a range; `None` if it has not answered.
    pub(crate) fn has(&self, shard: ShardId, range: TimeRange) -> Option<bool> {
        Some(self.0.get(&shard)?.iter().any(|late| !late.intersect(&range).is_empty()))
    }
}

/// How long a request for changes waits for a shard.
#[derive(Clone, Copy)]
pub(crate) struct ChangesWait {
    pub(crate) timeout: Duration,
    /// It gives up when a replica offers an unconfirmed state of at most this age, which its query can still read then.
    pub(crate) stale_age_max: Duration,
}

impl DataNodes {
    /// Asks the leaders of some shards, each once for those that it leads. Omits shards that do not answer in time.
    /// Only changes of `metrics` need to be reported; without any, those of all.
    pub(crate) async fn fetch_changes(
        &self,
        options: ViewOptions<'_>,
        mark: &DataMark,
        metrics: Vec<String>,
        heads: &[HeadScope],
        wait: ChangesWait,
    ) -> Vec<ShardChanges> {
        let deadline = Instant::now() + wait.timeout;
        let reads = HeadReads::new(wait.stale_age_max);
        let options = ViewOptions { reads: &reads, ..options };
        let groups = self.group_by_leader(heads, |_| ());
        let calls =
            groups.iter().map(|group| self.fetch_node_changes(options, group, mark, &metrics, deadline));
        join_all(calls).await.concat()
    }

    /// Asks the presumed leader of some shards, and each shard by itself if that fails.
    async fn fetch_node_changes(
        &self,
        options: ViewOptions<'_>,
        group: &NodeHeads,
        mark: &DataMark,
        metrics: &[String],
        deadline: Instant,
    ) -> Vec<ShardChanges> {
        let call = |mut client: StoreClient<Channel>, scope: Scope| {
            let since = select_marks(mark, &scope);
            let may_be_stale = matches!(&scope.of, Some(Of::Shard(shard)) if shard.age_ms_max > 0);
            let request = ChangesRequest { scope: Some(scope), since, metrics: metrics.to_vec() };
            async move {
                let mut shards = in_time(client.changes(request)).await?.into_inner().shards;
                shards.retain(|shard| shard.is_current || !may_be_stale);
                Ok((shards, Vec::new()))
            }
        };
        // These quick calls would shorten the usual time of reads, and use up their hedges.
        let policy = HedgePolicy::WhenLost;
        if let Ok(Ok(Some(parts))) =
            timeout_at(deadline, self.read_together(options, group, policy, &call)).await
        {
            return parts.concat();
        }
        let one_by_one = group
            .heads
            .iter()
            .map(|head| timeout_at(deadline, self.read_head(options, *head, policy, &call)));
        let mut responses = Vec::new();
        for response in join_all(one_by_one).await {
            if let Ok(Ok(parts)) = response {
                responses.extend(parts.into_iter().flatten());
            }
        }
        responses
    }
}

/// Returns the marks of a request's own shards. With all marks in each request, a query's bytes would grow with the square of the cluster.
fn select_marks(mark: &DataMark, scope: &Scope) -> Vec<ChangeMark> {
    let shards = match &scope.of {
        Some(Of::Shard(one)) => std::slice::from_ref(one),
        Some(Of::Shards(several)) => several.shards.as_slice(),
        Some(Of::Blocks(_)) | None => &[],
    };
    let mut marks = Vec::with_capacity(shards.len());
    for shard in shards.iter().map(|scope| scope.shard) {
        if let Some(known) = mark.shards.get(&ShardId(shard)) {
            marks.push(ChangeMark {
                shard,
                memory: known.memory,
                count: known.count,
                entry_hash: known.entry_hash,
            });
        }
    }
    marks
}
