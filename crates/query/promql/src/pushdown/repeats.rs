//! Asks only once for pushed-down nodes that have the same result; the others get copies of its tables.
//!
//! The last of them is the one that is asked for, because equal annotations have the position of the last node that gives them. To an
//! evaluator this is just a fragment with fewer tasks.

use std::collections::HashMap;

use super::{PushdownNode, PushdownResults};
use crate::engine::on_workers;
use crate::error::QueryError;
use crate::exec::{EvalWorkers, PartialResult, QueryBudget, TablePiece};
use crate::plan::QueryPlan;

/// The nodes to push, divided into those that are asked for and those that repeat one of these.
pub(super) struct DistinctNodes {
    /// In the order of the arena.
    pub(super) asked: Vec<PushdownNode>,
    /// Indexes among all nodes to push: of a node that is not asked for, and of the one that it repeats.
    copies: Vec<(usize, usize)>,
}

impl DistinctNodes {
    pub(super) fn new(plan: &QueryPlan, nodes: &[PushdownNode]) -> Self {
        let mut distinct = Self { asked: Vec::with_capacity(nodes.len()), copies: Vec::new() };
        let mut lasts = HashMap::new();
        for (index, candidate) in nodes.iter().enumerate().rev() {
            let last = *lasts.entry((plan.result_identity(candidate.node), candidate.form)).or_insert(index);
            if last == index {
                distinct.asked.push(*candidate);
            } else {
                distinct.copies.push((index, last));
            }
        }
        distinct.asked.reverse();
        distinct
    }

    /// Gives the nodes that were not asked for their tables.
    pub(super) async fn copy_tables(
        self,
        mut results: PushdownResults,
        budget: &QueryBudget,
    ) -> Result<PushdownResults, QueryError> {
        if self.copies.is_empty() {
            return Ok(results);
        }
        let pieces = self.copies.iter().flat_map(|(_, original)| &results.nodes[*original].pieces);
        let bytes = pieces.map(TablePiece::size_bytes).sum();
        let memory = Some(budget.memory.reserve(bytes)?);
        results.parts.push(PartialResult { memory, ..PartialResult::default() });
        let copy = move || {
            for (copy, original) in self.copies {
                results.nodes[copy].pieces = results.nodes[original].pieces.clone();
            }
            Ok(results)
        };
        on_workers(budget.work_pool(), EvalWorkers::for_bytes(bytes), copy).await
    }
}
