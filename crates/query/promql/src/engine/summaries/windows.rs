//! Finds the windows of a plan that are worth a summary, and says which summary each needs.

use model::TimestampMs;
use storage::SelectRequest;

use crate::ast::{Expr, NodeId, NodeKind};
use crate::engine::EngineConfig;
use crate::exec::{SummaryKind, SummaryLayout};
use crate::plan::{MatcherTexts, QueryPlan, matcher_texts};

const MINUTE_MS: i64 = 60_000;
/// Heads mostly have all samples of a shorter window, and evaluate it themselves.
const RANGE_MS_MIN: i64 = 4 * 60 * MINUTE_MS;
/// How far the windows move on before their summary is updated.
const UPDATE_INTERVAL_MS: i64 = 15 * MINUTE_MS;
/// How far a summary ends before its windows do: samples of that time may still be on their way.
const RECENT_MS: i64 = 5 * MINUTE_MS;
/// Into how many pieces a range is cut at least, and less than twice as many at most. An update reads the oldest one again.
const PIECES_MIN: i64 = 16;

/// Everything that a summary depends on, besides the samples.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SummaryKey {
    /// The scope of a tenant is among them.
    matchers: MatcherTexts,
    /// The cluster that a view of several clusters reads.
    pub(super) cluster: Option<String>,
    kind: SummaryKind,
    pub(super) range_ms: i64,
    offset_ms: i64,
    use_start_timestamps: bool,
}

impl SummaryKey {
    pub(super) fn size_bytes(&self) -> usize {
        let matchers =
            self.matchers.iter().map(|matcher| size_of_val(matcher) + matcher.0.len() + matcher.2.len());
        size_of::<Self>() + matchers.sum::<usize>()
    }
}

/// The windows of one select, at all of its steps.
pub(super) struct LongWindow {
    pub(super) key: SummaryKey,
    /// The selectors that share the select.
    pub(super) selectors: Vec<NodeId>,
    pub(super) request: SelectRequest,
    /// The times that are in the windows of all steps.
    common: std::ops::Range<TimestampMs>,
}

impl LongWindow {
    /// Returns whether a summary with this layout answers for these windows.
    pub(super) fn fits(&self, layout: &SummaryLayout) -> bool {
        layout.start_ms <= self.request.range.start
            && self.common.start <= layout.complete_until_ms
            && layout.end_ms <= self.common.end
    }

    /// Returns the layout of a summary for these windows, and for those that follow within the update interval.
    pub(super) fn layout(&self) -> SummaryLayout {
        let intervals = (self.key.range_ms / PIECES_MIN / UPDATE_INTERVAL_MS).max(1);
        SummaryLayout {
            kind: self.key.kind,
            start_ms: self.request.range.start,
            complete_until_ms: self.common.start.saturating_add(UPDATE_INTERVAL_MS),
            piece_ms: UPDATE_INTERVAL_MS << intervals.ilog2(),
            end_ms: self.common.end.saturating_sub(RECENT_MS),
        }
    }
}

/// Returns the long windows of a plan. A select counts only if all of its selectors need the same summary.
pub(super) fn find(expr: &Expr, plan: &QueryPlan, config: &EngineConfig) -> Vec<LongWindow> {
    let mut windows: Vec<(usize, LongWindow)> = Vec::new();
    for (_, node) in expr.nodes() {
        let NodeKind::Call(function, args) = &node.kind else { continue };
        let Some((kind, arg)) = SummaryKind::for_function(function.kind).zip(args.first()) else { continue };
        let NodeKind::Range(selector, _) = expr.node(expr.unwrap_parens(*arg)).kind else { continue };
        let Some((select, window)) = long_window(plan, selector, kind, config) else { continue };
        match windows.iter_mut().find(|(known, _)| *known == select) {
            Some((_, known)) if known.key == window.key && known.common == window.common => {
                known.selectors.push(selector);
            }
            Some(_) => {}
            None => windows.push((select, window)),
        }
    }
    let users = |select: usize| plan.nodes.iter().filter(|node| node.select == Some(select)).count();
    windows.retain(|(select, window)| users(*select) == window.selectors.len());
    windows.into_iter().map(|(_, window)| window).collect()
}

fn long_window(
    plan: &QueryPlan,
    selector: NodeId,
    kind: SummaryKind,
    config: &EngineConfig,
) -> Option<(usize, LongWindow)> {
    let select = plan[selector].select?;
    let reference = &plan[selector].reference;
    let grid = plan[selector].grid;
    let is_plain = reference.mode.is_none() && reference.at_ms.is_none();
    let is_brief = grid.steps > 0 && grid.end_ms().ms_since(grid.start_ms) <= UPDATE_INTERVAL_MS;
    if reference.range_ms < RANGE_MS_MIN || !is_plain || !is_brief {
        return None;
    }
    let request = plan.selects[select].clone();
    let key = SummaryKey {
        matchers: matcher_texts(&request.matchers),
        cluster: None,
        kind,
        range_ms: reference.range_ms,
        offset_ms: reference.offset_ms,
        use_start_timestamps: config.use_start_timestamps,
    };
    // At the ends of time, a window is shorter than its range.
    let first_ms = reference.window_end(grid.end_ms()).checked_add(1 - reference.range_ms)?;
    let common = first_ms..reference.window_end(grid.start_ms).checked_add(1)?;
    Some((select, LongWindow { key, selectors: vec![selector], request, common }))
}
