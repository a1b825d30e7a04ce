//! The infos about rates of totals of deltas, and the query that gives the exact answer.
//!
//! The engine evaluates such a total like any counter. Reasons: `docs/design/ingestion.md#rates-of-deltas`.

use model::DeltaMark;

use crate::annotation::QueryAnnotations;
use crate::ast::{Expr, NodeKind, RangeMode};
use crate::function::{FunctionKind as K, FunctionSpec};

const UNEVEN: &str =
    "this total of deltas has unevenly spaced samples, so its rate can be far off; use an anchored range";
/// An anchored range must see the total before a delta. A head stores that at most one and a half intervals before the delta's end,
/// and never more than 15 minutes (`crates/data/head/src/apply/deltas.rs`).
const LONG_INTERVALS: &str = "if a delta covers more than 3 minutes, also set lookback_delta=15m";
const LATE: &str =
    "some deltas of this total arrived late and are counted at a later time, which shows as a spike";

/// Returns the infos of a function that has read a sample with a mark.
pub(crate) fn list_infos(
    kind: K,
    mode: Option<RangeMode>,
    mark: DeltaMark,
) -> impl Iterator<Item = &'static str> {
    let uneven = (is_rate(kind) && mode.is_none()).then_some(UNEVEN);
    let late = (is_rate(kind) && mark == DeltaMark::Late).then_some(LATE);
    uneven.into_iter().chain(late)
}

/// Adds the query with anchored ranges to the info that advises them. Only the process that answers has the whole query.
pub(crate) fn add_exact_query(annotations: &mut QueryAnnotations, expr: &Expr) {
    annotations.reword_info(UNEVEN, || format!("{UNEVEN}: `{}`; {LONG_INTERVALS}", anchor_rates(expr)));
}

fn is_rate(kind: K) -> bool {
    matches!(kind, K::Rate | K::Increase | K::Irate)
}

/// Returns the query with anchored ranges in all rates, so that both sides of a ratio cover the same time.
fn anchor_rates(expr: &Expr) -> Expr {
    let mut changed = expr.clone();
    for (id, node) in expr.nodes() {
        let NodeKind::Call(function, args) = &node.kind else { continue };
        let Some(arg) = args.first().filter(|_| is_rate(function.kind)) else { continue };
        let NodeKind::Range(selector, _) = expr.node(expr.unwrap_parens(*arg)).kind else { continue };
        if let NodeKind::Selector(selector) = &mut changed.nodes[selector.index()].kind {
            selector.mode.get_or_insert(RangeMode::Anchored);
        }
        // `irate` takes no anchored range.
        if function.kind == K::Irate {
            let rate = FunctionSpec::find("rate").expect("rate is a function");
            changed.nodes[id.index()].kind = NodeKind::Call(rate, args.clone());
        }
    }
    changed
}
