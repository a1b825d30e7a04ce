//! Chooses downsampled data for each selector: the aggregate that represents a slot's samples, and the coarsest
//! resolution that is as good as raw samples.
//!
//! Slots of a fifth of a step or of a window change neither by much more than the scrapes' own timing does. An instant
//! query asks for the state at one time, so it prefers raw samples; so does every function that no aggregate answers
//! exactly.

use model::SlotAggregate;
use storage::ResolutionRange;

use super::{NodePlan, QueryPlan};
use crate::ast::{Expr, NodeId, NodeKind};
use crate::function::FunctionKind;

/// How many slots a step and a window have at least.
const SLOTS_MIN: i64 = 5;

/// The downsampled data that a selector needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotRequest {
    pub(super) aggregate: SlotAggregate,
    /// Whether the result is as exact as with raw samples.
    exact: bool,
}

impl SlotRequest {
    /// The request of an instant selector.
    pub(super) const LAST: Self = Self { aggregate: SlotAggregate::Last, exact: true };
}

/// Records the requests of range selectors.
pub(super) fn mark(expr: &Expr, nodes: &mut [NodePlan]) {
    for (_, node) in expr.nodes() {
        match &node.kind {
            // A range that is the whole query, or else a function that comes later here.
            NodeKind::Range(selector, _) => nodes[selector.index()].slots.exact = false,
            NodeKind::Call(function, args) => {
                for arg in args {
                    if let NodeKind::Range(selector, _) = expr.node(expr.unwrap_parens(*arg)).kind {
                        nodes[selector.index()].slots = ask(function.kind);
                    }
                }
            }
            _ => {}
        }
    }
}

fn ask(kind: FunctionKind) -> SlotRequest {
    use FunctionKind as K;
    let (aggregate, exact) = match kind {
        K::Rate | K::Increase => (SlotAggregate::Counter, true),
        // The last two samples are meant, not the last two slots.
        K::Irate => (SlotAggregate::Counter, false),
        K::Resets => (SlotAggregate::Resets, true),
        K::CountOverTime | K::PresentOverTime | K::AbsentOverTime => (SlotAggregate::Count, true),
        K::SumOverTime => (SlotAggregate::Sum, true),
        K::AvgOverTime => (SlotAggregate::Average, true),
        K::MinOverTime => (SlotAggregate::Min, true),
        K::MaxOverTime => (SlotAggregate::Max, true),
        K::LastOverTime | K::Delta | K::Deriv | K::PredictLinear => (SlotAggregate::Last, true),
        _ => (SlotAggregate::Last, false),
    };
    SlotRequest { aggregate, exact }
}

impl QueryPlan {
    /// Returns how coarse the samples of a selector may be.
    pub(super) fn resolution_of(&self, expr: &Expr, id: NodeId) -> ResolutionRange {
        if let Some(coarsest_ms) = self.resolution_max_ms {
            return ResolutionRange { preferred_ms: coarsest_ms, coarsest_ms };
        }
        let NodePlan { grid, reference, is_ranged, slots, .. } = &self[id];
        let is_selector = matches!(expr.node(id).kind, NodeKind::Selector(_));
        let window_ms = if *is_ranged { reference.range_ms } else { i64::MAX };
        let step_ms = self.query.step_ms.min(grid.step_ms);
        let preferred_ms = step_ms.min(window_ms) / SLOTS_MIN;
        let preferred_ms = if is_selector && slots.exact { preferred_ms } else { 0 };
        ResolutionRange { preferred_ms, ..ResolutionRange::default() }
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::engine::EngineConfig;
    use crate::plan::StepGrid;

    const MINUTE_MS: i64 = 60_000;

    fn check(query: &str, step_minutes: i64, expected: &[(SlotAggregate, i64)]) {
        let config = EngineConfig::default();
        let expr = crate::parser::parse_with(query, crate::ParserOptions::everything()).expect("a query");
        let steps = if step_minutes == 0 { 1 } else { 10 };
        let grid = StepGrid { start_ms: TimestampMs(0), step_ms: step_minutes * MINUTE_MS, steps };
        let plan =
            |max_ms| QueryPlan::new(&expr, grid, grid.end_ms(), (300_000, max_ms), &config).expect("a plan");
        let selects = plan(None).selects;
        let found: Vec<(SlotAggregate, i64)> =
            selects.iter().map(|one| (one.aggregate, one.resolution.preferred_ms / MINUTE_MS)).collect();
        assert_eq!(found, expected, "{query}");
        assert!(selects.iter().all(|one| one.resolution.coarsest_ms == i64::MAX));
        let forced = ResolutionRange { preferred_ms: 7, coarsest_ms: 7 };
        assert!(plan(Some(7)).selects.iter().all(|one| one.resolution == forced));
    }

    #[test]
    fn slots_are_a_fifth_of_steps_and_windows_at_the_most() {
        use SlotAggregate as A;
        check("up", 0, &[(A::Last, 0)]);
        check("up", 60, &[(A::Last, 12)]);
        check("rate(up[10m])", 0, &[(A::Counter, 0)]);
        check("rate(up[10m])", 60, &[(A::Counter, 2)]);
        check("increase((up[5h]))", 60, &[(A::Counter, 12)]);
        check("max_over_time(up[5h]) / min_over_time(up[5h])", 600, &[(A::Max, 60), (A::Min, 60)]);
        check("avg_over_time(up[2h]) + sum_over_time(up[1h])", 600, &[(A::Average, 24), (A::Sum, 12)]);
        check("count_over_time(up[1h]) + resets(up[1h])", 600, &[(A::Count, 12), (A::Resets, 12)]);
        check("quantile_over_time(0.5, up[1d]) + irate(up[1d])", 600, &[(A::Last, 0), (A::Counter, 0)]);
        check("up[1d]", 0, &[(A::Last, 0)]);
        check("max_over_time(rate(up[1h])[1d:10m])", 600, &[(A::Counter, 2)]);
        check("max_over_time(rate(up[1h])[1d:10m])", 0, &[(A::Counter, 0)]);
    }
}
