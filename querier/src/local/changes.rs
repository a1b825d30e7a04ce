//! Tracks what has changed since an earlier query, so that its finished steps and its summaries can be reused.
//!
//! Samples change in two ways:
//! 1. by entries of the shards' logs: a shard's leader knows the oldest time that entries since a mark have touched in the query's metrics;
//! 2. by deletes that reach blocks or are cancelled, by imports, retention, splits, new external labels and disasters: they begin a new era, in which no earlier result
//!    holds.
//!
//! Publishing a window and merging raw blocks change nothing that a query sees. Over downsampled blocks the whole range decides
//! what is read, so their changes are not reported.

use std::collections::BTreeSet;

use cluster::ControlState;
use model::labels::METRIC_NAME;
use model::{BlockId, Matcher, ShardId, TimeRange, TimestampMs};
use proto::store::{ChangeMark, ShardChanges};
use selection::ExternalLabels;
use storage::{DataChanges, DataMark, SelectRequest, ShardMark};
use xxhash_rust::xxh3::xxh3_64;

use super::intervals;
use super::view::ClusterView;
use crate::data_nodes::SILENCE_MAX;
use crate::data_nodes::changes::{ChangesWait, LateRanges};

/// A query of more metrics asks for the changes of all, so that requests stay small.
const METRICS_MAX: usize = 100;

/// Returns what has changed since a mark; `None` when a leader does not know, or the query may read downsampled blocks.
pub(crate) async fn since(
    view: &ClusterView,
    mark: &DataMark,
    selects: &[SelectRequest],
) -> Option<DataChanges> {
    if selects.iter().any(|select| intervals::are_read(view, select)) {
        return None;
    }
    let heads = view.all_heads().ok()?.heads;
    if view.data_nodes.down_shards.has_any(&heads) {
        return None;
    }
    // It waits as long as a read would: a leader that is too busy to answer this would take far longer to evaluate all steps.
    let wait = ChangesWait { timeout: SILENCE_MAX, stale_age_max: view.reads.age_max };
    let shards = heads.len();
    let metrics = metric_names(selects, &view.external).unwrap_or_default();
    let responses = view.data_nodes.fetch_changes(view.options(), mark, metrics, &heads, wait).await;
    if view.shards.is_none() && responses.len() == shards {
        let late = LateRanges::from_responses(&responses);
        // With another, earlier response the view would miss late samples that this mark counts.
        if *view.late.get_or_init(|| std::future::ready(late.clone())).await != late {
            return None;
        }
    }
    let era = era(&view.state);
    let mut now = DataMark { era, ..DataMark::default() };
    let mut unchanged_until_ms = if mark.era == era { TimestampMs::MAX } else { TimestampMs::MIN };
    for ShardChanges { now: shard_mark, unchanged_until_ms: until_ms, .. } in responses {
        let ChangeMark { shard, memory, count, entry_hash } = shard_mark?;
        now.shards.insert(ShardId(shard), ShardMark { memory, count, entry_hash });
        unchanged_until_ms = unchanged_until_ms.min(TimestampMs(until_ms));
    }
    (now.shards.len() == shards).then_some(DataChanges {
        now,
        unchanged_until_ms,
        absence_warnings: Vec::new(),
    })
}

/// Returns all metric names that the series of some selects can have; `None` if they are not known, or too many.
fn metric_names(selects: &[SelectRequest], external: &ExternalLabels) -> Option<Vec<String>> {
    // An external label of this name would give series another name than they are stored with.
    if external.own_pairs().any(|(name, _)| name == METRIC_NAME) {
        return None;
    }
    let mut names = BTreeSet::new();
    for select in selects {
        let of_name = select.matchers.iter().filter(|matcher| *matcher.name == *METRIC_NAME);
        names.extend(of_name.filter(|matcher| !matcher.is_negative()).find_map(Matcher::literal_values)?);
    }
    (names.len() <= METRICS_MAX).then(|| names.into_iter().map(str::to_owned).collect())
}

/// Returns a number that changes after each command that changes samples of any time.
fn era(state: &ControlState) -> u64 {
    let catalogue = &state.catalogue;
    let identity = state
        .settings
        .as_ref()
        .map(|settings| (&settings.uuid, &settings.external_labels, settings.former_labels()));
    let mut shards = Vec::new();
    for shard in state.shard_ids() {
        let begun_ms = state.shard_map.begun_ms(shard);
        shards.push((
            shard,
            begun_ms,
            catalogue.deleted_until_index(shard),
            catalogue.retired_until_ms(shard),
        ));
    }
    let left = retired_blocks(state);
    let added = [catalogue.imports_done() as u64, catalogue.restorations()];
    xxh3_64(format!("{identity:?} {shards:?} {left:?} {added:?}").as_bytes())
}

/// Returns the raw blocks that begin before their shard's retention. They are deleted later.
fn retired_blocks(state: &ControlState) -> Vec<BlockId> {
    let catalogue = &state.catalogue;
    let raw_start_ms = catalogue.extent().map_or(TimestampMs::MAX, |extent| extent.raw_start_ms);
    let retired_ms =
        state.shard_ids().map(|shard| catalogue.retired_until_ms(shard)).max().unwrap_or(TimestampMs::MIN);
    let mut blocks = Vec::new();
    if raw_start_ms < retired_ms {
        for meta in catalogue.active_in(TimeRange::new(raw_start_ms, retired_ms)) {
            if meta.resolution_ms == 0 && meta.range.start < catalogue.retired_until_ms(meta.shard) {
                blocks.push(meta.id);
            }
        }
    }
    blocks
}
