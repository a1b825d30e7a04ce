//! Evaluates a repeated subexpression once: its first occurrence leaves a copy of its result, and the later ones take that.
//!
//! A repeat also gets the annotations of the first occurrence, at its own positions. A kept result counts as the query's memory, but
//! not against its limit of samples. One that is too large is not kept, and its repeats are evaluated as usual.
//!
//! The nodes of a subexpression are next to each other in the arena and end with its root, so two occurrences differ by a fixed
//! distance.

use std::collections::HashMap;

use storage::MemoryReservation;

use super::QueryBudget;
use super::meter::Meter;
use super::operands::{HeldResult, NodeResult};
use crate::annotation::{AnnotationLevel, AnnotationLocation, QueryAnnotations};
use crate::ast::{Expr, NodeId};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::plan::QueryPlan;

/// Kept results together take at most one in this many bytes of a query's memory, so that they leave room for the operators.
const MEMORY_SHARE: u64 = 16;

/// One later occurrence of a subexpression.
#[derive(Clone, Copy)]
struct Repeat {
    root: NodeId,
    /// The root of the first occurrence.
    original: NodeId,
}

/// The result of a first occurrence.
struct KeptResult {
    data: NodeResult,
    memory: MemoryReservation,
    annotations: Vec<(AnnotationLevel, String, AnnotationLocation)>,
}

/// The repeated subexpressions of one evaluation.
pub(super) struct RepeatedResults<'a> {
    expr: &'a Expr,
    /// By node: the largest repeat that it is part of. Empty when the plan has none.
    repeats: Vec<Option<Repeat>>,
    /// By first occurrence: how many repeats are still to come.
    uses: HashMap<NodeId, usize>,
    kept: HashMap<NodeId, KeptResult>,
    /// How much more may be kept.
    room_bytes: u64,
}

impl<'a> RepeatedResults<'a> {
    /// `counts_steps` says that the samples of each step are counted as in Prometheus, for which every occurrence is evaluated.
    pub(super) fn new(expr: &'a Expr, plan: &QueryPlan, config: &EngineConfig, counts_steps: bool) -> Self {
        let repeats =
            if plan.has_repeats() && !counts_steps { largest_repeats(expr, plan) } else { Vec::new() };
        let mut uses = HashMap::new();
        for (index, repeat) in repeats.iter().enumerate() {
            if let Some(repeat) = repeat.filter(|repeat| repeat.root.index() == index) {
                *uses.entry(repeat.original).or_default() += 1;
            }
        }
        let room_bytes = config.memory_bytes_max / MEMORY_SHARE;
        Self { expr, repeats, uses, kept: HashMap::new(), room_bytes }
    }

    /// Returns the repeat that a node is part of, if its result is kept.
    fn kept_repeat(&self, id: NodeId) -> Option<Repeat> {
        self.repeats.get(id.index())?.filter(|repeat| self.kept.contains_key(&repeat.original))
    }

    /// Returns whether a node need not be evaluated, since a node above it takes a kept result.
    pub(super) fn is_skipped(&self, id: NodeId) -> bool {
        self.kept_repeat(id).is_some_and(|repeat| repeat.root != id)
    }

    /// Keeps a copy of a node's result if it is repeated. `annotations` are all that the query has so far.
    pub(super) fn keep(
        &mut self,
        id: NodeId,
        result: &HeldResult,
        annotations: &QueryAnnotations,
        budget: &QueryBudget,
    ) {
        let bytes = result.memory.bytes();
        if !self.uses.contains_key(&id) || bytes > self.room_bytes {
            return;
        }
        let Ok(memory) = budget.memory.reserve(bytes) else { return };
        self.room_bytes -= bytes;
        let begin = first_node(self.expr, id);
        let own = annotations.iter().filter(|(_, _, location)| location.node >= begin);
        let annotations = own.map(|(level, text, location)| (level, text.to_owned(), location)).collect();
        self.kept.insert(id, KeptResult { data: copy_of(&result.data), memory, annotations });
    }

    /// Returns the kept result for a node that is not skipped, and adds its annotations. `None` when it has to be evaluated.
    pub(super) fn take(
        &mut self,
        id: NodeId,
        annotations: &mut QueryAnnotations,
        meter: &Meter<'_>,
    ) -> Result<Option<NodeResult>, QueryError> {
        let Some(repeat) = self.kept_repeat(id) else { return Ok(None) };
        let kept = &self.kept[&repeat.original];
        for (level, text, location) in &kept.annotations {
            annotations.add(*level, text.clone(), repeat.moved(self.expr, *location));
        }
        let uses = self.uses.get_mut(&repeat.original).expect("only what is repeated is kept");
        *uses -= 1;
        if *uses > 0 {
            meter.charge(kept.memory.bytes() as usize)?;
            return Ok(Some(copy_of(&kept.data)));
        }
        let KeptResult { data, memory, .. } = self.kept.remove(&repeat.original).expect("it was just read");
        self.room_bytes += memory.bytes();
        meter.keep_block(memory);
        Ok(Some(data))
    }
}

impl Repeat {
    /// Returns the location in this repeat that corresponds to one in the first occurrence.
    fn moved(self, expr: &Expr, location: AnnotationLocation) -> AnnotationLocation {
        let distance = self.root.0 - self.original.0;
        // An annotation is about its node or one below it, or has no position. The two occurrences may be spelled differently.
        let mut candidates = (first_node(expr, location.node).0..=location.node.0).rev();
        let subject = candidates.find(|id| expr.node(NodeId(*id)).span == location.span);
        AnnotationLocation {
            node: NodeId(location.node.0 + distance),
            span: subject.map_or(location.span, |id| expr.node(NodeId(id + distance)).span),
        }
    }
}

/// Returns by node the largest repeat that it is part of.
fn largest_repeats(expr: &Expr, plan: &QueryPlan) -> Vec<Option<Repeat>> {
    // Only operands of nodes that are evaluated here take part: a task leaves states, and a pushed-down node is merged.
    let mut is_operand = vec![false; expr.nodes.len()];
    for (_, node) in expr.nodes().filter(|(id, _)| plan[*id].is_wanted) {
        node.for_each_child(|child| is_operand[child.index()] = plan[child].is_wanted);
    }
    let mut repeats = vec![None; expr.nodes.len()];
    let mut originals = HashMap::new();
    for (root, _) in expr.nodes().filter(|(id, _)| is_operand[id.index()]) {
        let original = *originals.entry(plan.result_identity(root)).or_insert(root);
        repeats[root.index()] = (original != root).then_some(Repeat { root, original });
    }
    for (id, node) in expr.nodes().rev() {
        if let Some(repeat) = repeats[id.index()] {
            node.for_each_child(|child| repeats[child.index()] = Some(repeat));
        }
    }
    repeats
}

/// Returns the first node of a subexpression.
fn first_node(expr: &Expr, root: NodeId) -> NodeId {
    let mut first = root;
    loop {
        let parent = first;
        expr.node(parent).for_each_child(|child| first = first.min(child));
        if first == parent {
            return first;
        }
    }
}

fn copy_of(data: &NodeResult) -> NodeResult {
    match data {
        NodeResult::Scalar(values) => NodeResult::Scalar(values.clone()),
        NodeResult::Vector(vector) => NodeResult::Vector(vector.clone()),
        _ => unreachable!("only scalars and vectors are marked as repeats"),
    }
}
