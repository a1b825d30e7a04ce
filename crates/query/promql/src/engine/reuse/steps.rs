//! Finds whether the steps of a range query are independent, and which samples they need.

use model::TimestampMs;

use crate::ast::{AtModifier, DurationOp, DurationSpec, Expr, NodeId, NodeKind};
use crate::engine::EngineConfig;
use crate::error::QueryError;
use crate::function::FunctionKind;
use crate::plan::{NodeTask, QueryPlan, ResultForm};
use crate::pushdown::needed;

/// Larger queries are always evaluated whole: finding a step's samples takes passes over the query.
const NODES_MAX: usize = 500;

/// Returns whether each step's result follows from its own time and samples: nothing may refer to the start or end of the range.
pub(super) fn are_separable(expr: &Expr) -> bool {
    let is_fixed = |at: Option<AtModifier>| matches!(at, None | Some(AtModifier::Time(_)));
    let is_plain = |duration: &DurationSpec| match duration {
        DurationSpec::Constant(_) => true,
        DurationSpec::Expression(expr) => !expr.ops.contains(&DurationOp::Range),
    };
    let is_separable = |kind: &NodeKind| match kind {
        NodeKind::Selector(selector) => {
            is_fixed(selector.at) && selector.offset.as_ref().is_none_or(is_plain)
        }
        NodeKind::Range(_, range) => is_plain(range),
        NodeKind::Subquery(subquery) => {
            let durations = [Some(&subquery.range), subquery.step.as_ref(), subquery.offset.as_ref()];
            is_fixed(subquery.at) && durations.into_iter().flatten().all(is_plain)
        }
        NodeKind::Call(function, _) => !matches!(
            function.kind,
            FunctionKind::Start | FunctionKind::End | FunctionKind::Range | FunctionKind::Info
        ),
        _ => true,
    };
    expr.nodes.len() <= NODES_MAX && expr.nodes().all(|(_, node)| is_separable(&node.kind))
}

/// Returns how many of the first `steps` steps of a node need samples before a time (exclusive, ms) only.
pub(super) fn before(
    expr: &Expr,
    node: NodeId,
    plan: &QueryPlan,
    config: &EngineConfig,
    until_ms: TimestampMs,
    steps: usize,
) -> Result<usize, QueryError> {
    let needed_at = |first| {
        let task = NodeTask { node, first, steps: 1, form: ResultForm::Merged };
        plan.part(expr, &[task], config).map(|part| needed(&part))
    };
    // The time range that a step needs never moves backwards from step to step.
    let mut from = 0;
    let mut to = steps;
    while from < to {
        let middle = from + (to - from) / 2;
        if needed_at(middle)?.end < until_ms {
            from = middle + 1;
        } else {
            to = middle;
        }
    }
    Ok(from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::{ParserOptions, parse_with};
    use crate::plan::StepGrid;

    fn parsed(query: &str) -> Expr {
        parse_with(query, ParserOptions::everything()).expect(query)
    }

    #[test]
    fn what_refers_to_the_range_is_evaluated_whole() {
        for query in
            ["a @ 5", "rate(a[5m])", "sum(a) / b", "a offset step()", "max_over_time(a[5m:1m] @ 7)", "time()"]
        {
            assert!(are_separable(&parsed(query)), "{query}");
        }
        for query in
            ["a @ end()", "rate(a[5m] @ start())", "a[range()]", "end() - a", "a offset (range() / 2)"]
        {
            assert!(!are_separable(&parsed(query)), "{query}");
        }
    }

    #[test]
    fn steps_are_taken_up_to_the_first_change() {
        let config = EngineConfig::default();
        let grid = StepGrid { start_ms: TimestampMs(1_000_000), step_ms: 10_000, steps: 20 };
        let check = |query: &str, until_ms, expected| {
            let expr = parsed(query);
            let plan = QueryPlan::new(
                &expr,
                grid,
                grid.end_ms(),
                (60_000, crate::SourceResolution::Finest),
                &config,
            )
            .expect(query);
            let found = before(&expr, expr.root(), &plan, &config, until_ms, 20).expect(query);
            assert_eq!(found, expected, "{query} {until_ms}");
        };
        check("a", TimestampMs(1_050_000), 5);
        check("a", TimestampMs(1_050_001), 6);
        check("a", TimestampMs(1_000_000), 0);
        check("a", TimestampMs::MIN, 0);
        check("a", TimestampMs::MAX, 20);
        check("a + a offset 30s", TimestampMs(1_050_001), 6);
        check("a offset 30s", TimestampMs(1_050_001), 9);
        check("a offset -30s", TimestampMs(1_050_001), 3);
        check("a + b @ 2000", TimestampMs(2_000_000), 0);
        check("rate(a[5m] @ 500)", TimestampMs(500_001), 20);
    }
}
