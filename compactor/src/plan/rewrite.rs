//! Plans rewrites of single blocks with many deleted samples. A pure function of the catalogue.
//!
//! Every merge removes the samples of final deletes, so this concerns blocks that will not be merged soon, or ever.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::{BlockEntry, BlockState, Catalogue, DeleteId, DeleteRequest, JobOrder, delete};
use model::{BlockId, TimestampMs};

use super::expiries;

/// A block is rewritten if more than one in this many samples is deleted: 5 %, as in Prometheus (`tsdb/compact.go`).
const REWRITE_SHARE: u64 = 20;
/// From this many requests on, blocks are rewritten for the oldest ones, however few samples they delete.
const REQUESTS_MANY: usize = delete::DELETES_MAX / 2;

/// Returns rewrites of blocks that no current or planned job reads, most deleted samples first.
pub fn rewrites(catalogue: &Catalogue, planned: &[JobOrder]) -> Vec<JobOrder> {
    let busy = catalogue.jobs().map(|(_, job)| &job.order).chain(planned);
    let busy: BTreeSet<BlockId> = busy.flat_map(|order| order.inputs.iter().copied()).collect();
    let surplus = catalogue.deletes().count().saturating_sub(REQUESTS_MANY);
    let pressing = |(at, request): (usize, &DeleteRequest)| {
        (!request.is_undoable && (request.clean || at < surplus)).then_some(request.order.id)
    };
    let pressing: BTreeSet<DeleteId> = catalogue.deletes().enumerate().filter_map(pressing).collect();
    let is_free = |entry: &&Arc<BlockEntry>| {
        entry.state == BlockState::Active && entry.quarantined.is_none() && !busy.contains(&entry.meta.id)
    };
    let mut due: Vec<(u64, &BlockEntry)> = Vec::new();
    for entry in catalogue.iter().filter(is_free) {
        let deleted = count_deleted(catalogue, entry);
        let is_much = deleted.saturating_mul(REWRITE_SHARE) > entry.meta.samples;
        if is_much || entry.deletes.keys().any(|id| pressing.contains(id)) {
            due.push((deleted, entry));
        }
    }
    due.sort_by_key(|(deleted, entry)| (u64::MAX - deleted, entry.meta.id));
    let order = |(_, entry): (u64, &BlockEntry)| JobOrder {
        inputs: vec![entry.meta.id],
        level: entry.meta.level,
        outputs: 1,
        downsample: None,
        expiry: None,
    };
    due.into_iter().map(order).collect()
}

/// Returns the rewrites of blocks of which final deletes or retention rules seem to leave nothing. The numbers of deleted samples
/// are estimates, so only the rewrite itself may remove a block.
pub(crate) fn removals(catalogue: &Catalogue, now_ms: TimestampMs) -> Vec<JobOrder> {
    let mut orders = rewrites(catalogue, &[]);
    orders.extend(expiries(catalogue, now_ms, &[]));
    orders.retain(|order| {
        let Some(entry) = catalogue.get(order.inputs[0]) else { return false };
        match order.expiry.zip(catalogue.selector_retention()) {
            Some((expiry, retention)) => retention.series_within(entry, expiry.keep_ms) >= entry.meta.series,
            None => count_deleted(catalogue, entry) >= entry.meta.samples,
        }
    });
    orders
}

/// Estimates how many samples of a block are deleted for good. Overlapping deletes count twice.
fn count_deleted(catalogue: &Catalogue, entry: &BlockEntry) -> u64 {
    let final_notes = entry.deletes.iter().filter(|(id, _)| !catalogue.is_undoable(**id));
    final_notes.filter_map(|(_, samples)| *samples).fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use cluster::{
        ControlCommand, ControlResponse, ControlState, DeleteAssessment, DeleteOrder, ShardDelete,
    };
    use model::BlockMeta;

    use super::*;
    use crate::plan::tests::{block, empty_state};

    /// Three blocks of this many samples each.
    fn state(samples: u64) -> ControlState {
        let mut state = empty_state();
        for id in [1, 2, 3] {
            let meta = BlockMeta { samples, ..block(id, 0, 100) };
            assert_eq!(
                state.apply(ControlCommand::PublishBlock { meta: Box::new(meta) }),
                ControlResponse::Done
            );
        }
        state
    }

    fn delete(state: &mut ControlState, id: u128, found: &[(u128, u64)]) {
        let order = DeleteOrder {
            id: DeleteId(id),
            labels: None,
            selectors: Vec::new(),
            start_ms: TimestampMs(0),
            end_ms: TimestampMs(100),
        };
        let shards: Vec<ShardDelete> = Vec::new();
        assert_eq!(
            state.apply(ControlCommand::RequestDelete { order, shards, at_ms: TimestampMs(id as i64) }),
            ControlResponse::Done
        );
        let found = found.iter().map(|(block, samples)| DeleteAssessment {
            block: BlockId(*block),
            delete: DeleteId(id),
            samples: *samples,
        });
        state.apply(ControlCommand::AssessDeletes { found: found.collect() });
    }

    fn planned(state: &ControlState, planned: &[JobOrder]) -> Vec<u128> {
        let orders = rewrites(&state.catalogue, planned);
        assert!(orders.iter().all(|order| order.inputs.len() == 1 && order.outputs == 1));
        orders.iter().map(|order| order.inputs[0].0).collect()
    }

    #[test]
    fn blocks_of_which_much_is_deleted_are_rewritten() {
        let mut state = state(1000);
        assert_eq!(planned(&state, &[]), [0u128; 0]);
        delete(&mut state, 1, &[(1, 30), (2, 50), (3, 51)]);
        assert_eq!(planned(&state, &[]), [3]);
        delete(&mut state, 2, &[(1, 900), (2, 0), (3, 0)]);
        assert_eq!(planned(&state, &[]), [1, 3], "the most first");
        let merge =
            JobOrder { inputs: vec![BlockId(1)], level: 1, outputs: 1, downsample: None, expiry: None };
        assert_eq!(planned(&state, &[merge]), [3], "a merge leaves out what is deleted anyway");
    }

    #[test]
    fn all_are_rewritten_when_somebody_asks() {
        let mut state = state(1000);
        delete(&mut state, 1, &[(1, 1), (2, 0)]);
        assert_eq!(planned(&state, &[]), [0u128; 0]);
        state.apply(ControlCommand::CleanDeletes { at_ms: TimestampMs(1) });
        assert_eq!(planned(&state, &[]), [1, 3], "also where it is not known how much");
        delete(&mut state, 2, &[(1, 0), (2, 1), (3, 0)]);
        assert_eq!(planned(&state, &[]), [1, 3], "what comes later is not meant");
    }

    #[test]
    fn the_oldest_requests_are_worked_off_when_there_are_many() {
        let mut state = state(1_000_000);
        delete(&mut state, 0, &[(1, 1), (2, 0), (3, 0)]);
        (1..REQUESTS_MANY as u128).for_each(|id| delete(&mut state, id, &[(1, 0), (2, 1), (3, 0)]));
        assert_eq!(planned(&state, &[]), [0u128; 0]);
        delete(&mut state, 9999, &[(1, 0), (2, 0), (3, 1)]);
        assert_eq!(planned(&state, &[]), [1]);
    }
}
