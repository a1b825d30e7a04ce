//! Chooses downsampled data for each selector: the aggregate that represents an interval's samples, and the resolution to prefer.
//!
//! By default that is raw samples. A query that leaves the choice to the engine gets intervals if its steps and windows begin and end at
//! their borders, as Grafana's do, or if an interval is too short to be seen. Even then an instant query prefers raw samples, since it
//! asks for the state at one time; so does every function that no aggregate answers exactly.

use model::IntervalAggregate;
use storage::{DownsampledSpan, ResolutionRange};

use super::interval_borders::OVERHANG_MS_MAX;
use super::{NodePlan, QueryPlan};
use crate::ast::{Expr, NodeId, NodeKind};
use crate::engine::SourceResolution;
use crate::function::FunctionKind;

/// How many intervals a step and a window have at least.
const INTERVALS_MIN: i64 = 5;
/// An error of one part in this many of a window or step is not seen.
const UNSEEN_PARTS: i64 = 100;

/// The downsampled data that a selector needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IntervalRequest {
    pub(super) aggregate: IntervalAggregate,
    /// Whether the result is as exact as with raw samples.
    exact: bool,
}

impl IntervalRequest {
    /// The request of an instant selector.
    pub(super) const LAST: Self = Self { aggregate: IntervalAggregate::Last, exact: true };
    /// The request of a range for which no aggregate is exact.
    const VALUES: Self = Self { aggregate: IntervalAggregate::LastValue, exact: false };
}

/// Records the requests of range selectors.
pub(super) fn mark(expr: &Expr, nodes: &mut [NodePlan]) {
    for (_, node) in expr.nodes() {
        match &node.kind {
            // A range that is the whole query, or else a function that comes later here.
            NodeKind::Range(selector, _) => nodes[selector.index()].intervals = IntervalRequest::VALUES,
            NodeKind::Call(function, args) => {
                for arg in args.iter().map(|arg| expr.unwrap_parens(*arg)) {
                    match expr.node(arg).kind {
                        NodeKind::Range(selector, _) => {
                            nodes[selector.index()].intervals = ask(function.kind)
                        }
                        // Intervals do not keep the times of samples.
                        NodeKind::Selector(_) if function.kind == FunctionKind::Timestamp => {
                            nodes[arg.index()].intervals.exact = false;
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
}

fn ask(kind: FunctionKind) -> IntervalRequest {
    use FunctionKind as K;
    let (aggregate, exact) = match kind {
        K::Rate | K::Increase => (IntervalAggregate::Counter, true),
        // The last two samples are meant, not the last two intervals.
        K::Irate => (IntervalAggregate::Counter, false),
        K::Resets => (IntervalAggregate::Resets, true),
        K::CountOverTime | K::PresentOverTime | K::AbsentOverTime => (IntervalAggregate::Count, true),
        K::SumOverTime => (IntervalAggregate::Sum, true),
        K::AvgOverTime => (IntervalAggregate::Average, true),
        K::MinOverTime => (IntervalAggregate::Min, true),
        K::MaxOverTime => (IntervalAggregate::Max, true),
        // The interval that has the extreme is known, but not the time within it.
        K::TsOfMinOverTime => (IntervalAggregate::Min, false),
        K::TsOfMaxOverTime => (IntervalAggregate::Max, false),
        _ => return IntervalRequest::VALUES,
    };
    IntervalRequest { aggregate, exact }
}

impl QueryPlan {
    /// Returns how coarse the samples of a selector may be.
    pub(super) fn resolution_of(&self, expr: &Expr, id: NodeId) -> ResolutionRange {
        match self.resolution {
            SourceResolution::Finest => return ResolutionRange::default(),
            SourceResolution::AtMost(coarsest_ms) => {
                return ResolutionRange { preferred_ms: coarsest_ms, coarsest_ms };
            }
            SourceResolution::Auto => {}
        }
        let node = &self[id];
        let may_use_intervals = matches!(expr.node(id).kind, NodeKind::Selector(_)) && node.intervals.exact;
        let lengths_ms = [DownsampledSpan::COARSE_MS, DownsampledSpan::FINE_MS];
        let fitting =
            lengths_ms.into_iter().find(|interval_ms| may_use_intervals && self.fits(node, *interval_ms));
        ResolutionRange { preferred_ms: fitting.unwrap_or(0), ..ResolutionRange::default() }
    }

    /// Returns whether intervals of a length give a selector nearly the result of raw samples.
    fn fits(&self, node: &NodePlan, interval_ms: i64) -> bool {
        let NodePlan { grid, reference, is_ranged, intervals, .. } = node;
        let step_ms = self.query.step_ms.min(grid.step_ms);
        let window_ms = if *is_ranged { reference.range_ms } else { step_ms };
        // An interval ends a millisecond before its border, so a step may be at either.
        let is_at_borders = grid.step_ms % interval_ms == 0
            && reference.window_end(grid.start_ms).saturating_add(1).phase_ms(interval_ms) <= 1;
        let is_whole = match intervals.aggregate {
            _ if !is_ranged => reference.range_ms % DownsampledSpan::FINE_MS == 0,
            IntervalAggregate::Counter => window_ms % interval_ms <= OVERHANG_MS_MAX,
            _ => window_ms % interval_ms <= OVERHANG_MS_MAX.min(window_ms / UNSEEN_PARTS),
        };
        interval_ms <= step_ms.min(window_ms) / INTERVALS_MIN
            && (is_at_borders && is_whole || interval_ms <= window_ms / UNSEEN_PARTS)
    }
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::engine::EngineConfig;
    use crate::plan::StepGrid;

    const MINUTE_MS: i64 = 60_000;

    fn check(query: &str, step_minutes: i64, expected: &[(IntervalAggregate, i64)]) {
        let config = EngineConfig::default();
        let expr = crate::parser::parse_with(query, crate::ParserOptions::everything()).expect("a query");
        let steps = if step_minutes == 0 { 1 } else { 10 };
        let grid = StepGrid { start_ms: TimestampMs(0), step_ms: step_minutes * MINUTE_MS, steps };
        let plan = |resolution| {
            QueryPlan::new(&expr, grid, grid.end_ms(), (300_000, resolution), &config).expect("a plan")
        };
        let selects = plan(SourceResolution::Auto).selects;
        let found: Vec<(IntervalAggregate, i64)> =
            selects.iter().map(|one| (one.aggregate, one.resolution.preferred_ms / MINUTE_MS)).collect();
        assert_eq!(found, expected, "{query}");
        assert!(selects.iter().all(|one| one.resolution.coarsest_ms == i64::MAX));
        let forced = ResolutionRange { preferred_ms: 7, coarsest_ms: 7 };
        assert!(plan(SourceResolution::AtMost(7)).selects.iter().all(|one| one.resolution == forced));
        let finest = plan(SourceResolution::default()).selects;
        assert!(finest.iter().all(|one| one.resolution == ResolutionRange::default()), "{query}");
    }

    #[test]
    fn intervals_are_a_fifth_of_steps_and_windows_at_the_most() {
        use IntervalAggregate as A;
        check("up", 0, &[(A::Last, 0)]);
        check("up", 60, &[(A::Last, 5)]);
        check("rate(up[10m])", 0, &[(A::Counter, 0)]);
        check("rate(up[10m])", 60, &[(A::Counter, 0)]);
        check("increase((up[5h]))", 60, &[(A::Counter, 5)]);
        check("max_over_time(up[5h]) / min_over_time(up[5h])", 600, &[(A::Max, 60), (A::Min, 60)]);
        check("avg_over_time(up[2h]) + sum_over_time(up[1h])", 600, &[(A::Average, 5), (A::Sum, 5)]);
        check("count_over_time(up[1h]) + resets(up[1h])", 600, &[(A::Count, 5), (A::Resets, 5)]);
        check("quantile_over_time(0.5, up[1d]) + irate(up[1d])", 600, &[(A::LastValue, 0), (A::Counter, 0)]);
        check("deriv(up[1d]) + timestamp(up)", 600, &[(A::LastValue, 0), (A::Last, 0)]);
        check("up[1d]", 0, &[(A::LastValue, 0)]);
        check("max_over_time(rate(up[1h])[1d:30m])", 600, &[(A::Counter, 5)]);
        check("max_over_time(rate(up[1h])[1d:30m])", 0, &[(A::Counter, 0)]);
    }

    #[test]
    fn steps_and_windows_between_borders_get_finer_data() {
        use IntervalAggregate as A;
        check("rate(up[6h15s])", 360, &[(A::Counter, 60)]);
        check("rate(up[6h] offset 30m)", 360, &[(A::Counter, 5)]);
        check("rate(up[6h] offset 7m)", 360, &[(A::Counter, 0)]);
        check("rate(up[1d] offset 7m)", 360, &[(A::Counter, 5)]);
        check("rate(up[33m])", 30, &[(A::Counter, 0)]);
        check("rate(up[31m]) + sum_over_time(up[31m])", 30, &[(A::Counter, 5), (A::Sum, 0)]);
        check("up", 361, &[(A::Last, 0)]);
        check("up", 1441, &[(A::Last, 5)]);
    }
}
