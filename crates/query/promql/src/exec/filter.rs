//! Applies the filter of a narrowed join to a node that other processes have evaluated.
//!
//! Evaluators before release 0.4.0 ignore filters. Beside newer ones they leave groups that have only some of their series.

use model::Matcher;

use super::operands::NodeResult;

/// Returns a result without the rows that fail a filter.
pub(super) fn filtered(mut data: NodeResult, filter: &[&Matcher]) -> NodeResult {
    if let NodeResult::Vector(vector) = &mut data
        && !filter.is_empty()
    {
        let passes = |row: &usize| {
            let labels = &vector.series[*row].labels;
            filter.iter().all(|matcher| matcher.matches(labels.get(&matcher.name)))
        };
        let rows: Vec<usize> = (0..vector.series.len()).filter(passes).collect();
        if rows.len() < vector.series.len() {
            vector.choose(&rows);
        }
    }
    data
}
