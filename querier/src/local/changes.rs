//! Tracks what has changed since an earlier query, so that its finished steps can be reused.
//!
//! Samples change in two ways:
//! 1. by entries of the shards' logs: a shard's leader knows the oldest time that entries since a mark have touched;
//! 2. by deletes that reach blocks or are cancelled, by imports, retention, splits, new external labels and disasters: they begin a new era, in which no earlier result
//!    holds.
//!
//! Publishing a window and merging raw blocks change nothing that a query sees. Over downsampled blocks the whole range decides
//! what is read, so their changes are not reported.

use std::time::Duration;

use cluster::ControlState;
use futures::future::join_all;
use model::{BlockMeta, ShardId, TimeRange, TimestampMs};
use proto::connect::Channel;
use proto::store::store_client::StoreClient;
use proto::store::{ChangeMark, ChangesRequest, Consistency, ShardChanges};
use storage::{DataChanges, DataMark, SelectRequest, ShardMark};
use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::xxh3_64;

use super::late::LateRanges;
use super::view::ClusterView;
use super::{heads, slots};
use crate::fleet::ViewTerms;
use crate::fleet::nodes::NodeHeads;
use crate::fleet::plan::HeadScope;
use crate::fleet::reads::HeadReads;
use crate::fleet::select::in_time;

/// How long the leaders have to answer: without their answers a query is evaluated in full.
const PATIENCE: Duration = Duration::from_secs(1);

/// Returns what has changed since a mark; `None` when a leader does not know, or the query may read downsampled blocks.
pub(crate) async fn since(
    view: &ClusterView,
    mark: &DataMark,
    selects: &[SelectRequest],
) -> Option<DataChanges> {
    if selects.iter().any(|select| slots::are_read(view, select)) {
        return None;
    }
    let heads = heads::all_heads(view).ok()?.heads;
    let shards = heads.len();
    let answers = ask(view, mark, heads, PATIENCE).await;
    if view.shards.is_none() && answers.len() == shards {
        // An earlier answer of the same view would miss late samples that this mark counts.
        view.late.set(LateRanges::new(&answers)).ok()?;
    }
    let era = era(&view.state);
    let mut now = DataMark { era, ..DataMark::default() };
    let mut unchanged_until_ms = if mark.era == era { TimestampMs::MAX } else { TimestampMs::MIN };
    for ShardChanges { now: of_shard, unchanged_until_ms: until_ms, .. } in answers {
        let ChangeMark { shard, memory, count } = of_shard?;
        now.shards.insert(ShardId(shard), ShardMark { memory, count });
        unchanged_until_ms = unchanged_until_ms.min(TimestampMs(until_ms));
    }
    (now.shards.len() == shards).then_some(DataChanges { now, unchanged_until_ms })
}

/// Asks the leaders of all shards, each once for those that it leads. Omits shards that do not answer in time.
pub(crate) async fn ask(
    view: &ClusterView,
    mark: &DataMark,
    heads: Vec<HeadScope>,
    patience: Duration,
) -> Vec<ShardChanges> {
    let deadline = Instant::now() + patience;
    let known = mark.shards.iter();
    let known =
        known.map(|(shard, mark)| ChangeMark { shard: shard.0, memory: mark.memory, count: mark.count });
    let since: Vec<ChangeMark> = known.collect();
    let call = |mut client: StoreClient<Channel>, scope| {
        let request = ChangesRequest { scope: Some(scope), since: since.clone() };
        async move { Ok((in_time(client.changes(request)).await?.into_inner().shards, Vec::new())) }
    };
    // Stale reads are not accepted.
    let reads = HeadReads::new(Duration::ZERO);
    let terms = ViewTerms { reads: &reads, ..view.terms() };
    let call = &call;
    let groups = view.fleet.by_leader(&heads, |_| ());
    let groups = groups.iter().map(|NodeHeads { leader, heads }| async move {
        if let Some(leader) = leader
            && let Ok(Ok(Some(answer))) =
                timeout_at(deadline, view.fleet.ask_together(terms, leader, heads, Consistency::Leader, call))
                    .await
        {
            return answer;
        }
        let one_by_one =
            heads.iter().map(|head| timeout_at(deadline, view.fleet.ask_head(terms, *head, call)));
        join_all(one_by_one).await.into_iter().flatten().flatten().flatten().collect()
    });
    join_all(groups).await.concat()
}

/// Returns a number that changes after each command that changes samples of any time.
fn era(state: &ControlState) -> u64 {
    let catalogue = &state.catalogue;
    let identity = state
        .settings
        .as_ref()
        .map(|settings| (&settings.uuid, &settings.external_labels, settings.former_labels()));
    let of_shard = |shard| {
        let begun_ms = state.shard_map.begun_ms(shard);
        (shard, begun_ms, catalogue.deleted_until_index(shard), catalogue.retired_until_ms(shard))
    };
    let shards: Vec<_> = state.shard_ids().map(of_shard).collect();
    // Some blocks from before that time may remain, and are deleted later.
    let is_left = |meta: &&BlockMeta| {
        meta.resolution_ms == 0 && meta.range.start < catalogue.retired_until_ms(meta.shard)
    };
    let raw_start_ms = catalogue.extent().map_or(TimestampMs::MAX, |extent| extent.raw_start_ms);
    let retired_ms = shards.iter().map(|(_, _, _, retired_ms)| *retired_ms).max().unwrap_or(TimestampMs::MIN);
    let retired =
        (raw_start_ms < retired_ms).then(|| catalogue.active_in(TimeRange::new(raw_start_ms, retired_ms)));
    let left: Vec<_> = retired.into_iter().flatten().filter(is_left).map(|meta| meta.id).collect();
    let added = [catalogue.imports_done() as u64, catalogue.restorations()];
    xxh3_64(format!("{identity:?} {shards:?} {left:?} {added:?}").as_bytes())
}
